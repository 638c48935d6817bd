//! What a task gets from its image and from the user's terminal.

use super::cases::run;
use gaggle_lab::bench::{Image, LOGIN, on_cluster};

/// busybox has no zone files. Zurich had no summer time in 1975.
pub(super) const ZONE: &str = r#"
run() { map -o out --param year=1975,2024 --reduce 'cat {inputs}; date -d @0 +%H%Z' "$@" -- date -d '{year}-07-01 12:00' +%s; }
zurich=$(printf '%s\n' 173444400 1719828000 01CET)
TZ=UTC ok run; is 1719835200 out/year-2024
TZ=Europe/Zurich ok run; says 'the time zone changed' '2 done'; is "$zurich" out/reduced
TZ=Europe/Zurich ok run -e TZ; says '2 up to date'
TZ=UTC ok run -e TZ=Europe/Zurich --batch 2 --force; says '2 done'; is "$zurich" out/reduced
exits 2 run -e TZ=Europe/Zuerich; says 'names no time zone'
"#;

const LOCALE: &str = r##"
run() { ok map -o out --param n=1 "$@" -- sh -c 'echo "$LANG|$LC_CTYPE" # {n}'; }
run; is 'C.UTF-8|' out/n-1
run -e LANG=C; is 'C|' out/n-1
image=german:1; docker commit -c 'ENV LANG=de_DE' $(docker create busybox) $image; run; is 'de_DE|' out/n-1
docker run --name old busybox sh -ec 'printf "#!/bin/sh\n[ \$LC_ALL = en_US.UTF-8 ] && echo UTF-8" > /bin/locale; chmod +x /bin/locale'
image=old:1; docker commit old $image; run; is '|en_US.UTF-8' out/n-1
"##;

const ENTRYPOINTS: &str = r##"
image=entry:1
build() {
    docker run --name entry busybox sh -ec 'printf "#!/bin/sh\nexport CALIB=\${CALIB}2012\n%s\n" "$1" > /entry; chmod +x /entry' sh "$1"
    docker commit -c 'ENTRYPOINT ["/entry"]' entry $image; docker rm entry
}
line='echo calib=${CALIB:-none} # {n}'
run() { map -o out --param n=1 "$@" -- $before sh -c "$line"; }
build 'exec "$@"'
ok run; is calib=2012 out/n-1; never_says skipped; no lists pods image-trial
ok run --keep-entrypoint; says '1 up to date'; ok run --dry-run; says /entry
before=/entry ok run; is calib=2012 out/n-1
build 'exec wc "$@"'; ok run; says 'does not run its arguments'; is calib=none out/n-1
build '[ -e /run/secrets/key ] || exit 9; exec "$@"'; echo 1 > key; ok run --secret key; is calib=2012 out/n-1
# The trial has the variables, although its manifest does not.
build 'case $GATE in open) exec env "$@" ;; esac'; ok run -e GATE=open; is calib=2012 out/n-1; soon no lists secrets image-trial
ok run -e GATE=shut; says 'does not run its arguments'
build 'exec $@'; exits 2 run; says 'splits arguments'
build '"$@"; true'; exits 2 run; says 'exits with 0 when'
build 'echo Welcome; exec "$@"'; exits 2 run; says 'prints text'
line='echo $CALIB > {output} # {n}'; ok run; is 2012 out/n-1
# It is named by a relative path, and leaves the directory.
build 'cd /tmp; exec "$@"'; docker commit -c 'WORKDIR /bin' -c 'ENTRYPOINT ["../entry"]' $(docker create $image) $image
echo cuts > config; line='echo $CALIB $(cat config) # {n}'; ok run --include config; is '2012 cuts' out/n-1
"##;

/// The builds are pushed from this node, which keeps none of them.
const TAGS: &str = r#"
image=$registry/ana:1; container=$(docker create busybox); mkdir login; export DOCKER_CONFIG=$PWD/login
[ -z "$password" ] || docker login --username $user --password-stdin $registry <<< $password
publish() {
    docker commit -c "ENV BUILD=$1" $container $registry/ana:new; docker push $registry/ana:new; docker image rm $registry/ana:new
    ask() { curl -sf --noproxy '*' --user $user:${password:-none} "$@"; }; type=application/vnd.docker.distribution.manifest.v2+json
    ask -H "Accept: $type" $registry/v2/ana/manifests/new > manifest
    ask -X PUT -H "Content-Type: $type" --data-binary @manifest $registry/v2/ana/manifests/1
}
run() { map -o out --param n=1 -- sh -c 'echo $BUILD # {n}'; }
publish 1$password; ok run; is 1$password out/n-1
ok run; says '1 up to date'; never_says 'a new build' 'cannot be asked'
publish 2$password; ok run; says pulling '1 done'; is 2$password out/n-1
"#;

const OWN_BUILD: &str = r#"
DOCKER_CONFIG=$PWD/none ok run; says 'its registry cannot be asked' '1 up to date'
docker commit -c 'ENV BUILD=own' $container $image; ok run; is own out/n-1; never_says registry
"#;

#[test]
fn tasks_have_the_users_zone_a_locale_and_the_images_set_up() {
    on_cluster(1, |bench| {
        bench.desktop(1).load(&bench.image(&Image::busybox())?)?;
        run(bench.desktop(1), &[("zone", ZONE), ("locale", LOCALE), ("entrypoints", ENTRYPOINTS)])
    });
}

#[test]
fn a_run_follows_a_tag_that_its_registry_has_moved() {
    on_cluster(1, |bench| {
        let node = bench.desktop(1);
        node.load(&bench.image(&Image::busybox())?)?;
        let (user, password) = LOGIN;
        let open = bench.registry()?;
        let variables = format!("registry={} user={user}", open.address());
        run(node, &[("open", &format!("{variables}{TAGS}"))])?;
        drop(open);
        let _private = bench.registry_with_password()?;
        run(node, &[("private", &format!("{variables} password={password}{TAGS}{OWN_BUILD}"))])
    });
}
