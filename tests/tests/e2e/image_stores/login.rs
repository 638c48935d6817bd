//! `gaggle map` with an image in a registry that asks for a password.

use crate::commands::script;
use crate::images::publish;
use anyhow::{Result, ensure};
use gaggle_lab::bench::{Bench, LOGIN};

/// Each user has a namespace. Only ann has logged in, first into a file and then through a helper.
const PRIVATE: &str = r#"
for who in ann ben; do gaggle kubeconfig --user $who --role edit > $who.kubeconfig; mkdir $who; done
run() { DOCKER_CONFIG=$1 gaggle --kubeconfig $1.kubeconfig map --image $registry/$2 -o out-$2 --param n=1 -- sh -c 'wc -c < /noise # {n}'; }
echo $password | docker --config ann login --username $user --password-stdin $registry
ok run ann one:1; says 'with your Docker login' '1 done'
exits 1 run ben one:1; says 'cannot get the image' "docker login $registry"
[ -z "$(gaggle get secrets -n ann -o name)" ]

echo '{"credsStore": "test"}' > ann/config.json
printf '#!/bin/sh\n[ "$1 $(cat)" = "get %s" ] && cat %s/answer\n' $registry $PWD > docker-credential-test; chmod +x docker-credential-test
answer() { echo "{\"Username\": \"$user\", \"Secret\": \"$1\"}" > answer; }
PATH=$PWD:$PATH
answer wrong; exits 1 run ann two:1; says 'with your login: check'
answer $password; ok run ann two:1; says '1 done'
# The finished pod's mount may go away under grep, which then exits with 2. A match in any pass fails the test.
search() { grep -rlF -D skip -- $password $GAGGLE_DATA_DIR >> found || [ $? = 1 ]; }
soon search; is '' found
"#;

pub(super) fn a_private_image_needs_the_users_own_login(bench: &Bench) -> Result<()> {
    let open = bench.registry()?;
    let address = open.address();
    ["one", "two"]
        .iter()
        .try_for_each(|name| publish(bench.desktop(2), &format!("{address}/{name}:1"), 1))?;
    drop(open);
    let _registry = bench.registry_with_password()?;
    let (user, password) = LOGIN;
    let node = bench.desktop(1);
    script(node, "login", &format!("registry={address} user={user} password={password}{PRIVATE}"))?;
    ensure!(!node.daemon_log().contains(password), "the password is in the log");
    Ok(())
}
