//! Options that involve the API, the scheduler or the agent: warnings, budgets, retries and resubmission.

use anyhow::Result;
use gaggle_lab::bench::Bench;
use gaggle_tests::script::{Line, line, refused, without};

/// Starts a workflow that takes as long as a container's back-off. [`END`] waits for it.
pub(super) const START: &[Line] = &[
    line(
        "kubectl create namespace options && ./argo submit -n options options.yaml -p code=0 2>&1",
        &["Warning: spec.executor: has no effect"],
    ),
    line("kubectl get -n options pdb options -o yaml", &["minAvailable: 9", "workflow: options"]),
];

pub(super) const END: &[Line] = &[
    line(
        "./argo wait -n options options && ./argo get -n options options",
        &["✔ flaky", "(exit code 3); no more retries left"],
    ),
    line("./argo logs -n options options", &["ran on d1", "ran on d2", "ran on d3"]),
    without("kubectl get -n options pdb -o name", &[], &["options"]),
    refused("./argo resubmit -n options options --memoized", &["only a failed workflow"]),
    refused("./argo submit -n options options.yaml --name fails --entrypoint again --wait", &["Failed"]),
    line("./argo resubmit -n options fails --memoized -p code=0 --watch", &["reused from fails"]),
    line("kubectl delete namespace options --wait=false", &[]),
];

/// After [`END`]. These images have no tag, and the workflows make no other such image.
pub(super) fn images_of_retries_are_removed(bench: &Bench) -> Result<()> {
    bench.desktops().iter().try_for_each(|node| {
        bench.eventually(super::PATIENCE, "no image of a retry is left", || {
            let images = node.docker("images --all --quiet --filter dangling=true")?.ok()?;
            Ok(images.trim().is_empty())
        })
    })
}
