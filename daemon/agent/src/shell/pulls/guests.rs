//! Copies the images that only a guest has to a host, before the guest leaves with them.

use super::Pulls;
use crate::spec::PullSpec;
use gaggle_common::ticks;
use gaggle_sched::images;
use gaggle_sched::state::View;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

const LOOK_EVERY: Duration = Duration::from_secs(2);
const RETRY_AFTER: Duration = Duration::from_secs(30);

impl Pulls {
    pub(crate) async fn copy_from_guests(self: Arc<Self>, node: String, view: View) {
        loop {
            ticks::tick(LOOK_EVERY).await;
            let mut pause = Duration::ZERO;
            for image in view.read(|store| images::to_copy_from_guests(store, &node)) {
                let request = PullSpec { image, credentials: Vec::new() };
                // No pod waits for the progress.
                let (reports, _) = mpsc::channel(1);
                if let Err(why) = self.find(&request, "Never", &reports).await {
                    tracing::warn!(
                        image = request.image,
                        why,
                        "cannot copy an image from a guest; will retry"
                    );
                    pause = RETRY_AFTER;
                }
            }
            tokio::time::sleep(pause).await;
        }
    }
}
