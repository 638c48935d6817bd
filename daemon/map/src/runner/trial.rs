//! Tries an image in a container before its first run. The user's cache keeps the findings.

use super::namespace::create_secret;
use crate::cluster::{Api, reason, status, unique_name, unless_forbidden};
use crate::manifest::job::Profile;
use crate::manifest::pod::{Parts, command_line, pod_as_owner};
use crate::manifest::trial::{self, CONTAINER};
use crate::manifest::variables;
use crate::plan::trial::{Finding, Findings};
use crate::plan::{Image, Kind, Plan, architecture_advice, digest};
use crate::spec::Spec;
use anyhow::{Context, Result, bail};
use gaggle_client_base::failure::Usage;
use gaggle_client_base::platform;
use gaggle_client_base::pod::started;
use gaggle_client_base::text::printable;
use gaggle_client_base::workflow::POLL;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ContainerStateTerminated, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::DeleteOptions;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::cell::RefCell;
use std::marker::PhantomData;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const POD: &str = "image-trial";
/// Of a trial whose pod is lost.
const MAX_ATTEMPTS: usize = 3;
/// What a container says whose image lacks its program.
const NOT_FOUND: &str = "executable file not found";
const ENDS_WITHIN: Duration = Duration::from_secs(trial::SECONDS + 30);
const GONE_WITHIN: Duration = Duration::from_secs(10);

/// A file of the user's cache with a fact about an image's build.
pub(crate) struct Memo<T>(Option<PathBuf>, PhantomData<T>);

impl<T: Serialize + DeserializeOwned> Memo<T> {
    fn at(spec: &Spec, name: String) -> Self {
        Self(spec.host.cache.as_ref().map(|cache| cache.join("images").join(name)), PhantomData)
    }

    pub(crate) fn recall(&self) -> Option<T> {
        serde_json::from_slice(&std::fs::read(self.0.as_ref()?).ok()?).ok()
    }

    /// If this fails, the next run finds the fact out again.
    pub(crate) fn remember(&self, fact: &T) {
        let Some(file) = &self.0 else { return };
        _ = file.parent().map(platform::create_dir_all);
        _ = serde_json::to_vec(fact).map(|bytes| std::fs::write(file, bytes));
    }
}

impl Memo<Vec<String>> {
    pub(crate) fn of_entrypoint(spec: &Spec, image: &Image) -> Self {
        Self::at(spec, digest(["entrypoint", &image.id]))
    }
}

impl Memo<Findings> {
    /// It is named after all that the trial depends on.
    pub(crate) fn of_trial(spec: &Spec, image: &Image) -> Self {
        let parts = trial::of_image(spec, image, "");
        let (secret, Parts { container, volumes, .. }) = (trial::secret(spec, &parts), parts);
        let trial =
            serde_json::json!([container.command, container.args, container.volume_mounts, volumes, secret]);
        Self::at(spec, digest([&image.id, &trial.to_string()]))
    }
}

pub(super) struct Trials<'a> {
    api: Api<'a>,
    /// The pod's name, from just before it is created until it is deleted.
    pod: RefCell<Option<String>>,
}

impl<'a> Trials<'a> {
    pub(super) fn new(api: Api<'a>) -> Self {
        Self { api, pod: RefCell::default() }
    }

    /// Sets the image's findings. `profile` is set on Kubernetes. `prepare` comes before a pod, if one is needed.
    pub(super) async fn examine(
        &self,
        image: &mut Image,
        profile: Option<&Profile>,
        prepare: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let Api { spec, events, .. } = self.api;
        let memo = Memo::of_trial(spec, image);
        // A failure of the entrypoint may have had a passing cause.
        let may_differ =
            spec.policy.force && image.entrypoint.as_ref().is_some_and(|words| !words.is_empty());
        image.findings = match memo.recall().filter(|_| !may_differ) {
            Some(findings) => findings,
            None => {
                prepare.await?;
                self.run_script(image, profile).await.inspect(|findings| memo.remember(findings))?
            }
        };
        if let Some(words) = image.unnamed_entrypoint(&spec.program)
            && !image.findings.has(Finding::RunsCommand)
        {
            events.note(format!(
                "the image's entrypoint ({}) does not run its arguments as a command, so it is skipped",
                printable(&command_line(words))
            ));
        }
        Ok(())
    }

    async fn run_script(&self, image: &Image, profile: Option<&Profile>) -> Result<Findings> {
        let spec = self.api.spec;
        let name = &spec.program.image;
        for _ in 0..MAX_ATTEMPTS {
            let pod = unique_name(POD);
            let mut parts = trial::of_image(spec, image, &pod);
            parts.container.termination_message_policy = Some("FallbackToLogsOnError".into());
            let end = self
                .run(pod, parts, profile)
                .await
                .with_context(|| format!("cannot try the image {name}"))?;
            let Some(end) = end else { continue };
            match end.exit_code {
                0 => return Ok(Findings::parse(&end.message.unwrap_or_default())),
                // It was stopped.
                137 | 143 => {}
                code => {
                    let why = end.message.unwrap_or_else(|| format!("exit code {code}"));
                    if self.api.kind == Kind::Workflow && why.contains(NOT_FOUND) && !needs_shell(spec) {
                        return Ok(Findings::default());
                    }
                    let advice = architecture_advice(&why).unwrap_or("Choose an image that has it");
                    bail!("cannot run `sh` in the image {name}: {}\n{advice}", printable(why.trim()));
                }
            }
        }
        bail!(
            "the pod that tries the image {name} was lost or killed {MAX_ATTEMPTS} times; see the namespace's events"
        )
    }

