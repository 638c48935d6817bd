//! `gaggle map` on a real Kubernetes, which runs on d1. The user is on d2, which is also a gaggle cluster of one node.

mod cases;
mod institute;

use super::{inputs, model, overnight};
use crate::skim::{self, root};
use anyhow::Result;
use gaggle_lab::bench::{Bench, Up, on_bench, poll};
use gaggle_tests::kubernetes::Kubernetes;
use std::time::Duration;

const INSTALLED_WITHIN: Duration = Duration::from_secs(900);
const DOOMED_WITHIN: Duration = Duration::from_secs(120);
const DIRECTORY: &str = "tests/tests/e2e/commands/map/kubernetes";

/// Each script has a namespace of its name, where Ann has the role `edit`, and `gaggle map` runs there as Ann.
/// `disk` adds a PersistentVolume, and `claim` a claim on one. `push` offers an image of d2 to the cluster.
const FUNCTIONS: &str = r#"
space=${PWD##*/}; image=user:1; export KUBECONFIG=$state/admin.conf
kubectl() { command kubectl -n $space "$@"; }
push() { docker tag $1 $registry/library/$1; docker push -q $registry/library/$1; }
volume() { mkdir -pm 777 $state/disks/$1; kubectl apply -f - <<< '{"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "'$1'"},
    "spec": {"storageClassName": "'$1'", "accessModes": ["'$2'"], "capacity": {"storage": "1Gi"}, "local": {"path": "'$state/disks/$1'"},
    "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/os", "operator": "Exists"}]}]}}}}'; }
claim_on() { kubectl apply -f - <<< '{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "'$2'"},
    "spec": {"storageClassName": "'$1'", "accessModes": ["'$3'"], "resources": {"requests": {"storage": "1Gi"}}}}'; }
disk() { volume $space ${1:-ReadWriteMany}; }
claim() { disk; claim_on $space ${1:-gaggle-map} ReadWriteMany; }
cluster=(--kubeconfig $state/ann.conf -n $space)
map() { gaggle map "${cluster[@]}" --image $image --cpu 100m "$@"; }
start() { : > ~/said; env --default-signal=INT gaggle map "${cluster[@]}" --image $image "$@" > ~/said 2>&1 & run=$!; }
lists() { kubectl get $1 | grep -- "$2"; }
pods() { kubectl get pods -o name | grep -vc helper || true; }
kubectl create namespace $space; kubectl create rolebinding ann --clusterrole edit --user ann; soon kubectl get serviceaccount default
"#;

/// Starts both clusters, and runs the scripts on d2.
fn run(named: &[(&str, &str)]) -> Result<()> {
    on_clusters(2, |_, run| run(named))
}

/// Runs named scripts on d2.
type Scripts<'a> = &'a dyn Fn(&[(&str, &str)]) -> Result<()>;

