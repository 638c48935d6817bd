//! What a container wants done right after its start and right before its end (`lifecycle`).
//!
//! It must never decide what follows from a failure. (Kubernetes, "Container Lifecycle Hooks".)

use super::http::Get;
use super::subject::{Failed, Subject};
use k8s_openapi::api::core::v1::{HTTPGetAction, LifecycleHandler};
use std::time::Duration;

/// Runs a hook to its end, for which it has all the time that it takes: whoever has less gives it up. An error has
/// Kubernetes' words, with what a command has written, and so is for the pod's status alone.
pub async fn run(subject: &Subject, handler: &LifecycleHandler) -> Result<(), String> {
    let pod = &subject.pod;
    let whose = format!(
        "for Container \"{}\" in Pod \"{}_{}({})\" failed - error",
        subject.container.name, pod.name, pod.namespace, pod.uid
    );
    if let Some(exec) = &handler.exec {
        let done = subject.exec(exec, Duration::MAX).await;
        return done.map_err(|Failed { why, output }| {
            let command = exec.command.as_deref().unwrap_or_default().join(" ");
            format!("Exec lifecycle hook ([{command}]) {whose}: {why}, message: {output:?}")
        });
    }
    if let Some(http) = &handler.http_get {
        let path = http.path.as_deref().unwrap_or_default();
        let asked = get(subject, http).await;
        return asked.map_err(|why| format!("HTTP lifecycle hook ({path}) {whose}: {why}"));
    }
    if let Some(sleep) = &handler.sleep {
        tokio::time::sleep(Duration::from_secs(u64::try_from(sleep.seconds).unwrap_or_default())).await;
        return Ok(());
    }
    // Kubernetes takes a `tcpSocket` here, and fails when it is to be used.
    Err("Cannot run handler: invalid handler: a hook must be exec, httpGet or sleep".to_owned())
}

/// Whatever is answered is well: it is told, not asked.
async fn get(subject: &Subject, action: &HTTPGetAction) -> Result<(), String> {
    Get::new(subject, action, "lifecycle")?.send().await.map(drop)
}
