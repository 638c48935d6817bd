//! `gaggle map --packages`, as a login that has neither root nor Docker.

use super::cases::{prelude, run};
use crate::commands::script_within;
use crate::skim::{install, real_data, root};
use anyhow::Result;
use gaggle_lab::bench::{Running, on_bench};
use gaggle_lab::testing::kube::SOON;
use gaggle_tests::package_proxy::PackageProxy;
use std::time::Duration;

const INSTALLED_WITHIN: Duration = Duration::from_secs(1500);
/// The image with ROOT has 2.5 GB. It is built, saved twice and loaded twice on one disk, which takes about eight minutes.
const REAL_SECONDS: u64 = 1200;

/// `user` runs a command as `nobody`, with only the kubeconfig of `$who` and the variables in `$settings`.
const USERS: &str = r#"
home=/run/home; mkdir $home; mount -t tmpfs home $home; cp "$(command -v gaggle-client)" $home/gaggle; chmod 755 $home; cd $home
for name in ann ben; do gaggle kubeconfig --user $name --role edit -n default > $name.kubeconfig; done
chown -R nobody .; umask 022; who=ann
user() { setpriv --reuid nobody --regid nogroup --clear-groups env -i HOME=$home PATH=$home:/usr/bin:/bin \
    KUBECONFIG=$home/$who.kubeconfig $settings "$@"; }
map() { user gaggle map --cpu 100m "$@"; }
environments() { gaggle image ls | grep -o 'gaggle.internal/env/default:[^ ]*' | sort -u; }
"#;

