//! Pulls that no pod asks for. A user's own registry login is stored nowhere, so no other user can read it.

use crate::Agent;
use crate::engine::Credentials;
use crate::shell::Question;
use crate::spec::PullSpec;
use tokio::sync::mpsc;

impl Agent {
    /// Gets an image for a namespace alone, as for a pod with these credentials and this `imagePullPolicy`.
    ///
    /// # Errors
    /// What the registry and the other nodes answered, or that Docker does not answer.
    pub async fn pull_image(
        &self,
        namespace: &str,
        name: &str,
        credentials: Credentials,
        policy: &str,
    ) -> Result<(), String> {
        self.get_image(&self.builds.catalog().private_tag(namespace, name), vec![credentials], policy).await
    }

    /// In a lab, gets the machine's present build of a tag. Elsewhere, and if the machine has none, it does nothing.
    pub async fn refresh_image(&self, tag: &str) {
        if self.builds.follows_source(tag)
            && let Err(error) = self.get_image(tag, Vec::new(), "IfNotPresent").await
        {
            tracing::debug!(%error, tag, "cannot refresh an image");
        }
    }

    async fn get_image(&self, name: &str, credentials: Vec<Credentials>, policy: &str) -> Result<(), String> {
        let pulls = self.ask(|answer| Question::Pulls { answer }).await.map_err(|error| error.to_string())?;
        let request = PullSpec { image: name.to_owned(), credentials };
        // No pod waits for the progress.
        let (reports, _) = mpsc::channel(1);
        let _permit = pulls.at_once.acquire().await.map_err(|error| error.to_string())?;
        pulls.find(&request, policy, &reports).await?;
        self.builds.publish_now(&*pulls.engine).await.map_err(|error| error.to_string())
    }
}
