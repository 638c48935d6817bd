//! Commands on a node of one cluster, while `KUBECONFIG` or a flag names another.

use super::script;
use gaggle_lab::bench::{Up, on_bench};

/// The node is root's default one, as in the tests of logins.
const CHOICES: &str = r#"
dir=$GAGGLE_DATA_DIR; unset GAGGLE_DATA_DIR KUBECONFIG
mount -t tmpfs tmpfs /var/lib; mkdir /var/lib/gaggle; mount --bind $dir /var/lib/gaggle
reaches() { node=$1; shift; ok "$@" get nodes -o name; [ "$(grep node/ ~/said)" = node/$node ]; }
reaches d1 gaggle
reaches d2 env KUBECONFIG=$OTHER gaggle; reaches d2 env KUBECONFIG=absent:$OTHER gaggle-client
reaches d1 env KUBECONFIG=$OTHER gaggle --data-dir $dir; reaches d2 env GAGGLE_DATA_DIR=$dir gaggle --kubeconfig $OTHER
KUBECONFIG=absent exits 1 gaggle get nodes; says absent KUBECONFIG
KUBECONFIG=$OTHER GAGGLE_DATA_DIR=$dir exits 2 gaggle get nodes; says 'different clusters'
KUBECONFIG=$OTHER exits 2 gaggle cordon d2; says "kubectl --kubeconfig $OTHER"
KUBECONFIG=$OTHER ok gaggle delete configmap twin; ok gaggle get configmap twin; exits 1 gaggle --kubeconfig $OTHER get configmap twin

# The same cluster, as another user.
KUBECONFIG=own gaggle kubeconfig > own; gaggle kubeconfig --user ann > ann
reaches d1 env KUBECONFIG=own GAGGLE_DATA_DIR=$dir gaggle
KUBECONFIG=ann exits 1 gaggle get pods; says 'User "ann"'
KUBECONFIG=ann GAGGLE_DATA_DIR=$dir exits 1 gaggle get pods; says 'User "ann"'
KUBECONFIG=ann ok gaggle resume

for command in pause resume down 'reset --yes' 'rekey --yes' 'invite --host'; do
    KUBECONFIG=$OTHER exits 2 gaggle $command; says 'names another cluster'
done
# No daemon answers there, which is no reason to touch this one.
sed 's/:6443/:1/' own > stopped; links=$(ip -brief link | grep gg-)
exits 1 gaggle down --kubeconfig stopped; [ "$(ip -brief link | grep gg-)" = "$links" ]
reaches d1 gaggle
"#;

#[test]
fn a_command_acts_only_on_the_cluster_that_is_named() {
    on_bench(2, |bench| {
        let [own, other] = [1, 2].map(|index| bench.desktop(index));
        own.start_daemon(&Up::default())?;
        other.start_daemon(&Up::passphrase("velvet-thunder-orchid-basalt-nimble-harbor"))?;
        for node in [own, other] {
            bench.assembled(&[node.index()])?;
            node.write("twin")?;
        }
        let file = bench.layout().dir.join("other.kubeconfig");
        std::fs::write(&file, other.gaggle(&format!("kubeconfig --server {}", other.address()))?.ok()?)?;
        script(own, "choices", &format!("OTHER='{}'{CHOICES}", file.display())).map(drop)
    });
}
