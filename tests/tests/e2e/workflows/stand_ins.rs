//! One image that stands in for all that the corpora name. Its programs write the files that the real ones do.

use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Bench, Image};
use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

const PROGRAMS: &[(&str, &str)] = &[
    ("/argosay", r#"trap 'exit 143' TERM
        case ${1:-echo} in
        echo) if [ -n "$3" ]; then mkdir -p "$(dirname "$3")"; echo "$2" > "$3"; else echo "${2:-hello argo}"; fi ;;
        assert_contains) grep -F "$3" "$2" ;;
        exit) exit "${2:-0}" ;;
        *) "$@" & wait $! ;;
        esac"#),
    ("cowsay", r#"echo "$@""#),
    ("node", "echo 42"),
    ("jq", r#"exec python -c "import json, sys; print(json.dumps(json.load(sys.stdin)${1#.}))""#),
    // It fetches only the front page, of a pod or of the one Service.
    ("curl", r#"for word; do case $word in http://[0-9]*|nginx) to=${word#http://}; exec wget -qO- "http://${to%%/*}/" ;; esac; done"#),
    ("influxd", "trap 'exit 0' TERM; mkdir /db; touch /db/ping /db/index.html; httpd -f -p 8086 -h /db & wait"),
    ("python", r#"case $1 in
        histograms.py) cp "$2" "$4" ;;
        plot.py|fit.py) cp "$2" "$3/${1%.py}.png" ;;
        merge_trees.py) test -s "$2" ;;
        ntuples-gen.py) echo {} > ntuples.json ;;
        *) exec python3 -SE "$@" ;;
        esac"#),
    ("python3", r#"[ "$1" != analyse.py ] || exec cp output_1.root plots/mass.png; exec /usr/bin/python3 "$@""#),
    ("pip", ""),
    ("cmsDriver.py", r#"while [ "$1" != --fileout ]; do shift; done; to=${2#file:}; mkdir -p "${to%/*}"; echo "${to##*/}" > "$to""#),
    ("/opt/cms/entrypoint.sh", ""),
    ("/etc/os-release", ""),
    ("sudo", r#"[ "$1" = chown ] || exec "$@""#),
    ("scram", ""),
    ("git", "mkdir -p AOD2NanoAOD PhysObjectExtractorTool/PhysObjectExtractor workshop2021-poetpayload-cloud/PhysObjectExtractor/test
        touch workshop2021-poetpayload-cloud/PhysObjectExtractor/test/EventLoopAnalysisTemplate.cxx"),
    ("cernopendata-client", r#"case $* in *locations*) seq 8 | sed 's/.*/file&.root/' ;; *number_files*) echo 8 ;; *) echo Collision ;; esac"#),
    ("cmsRun", r#"case $4 in */code/filelist/*) eval test -s "$4" || exit ;; esac
        echo "events $2 $3 $4" | tee myoutput.root output.root nano_data2016.root"#),
    ("hadd", r#"to=$2; shift 2; cat "$@" > "$to""#),
    ("root", "cat *output.root > plot.png; cp plot.png analysis_output.root"),
    ("/skim", r#"echo "$1" > "$2""#),
    ("/EventLoopAnalysis", "cp poetoutput.root histograms.root; touch plot.pdf"),
    // bash reads this first, so the lessons' scripts download nothing.
    ("bash", r#"BASH_ENV=/etc/offline exec /usr/bin/bash "$@""#),
    ("/etc/offline", "wget() { :; }"),
];

/// Images that manifests put together from parameters.
const COMPUTED: [&str; 4] = ["debian:9.1", "debian:8.9", "alpine:3.6", "ubuntu:17.10"];

/// Loads the stand-in on every node, under each image name in `manifests`.
pub(super) fn load(bench: &Bench, manifests: &str) -> Result<()> {
    let over = bench.layout().dir.join("over");
    gaggle_tests::corpus::stand_ins::lay(&over)?;
    for (name, program) in PROGRAMS {
        let file = name
            .strip_prefix('/')
            .map_or_else(|| over.join("usr/local/bin").join(name), |path| over.join(path));
        std::fs::create_dir_all(file.parent().context("a program has a directory")?)?;
        std::fs::write(&file, format!("#!/bin/sh\n{program}\n"))?;
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o755))?;
    }
    let copy = "import json, shutil, sys; shutil.copytree(json.__path__[0], sys.argv[1] + json.__path__[0])";
    ensure!(Command::new("/usr/bin/python3").args(["-c", copy]).arg(&over).status()?.success());
    let named = manifests
        .split(" image:")
        .skip(1)
        .filter_map(|rest| rest.split_whitespace().find(|word| *word != ">-"));
    let named = named
        .map(|name| name.trim_matches(['\'', '"', ',']))
        .filter(|name| !name.contains('{'))
        .chain(COMPUTED);
    let mut names: BTreeSet<_> =
        named.map(|name| if name.contains(':') { name.into() } else { format!("{name}:latest") }).collect();
    for (part, entrypoint, command) in
        [("argosay:v2", "/argosay", ""), ("nginx", "", "nginx"), ("influxdb", "", "influxd"), ("", "", "sh")]
    {
        let names: Vec<_> = names.extract_if(.., |name| name.contains(part)).collect();
        if !names.is_empty() {
            let [entrypoint, command] =
                [entrypoint, command].map(|words| words.split_whitespace().map(Into::into).collect());
            let image = Image::named(&names.iter().map(String::as_str).collect::<Vec<_>>());
            bench.load(&Image { entrypoint, command, over: Some(over.clone()), ..image })?;
        }
    }
    Ok(())
}
