//! Random edits of everything that a result depends on, and of the results themselves. After each round the output
//! must be what the same script gives when it is run directly on the present files.

use super::cases::run;
use anyhow::{Context, Result};
use gaggle_lab::bench::{Bench, on_cluster};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};

/// How the image and the stored files are changed on a gaggle cluster.
const ON_GAGGLE: &str = r#"
choose_cluster() { :; }
select_build() { docker tag model:build-$build $image; }
stored() { gaggle volume ls -R model-$seed:tasks | grep -o '[0-9a-f]\{20\}/.*' | grep "$1" | sed "s|^|model-$seed:tasks/|"; }
replace_stored() { gaggle volume put "$@"; }
remove_stored() { gaggle volume rm "$@"; }
"#;

/// A result has two files, and shows the input's content and path, the script, the image, a variable and a parameter.
const SETUP: &str = r#"
mkdir -p in/a in/b; echo same | tee in/a/x in/b/x; docker create --name model-$seed busybox
for build in 0 1; do docker commit -c "ENV BUILD=$build" model-$seed model:build-$build; done
image=model:$seed; build=0; variable=0; values=1; reduce=cat; select_build
cat > script <<'END'
echo "$(cat "$1") $(echo "$1" | grep -o '[^/]*/[^/]*$') $BUILD $VARIABLE $3" > "$2.one"; echo two > "$2.two"
END
arguments() {
    args=(-o out --volume model-$seed --cpu 100m --include script --env VARIABLE=$variable --param p=$values
        --reduce "$reduce {inputs}" "$@" in/*/* -- sh script {input} {output} {p})
}
pick() { sort | awk -v n=$1 '{ line[NR] = $0 } END { print line[n % NR + 1] }'; }
input() { ls in/*/* | pick $1; }
check() {
    choose_cluster; arguments "$@"; ok gaggle map "${cluster[@]}" --image $image "${args[@]}"
    rm -rf direct; mkdir -p direct/{a,b}; parts=()
    for file in in/*/*; do for p in ${values//,/ }; do
        result=${file#in/}_p-$p; BUILD=$build VARIABLE=$variable sh script $file direct/$result $p
        parts+=(direct/$result.{one,two})
    done; done
    $reduce "${parts[@]}" > direct/reduced
    for file in "${parts[@]}" direct/reduced; do diff $file out/${file#direct/}; done
}
check
"#;

/// `$n` is a random number. The directories `a` and `b` always keep a file.
const EDITS: [&str; 15] = [
    "echo $((n % 2)) > $(input $n)",
    "file=$(input $n); cp -p $file then; tr a-z0-9 b-za1-90 < then > $file; touch -r then $file",
    "file=$(input $n); mv $file ${file%/*}/name$n",
    "a=$(ls in/a/* | pick $n); b=$(ls in/b/* | pick $n); mv $a swap; mv $b $a; mv swap $b",
    "cp $(input $n) in/a/copy",
    "echo \"echo $n >> \\\"\\$2.two\\\"\" >> script",
    "build=$((1 - build)); select_build",
    "variable=$((1 - variable))",
    "if [ $values = 1 ]; then values=2,1; else values=1; fi",
    "if [ $reduce = cat ]; then reduce=sort; else reduce=cat; fi",
    "echo edited | tee $(find out -type f); rm -f out/reduced",
    "echo forged > forged; replace_stored forged $(stored 'one$' | pick $n)",
    "remove_stored $(stored 'two$\\|done-' | cut -d' ' -f1 | pick $n)",
    "arguments --force; start \"${args[@]}\"; soon says map-; sleep 0.$((n % 10)); kill -INT $run || true; wait $run || true",
    "variable=$n; arguments; start \"${args[@]}\"; soon says map-; kill -KILL $run || true; wait $run || true",
];

/// Every edit comes once in each pass, a few to a round. `cluster` defines the functions of [`ON_GAGGLE`].
pub(crate) fn script(cluster: &str, seed: u64, passes: usize, per_round: usize) -> String {
    let mut random = StdRng::seed_from_u64(seed);
    let mut script = format!("export LC_ALL=C; seed={seed}{cluster}{SETUP}");
    for _ in 0..passes {
        let mut edits = EDITS;
        edits.shuffle(&mut random);
        for round in edits.chunks(per_round) {
            for edit in round {
                script += &format!("n={}; {edit}\n", random.random_range(2..1000));
            }
            script += "check\n";
        }
    }
    script + "check; says ' 0 done'\n"
}

fn edit_at_random(bench: &Bench, seed: u64, passes: usize, per_round: usize) -> Result<()> {
    let script = script(ON_GAGGLE, seed, passes, per_round);
    run(bench.desktop(1), &[(&format!("model-{seed}"), &script)]).with_context(|| format!("seed {seed}"))
}

pub(crate) fn random_edits_end_as_a_run_from_nothing(bench: &Bench) -> Result<()> {
    edit_at_random(bench, 1, 1, 3)
}

#[test]
fn full_map_is_right_after_each_single_edit() {
    on_cluster(2, |bench| (2..5).try_for_each(|seed| edit_at_random(bench, seed, 1, 1)));
}