    /// Whether an entrypoint whose words are unknown changes a command's variables.
    pub(super) async fn is_set_up_by_entrypoint(&self, image: &Image, profile: &Profile) -> Result<bool> {
        let memo = Memo::at(self.api.spec, digest(["sets up", &image.id]));
        if let Some(known) = memo.recall() {
            return Ok(known);
        }
        let end =
            self.run(unique_name(POD), trial::of_unknown_entrypoint(self.api.spec), Some(profile)).await?;
        let Some(end) = end else { return Ok(false) };
        let is_set_up = Findings::parse(&end.message.unwrap_or_default()).has(Finding::RunsCommand);
        memo.remember(&is_set_up);
        Ok(is_set_up)
    }

    /// `None` if the pod was lost, or has not ended in time.
    async fn run(
        &self,
        name: String,
        parts: Parts,
        profile: Option<&Profile>,
    ) -> Result<Option<ContainerStateTerminated>> {
        let Api { client, spec, events, .. } = self.api;
        let secret = trial::secret(spec, &parts);
        self.pod.replace(Some(name.clone()));
        let pod = trial::pod(spec, profile, &name, parts);
        // A quota may need requests.
        let weightless = if profile.is_none() {
            Some(self.api.create(&trial::weightless(pod.clone())).await)
        } else {
            None
        };
        let created = match weightless.filter(|created| reason(created) != Some("Forbidden")) {
            Some(created) => created?,
            None => self.api.create_within_quota(&pod).await?,
        };
        if let Some(script) = secret {
            let files = [(variables::KEY.into(), ByteString(script))].into();
            create_secret(self.api, &pod_as_owner(created), files).await?;
        }
        let pods = self.api.collection::<Pod>();
        let end = match started(&client.connection, &pods, &name, CONTAINER, |why| events.note(why)).await {
            Ok(()) => timeout(ENDS_WITHIN, self.await_end(&name)).await.unwrap_or(Ok(None))?,
            Err(_) if self.api.get::<Pod>(&name).await?.is_none() => None,
            Err(error) => return Err(error),
        };
        self.clean_up().await?;
        // Until it is gone, it counts for the namespace's quota.
        _ = timeout(GONE_WITHIN, self.await_removal(&name)).await;
        Ok(end)
    }

    async fn await_removal(&self, name: &str) {
        while let Ok(Some(_)) = self.api.get::<Pod>(name).await {
            sleep(POLL / 5).await;
        }
    }

    async fn await_end(&self, name: &str) -> Result<Option<ContainerStateTerminated>> {
        loop {
            let Some(pod) = self.api.ride_out(async || self.api.get::<Pod>(name).await).await? else {
                return Ok(None);
            };
            let has_ended = status::has_ended(&pod);
            let mut containers = pod.status.into_iter().filter_map(|it| it.container_statuses).flatten();
            let end = containers.find(|it| it.name == CONTAINER).and_then(|it| it.state?.terminated);
            if has_ended || end.is_some() {
                return Ok(end);
            }
            sleep(POLL / 5).await;
        }
    }

    /// Deletes the pod, if there is one.
    pub(super) async fn clean_up(&self) -> Result<()> {
        let Some(name) = self.pod.borrow().clone() else { return Ok(()) };
        // A kubelet may still be starting an injected sidecar, and can crash if the pod vanishes meanwhile.
        let grace_period_seconds = Some(i64::from(self.api.kind == Kind::Job));
        let options = DeleteOptions { grace_period_seconds, ..Default::default() };
        let deleted = self.api.delete::<Pod>(&name, options).await;
        // One that the user may not delete ends by itself.
        unless_forbidden(deleted).context("cannot remove the pod that has tried the image")?;
        self.pod.take();
        Ok(())
    }
}

/// A worker needs none.
fn needs_shell(Spec { program, sources, .. }: &Spec) -> bool {
    program.reduce.is_some() || !program.secrets.is_empty() || sources.shell.is_some()
}

/// Refuses an entrypoint that would spoil the results, unless the user has asked for it.
pub(super) fn check_entrypoint(spec: &Spec, plan: &Plan) -> Result<()> {
    let Some(words) = plan.image.unnamed_entrypoint(&spec.program) else { return Ok(()) };
    let Some((harm, remedy)) = plan.image.findings.harm(&spec.program, &plan.command) else { return Ok(()) };
    let words = printable(&command_line(words));
    bail!(Usage(format!(
        "the command runs through the image's entrypoint ({words}), which {harm}. {remedy}. To accept that, begin the \
         command with the entrypoint"
    )))
}
