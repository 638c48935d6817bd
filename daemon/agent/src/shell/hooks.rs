//! The `postStart` and `preStop` hooks (Kubernetes, "Container Lifecycle Hooks").
//!
//! The caller decides what follows from a failure.

use super::http::Get;
use super::subject::{Failed, Subject};
use k8s_openapi::api::core::v1::{HTTPGetAction, LifecycleHandler};
use std::time::Duration;

/// Runs a hook to completion; the caller applies any timeout. An error uses Kubernetes' wording and includes the command's
/// output, so it belongs only in the pod's status.
pub(super) async fn run(subject: &Subject, handler: &LifecycleHandler) -> Result<(), String> {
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
    // Kubernetes accepts a `tcpSocket` here, and fails at run time.
    Err("Cannot run handler: invalid handler: a hook must be exec, httpGet or sleep".to_owned())
}

/// Any response counts as success.
async fn get(subject: &Subject, action: &HTTPGetAction) -> Result<(), String> {
    Get::new(subject, action, "lifecycle")?.send().await.map(drop)
}
