//! From a command line to keys and to manifests.

use super::{plan, work};
use crate::manifest::job::{self, Profile, SINGLE_NODE};
use crate::manifest::reduce::result_patterns;
use crate::manifest::supervisor;
use crate::manifest::workflow::{self, Workflow};
use crate::plan::links::hollow;
use crate::plan::{Pods, Results, Step, Stored, Work, division, repeated};
use crate::runner::workflow::status;
use clap::Parser;
use gaggle_base::listing::{Entry, Kind};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::symlink;

fn keys(line: &str) -> Vec<String> {
    plan(line).unwrap().1.tasks.into_iter().map(|task| task.key).collect()
}

#[test]
fn a_key_covers_what_a_result_depends_on_and_nothing_else() {
    let key = |options: &str| keys(&format!("@/a/x {options} -- cat {{input}}")).remove(0);
    let neutral = "--cpu 2 --limit-threads -m 1g --gpus 1 --on a=b --on a!=c --timeout 5 --retries 2 --name n --allow-oom-kills --batch 2 --clean-workdir --secret @/t.csv --force --ignore-other-files";
    assert_eq!(key(neutral), key(""));
    assert_eq!(key("-e A=0 -e B=2 -e A=1"), key("-e B=2 -e A=1"));
    let changes = [
        "",
        "--keep-entrypoint",
        "-e A=1",
        "-e A=2",
        "-e B=1",
        "--mount /a",
        "--mount /b:/a",
        "--include @/b",
        "--in-place",
        "--reference @/b",
        "--reference @/b/x",
        "--reference @/t.csv",
        "--companion .i",
        "@/b/x",
    ];
    assert_eq!(repeated(&changes.map(key)), None);
}

#[test]
fn a_portable_key_covers_the_same_except_the_image() {
    let key = |line: &str| {
        let (_, plan) = plan(&format!("@/a/x {line} {{input}}")).unwrap();
        plan.portable_key(&plan.tasks[0])
    };
    assert_eq!(key("--keep-entrypoint -- cat"), key("--cpu 2 --batch 2 -- /entry cat"));
    let changes = [
        "-- cat",
        "-- tac",
        "--keep-entrypoint -- cat",
        "-e A=1 -- cat",
        "--mount /a -- cat",
        "--include @/b -- cat",
        "@/b/x -- cat",
        "--param n=1 -- cat {n}",
        "--param n=2 -- cat {n}",
    ];
    assert_eq!(repeated(&changes.map(key)), None);
}

#[test]
fn equal_files_in_different_directories_are_different_tasks() {
    let (_, both) = plan("@/a/x @/b/x -- cat {input}").unwrap();
    assert_ne!(both.tasks[0].key, both.tasks[1].key);
    assert!(both.tasks.iter().all(|task| task.old_key.is_none()), "release 0.2.0 ran them as one");
    assert!(plan("@/a/x -- cat {input}").unwrap().1.tasks[0].old_key.is_some());
    assert!(plan("@/a/x -e A=1 -- cat {input}").unwrap().1.tasks[0].old_key.is_none());
}

#[test]
fn running_a_task_again_outdates_the_reduced_result() {
    let (_, plan) = plan("@/a/x @/b/x --reduce {inputs} -- cat {input}").unwrap();
    let [first, second] = ["one", "two"].map(|workflow| Results::new(&plan).reduce(workflow).unwrap());
    assert_ne!(first.key, second.key);
    assert!(result_patterns(&first).ends_with("/output/*/* \n"));
}

#[test]
fn files_rows_and_values_form_a_grid() {
    let results = |line: &str| {
        let names =
            plan(line).unwrap().1.tasks.into_iter().map(|task| task.item.result.display().to_string());
        names.collect::<Vec<_>>().join(" ")
    };
    assert_eq!(results("--params @/inputs.csv -- x {input} {first}"), "x_first-0 x_first-5");
    assert_eq!(results("--params @/t.csv -- x {note}"), "Mass-1_note-n Mass-2_note-n");
    assert_eq!(
        results("@/a/x @/b/x --params @/t.csv --param s=7 -- x {input} {Mass} {s}"),
        "a/x_Mass-1_s-7 a/x_Mass-2_s-7 b/x_Mass-1_s-7 b/x_Mass-2_s-7"
    );
}

