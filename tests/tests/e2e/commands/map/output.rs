//! What `--output` holds after a run, and what a run refuses to replace.

use super::cases::run;
use gaggle_lab::bench::on_cluster;

pub(super) const CLASHES: &str = r#"
mkdir 2011 2012 raw; seq 3 > 2011/a; seq 5 > 2012/a; echo 'the only copy' > raw/a
count() { out=$1; shift; map -o $out "$@" -- sh -c 'wc -l < {input}'; }
exits 2 count raw 2011/a; says 'raw/a (not a known result)'; never_says upload; is 'the only copy' raw/a
ok count out 2011/a; never_says Warning moved
exits 2 count out 2012/a; says "out/a (the result of $PWD/2011/a)"; is 3 out/a
echo mine > out/reduced.txt
exits 2 count out 2011/a --reduce 'cat {inputs} > {output}.txt'; says out/reduced.txt
echo edited > out/a; mkdir logs; echo notes > logs/a.log
ok count out 2011/a --logs logs; says '1 up to date' out/.replaced/; is 3 out/a
is edited out/.replaced/*/a; is notes logs/.replaced/*/a.log; is mine out/reduced.txt
# Without receipts, the volume knows the result, also under the earlier command.
XDG_CACHE_HOME=$PWD/lost ok map -o out 2011/a -- tail -n 1 {input}; never_says moved
"#;

pub(super) const OUTDATED: &str = r#"
mkdir -p data/day1 mc; echo 1 > data/day1/a; echo 2 > data/day1/bad; echo 3 > mc/z
line='grep [0-9] {input} > {output}.txt'
run() { map -o out "$@" data/*/* -- sh -c "$line"; }
has() { [ "$(cd out; find * -type f | sort | xargs)" = "$*" ]; }
ok run --reduce 'cat {inputs}'; ok run; never_says moved; has a.txt bad.txt reduced
rm data/day1/bad; ok run; says 'moved to out/.outdated: bad.txt, reduced'; has a.txt; is 2 out/.outdated/bad.txt
ok map -o out mc/z -- cat {input}; says 'also has 1 result of other inputs'; has a.txt z
mkdir data/day2; echo 4 > data/day2/c; ok run; has day1/a.txt day2/c.txt z
line='grep [0-9] {input} > {output}.csv'; ok run --first 1; has day1/a.csv z
echo x > data/day1/a; exits 1 run; has day2/c.csv z
# The receipts follow a directory that is renamed.
mkdir moved; mv data mc out moved; cd moved; echo 1 > data/day1/a; mv data/day2/c data/day2/d
ok run; says 'moved to out/.outdated' day2/c.csv; has day1/a.csv day2/d.csv
"#;

pub(super) const PIPES: &str = r#"
seq 100000 | gzip > a.gz; head -c 100000 a.gz > b.gz
exits 1 map -o counts ?.gz -- sh -c 'gunzip -c {input} | wc -l'
says 'FAILED b.gz' 'gunzip failed in a pipe' 'set +o pipefail'; [ "$(ls counts)" = a.gz ]; is 100000 counts/a.gz
exits 1 map -o copies ?.gz --reduce 'gunzip -c {inputs} | wc -l' -- cat {input}; says 'FAILED --reduce' 'gunzip failed'
ok map -o first a.gz -- sh -c 'gunzip -c {input} | head -1 && echo more'; [ "$(xargs < first/a.gz)" = '1 more' ]
"#;

/// The last task waits until the volume has a file.
const MEANWHILE: &str = r#"
gaggle volume create gate; echo 1 > a; echo 2 > b; gaggle volume put a gate:
slow() { start -o out --cpu 100m --reference gate:a --ignore-other-files "$@" a b -- sh -c "$line"; }
line='case {input} in *b) until [ -e /gaggle/volumes/gate/$GATE ]; do sleep 0.2; done;; esac; echo slow'
slow -e GATE=one; soon is slow out/a; rm -r out
gaggle volume put a gate:one; ends 0; [ "$(cat out/* | xargs)" = 'slow slow' ]
rm -r out; slow -e GATE=two; soon is slow out/a; echo edited > out/a
map -o out a b -- sh -c 'echo fast # {input}' > second 2>&1 & second=$!
soon grep 'waiting for another gaggle map that writes to out' second
gaggle volume put a gate:two; ends 0; wait $second; [ "$(cat out/* | xargs)" = 'fast fast' ]; is edited out/.replaced/*/a

line='sleep 2; cat {input}'; slow --reduce 'cat {inputs}'; soon says 'workflow map-'; kill -STOP $run
name=$(grep -oP '^workflow \Kmap-\w+' ~/said); gaggle workflow wait $name
gaggle volume results --older-than 0s --prune; kill -CONT $run; ends 0; [ "$(xargs < out/reduced)" = '1 2' ]
"#;

/// One command creates the claim, and the others find it before it is bound.
const NEW_VOLUME: &str = r#"
runs=(); for n in 1 2 3 4; do map -o out$n --volume new --param n=$n -- echo {n} & runs+=($!); done
for run in "${runs[@]}"; do wait $run; done; [ "$(cat out?/* | xargs)" = '1 2 3 4' ]
"#;

#[test]
fn results_are_whole_whatever_happens_during_the_run() {
    on_cluster(1, |bench| run(bench.desktop(1), &[("meanwhile", MEANWHILE), ("new", NEW_VOLUME)]));
}
