use super::*;
use crate::spec::Packages;
use crate::tests::spec_of;

/// The files of the tasks and of the reduce step, and the refusal. `@` stands for the directory.
fn search(files: &[(&str, &str)], inputs: &[&str], words: &[&str]) -> [String; 3] {
    let dir = tempfile::tempdir().unwrap();
    let top = dir.path().canonicalize().unwrap();
    for (path, text) in files.iter().copied().chain(inputs.iter().map(|path| (*path, ""))) {
        fs::create_dir_all(top.join(path).parent().unwrap()).unwrap();
        match text {
            "LARGE" => fs::File::create(top.join(path)).unwrap().set_len(MAX_BYTES + 1).unwrap(),
            _ => fs::write(top.join(path), text).unwrap(),
        }
    }
    let words = Vec::from_iter(
        ["f", "-o", "@/out"].iter().chain(words).map(|it| it.replace('@', top.to_str().unwrap())),
    );
    let mut spec = spec_of(words.iter().map(String::as_str));
    spec.software.has_image = false;
    spec.program.packages = Some(Packages { source_root: Some("src".into()), ..Packages::default() });
    let input = |path: &Path| Arc::new(Input::new(Source::File(top.join(path)), top.join(path)));
    let items = inputs.iter().map(|path| Item { input: Some(input(path.as_ref())), ..Item::default() });
    let references = Vec::from_iter(spec.program.references.iter().map(|path| input(path)));
    let items = Vec::from_iter(items);
    let found = find(&spec, &top, (&items, &references));
    let refusal = found.as_ref().err().map(ToString::to_string).unwrap_or_default();
    let named = found.unwrap_or_default();
    let shown = |paths: BTreeSet<PathBuf>| Vec::from_iter(paths.iter().map(|path| printable(path))).join(" ");
    [shown(named.of_tasks), shown(named.of_reduce), refusal]
}

#[test]
fn imported_modules_and_packages_are_found_through_each_other() {
    let files = [
        (
            "skim.py",
            "\u{feff}import sys, cuts as c  # import unused\r\nif c: from lab.fit import line\r\nimport data",
        ),
        ("cuts.py", "import skim\nfrom plain import (tool,\n)"),
        ("lab/__init__.py", ""),
        ("lab/fit/line.py", "def f():\n    import units.si, own"),
        ("lab/.secret", ""),
        ("lab/__pycache__/a.pyc", ""),
        ("plain/tool.py", "from . import sibling"),
        ("plain/sibling.py", ""),
        ("plain/unused.py", ""),
        ("src/own/__init__.py", ""),
        ("units.py", "print('from unused on')"),
        ("unused.py", ""),
        ("data/a.root", ""),
    ];
    let all = "cuts.py lab/__init__.py lab/fit/line.py plain/sibling.py plain/tool.py skim.py src/own/__init__.py units.py";
    assert_eq!(search(&files, &[], &["--", "python", "skim.py"]), [all, "", ""]);
    assert_eq!(search(&files, &[], &["--", "sh", "-c", "python -m skim {input}"]), [all, "", ""]);
    assert_eq!(search(&files, &[], &["--", "python", "-c", "import own"])[0], "src/own/__init__.py");
}

#[test]
fn a_script_brings_the_files_that_it_names_in_any_language() {
    let notebook = r#"{"cells": [{"cell_type": "markdown", "source": "notes.txt"},
        {"cell_type": "code", "source": ["import helper\n", "!Rscript fit.R\n", "open(\"cuts.ini\", 'bin/..')"]}]}"#;
    let files = [
        (
            "bin/count.py",
            "import beside\nread('cuts.ini'); glob(\"corr/*.txt\")\n# notes.txt\nplots = Path('tables') / x",
        ),
        ("bin/beside.py", "open(here / '../my weights.json')"),
        ("bin/run.sh", ". \"$(dirname \"$0\")\"/lib.sh\nRscript fit.R --config=cuts.ini"),
        ("bin/lib.sh", "cat corr/$year.txt"),
        ("fit.R", "source('R/model.R')"),
        ("R/model.R", ""),
        ("look.ipynb", notebook),
        ("helper.py", ""),
        ("cuts.ini", "[muon]\nscale = sf.csv"),
        ("sf.csv", ""),
        ("my weights.json", ""),
        ("corr/a.txt", ""),
        ("corr/b.dat", ""),
        ("tables/deep/t", ""),
        ("plots/p.png", ""),
        ("notes.txt", ""),
    ];
    let sent = |words: &[&str]| search(&files, &["a.txt"], words)[0].clone();
    assert_eq!(
        sent(&["--", "python", "bin/count.py", "{input}", "{output}.txt"]),
        "bin/beside.py bin/count.py corr/a.txt cuts.ini my weights.json sf.csv tables/deep/t"
    );
    assert_eq!(
        sent(&["--", "./bin/run.sh"]),
        "R/model.R bin/lib.sh bin/run.sh corr/a.txt cuts.ini fit.R sf.csv"
    );
    assert_eq!(sent(&["-e", "CUTS=cuts.ini", "-e", "MODE=plots", "--", "x"]), "cuts.ini sf.csv");
    assert_eq!(
        search(&files, &[], &["--", "papermill", "look.ipynb"])[0],
        "R/model.R cuts.ini fit.R helper.py look.ipynb sf.csv"
    );
}

#[test]
fn data_results_secrets_and_what_lies_outside_are_not_sent() {
    let script = "load('set.json'); glob('*.root'); 'data', 'out', 'out/old', 'key.pem', '../up', '/etc/passwd', 'big/genome'";
    let files = [
        ("run.py", script),
        ("set.json", r#"["data/dy/a.root", "data/top/b.root", "data/calib.json"]"#),
        ("data/top/b.root", ""),
        ("data/calib.json", ""),
        ("data/notes", ""),
        ("other.root", ""),
        ("out/old", ""),
        ("key.pem", ""),
        ("big/genome", "LARGE"),
    ];
    let words = ["--secret", "@/key.pem", "--reference", "@/big", "--", "python", "run.py"];
    assert_eq!(
        search(&files, &["data/dy/a.root", "c.root"], &words),
        ["data/calib.json run.py set.json", "", ""]
    );
}

#[test]
fn a_hidden_or_large_file_is_refused_by_name() {
    let files =
        [("run.py", "load('.env'); open('map.bin')"), (".env", ""), ("map.bin", "LARGE"), ("tool", "LARGE")];
    let refusal = |option: &str| search(&files, &[], &[option, "--", "python", "run.py"])[2].clone();
    assert!(refusal("--include=@/map.bin").contains("Pass --include .env"));
    assert!(refusal("--secret=@/.env").contains("names map.bin, which has over 16.00 MiB"));
    assert_eq!(search(&files, &[], &["--", "./tool"]), ["tool", "", ""]);
    let given = ["--include", "@/.env", "--include", "@/map.bin", "--", "python", "run.py"];
    assert_eq!(search(&files, &[], &given), ["run.py", "", ""]);
}

#[test]
fn what_only_the_reduce_step_names_is_its_own() {
    let files =
        [("a.py", "import both"), ("sum/b.py", "import both; 'xsec.txt'"), ("both.py", ""), ("xsec.txt", "")];
    let words = ["--reduce", "python sum/b.py {inputs}", "--", "python", "a.py"];
    assert_eq!(search(&files, &[], &words), ["a.py both.py", "sum/b.py xsec.txt", ""]);
}