#[test]
fn inputs_that_share_a_directory_share_one_in_the_container() {
    let line = "--params @/pairs.csv --input-column r1 --input-column r2 --companion .i -- x {r1} {r2}";
    let (_, plan) = plan(line).unwrap();
    let results: Vec<_> = plan.tasks.iter().map(|task| task.item.result.to_str().unwrap()).collect();
    assert_eq!(results, ["sample-near", "sample-far"]);
    let directories = |task| {
        let paths: Vec<_> = plan.uploads(task).map(|placed| placed.path).collect();
        Vec::from_iter(paths.iter().map(|path| {
            (path.file_name().unwrap().to_str().unwrap().to_owned(), path.parent() == paths[0].parent())
        }))
    };
    let named = |all: [(&str, bool); 3]| all.map(|(name, is_beside)| (name.to_owned(), is_beside));
    assert_eq!(directories(&plan.tasks[0]), named([("x", true), ("y", true), ("x.i", true)]));
    assert_eq!(directories(&plan.tasks[1]), named([("x", true), ("x", false), ("x.i", true)]));
}

#[test]
fn a_key_covers_the_names_and_contents_of_all_in_a_directory() {
    let dir = tempfile::tempdir().unwrap();
    let at = |path: &str| dir.path().join(path);
    let key = |edit: &dyn Fn() -> std::io::Result<()>| {
        edit().unwrap();
        let line = "@/scan -o @/scan/out -- ls {input}".replace('@', dir.path().to_str().unwrap());
        super::plan_of(&super::spec(&line)).unwrap().tasks.remove(0).key
    };
    let keys = [
        key(&|| fs::create_dir(at("scan"))),
        key(&|| fs::create_dir(at("scan/sub"))),
        key(&|| fs::write(at("scan/sub/a"), "1")),
        key(&|| fs::write(at("scan/sub/a"), "2")),
        key(&|| fs::rename(at("scan/sub/a"), at("scan/sub/b"))),
        key(&|| fs::write(at("outside"), "1").and_then(|()| symlink("../outside", at("scan/link")))),
        key(&|| fs::write(at("outside"), "2")),
    ];
    assert_eq!(repeated(&keys), None);
    assert_eq!(
        key(&|| fs::create_dir(at("scan/out")).and_then(|()| fs::write(at("scan/out/scan"), "result"))),
        keys[6]
    );
}

#[test]
fn the_working_directory_is_not_cleaned_beside_a_writable_mount() {
    let line = |mount: &str| format!("--clean-workdir --mount {mount} @/a/x -- cat {{input}}");
    let refused = format!("map --image i -o out {}", line("/a:rw"));
    let refused = super::Line::try_parse_from(refused.split(' ')).unwrap().args.into_spec();
    assert!(refused.is_err_and(|error| error.to_string().contains("could remove files")));

    let cleans = |mount: &str| {
        let (spec, plan) = plan(&line(mount)).unwrap();
        let settings = supervisor::settings(&spec, &plan, Step::Map);
        settings.cleans_workdir && !settings.has_includes
    };
    assert!(cleans("/a"));
    // Like ".", this path stands for its contents: only the log directory, which is left out.
    let dir = tempfile::tempdir().unwrap();
    let logs = dir.path().join("logs");
    fs::create_dir(&logs).unwrap();
    let empty = format!("--logs {0} --include {0}/..", logs.display());
    for replacement in ["--include @/t.csv", "--reference @/t.csv", &empty] {
        assert!(!cleans(&format!("/a:rw {replacement}")), "{replacement}");
    }
}

