//! `gaggle pause` and `gaggle resume`.

use super::Place;
use gaggle_client_base::connection::Connection;
use gaggle_client_base::duration;
use serde_json::json;
use std::io::Write;
use std::time::Duration;

/// Take this node back: freeze its pods and keep new ones away
///
/// Pods behind a Service move to other nodes at once. Other pods move after ten minutes or more, without using up retries.
#[derive(clap::Args, Debug)]
pub struct PauseArgs {
    /// Resume after this long, such as 2h [default: at `gaggle resume`]
    #[arg(long = "for", value_name = "DURATION", value_parser = duration::parse_with_unit)]
    span: Option<Duration>,
}

/// End a pause of this node
#[derive(clap::Args, Debug)]
pub struct ResumeArgs {}

pub(crate) async fn pause(place: &Place, args: PauseArgs) -> anyhow::Result<()> {
    let seconds = args.span.map(duration::whole_seconds);
    let node = set(place, true, seconds).await?;
    let span = seconds
        .map(|seconds| format!(" for {}", super::describe::age::span(seconds.try_into().unwrap_or(0))));
    Ok(writeln!(
        std::io::stdout(),
        "{node} is paused{}; `gaggle resume` ends that",
        span.unwrap_or_default()
    )?)
}

pub(crate) async fn resume(place: &Place, _: ResumeArgs) -> anyhow::Result<()> {
    Ok(writeln!(std::io::stdout(), "{} follows its --share policy again", set(place, false, None).await?)?)
}

/// Returns the node's name.
async fn set(place: &Place, paused: bool, seconds: Option<u64>) -> anyhow::Result<String> {
    let request = json!({"paused": paused, "seconds": seconds});
    let answer = Connection::open(place).await?.post("/gaggle/v1/pause", &request).await?;
    answer["warning"].as_str().inspect(|warning| eprintln!("Warning: {warning}"));
    Ok(answer["node"].as_str().unwrap_or_default().to_owned())
}