/// Each test node after d2 is a further node of Kubernetes.
fn on_clusters(desktops: usize, test: impl FnOnce(&Bench, Scripts<'_>) -> Result<()>) -> Result<()> {
    let programs = skim::install("--kubernetes", INSTALLED_WITHIN)?;
    on_bench(desktops, |bench: &Bench| {
        let user = bench.desktop(2);
        let cluster = Kubernetes::new(bench, programs.as_ref(), bench.desktop(1))?;
        bench.up_with(&[2], &Up::default())?;
        cluster.push_images(user)?;
        let nodes = bench.desktops().iter().filter(|node| node.index() != 2);
        let _running = nodes.map(|node| cluster.start(node)).collect::<Result<Vec<_>>>()?;
        let variables = format!(
            "state='{}'; here='{}'; registry={}; server={}:6443\n",
            cluster.state.display(),
            root().join(DIRECTORY).display(),
            cluster.registry(),
            cluster.server
        );
        let first = format!("{}{variables}{FUNCTIONS}", super::cases::prelude(user)?);
        test(bench, &|named| crate::commands::scripts_after(user, &first, named))
    });
    Ok(())
}

#[test]
fn a_run_moves_between_the_clusters() -> Result<()> {
    run(&[("moves", cases::MOVES), ("pushed", cases::PUSHED)])
}

#[test]
fn full_images_and_time_zones_are_as_on_gaggle() -> Result<()> {
    run(&[("images", institute::IMAGES), ("zone", &format!("claim{}", super::software::ZONE))])
}

#[test]
fn full_options_and_results_are_as_on_gaggle() -> Result<()> {
    run(&[
        ("results", cases::RESULTS),
        ("places", cases::PLACES),
        ("failures", cases::FAILURES),
        ("refusals", cases::REFUSALS),
        ("users", cases::USERS),
    ])
}

#[test]
fn full_an_institutes_rules_only_delay_a_run() -> Result<()> {
    let delays = in_institute("", institute::DELAYS);
    run(&[("policy", institute::POLICY), ("institute", &delays)])
}

/// `GAGGLE_TASKS` sets their number. The quota admits half as many pods.
#[test]
fn full_many_tasks_pass_through_an_institutes_quotas() -> Result<()> {
    let tasks: usize = std::env::var("GAGGLE_TASKS").map_or(Ok(40), |text| text.parse())?;
    run_and_print_costs(&in_institute(&format!("tasks={tasks}; max_pods={}", tasks / 2), institute::MANY))
}

/// `GAGGLE_TASKS` sets the number of pods.
#[test]
fn full_many_pods_do_not_fill_the_clients_memory() -> Result<()> {
    let pods: usize = std::env::var("GAGGLE_TASKS").map_or(Ok(3000), |text| text.parse())?;
    run_and_print_costs(&format!("many={pods}{}", cases::MANY_PODS))
}

fn run_and_print_costs(script: &str) -> Result<()> {
    on_clusters(2, |bench, run| {
        run(&[("many", script)])?;
        println!("{}", bench.desktop(2).exec("cat ~/costs")?.ok()?);
        Ok(())
    })
}

/// `GAGGLE_OLD_TOOLS` names a directory with a real old `sh` and coreutils, which replace the stand-in.
fn in_institute(variables: &str, script: &str) -> String {
    let old_dd = root().join("daemon/map/src/tests/old-dd");
    let old_tools = std::env::var("GAGGLE_OLD_TOOLS").unwrap_or_default();
    format!("old_dd='{}'; old_tools='{old_tools}'; {variables}{}{script}", old_dd.display(), institute::RULES)
}

#[test]
fn full_failures_and_records_are_as_on_gaggle() -> Result<()> {
    let faulty =
        format!("faulty=d3; put_input() {{ cp $1 $state/disks/$space/inputs; }}{}", overnight::FAULTY);
    let [whole, dataset, faulty, memory] = [overnight::WHOLE, overnight::DATASET, &faulty, overnight::MEMORY]
        .map(|script| format!("claim{}", overnight::with_and_without_batches(script)));
    let shell = format!("claim{}", overnight::SHELL);
    on_clusters(3, |_, run| {
        run(&[
            ("whole", &whole),
            ("dataset", &dataset),
            ("shell", &shell),
            ("faulty", &faulty),
            ("retried", cases::RETRIED),
            ("memory", &memory),
        ])
    })
}

const STOCK: &str = r#"
claim; volume $space-stock ReadWriteMany; claim_on $space-stock stock ReadWriteMany
store() { cp -Ru files/. $state/disks/$space-stock; }
"#;

#[test]
fn full_tasks_get_several_files_directories_and_references() -> Result<()> {
    run(&[("local", &format!("claim{}", inputs::LOCAL)), ("stock", &format!("{STOCK}{}", inputs::IN_VOLUME))])
}

#[test]
fn full_lost_pods_and_connections_only_delay_a_run() -> Result<()> {
    run(&[("connections", cases::CONNECTIONS), ("losses", cases::LOSSES), ("control", cases::CONTROL)])
}

#[test]
fn full_tasks_find_a_node_that_fits_and_outlast_a_preempted_one() -> Result<()> {
    on_clusters(3, |bench, run| {
        run(&[("rooms", cases::ROOMS)])?;
        let doomed = bench.layout().dir.join("kubernetes/doomed");
        std::thread::scope(|scope| {
            let preemption = scope.spawn(|| {
                poll(DOOMED_WITHIN, "a task on d3", || Ok(doomed.exists().then_some(())))?;
                bench.desktop(3).power_cut()?;
                Ok(std::fs::remove_file(&doomed)?)
            });
            run(&[("preempted", cases::PREEMPTED)]).and(preemption.join().unwrap())
        })
    })
}

/// The model's images and stored files, on this cluster.
const MODEL: &str = r#"
claim model-$seed
choose_cluster() { :; }
select_build() { docker tag model:build-$build $image; push $image; }
stored() { find $state/disks/$space/tasks/* ! -type d | grep "$1"; }
replace_stored() { cp $1 $2; }
remove_stored() { rm $1; }
"#;

#[test]
fn full_random_edits_end_as_a_run_from_nothing() -> Result<()> {
    run(&[("model", &model::script(MODEL, 5, 1, 3))])
}

/// Each run is on the other cluster than the one before.
const ALTERNATING: &str = r#"
other=("${cluster[@]}"); cluster=(--kubeconfig $GAGGLE_DATA_DIR/admin.kubeconfig)
choose_cluster() { last=("${cluster[@]}"); cluster=("${other[@]}"); other=("${last[@]}"); }
"#;

#[test]
fn full_random_edits_and_moves_end_as_a_run_from_nothing() -> Result<()> {
    run(&[("model", &model::script(&format!("{MODEL}{ALTERNATING}"), 6, 1, 1))])
}

#[test]
#[ignore = "needs GAGGLE_DATA and micromamba"]
fn full_skim_reads_real_files_on_both_clusters() -> Result<()> {
    skim::prepare()?;
    let variables = format!(
        "data='{}'; example='{}'; scratch='{}'",
        skim::real_data().canonicalize()?.display(),
        root().join("examples/skim").display(),
        skim::scratch().display()
    );
    run(&[("skim", &format!("{variables}{}", cases::SKIM))])
}