#[test]
fn placeholders_and_parameters_that_do_not_match_are_refused() {
    for (line, why) in [
        ("--param seed=1 -- x {sead}", "does not use {seed}"),
        ("--params @/t.csv -- x {mass} {note}", "{mass} is none of the table's columns (Mass)"),
        ("--params @/t.csv -- x", "first line must name them"),
        ("--param s=1 -- x {s} {input}", "no input file"),
        ("--param s=1 --param s=2 -- x {s}", "{s} has a meaning already"),
        ("--param output=1 -- x {output}", "{output} has a meaning already"),
        ("--param s=1 --reduce {inputs}{s} -- x {s}", "cannot use {s}"),
        ("@/a/x --params @/inputs.csv -- x {input}", "no other input files"),
        ("1 -- x {input}", "use --param"),
        ("@/a/x @/b/x --companion .i -- x {input}", "b/x has no companion x.i beside it"),
        ("root://h/a.bam --companion .bai -- x {input}", "no companion a.bam.bai or a.bai"),
        ("--param s=1 --companion .i -- x {s}", "needs input files"),
        ("--params @/pairs.csv --input-column R2 -- x {r2}", "none of the table's columns (sample, r1, r2)"),
        ("--params @/t.csv --input-column note -- x {note}", "line 2: cannot read n"),
        ("@/a @/a/x -- x {input}", "which is an input too"),
        ("@/a/x --reference @/a/x --reference @/b/x -- x {input}", "two --reference paths are named x"),
        ("@/a/x --reference @/a/x --include @/b/x -- x {input}", "would have the same name"),
        ("@/a/x --reference root://h/a -- x {input}", "is an address"),
    ] {
        let told = format!("{:#}", plan(line).err().unwrap());
        assert!(told.contains(why), "{line}: {told}");
    }
}

#[test]
fn tasks_beyond_one_workflow_are_left_for_the_next() {
    let (spec, plan) = plan("--param s=1..20000 --gpus 2 --reduce {inputs} -- x {s}").unwrap();
    let mut work = Work { reduce: Results::new(&plan).reduce(""), ..work(&plan, Pods::Tasks) };
    work.groups.truncate(workflow::capacity(&plan, &work.groups));
    assert!((10_000..20_000).contains(&work.groups.len()), "{}", work.groups.len());
    let workflow = Workflow::new(&spec, &plan, &work).to_json();
    let items = &workflow["spec"]["templates"][0]["steps"][0][0]["withItems"];
    assert!(json!({"items": items}).to_string().len() <= gaggle_workflow::limits::MAX_VALUE_BYTES);
    let gpus = |template: usize| {
        &workflow["spec"]["templates"][template]["container"]["resources"]["limits"]["nvidia.com/gpu"]
    };
    assert!(gpus(1) == "2" && gpus(2).is_null(), "the reduce step needs no GPU");
}

#[test]
fn the_largest_run_fits_one_workflow_of_workers() {
    let (spec, plan) = plan("--param s=1..100000 --batch auto --retries 3 -- x {s}").unwrap();
    let groups = division::parts(&plan, &Vec::from_iter(&plan.tasks));
    assert_eq!((groups.len(), groups.concat().len()), (100, 100_000));
    let workflow = Workflow::new(&spec, &plan, &Work { groups, ..work(&plan, Pods::Queue) }).to_json();
    let submission = status::submission(&workflow);
    assert_eq!((submission.pods, submission.retries, submission.recipe), (Pods::Queue, 3, Some(plan.recipe)));
    assert!(workflow.to_string().len() < 5_000);
}

#[test]
fn a_part_of_the_task_list_waits_for_few_uploads() {
    let lengths = |sizes: Vec<usize>| {
        let dir = tempfile::tempdir().unwrap();
        let files = sizes.into_iter().enumerate().map(|(index, size)| {
            let path = dir.path().join(index.to_string());
            fs::write(&path, vec![0; size]).unwrap();
            format!("{} ", path.display())
        });
        let (_, plan) = plan(&(files.collect::<String>() + "-- x {input}")).unwrap();
        Vec::from_iter(division::parts(&plan, &Vec::from_iter(&plan.tasks)).iter().map(Vec::len))
    };
    assert_eq!(
        lengths([&[3 << 20, 1 << 20, 1 << 20][..], &[5000; 65], &[10; 100]].concat()),
        [1, 1, 64, 102]
    );
    assert_eq!(lengths(vec![1_500_000; 36]), [1, 1, 1, 1, 1, 1, 1, 1, 2, 2, 3, 3, 4, 5, 5, 4]);
}

