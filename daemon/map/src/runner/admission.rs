//! Changing the tasks' pods until a namespace of Kubernetes admits them.

use crate::cluster::{Admission, Api, Helper, status};
use crate::manifest::job;
use crate::manifest::pod::Parts;
use crate::plan::{Plan, Pods};
use anyhow::Result;
use gaggle_client_base::text::printable;

/// Changes the helper's profile as far as the namespace needs, and says how. Returns the last answer to a dry run.
pub(super) async fn fit(helper: &Helper<'_>, plan: &Plan) -> Result<Admission> {
    let Api { spec, events, .. } = helper.api;
    let admit = || helper.api.admit(job::task_pod(spec, plan, &helper.profile(), "map", Pods::Tasks));
    let mut admission = admit().await?;
    if matches!(&admission, Admission::Refused(why) if why.contains("limits.cpu") || why.contains("cpu limit"))
    {
        helper.change_profile(|profile| profile.limits.needs_cpu_limit = true);
        admission = admit().await?;
    }
    // A full quota hides what a webhook would add.
    if !matches!(&admission, Admission::Admitted(pod) if status::sidecars(pod).is_empty()) {
        helper.change_profile(|profile| profile.declines_sidecars = true);
        admission = admit().await?;
    }
    let limits = helper.profile().limits;
    if let raised @ [_, ..] = limits.raise(&mut Parts::new(spec).container).as_slice() {
        events.note(format!("each container gets the namespace's minimum: {}", raised.join(", ")));
    }
    if limits.needs_cpu_limit {
        events.note("the namespace needs a CPU limit, so no container gets more CPU than it asks for");
    }
    if let Admission::Admitted(pod) = &admission
        && let sidecars @ [_, ..] = status::sidecars(pod).as_slice()
    {
        events.warn(format!(
            "the cluster adds {} to each pod. This command stops that once the task has ended, so the run needs it \
             to go on, and kubectl shows the pods as failed",
            printable(&sidecars.join(" and "))
        ));
    }
    Ok(admission)
}
