//! Companions, columns of files, directories and references. The scripts also run in place and on Kubernetes.

use super::cases::run;
use gaggle_lab::bench::on_cluster;

/// `$how` has further options.
pub(super) const LOCAL: &str = r#"
mkdir -p bam fq scan1/sub/empty scan2 index; echo bam | tee bam/{a,b}.bam; echo 1 > bam/a.bam.bai; echo 2 > bam/b.bai
run() { map $how -o out --companion .bai "$@" bam/*.bam -- sh -c 'cd ${1%/*}; ls | xargs; cat *.bai' sh {input}; }
ok run; says '2 files: 2 done'; [ "$(xargs < out/a.bam)" = 'a.bam a.bam.bai 1' ]; [ "$(xargs < out/b.bam)" = 'b.bai b.bam 2' ]
echo 3 > bam/b.bai; ok run --batch 2; says '1 done, 1 up to date'; grep -x 3 out/b.bam
rm bam/b.bai; exits 1 run; says 'bam/b.bam has no companion b.bam.bai or b.bai'

echo one > fq/a_R1.fq; echo two > 'fq/a R2.fq'; printf 'input,r2\nfq/a_R1.fq,fq/a R2.fq\n' > pairs.csv
run() { map $how -o paired --params pairs.csv "$@" -- sh -c 'cat {input} {r2}; [ $(dirname {input}) = $(dirname {r2}) ]'; }
ok run --input-column r2; never_says Warning; [ "$(xargs < paired/a_R1.fq)" = 'one two' ]
echo fixed > 'fq/a R2.fq'; ok run --input-column r2; says '1 done'; grep fixed paired/a_R1.fq

echo 1 > 'scan1/sub/x y'; ln -s ../fq/a_R1.fq scan1/link; ln -s nowhere scan1/gone; mkfifo scan1/pipe; head -c 2MiB /dev/urandom | tee ref.fa > index/big
echo 'cd "$1"; find . | sort | xargs; cat link; cd /gaggle/work; cat ref.fa index/big | md5sum; du -sk . | cut -f 1; ! echo >> ref.fa' > run.sh
run() { map $how -o out --include run.sh --reference ref.fa --reference index --reduce 'cat ref.fa | md5sum; : {inputs}' "$@" scan1 scan2/ -- sh run.sh {input}; }
check() { [ "$(head -n 3 out/scan1)" = "$(echo . ./link ./sub ./sub/empty ./sub/x y; echo one; cat ref.fa index/big | md5sum)" ]; [ $(tail -n 1 out/scan2) -lt 100 ]; is "$(md5sum < ref.fa)" out/reduced; }
exits 2 run; says 'scan1/gone is a link to a missing file'; rm scan1/gone
ok run; says '2 done' 'scan1/pipe is left out'; check
echo '# edited' >> run.sh; ok run --batch 2; says '2 done'; never_says MiB\); check
echo more >> index/big; ok run; says '2 done'; check
echo new > scan2/new; ok run; says '1 done, 1 up to date'; grep ./new out/scan2
"#;

/// `store` copies the directory `files` to the volume `stock`.
pub(super) const IN_VOLUME: &str = r#"
mkdir -p files/{fq,ref/index}; cd files; echo one > fq/a_R1.fq; echo two > fq/a_R2.fq; echo i > fq/a_R1.fq.fai; echo ref > ref/index/x; cd ..; store
run() { map -o out "$@" 'stock:fq/*_R1.fq' -- sh -c 'cat $1 ${1%1.fq}2.fq' sh {input}; }
ok run; never_says Warning; echo new > files/fq/new; store; ok run; says '1 up to date'; never_says Warning
echo fixed > files/fq/a_R2.fq; store
ok run; says 'Warning: stock:fq/a_R2.fq changed after the results of 1 file'; ok run; says a_R2.fq
ok run --ignore-other-files; never_says Warning
ok run --force; never_says Warning; grep fixed out/a_R1.fq
printf 'input,r2\nstock:fq/a_R1.fq,stock:fq/a_R2.fq\n' > pairs.csv
run() { map -o named --params pairs.csv --input-column r2 --companion .fai --reference stock:ref -- cat {r2} {input}.fai ref/index/x; }
ok run; [ "$(xargs < named/a_R1.fq)" = 'fixed i ref' ]; ok run; says '1 up to date'
for file in fq/a_R1.fq.fai ref/index/x; do echo other $file > files/$file; store; ok run; says '1 done'; never_says Warning; grep $file named/a_R1.fq; done
ok map -o out stock:ref -- ls {input}/index; is x out/ref
"#;

/// Hashing the sparse file would take minutes.
const LARGE: &str = r#"
echo 1 > first; truncate -s 900G huge; truncate -s 2T vast
exits 1 map -o none --volume unmade first vast -- cat {input}; says 'the largest input is 2.00 TiB, and the volume unmade holds at most 1.00 TiB' --in-place
start -o out --cpu 100m first huge -- cat {input}; soon is 1 out/first; interrupt
says 'With --in-place' 'while the remaining files are hashed' 'repeat the command to continue'
ok map -o out first -- cat {input}; says '1 up to date'
gaggle volume create small --size 3Mi; head -c 2MiB /dev/urandom > a; head -c 2MiB /dev/urandom > b
ok map -o fitted --volume small a -- wc -c {input}; never_says Warning
ok map -o fitted --volume small b -- wc -c {input}; says '1 done'
exits 1 map -o both --volume small --detach a b -- wc {input}; says 'the inputs are 4.00 MiB, and the volume small holds at most 3.00 MiB'
ok map -o both --volume small a b -- wc {input}; says '2 done'
"#;

const STOCK: &str = "gaggle volume create stock; store() { gaggle volume put files/ stock:; }";

#[test]
fn tasks_get_several_files_directories_and_references() {
    on_cluster(1, |bench| {
        let in_place = format!("how=--in-place{}", LOCAL);
        let stock = format!("{STOCK}{}", IN_VOLUME);
        run(
            bench.desktop(1),
            &[("uploaded", LOCAL), ("placed", &in_place), ("stock", &stock), ("large", LARGE)],
        )
    });
}