const GENERATED: &str = r#"
mkdir -p .config/pip in; for n in 1 2 3; do echo $n > in/$n; done
printf '[global]\nindex-url = http://ann:pass-s3cret@%s/simple\n' $server > .config/pip/pip.conf
echo "channel_alias: http://ann:pass-s3cret@$server" > .condarc
printf '# /// script\n# dependencies = ["greeting"]\n# ///\nimport greeting, helper, lab\nprint(greeting.VERSION, lab.TEXT)\n' > skim.py
mkdir lab; echo 'import sys; TEXT = open(sys.argv[1]).read()' > lab/__init__.py
skim() { map -o $who --lock $who.lock "$@" in/* -- python skim.py {input}; }

# Two commands at once share one installation.
map -o twin in/1 -- python skim.py {input} > twin.said 2>&1 & twin=$!
ok skim --report report; says 'installing the packages of skim.py'; is '1.0 2' ann/2
wait $twin; is '1.0 1' twin/1; [ $(grep -c /python-.*bz2 $index/requests) = 1 ]; first=$(environments); grep -F $first report
grep greeting==1.0 ann.lock; grep 'python-3.*#' ann.lock
is_clean() { ! gaggle get pods,secrets | grep map-install; }; soon is_clean
ok gaggle volume ls gaggle-map:environments; never_says map-install

# Only the reduce step gets its script, so an edit of that repeats no task.
echo 'import lab; print("first", lab.TEXT)' > sum.py
ok skim --reduce 'python sum.py {inputs}'; says '3 up to date'; is 'first 1.0 1' ann/reduced
sed -i s/first/second/ sum.py; ok skim --reduce 'python sum.py {inputs}' --report report; says '3 up to date'; is 'second 1.0 1' ann/reduced
grep sum.py report; rm ann/reduced

# The versions stay when the index moves on, for edits of the script, and when the image is lost.
curl -s $server/release; : > $index/requests
echo '# An edit' >> skim.py
ok skim --on kubernetes.io/hostname=d2 --batch 2; says 'outdated: skim.py changed' '3 done'; is '1.0 3' ann/3; [ ! -s $index/requests ]
ok skim --dry-run; says "$first"
gaggle delete workflows --all; soon gaggle image rm $first; rm ann.lock
touch $index/hold; ok skim & again=$!
soon test -s $index/requests; gaggle delete pods -l gaggle.dev/map-install; rm $index/hold; wait $again
says 'installing their locked versions' 'beginning again' '0 done, 3 up to date'; grep greeting==1.0 ann.lock
ok skim --force --first 1; is '1.0 1' ann/1

# The image is lost while a run waits for a node. Its task then goes to the node that has built the image again.
kubectl cordon d1 d2; : > ~/said; skim --force --first 1 --report report > ~/said 2>&1 & again=$!
soon says 'workflow map-'; kubectl delete pods --field-selector status.phase=Succeeded; soon gaggle image rm $(environments)
soon says 'stopping map-'; kubectl uncordon d1 d2; wait $again; says 'installing their locked versions' '1 done'
[ "$(gaggle image ls | grep -F "$(environments)" | grep -o '\bd[12]\b')" = "$(grep -oPm1 '"node": *"\K\w+' report)" ]

# Another user's newer versions change nothing for the first, until she asks.
who=ben; ok skim --first 1; is '2.0 1' ben/1
who=ann; rm ann.lock; mkdir lab/__pycache__; touch lab/__pycache__/a.pyc; ok skim; says '3 up to date'; never_says installing
ok skim --update-lock; says 'outdated: the packages changed'; is '2.0 3' ann/3; grep greeting==2.0 ann.lock

# From another namespace, nothing of hers can be changed. A pod's image is named after its own namespace.
echo '{apiVersion: v1, kind: Namespace, metadata: {name: eve}}' | gaggle apply -f -
gaggle kubeconfig --user eve --role edit -n eve > eve.kubeconfig; chown nobody eve.kubeconfig; hers=$(environments)
who=eve; ok skim --first 1; says 'installing the packages'; [ "$(environments)" = "$hers" ]
exits 1 user gaggle volume put -n default eve.lock gaggle-map:environments/; says Forbidden
exits 1 user gaggle run -n default thief --image $first; says Forbidden
exits 1 user gaggle image load eve.lock -n kube-system; says forbidden
exits 1 user gaggle image rm ${hers%%[[:space:]]*}; says 'that you may remove'
who=ann; ok skim; says '3 up to date'; never_says installing

printf 'greeting\r\nno-such-package==1\r\n' > bad.txt; before=$(pods)
exits 1 map --packages bad.txt -o bad in/1 -- cat {input}; says 'no-such-package was not found' 'bad.txt:2'; never_says s3cret
printf 'dependencies:\n- tool\n- no-such-tool\n' > bad.yml
exits 1 map --packages bad.yml -o bad in/1 -- cat {input}; says 'does not exist' 'bad.yml:3'; never_says s3cret
soon is_clean; [ $(pods) = $before ]
exits 1 map --packages skim.py --image busybox -o bad in/1 -- cat {input}; says 'do not run in this image'

# Activation, variables and pip beside conda; then that image as a base whose Python is used.
printf 'channels: [http://ann:pass-s3cret@%s/conda-forge]\ndependencies: [tool, pip: [helper]]\nvariables: {COLOUR: red}\n' $server > environment.yml
ok map --packages environment.yml --lock conda.lock -o conda --reduce 'python -c "import helper"; cat {inputs}' in/1 -- tool {input}
is '/gaggle-env/share red 1' conda/reduced
mkdir -p base/{bin,opt,lib64}; tar -xf $index/conda-forge/linux-*/python-*.bz2 -C base/opt
cp -L --parents $(ldd /usr/bin/python3 $installers/micromamba | grep -o '/[^ ]*\.so[^ ]*') base
cp "$(command -v busybox)" base/bin; for name in sh rm mkdir cp cat env grep id; do ln -s busybox base/bin/$name; done
cp --remove-destination /bin/sh base/bin/sh
tar -c -C base . | docker import -c 'USER 1000' -c 'ENV PATH=/opt/bin:/bin' - own:1; : > $index/requests
printf 'greeting<2\n' > requirements.txt
ok map --packages requirements.txt --image own:1 --include skim.py --include lab -o own in/1 -- sh -c 'id -u; python skim.py {input}'
is "$(printf '1000\n1.0 1')" own/1; no grep conda-forge $index/requests

# No credential is in an image, a lock or the volume.
for name in $(environments); do
    ok gaggle run --rm look-$RANDOM --image $name --command -- sh -c 'env; grep -rl s3cret /gaggle-env; [ $? = 1 ]'; never_says s3cret
done
gaggle volume get gaggle-map:environments stored; exits 1 grep -r s3cret stored ./*.lock
"#;

/// The versions are those that pip would choose, and a lock says which build of each.
const VERSIONS: &str = r#"
settings="PIP_INDEX_URL=http://ann:pass-s3cret@$server/simple CONDA_CHANNEL_ALIAS=http://ann:pass-s3cret@$server"
echo "--extra-index-url http://$server/extra" > own.txt; echo own >> own.txt; printf '%s\n' --pre own > pre.txt
run() { map --packages ${list:-own.txt} -o $who --param n=1 "$@" -- python -c 'import own; print(own.VERSION, own.BUILD) # {n}'; }
ok run --lock own.lock; is '2.0 1' ann/n-1; grep -A1 own==2.0 own.lock | grep hash=sha256
list=pre.txt ok run; is '3.0rc1 1' ann/n-1

# An earlier release wrote no hashes for this index.
sed -e '/--hash/d' -e 's/ \\$//' own.lock > old.lock; chown nobody old.lock; no cmp old.lock own.lock
ok run --lock old.lock; says 'lacks hashes'; cmp old.lock own.lock; is '2.0 1' ann/n-1

curl -s $server/rebuild
who=ben; exits 1 run --lock own.lock; says 'Hash mismatch' --update-lock
ok run; says '1 done'; is '2.0 2' ben/n-1

# The default base has neither zones nor locales of its own.
line='import datetime, os; print(datetime.datetime(1975, {n}, 1, 12).timestamp(), os.popen("echo é | wc -m").read())'
settings="$settings TZ=Europe/Zurich" ok map --packages own.txt -o zone --param n=7 -- python -c "$line"; is '173444400.0 2' zone/n-7
"#;

/// A repository with a package, a configuration that has a fallback, and a lock. No option says what to install or to send.
const PROJECT: &str = r#"
settings="PIP_INDEX_URL=http://ann:pass-s3cret@$server/simple CONDA_CHANNEL_ALIAS=http://ann:pass-s3cret@$server"
curl -s $server/release; mkdir -p src/lab scripts corr data/{a,b}; echo 1 > data/a/f.txt; echo 2 > data/b/g.txt; touch notes.txt
printf '[project]\nname = "lab"\nrequires-python = ">=3.9"\ndependencies = ["greeting"]\n' > pyproject.toml; echo other > requirements.txt
printf '[[package]]\nname = "greeting"\nversion = "1.0"\nsource = { registry = "x" }\n' > uv.lock
printf '[cut]\nleast = 3\n' > cuts.ini; echo x > corr/2018.txt; echo first > label; : > src/lab/__init__.py
cat > src/lab/run.py << 'END'
import configparser, glob, sys, greeting
cuts = configparser.ConfigParser(); cuts.read("cuts.ini")
print(greeting.VERSION, cuts.get("cut", "least", fallback=10), len(glob.glob("corr/*.txt")), open(sys.argv[1]).read().strip())
END
echo 'import sys, lab; print(open("label").read().strip(), len(sys.argv) - 1)' > scripts/sum.py
run() { map -o out "$@" --reduce 'python scripts/sum.py {inputs}' data/*/*.txt -- python -m lab.run {input}; }
state() { gaggle get pvc,workflows,pods -o name; gaggle volume ls -R gaggle-map 2>&1 | grep -v pins/ || true; ls -R out 2>&1 || true; }
previews() { before=$(state); ok run --preview; [ "$(state)" = "$before" ]; says "$@"; }