#[test]
fn pods_follow_only_those_that_share_a_single_node_claim() {
    let (spec, plan) = plan("@/a/x --reduce {inputs} -- cat {input}").unwrap();
    let pods = |profile: &Profile| {
        let helpers = [job::helper_pod(&spec, profile, Some("node")), job::scout_pod(&spec, profile)];
        let others = [Pods::Tasks, Pods::Batches, Pods::Reduce]
            .map(|pods| job::task_pod(&spec, &plan, profile, "name", pods));
        helpers.iter().chain(&others).map(|pod| json!(pod)).collect::<Vec<Value>>()
    };
    let profile = Profile { single_node_claim: Some("data".into()), ..Profile::default() };
    for (pod, free) in pods(&profile).iter().zip(pods(&Profile::default())) {
        let terms = &pod["spec"]["affinity"]["podAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
        assert_eq!(terms[0]["labelSelector"]["matchLabels"], json!({SINGLE_NODE: "data"}));
        assert_eq!(pod["metadata"]["labels"][SINGLE_NODE], "data");
        assert!(!free.to_string().contains(SINGLE_NODE));
    }
}

#[test]
fn a_link_that_leads_out_of_a_result_is_found() {
    let (_, plan) = plan("@/a/x --mount /nfs -- ln {input} {output}").unwrap();
    let judge = |path: &str, target: &str| {
        let mut stored = Stored::packed(&plan.tasks[0], "w", 0, "", Vec::new());
        let file = stored.entries.remove(0);
        stored.entries.push(Entry {
            path: path.into(),
            kind: Kind::Symlink,
            target: Some(target.into()),
            ..file
        });
        hollow(&plan, &stored)
    };
    for target in ["/tmp/r", "/gaggle/inputs/1/x", "../../work/r", "a/../../r", "/nfs2"] {
        assert!(judge("x.txt", target).is_some(), "{target}");
    }
    assert!(judge("x/in", "/gaggle/inputs/1/x").is_some());
    for target in ["../x.txt", "other", "/nfs/a", "/usr/bin/python3"] {
        assert_eq!(judge("x/link", target), None);
    }
}

#[test]
fn with_a_fixed_directory_new_inputs_rename_nothing() {
    let key = |line: &str| keys(&format!("{line} -- cat {{input}}")).remove(0);
    assert_eq!(key("@/a/x --relative-to @"), key("@/a/x @/b/x"));
    assert_eq!(key("@/a/x @/b/x --relative-to @/b/../"), key("@/a/x @/b/x"));
    assert_eq!(key("root://h//d/1/x --relative-to root://h//d/"), key("root://h//d/1/x root://h//d/2/x"));
    super::DIR.with(|dir| symlink("../a", dir.path().join("b/a")).unwrap());
    assert_eq!(key("@/b/a/x --relative-to @/b"), key("@/a/x @/b/x"));
    for line in ["@/a/x --relative-to @/b", "@/b/../a/x --relative-to @/b", "@/a --relative-to @/a"] {
        let told = plan(&format!("{line} -- cat {{input}}")).err().unwrap().to_string();
        assert!(told.contains("does not lie below"), "{line}: {told}");
    }
}

#[test]
fn some_tasks_have_the_keys_that_they_have_among_all() {
    let some = |options: &str| keys(&format!("@/a/x @/b/x {options} -- cat {{input}}"));
    let all = some("--first 3");
    assert_eq!(some("--first 1"), all[..1]);
    for name in ["@/b/x", "b/x", "@/a/../b/x"] {
        assert_eq!(some(&format!("--shell {name}")), all[1..]);
    }
    assert!(plan("@/a/x --shell @/b/x -- cat {input}").err().unwrap().to_string().contains("names no task"));
}
