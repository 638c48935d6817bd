//! Runs whose files are only on nodes that are off.

use super::cases::run;
use gaggle_lab::bench::on_cluster;

/// Two runs, over the same inputs. `later` waits before it reads its input, and `begun` finishes its last task only on d3.
/// It is suspended during the recovery.
const RUNS: &str = r#"
[ -d in ] || { mkdir in; for n in 1 2 3 4; do seq $n 90000 > in/$n; done; }
behind() { setsid -f sh -c 'name=$1; shift; "$@" > $name.log 2>&1; echo $? > $name.code' sh "$@" > /dev/null 2>&1; }
common='gaggle map --image busybox --cpu 100m --parallel 1'
begun='case {input} in */4) [ $GAGGLE_NODE = d3 ] || sleep 1000;; esac; case {input} in */1) cat;; *) tail -n 1;; esac < {input}'
later='echo waiting >&2; until [ -e /gaggle/stored/go ]; do sleep 0.2; done; wc -l < {input}'
"#;

/// While d3 is off, so it gets no copy.
const ON_D1: &str = r#"
soon lists 'node d3' NotReady
name=$($common -o begun --detach --reduce 'cat {inputs} | wc -l' in/* -- sh -c "$begun")
has_three() { gaggle workflow get $name | grep 'Progress: *3/4'; }; soon has_three
"#;

const ON_D3: &str = r#"
behind begun $common -o begun --reduce 'cat {inputs} | wc -l' in/* -- sh -c "$begun"; soon test -s begun/3; soon test -s begun/1
gaggle workflow get @latest -o name > begun.name; gaggle workflow suspend @latest
behind later $common -o later --on kubernetes.io/hostname=d3 in/* -- sh -c "$later"; soon grep 'slowest: ' later.log
grep 'upload: 0 copied' later.log
"#;

const RECOVERED: &str = r#"
soon grep 'no quorum' later.log; gaggle recover --yes; touch go; soon gaggle volume put go gaggle-map:inputs/
ends() { for try in 1 2 3 4 5; do soon test -s $1.code && break; done; cat $1.log; is 0 $1.code; }
ends later; sleep 16; no grep stopping begun.log; gaggle workflow resume $(cat begun.name); ends begun
grep 'upload of what only nodes have that are off' later.log; no grep stopping later.log; [ "$(cat later/* | xargs)" = '90000 89999 89998 89997' ]
grep 'stopping map-.*only nodes that are off' begun.log; grep '4 files: .* 0 failed' begun.log
cmp in/1 begun/1; is 90000 begun/4; is 90003 begun/reduced
"#;

#[test]
fn full_after_a_recovery_runs_send_and_make_again_what_absent_nodes_have() {
    on_cluster(3, |bench| {
        let script = |node, text| run(bench.desktop(node), &[("rescue", &format!("{RUNS}{text}"))]);
        bench.desktop(3).power_cut()?;
        script(1, ON_D1)?;
        bench.desktop(3).boot()?;
        bench.assembled(&[1, 2, 3])?;
        script(3, ON_D3)?;
        bench.desktop(1).power_cut()?;
        bench.desktop(2).power_cut()?;
        script(3, RECOVERED)
    });
}