previews 'run data/a/f.txt: the packages are not installed' 'send cuts.ini' 'send label (6 B, only for --reduce)' 'upload data/b/g.txt'
never_says notes.txt
ok run; says 'those of pyproject.toml; for requirements.txt' '2 done'; is '1.0 3 1 2' out/b/g.txt; is 'first 2' out/reduced
echo more >> notes.txt; touch plan.md; previews '0 would run, 2 up to date'; never_says 'run --reduce'
echo second > label; previews 'run --reduce' '0 would run'; ok run; says '2 up to date'; is 'second 2' out/reduced
echo 5 > data/a/f.txt; previews 'run data/a/f.txt: the input changed' '1 would run, 1 up to date'; never_says 'upload data/b'
sed -i s/3/4/ cuts.ini; echo y > corr/2022.txt; previews 'run data/b/g.txt: corr/2022.txt, cuts.ini changed'
ok run; says '2 done'; is '1.0 4 2 5' out/a/f.txt
echo 'open(".env")' >> src/lab/run.py; touch .env; exits 2 run; says 'Pass --include .env'

rm pyproject.toml; printf '[workspace]\nchannels = ["conda-forge"]\n[dependencies]\ntool = "*"\n[activation.env]\nCOLOUR = "red"\n' > pixi.toml
ok map -o conda data/b/g.txt -- tool {input}; says 'those of pixi.toml'; is '/gaggle-env/share red 2' conda/g.txt
"#;

