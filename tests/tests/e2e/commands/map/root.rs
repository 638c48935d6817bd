//! A ROOT macro over real files, in an image like CMSSW's: with an entrypoint, and a user that is not root.

use super::cases::run;
use super::packages::set_up;
use crate::skim::real_data;
use anyhow::Result;
use gaggle_lab::bench::{Running, on_cluster};

/// The image has busybox, this machine's C library, and ROOT at the path for which it was installed.
const IMAGE: &str = r#"
mkdir -p over/{bin,tmp,opt}; chmod 1777 over/tmp; cp "$(command -v busybox)" over/bin
for program in sh rm mkdir cp sed awk grep cat uname; do ln -s busybox over/bin/$program; done
printf '#!/bin/sh\nexport PATH="%s/bin:$PATH" CONDA_BUILD_SYSROOT="%s" HOME=/tmp\nexec "$@"\n' "$prefix" "$(echo "$prefix"/*/sysroot)" > over/opt/entry.sh
chmod 755 over/opt/entry.sh; mkdir over/etc; echo ana:x:1000:1000::/tmp:/bin/sh > over/etc/passwd
libc=$(ldd /bin/sh | grep -o '/[^ ]*libc\.so[^ ]*')
cp -L --parents $(ldd /bin/sh | grep -o '/[^ ]*ld-[^ ]*') "${libc%/*}"/lib{c,m,dl,rt,pthread,util,resolv}.so.? over
tar -c --mode=a+rX -C over . -C / "${prefix#/}" | docker import -c 'USER ana' -c 'ENTRYPOINT ["/opt/entry.sh"]' - root:1
cat > muons.C <<'END'
void muons(const char *input, const char *output) {
    auto in = TFile::Open(input);
    if (!in) gSystem->Exit(1);
    TFile out(output, "RECREATE");
    TH1D pt("pt", "", 50, 0, 100);
    if (auto tree = in->Get<TTree>("Events")) tree->Draw("Muon_pt>>pt", "", "goff");
    if (auto tree = in->Get<TTree>("events"); tree && tree->GetBranch("pt1")) tree->Draw("pt1>>pt", "", "goff");
    pt.Write();
}
END
bins() { over/opt/entry.sh root -l -b -q "$1" -e 'auto h = _file0->Get<TH1D>("pt"); for (int i = 0; i < 52; i++) printf("bin %g\n", h->GetBinContent(i));' | grep '^bin'; }
mkdir direct
for file in "$data"/*.root; do over/opt/entry.sh root -l -b -q "muons.C(\"$file\",\"direct/${file##*/}\")"; done
over/opt/entry.sh hadd direct.root direct/*; bins direct.root > expected; [ "$(awk '{ sum += $2 } END { print (sum > 2000) }' expected)" = 1 ]
for file in "$data"/*.root; do echo "root://$server/$file"; done > addresses
skim() { out=$1; shift; ok gaggle map --image root:1 --include muons.C -o $out --reduce 'hadd {output}.root {inputs}' "$@" \
    -- root -l -b -q 'muons.C("{input}","{output}")'; says '6 files: 6 done'; bins $out/reduced.root | diff expected -; }
"#;

#[test]
#[ignore = "needs GAGGLE_DATA and micromamba"]
fn full_a_root_macro_equals_a_direct_run_also_over_xrootd() -> Result<()> {
    let data = real_data().canonicalize()?;
    let prefix = set_up("--root")?;
    on_cluster(2, |bench| {
        let server = format!("{}:1094", bench.layout().gateway());
        // It refuses to run as root, and leaves sockets in /tmp.
        let serve = format!(
            "exec unshare --mount sh -ec 'mount -t tmpfs xrootd /tmp; cd /tmp; exec \"$@\"' sh {prefix}/bin/xrootd -R nobody -p 1094 '{}'",
            data.display()
        );
        let _xrootd = Running::start(bench.visitor(&serve)?)?;
        let variables = format!("prefix='{prefix}'; data='{}'; server={server}", data.display());
        run(
            bench.desktop(1),
            &[(
                "root",
                &format!(
                    "{variables}{IMAGE}skim files \"$data\"/*.root; says 'waiting for the image'; skim remote --from-list addresses"
                ),
            )],
        )
    });
    Ok(())
}
