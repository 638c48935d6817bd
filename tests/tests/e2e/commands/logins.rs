//! Daily work as a login without root, and under `sudo` where root is squashed.

use super::script;
use anyhow::Result;
use gaggle_lab::bench::{Bench, Image};

/// The script has a mount namespace with a `/var/lib` of its own, where the node is root's default one.
///
/// `squashed` is root without the capabilities that override file modes, which an NFS server does not honour.
const SETUP: &str = r#"
mount -t tmpfs -o mode=755 tmpfs /var/lib
mkdir -m 700 /var/lib/gaggle; mount --bind "$GAGGLE_DATA_DIR" /var/lib/gaggle; unset GAGGLE_DATA_DIR KUBECONFIG
umask 022; mkdir /var/lib/bin; touch /var/lib/bin/gaggle; mount --bind "$(command -v gaggle)" /var/lib/bin/gaggle
PATH=/var/lib/bin:$PATH
install -d -m 700 -o nobody /var/lib/home; cd /var/lib/home
as() { login=$1; shift; HOME=/var/lib/$login setpriv --reuid $login --regid $(id -g $login) --clear-groups "$@"; }
user() { as nobody env HOME=/var/lib/home "$@"; }
sudo() { SUDO_UID=$(id -u nobody) "$@"; }
caps=-dac_override,-dac_read_search,-fowner,-chown
squashed() { sudo setpriv --inh-caps $caps --bounding-set $caps "$@"; }
owners() { find "$@" -printf '%u\n' | sort -u | xargs; }
user sh -c 'umask 077; echo text > in'
"#;

const LOGIN: &str = r#"
command='sudo gaggle kubeconfig --login nobody'
exits 1 user gaggle status; says "$command"
exits 1 user gaggle --data-dir /var/lib/gaggle status; says "$command"
exits 1 user gaggle kubeconfig --login nobody; says "$command"
exits 2 gaggle kubeconfig --login no-such-login; says 'no login'
(umask 077; ok gaggle kubeconfig --login nobody); says 'edit in the namespace nobody'
ok user gaggle status; ok user gaggle --data-dir /var/lib/gaggle image ls; says logins:1
ok user gaggle map --image logins:1 -o out in -- cat {input}; is text out/in
ok user gaggle get workflows -o yaml; says 'gaggle.dev/user: nobody'
exits 1 user gaggle get pods -n kube-system; says Forbidden "$command --role"
truncate -s 1G large
exits 1 user gaggle image load large -n default; says 'sudo gaggle image load' 'gaggle map --packages FILE'
exits 1 user gaggle pause; says 'use sudo'
exits 2 user gaggle rollout status; says /var/lib/gaggle-logins/nobody.kubeconfig
exits 1 as daemon cat /var/lib/gaggle-logins/nobody.kubeconfig
exits 1 as daemon gaggle status; says '--login daemon'
gaggle kubeconfig --user other > other; chown nobody other
exits 1 user env KUBECONFIG=other gaggle get pods; says 'User "other"'
exits 1 user gaggle --kubeconfig other get pods; says 'User "other"'
exits 1 user env KUBECONFIG=absent gaggle get pods; says KUBECONFIG
mkdir closed
exits 1 user gaggle map --image logins:1 -o closed in -- wc {input}; says 'cannot write to closed'
[ $(user gaggle get workflows -o name | wc -l) = 1 ]
ok user gaggle map --image logins:1 -o closed --detach in -- wc {input}; says 'cannot write to closed'
chmod a-w out; ok user gaggle map --image logins:1 -o out in -- cat {input}; says '1 up to date'
cp -p /var/lib/gaggle-logins/nobody.kubeconfig copy
ok gaggle kubeconfig --revoke nobody
exits 1 user gaggle status; says "$command"
cp -p copy /var/lib/gaggle-logins/nobody.kubeconfig
exits 1 user gaggle status; says 'expired or was revoked' "$command"
ok gaggle kubeconfig --login nobody -n kube-public; ok gaggle kubeconfig --login nobody; says kube-public
ok user gaggle get pods; exits 1 user gaggle get pods -n default
ok gaggle kubeconfig --login nobody -n apart; says 'created the namespace apart'; [ $(grep -c 'each other' ~/said) = 0 ]
ok gaggle kubeconfig --login daemon -n apart; says 'daemon and nobody can read and change each other' 'no -n'
ok gaggle kubeconfig --revoke daemon; ok gaggle delete namespace apart nobody
ok gaggle kubeconfig --revoke nobody
"#;

const SUDO: &str = r#"
exits 1 squashed cat in
user sh -c 'umask 077; cat > pod.yaml' <<END
{apiVersion: v1, kind: Pod, metadata: {name: files},
 spec: {terminationGracePeriodSeconds: 0, containers: [{name: c, image: "logins:1", command: [sleep, "600"]}]}}
END
ok squashed gaggle apply -f pod.yaml
ok squashed gaggle map --image logins:1 -o new/out in -- cat {input}; is text new/out/in
ok squashed gaggle volume put in gaggle-map:put; ok squashed gaggle volume get gaggle-map:put got; is text got
ok gaggle wait pod/files --for=condition=Ready
ok squashed gaggle cp in files:/copy; ok squashed gaggle cp files:/copy copied; is text copied
ok squashed gaggle backup -n default saved; chmod 755 .; ok squashed gaggle restore saved --verify
ok sudo gaggle cp files:/copy local
gaggle kubeconfig --user viewer --role view > /var/lib/viewer
exits 1 gaggle --kubeconfig /var/lib/viewer cp files:/copy refused; says pods/exec '--user viewer --role'
ok gaggle kubeconfig --revoke viewer
ok gaggle workflow submit --wait - <<END
{apiVersion: argoproj.io/v1alpha1, kind: Workflow, metadata: {name: plot}, spec: {entrypoint: c, templates: [{name: c,
 container: {image: "logins:1", command: [sh, -c, "mkdir /d; echo text > /d/f"]}, outputs: {artifacts: [{name: d, path: /d}]}}]}}
END
ok sudo gaggle workflow cp plot artifacts --path .; is text artifacts/d/f
[ "$(owners new got copied saved local artifacts)" = nobody ]

install -d -m 700 /var/lib/roots; (umask 077; echo text > /var/lib/roots/in)
ok squashed gaggle backup -n default /var/lib/roots/saved
ok sudo gaggle map --image logins:1 -o /var/lib/roots/out /var/lib/roots/in -- cat {input}; is text /var/lib/roots/out/in
[ "$(owners /var/lib/roots)" = root ]

# This root cannot write to the home, but has the capability to read its own files as any user.
caps=-dac_override
ok squashed gaggle map --image logins:1 -o mixed /var/lib/roots/in -- cat {input}; is text mixed/in
[ "$(owners mixed)" = nobody ]
ok gaggle delete workflows --all; ok gaggle volume rm -r gaggle-map
"#;

pub(crate) fn a_login_needs_no_sudo_and_sudo_works_in_a_squashed_home(bench: &Bench) -> Result<()> {
    let node = bench.desktop(1);
    let image = bench.image(&Image::named(&["logins:1"]))?;
    node.gaggle(&format!("image load '{}'", image.display()))?.ok()?;
    let inner = [super::PRELUDE, SETUP, LOGIN, SUDO].concat();
    script(node, "logins", &format!("cat > inner <<'INNER'\n{inner}INNER\nunshare --mount bash inner"))
        .map(drop)
}