/// `$direct` has Python with uproot, and `$prefix` has ROOT.
const REAL: &str = r#"
cp -r "$data" data; chmod -R a+rX data
cat > count.py <<'END'
# /// script
# requires-python = ">=3.10"
# dependencies = ["uproot>=5", "numpy"]
# ///
import sys, awkward, numpy, uproot
for name, tree in uproot.open(sys.argv[1]).items(filter_classname="TTree", cycle=False):
    for branch in {"Muon_pt", "pt1"} & set(tree.keys()):
        print(name, numpy.histogram(awkward.to_numpy(awkward.ravel(tree[branch].array())), 50, (0, 100))[0].tolist())
    print(name, tree.num_entries)
END
cat > bins.C <<'END'
void bins(const char *input) {
    auto in = TFile::Open(input);
    if (!in) gSystem->Exit(1);
    TH1D pt("pt", "", 50, 0, 100);
    if (auto tree = in->Get<TTree>("Events")) tree->Draw("Muon_pt>>pt", "", "goff");
    if (auto tree = in->Get<TTree>("events"); tree && tree->GetBranch("pt1")) tree->Draw("pt1>>pt", "", "goff");
    for (int i = 0; i < 52; i++) printf("bin %g\n", pt.GetBinContent(i));
}
END
printf 'name: lab\nchannels: [conda-forge]\ndependencies:\n  - root_base=6\n' > environment.yml
ok user gaggle map -o counts data/*.root -- python count.py {input}; says '6 files: 6 done'
ok user gaggle map --packages environment.yml --include bins.C -o bins data/*.root -- root -l -b -q 'bins.C("{input}")'
says '6 files: 6 done'
[ $(gaggle get pods -o jsonpath='{.items[*].spec.nodeName}' | xargs -n1 | sort -u | wc -l) = 3 ]
for file in data/*.root; do
    "$direct/bin/python" count.py $file | diff - counts/${file#data/}
    PATH=$prefix/bin:$PATH CONDA_BUILD_SYSROOT=$(echo "$prefix"/*/sysroot) root -l -b -q "bins.C(\"$file\")" | grep ^bin \
        | diff - <(grep ^bin bins/${file#data/})
done
grep 'Events \[' counts/*; [ "$(cat bins/* | awk '/^bin/ { sum += $2 } END { print (sum > 2000) }')" = 1 ]
"#;

pub(crate) fn set_up(option: &str) -> Result<String> {
    install(option, INSTALLED_WITHIN)
}

#[test]
fn packages_are_installed_once_locked_and_kept_apart() -> Result<()> {
    with_index(2, GENERATED)
}

#[test]
fn packages_have_pips_versions_and_one_build_each() -> Result<()> {
    with_index(1, VERSIONS)
}

#[test]
fn a_project_runs_without_options_and_a_preview_changes_nothing() -> Result<()> {
    with_index(1, PROJECT)
}

pub(crate) fn with_index(desktops: usize, script: &str) -> Result<()> {
    let installers = set_up("--installers")?;
    on_bench(desktops, |bench| {
        let index = bench.layout().dir.join("index");
        let gateway = bench.layout().gateway();
        let program = root().join("tests/tests/e2e/commands/map/packages/index.py");
        let serve =
            format!("exec /usr/bin/python3 '{}' '{}' {gateway} 8080", program.display(), index.display());
        let server = Running::start(bench.visitor(&serve)?)?;
        bench.up()?;
        bench.desktop(1).load(&bench.image(&gaggle_lab::bench::Image::busybox())?)?;
        server.wait_for("ready", SOON)?;
        let variables =
            format!("server={gateway}:8080 index='{}' installers='{installers}'", index.display());
        run(bench.desktop(1), &[("packages", &format!("{variables}{USERS}{script}"))])
    });
    Ok(())
}

#[test]
#[ignore = "needs GAGGLE_DATA, micromamba and the package indexes"]
fn full_uproot_and_root_from_the_real_indexes_equal_a_direct_run() -> Result<()> {
    let data = real_data().canonicalize()?;
    set_up("--installers")?;
    let variables =
        format!("prefix='{}' direct='{}' data='{}'", set_up("--root")?, set_up("--peers")?, data.display());
    on_bench(3, |bench| {
        let proxy = PackageProxy::start(bench)?;
        bench.up()?;
        let node = bench.desktop(1);
        let text = format!("{}{variables} settings='{}'{USERS}{REAL}", prelude(node)?, proxy.variable());
        script_within(node, "packages", &text, REAL_SECONDS).map(drop)
    });
    Ok(())
}
