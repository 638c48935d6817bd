//! How a pod gets and starts the [worker's program](gaggle_worker), which supervises every task.

use super::pod::Parts;
use super::script::{self, literal};
use super::{builds, variables};
use crate::plan::layout::INPUTS;
use crate::plan::{Plan, Provider, Step};
use crate::spec::Spec;
use gaggle_client_base::duration::whole_seconds;
use gaggle_worker::settings::{Role, Settings};
use gaggle_worker::wire::Wire;
use gaggle_worker::{WORKER, paths};

/// Where a pod has its copy of an uploaded program.
const COPY_DIRECTORY: &str = "/gaggle/bin";

/// The path in a container of the program that its node provides.
pub(super) fn node_program() -> String {
    format!("{}/{}", paths::NODE, paths::PROGRAM)
}

pub(crate) fn settings(spec: &Spec, plan: &Plan, step: Step) -> Settings {
    Settings {
        timeout_seconds: spec.policy.timeout.filter(|_| step == Step::Map).map(whole_seconds),
        allows_oom_kills: spec.policy.allows_oom_kills,
        most_memory: None,
        counts_failures: spec.policy.max_fails.is_some(),
        limits_threads: spec.resources.limits_threads,
        has_includes: plan.files.working_directory(step).is_some(),
        has_variables: variables::script(&spec.program).is_some(),
        mounts: plan.mounts.clone(),
        cleans_workdir: spec.policy.cleans_workdir,
    }
}

/// What follows the settings for [`Role::Task`] and [`Role::Shell`]. `output` and `words` are escaped.
pub(super) fn arguments(
    spec: &Spec,
    plan: &Plan,
    step: Step,
    output: String,
    words: Vec<String>,
) -> Vec<String> {
    let prints_result = !plan.command.writes_output(step);
    [prints_result.to_string(), output].into_iter().chain(script::command(spec, plan, step, words)).collect()
}

impl Parts {
    /// Makes the program the container's command. It follows [`Self::complete`], so that the init container gets none of this.
    pub(super) fn supervise(
        &mut self,
        provider: Provider,
        role: Role,
        settings: &Settings,
        words: Vec<String>,
    ) {
        let arguments = [role.word().into(), literal(&settings.encode())].into_iter().chain(words).collect();
        self.provider = Some(provider);
        match provider {
            Provider::Node => {
                self.annotations.insert(WORKER.into(), "true".into());
                self.container.command = Some(vec![node_program()]);
                self.container.args = Some(arguments);
            }
            Provider::Client => {
                let inputs =
                    if role == Role::Batch { paths::STORED.into() } else { format!("/gaggle/{INPUTS}") };
                let builds = format!("{inputs}/{}", *builds::HASH);
                let copy = format!("{COPY_DIRECTORY}/{}", paths::PROGRAM);
                // A node's disk may be mounted noexec too.
                self.add_memory("bin", COPY_DIRECTORY);
                self.run(
                    "sh",
                    &script::inline("start-worker", &[("builds", &builds), ("copy", &copy)]),
                    arguments,
                );
            }
        }
    }
}
