use super::mirrors::Home;
use super::*;
use crate::plan::packages::{Lock, list_digest};
use crate::spec::Requirement;
use crate::tests::{said, silent};
use std::collections::BTreeSet;

fn variables(name: &str) -> Option<String> {
    (name == "TOKEN").then(|| "s3cret".into())
}

/// Reads the first of these files. Returns also its warnings.
fn read_files(files: &[(&str, &[u8])]) -> Result<(Packages, String), String> {
    let dir = tempfile::tempdir().unwrap();
    files.iter().for_each(|(name, bytes)| std::fs::write(dir.path().join(name), bytes).unwrap());
    let mut packages = None;
    let warnings = said(|events| packages = Some(read(&dir.path().join(files[0].0), &variables, events)));
    packages.unwrap().map(|packages| (packages, warnings)).map_err(|error| format!("{error:#}"))
}

fn read_one(name: &str, text: &str) -> Result<(Packages, String), String> {
    read_files(&[(name, text.as_bytes())])
}

fn texts(list: &[Requirement]) -> Vec<&str> {
    list.iter().map(|requirement| requirement.text.as_str()).collect()
}

#[test]
fn a_list_is_the_same_however_it_was_saved() {
    let digest = |bytes: &[u8]| list_digest(&read_files(&[("requirements.txt", bytes)]).unwrap().0);
    let plain = digest(b"numpy==2.0\nuproot>=5\n");
    let utf16 = "\u{feff}numpy==2.0\r\nuproot>=5\r\n".encode_utf16().flat_map(u16::to_le_bytes);
    assert_eq!(digest(&Vec::from_iter(utf16)), plain, "as PowerShell redirects `pip freeze`");
    assert_eq!(digest(b"\xef\xbb\xbf# f\xfcr Ben\rnumpy==2.0  # arrays\r\r  uproot\\\r>=5"), plain);
    assert_ne!(digest(b"numpy==2.1\nuproot>=5\n"), plain);
}

#[test]
fn requirements_include_others_and_lose_their_credentials() {
    let main = b"-i https://ann:${TOKEN}@index.invalid:8443/simple\n-r base.txt\n-cpins.txt\npywin32==306\n\
                 -e git+https://bob:p%40ss@git.invalid/a.git@v1#egg=a\nwmi; os_name == 'nt'\n";
    let base = b"six==1.16 \\\n    --hash=sha256:aa\n";
    let (packages, warnings) =
        read_files(&[("r.txt", main), ("base.txt", base), ("pins.txt", b"idna<4")]).unwrap();
    let git = "git+https://git.invalid/a.git@v1#egg=a";
    assert_eq!(texts(&packages.pip), ["six==1.16 --hash=sha256:aa", git, "wmi; os_name == 'nt'"]);
    assert!(packages.pip[0].place.ends_with("base.txt:1"));
    assert_eq!(
        [packages.options, packages.constraints],
        [["-i https://index.invalid:8443/simple"], ["idna<4"]]
    );
    let netrc = "machine git.invalid login \"bob\" password \"p@ss\"\n\
                 machine index.invalid login \"ann\" password \"s3cret\"\n";
    assert_eq!(logins::netrc(&packages.logins), netrc);
    assert!(warnings.ends_with("another system: pywin32"), "{warnings}");
}

#[test]
fn a_line_that_cannot_work_is_named() {
    for (line, why) in [
        ("attrs @ file:///C:/b/abs_35/croot/attrs_16/work", "pip list --format=freeze"),
        ("-e .", "--include"),
        (r"-e c:\users\ben\tool", "--include"),
        ("wheels/a-1-py3-none-any.whl", "--include"),
        ("--find-links ./wheels", "--include"),
        ("numpy=1.26=py311_0", "conda env export"),
        ("@EXPLICIT", "conda env export"),
        ("numpy      1.26", "is no requirement"),
        ("-i https://${UNSET}@a.invalid", "UNSET is not set"),
        ("--global-option x", "not supported"),
        ("--prefer-binary", "--only-binary"),
        ("-r absent.txt", "absent.txt"),
        ("-r r.txt", "include each other"),
    ] {
        let error = read_one("r.txt", &format!("six\n\n{line}\n")).err().expect(line);
        assert!(error.contains("r.txt:3") && error.contains(why), "{error}");
    }
}

#[test]
fn an_export_keeps_its_builds_only_on_linux() {
    let export = |own: &str, prefix: &str| {
        let text = format!(
            "name: lab\r\nchannels:\r\n  - https://c.invalid/t/tk-1/lab\r\n  - nodefaults\r\ndependencies:\r\n  \
             - ca-certificates=2024.1=h1_0\r\n  - {own}\r\n  - python=3.11.5=h2_0\r\n  - pip:\r\n      - six==1.16\r\n\
             variables:\r\n  THREADS: 4\r\nprefix: {prefix}\r\n"
        );
        read_one("environment.yml", &text).unwrap()
    };
    let (linux, warnings) = export("libgcc-ng=13=h3_0", "/home/ben/lab");
    assert_eq!(
        texts(&linux.conda),
        ["ca-certificates=2024.1=h1_0", "libgcc-ng=13=h3_0", "python=3.11.5=h2_0"]
    );
    assert_eq!([linux.channels, linux.variables], [["https://c.invalid/lab"], ["THREADS=4"]]);
    assert_eq!(warnings, "");
    assert!(linux.conda[2].place.ends_with(":8") && linux.pip[0].place.ends_with(":10"));
    for (own, prefix) in [("vc=14.3=h4_1", r"C:\Users\ben\lab"), ("libcxx=16=h5_0", "/opt/miniconda3")] {
        let (packages, warnings) = export(own, prefix);
        assert_eq!([texts(&packages.conda), texts(&packages.pip)], [["python=3.11.5"], ["six==1.16"]]);
        assert!(
            warnings.contains("in Linux builds") && warnings.contains("system: ca-certificates, "),
            "{warnings}"
        );
    }
}

#[test]
fn a_written_environment_stays_as_it_is() {
    let text = "dependencies:\n- root\n- zlib\n- numpy>=1,<=2\n- pip: [six]\nplatforms: [linux-64]\n";
    let (packages, warnings) = read_one("env", text).unwrap();
    assert_eq!(texts(&packages.conda), ["root", "zlib", "numpy>=1,<=2", "python"]);
    assert!(warnings.contains("`platforms` has no effect"));
    for (text, why) in [
        ("dependencies:\n- a\n- sel(win): b\n", "e.yml:3: a dependency is"),
        ("dependencies:\n- pip:\n  - -e .\n", "e.yml:3: the nodes cannot"),
        ("channels: [/srv/conda]\ndependencies: [a]\n", "e.yml:1: the nodes cannot"),
        ("dependecies: [a]\n", "has no `dependencies:`"),
        ("dependencies:\n- a\n b: [\n", "line 3"),
    ] {
        let error = read_one("e.yml", text).err().expect(text);
        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn a_header_counts_and_the_script_below_it_does_not() {
    let header = "#!/usr/bin/env python\n# /// script\n# requires-python = \">= 3.11\"\n# dependencies = [\n\
                  #   \"uproot\",\n# ]\n#\n# [[tool.uv.index]]\n# url = \"https://a:b@i.invalid\"\n# ///\n# Skims.\n";
    let (packages, _) = read_one("skim.py", &format!("{header}print(1)")).unwrap();
    assert_eq!((texts(&packages.pip), packages.python.as_deref()), (vec!["uproot"], Some(">=3.11")));
    assert_eq!(packages.options, ["--extra-index-url https://i.invalid"]);
    assert!(packages.pip[0].place.ends_with("skim.py:5"));
    assert_eq!(
        list_digest(&read_one("skim.py", &format!("{header}print(2)")).unwrap().0),
        list_digest(&packages)
    );
    for (text, why) in [
        ("print(1)", "has no `# /// script` header"),
        ("\n# /// script\n# dependencies = []\nprint(1)", "s.py:2: the header lacks"),
        ("# /// script\n#\n# dependecies = []\n# ///", "s.py:3: unknown field `dependecies`"),
        ("# /// script\n# [tool.uv]\n# sources = {}\n# ///", "s.py:3: unknown field `sources`"),
    ] {
        let error = read_one("s.py", text).err().expect(text);
        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn mirrors_come_from_files_and_variables_and_only_their_credentials_travel() {
    let dir = tempfile::tempdir().unwrap();
    for (file, text) in [
        (
            "etc/pip.conf",
            "[global]\nindex-url = https://system.invalid\nproxy: http://u:p@proxy.invalid:3128\n",
        ),
        (
            ".config/pip/pip.conf",
            "[global]\nindex_url = https://ann:it's@own.invalid/simple\nextra-index-url =\n  https://a.invalid\n  \
             @/wheels\n[download]\nindex-url = https://other.invalid\n",
        ),
        (
            ".condarc",
            "channels: [lab]\nchannel_alias: https://c.invalid/t/tk-1\nssl_verify: false\nenvs_dirs: [/e]",
        ),
        (
            ".netrc",
            "machine a.invalid\n login bob password \"x y\"\nmachine bank.invalid login me password rich\n",
        ),
    ] {
        std::fs::create_dir_all(dir.path().join(file).parent().unwrap()).unwrap();
        std::fs::write(dir.path().join(file), text.replace("@/", &format!("{}/", dir.path().display())))
            .unwrap();
    }
    let variables = &|name: &str| (name == "https_proxy").then(|| "http://localhost:1".to_owned());
    let home = Home { dir: dir.path().into(), system: dir.path().join("etc"), variables };
    let mirrors = home.mirrors(&Packages::default(), &silent()).unwrap();
    let exported = [
        "HTTPS_PROXY='http://localhost:1'",
        "https_proxy='http://localhost:1'",
        "HTTP_PROXY='http://u:p@proxy.invalid:3128'",
        "http_proxy='http://u:p@proxy.invalid:3128'",
        "MAMBA_SSL_VERIFY='false'",
        "UV_DEFAULT_INDEX='https://own.invalid/simple'",
        "UV_INDEX='https://a.invalid'",
    ];
    assert_eq!(mirrors.secret["variables"], exported.map(|line| format!("export {line}\n")).concat());
    let netrc = "machine a.invalid login \"bob\" password \"x y\"\nmachine own.invalid login \"ann\" password \"it's\"\n";
    assert_eq!(mirrors.secret["netrc"], netrc);
    assert_eq!(mirrors.secret["condarc"], r#"{"channel_alias":"https://c.invalid"}"#);
    assert!(mirrors.channels == ["lab"]);
    let warnings = said(|events| drop(home.mirrors(&Packages::default(), events)));
    assert!(warnings.contains("HTTPS_PROXY is on this computer's loopback"));
    let refusal = || home.mirrors(&read_one("r.txt", "six").unwrap().0, &silent()).err();
    std::fs::create_dir(dir.path().join("wheels")).unwrap();
    assert!(refusal().is_none(), "an empty directory changes no choice");
    std::fs::write(dir.path().join("wheels/six-9-py3-none-any.whl"), "").unwrap();
    assert!(refusal().unwrap().to_string().contains("/wheels, which pip's or uv's settings name"));
    assert!(warnings.contains("the token for c.invalid is not used") && !warnings.contains("tk-1"));
}

#[test]
fn pips_rule_for_indexes_does_not_apply_to_uvs() {
    let exported = |name, text, variable: &str| {
        let variables = &|name: &str| (name == variable).then(|| "https://a.invalid".to_owned());
        let home = Home { dir: "/absent".into(), system: "/absent".into(), variables };
        home.mirrors(&read_one(name, text).unwrap().0, &silent()).unwrap().secret.remove("variables").unwrap()
    };
    assert!(!exported("r.txt", "six", "PIP_EXTRA_INDEX_URL").contains("STRATEGY"));
    assert!(exported("r.txt", "six", "UV_INDEX").contains("first-match"));
    assert!(exported("s.py", "# /// script\n# ///", "").contains("first-match"));
}

#[test]
fn the_script_that_the_command_runs_supplies_the_packages() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("code")).unwrap();
    std::fs::write(dir.path().join("code/fit.py"), "# /// script\n# dependencies = ['six']\n# ///\n")
        .unwrap();
    let attached = |options: &str, command: &str| {
        let line = format!("f -o o {} -- {command}", options.replace('@', dir.path().to_str().unwrap()));
        let mut spec = crate::tests::spec(&line);
        spec.software.has_image = options.contains("--keep-entrypoint");
        attach(&mut spec.program, &spec.software, &silent()).map_err(|error| error.to_string())?;
        Ok::<_, String>(spec.program.packages.map(|packages| packages.python.unwrap_or_default()))
    };
    assert_eq!(attached("--include @/code", "python code/fit.py"), Ok(Some(String::new())));
    assert_eq!(attached("--include @/code/fit.py --python 3.9", "./fit.py"), Ok(Some("==3.9.*".into())));
    assert_eq!(
        attached("--include @/code --keep-entrypoint", "python code/fit.py"),
        Ok(None),
        "an image suffices"
    );
    assert!(attached("--keep-entrypoint --update-lock", "x").unwrap_err().contains("need packages"));
    assert!(attached("--include @/code", "uv run code/fit.py").unwrap_err().contains("write `python`"));
    assert!(attached("", "python fit.py").unwrap_err().contains("--packages requirements.txt"));
}

const PYPROJECT: &str = r#"
[project]
name = "Lab.Tools"
requires-python = ">= 3.11"
dependencies = ["numpy>=2", "fit[plot]>=1; os_name == 'posix'", "pywin32"]
[project.optional-dependencies]
all = ["lab-tools[IO]", "hist"]
io = ["uproot", "lab_tools[all]"]
[tool.uv.sources]
fit = { git = "https://ann:s3cret@git.invalid/fit", tag = "v1" }
[[tool.uv.index]]
url = "https://index.invalid/simple"
[tool.ruff]
line-length = 100
"#;

const UV_LOCK: &str = r#"
[[package]]
name = "fit"
version = "1.0"
source = { git = "https://git.invalid/fit?tag=v1#0a1b" }
[[package]]
name = "lab-tools"
source = { editable = "." }
[[package]]
name = "numpy"
version = "2.2.6"
source = { registry = "https://index.invalid/simple" }
resolution-markers = ["python_full_version < '3.12'", "sys_platform == 'win32'"]
[[package]]
name = "six"
version = "1.17.0"
source = { registry = "https://index.invalid/simple" }
"#;

#[test]
fn a_pyproject_gives_its_dependencies_at_the_versions_of_its_lock() {
    let fit = |rev| format!("fit[plot] @ git+https://git.invalid/fit@{rev} ; os_name == 'posix'");
    let (plain, warnings) =
        read_one("pyproject.toml", &format!("\u{feff}{}", PYPROJECT.replace('\n', "\r\n"))).unwrap();
    assert_eq!(texts(&plain.pip), ["numpy>=2", &fit("v1")]);
    assert_eq!(plain.python.as_deref(), Some(">=3.11"));
    assert_eq!(plain.options, ["--extra-index-url https://index.invalid/simple"]);
    assert!(plain.pip[0].place.ends_with("pyproject.toml:5") && warnings.ends_with("pywin32"));
    assert!(logins::netrc(&plain.logins).contains("s3cret"));

    let (locked, _) =
        read_files(&[("pyproject.toml", PYPROJECT.as_bytes()), ("uv.lock", UV_LOCK.as_bytes())]).unwrap();
    assert_eq!(texts(&locked.pip), ["numpy>=2", &fit("0a1b")]);
    assert_eq!(
        locked.constraints,
        ["numpy==2.2.6 ; (python_full_version < '3.12') or (sys_platform == 'win32')", "six==1.17.0"]
    );
}

#[test]
fn a_list_that_names_its_project_gets_that_projects_dependencies() {
    for (name, text) in [
        ("requirements.txt", "-e .[all]"),
        ("environment.yml", "dependencies: [root, pip: ['.[io]']]"),
        (
            "pixi.toml",
            "[dependencies]\nroot = '*'\n[pypi-dependencies]\nown = {path = '.', extras = ['all']}",
        ),
    ] {
        let (packages, _) =
            read_files(&[(name, text.as_bytes()), ("pyproject.toml", PYPROJECT.as_bytes())]).unwrap();
        let names = BTreeSet::from_iter(packages.pip.iter().map(|it| it.name.as_str()));
        assert_eq!(names, ["fit", "hist", "numpy", "uproot"].into(), "{name}");
        assert!(packages.source_root.is_some(), "{name}");
        assert_eq!(texts(&packages.conda).contains(&"python"), name != "requirements.txt");
    }
}

#[test]
fn a_pixi_manifest_gives_its_default_environment_on_linux() {
    let text = r#"
[workspace]
channels = ["conda-forge", {channel = "bioconda"}]
platforms = ["linux-64", "osx-arm64"]
[dependencies]
python = ">=3.11, <3.13"
numpy = "*"
samtools = {version = "1.21.*", channel = "bioconda"}
[target.linux-64.dependencies]
numpy = {version = "2.*", build = "py3*"}
[target.osx-arm64.dependencies]
clang = "*"
[pypi-dependencies]
hist = {version = ">=2", extras = ["plot"]}
six = "*"
[activation.env]
COLOUR = "red"
[feature.test.dependencies]
pytest = "*"
[environments]
test = ["test"]
"#;
    let (packages, _) = read_one("pixi.toml", text).unwrap();
    assert_eq!(
        texts(&packages.conda),
        ["bioconda::samtools 1.21.*", "numpy 2.* py3*", "python >=3.11,<3.13"]
    );
    assert_eq!(texts(&packages.pip), ["hist[plot]>=2", "six"]);
    assert_eq!(
        (packages.channels.join(" "), packages.variables.join(" ")),
        ("conda-forge bioconda".into(), "COLOUR=red".into())
    );
    assert!(packages.conda[0].place.ends_with("pixi.toml:8"));

    let inside = "[project]\nname = 'a'\nrequires-python = '>=3.11'\ndependencies = ['six']\n\
                  [tool.pixi.dependencies]\nroot = '*'\n[tool.pixi.pypi-dependencies]\na = {path = '.', editable = true}";
    let (packages, _) = read_one("pyproject.toml", inside).unwrap();
    assert_eq!([texts(&packages.conda), texts(&packages.pip)], [vec!["python >=3.11", "root"], vec!["six"]]);
}

#[test]
fn a_manifest_that_cannot_be_followed_is_refused_with_the_remedy() {
    let own = "[project]\nname = 'a'\ndependencies = ['b']\n";
    for (name, text, why) in [
        ("pyproject.toml", "[project]\n\ndependencies = ['a'", "pyproject.toml:3"),
        ("pyproject.toml", "[project]\ndependencies = 'a'", "pyproject.toml:2"),
        ("pyproject.toml", "[tool.ruff]", "has no [project]"),
        ("pyproject.toml", "[project]\ndynamic = ['dependencies']", "with --packages"),
        ("pyproject.toml", "[tool.poetry.dependencies]\na = '^1'", "poetry export"),
        ("pyproject.toml", "[project]\ndependencies = ['.']", "--include"),
        (
            "pyproject.toml",
            &format!("{own}[tool.uv.sources]\nb = {{path = '../b'}}"),
            "pyproject.toml:3: the nodes cannot",
        ),
        ("pyproject.toml", &format!("{own}[tool.uv]\noverride-dependencies = ['c']"), "build an image"),
        ("pixi.toml", "[environments]\ndefault = {features = ['a']}", "pixi workspace export"),
        ("pixi.toml", "[activation]\nscripts = ['a.sh']", "pixi workspace export"),
        ("pixi.toml", "[activation.env]\nA = '$PIXI_PROJECT_ROOT'", "pixi.toml:2"),
        ("uv.lock", "", "name the pyproject.toml"),
    ] {
        let error = read_one(name, text).err().expect(text);
        assert!(error.contains(why), "{text}: {error}");
    }
}

#[test]
fn the_list_that_says_most_is_chosen_and_named() {
    let settings = ("pyproject.toml", "[tool.ruff]");
    let dynamic = ("pyproject.toml", "[project]\ndynamic = ['dependencies']");
    let full = ("pyproject.toml", PYPROJECT);
    let [pip, conda, lock, pixi] =
        ["requirements.txt", "environment.yml", "uv.lock", "pixi.toml"].map(|name| (name, ""));
    for (files, expected) in [
        (&[settings][..], ""),
        (&[settings, pip], "requirements.txt"),
        (&[dynamic, pip], "requirements.txt"),
        (&[full, pip], "pyproject.toml; for requirements.txt, pass --packages"),
        (&[full, conda], "environment.yml; for pyproject.toml, pass --packages"),
        (&[full, lock, conda], "pyproject.toml; for environment.yml, pass --packages"),
        (&[full, pixi, pip], "pixi.toml; for pyproject.toml or requirements.txt, pass --packages"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        files.iter().for_each(|(name, text)| std::fs::write(dir.path().join(name), text).unwrap());
        let note = said(|events| _ = project::find_list(dir.path(), events));
        assert_eq!(note.rsplit('/').next(), Some(expected), "{files:?}");
    }
}

#[test]
fn a_project_says_which_python_it_needs_and_where_its_modules_are() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    for (text, expected) in
        [("3.11\r\n", Some("3.11")), ("# new\ncpython@3.13.1", Some("3.13")), ("my-env", None)]
    {
        std::fs::write(at(".python-version"), text).unwrap();
        assert_eq!(project::python(dir.path()).as_deref(), expected);
    }
    assert_eq!(pyproject::source_root(dir.path()), None);
    std::fs::create_dir_all(at("src/own")).unwrap();
    ["pyproject.toml", "src/fit.cxx"].iter().for_each(|name| std::fs::write(at(name), "").unwrap());
    assert_eq!(pyproject::source_root(dir.path()).unwrap(), dir.path());
    std::fs::write(at("src/own/__init__.py"), "").unwrap();
    assert_eq!(pyproject::source_root(dir.path()).unwrap(), at("src"));
}

#[test]
fn fuzz_project_manifests() {
    gaggle_fuzz::run(
        [PYPROJECT, "[dependencies]\na = {version = '1'}\n[pypi-dependencies]\nb = '*'"],
        |bytes| {
            for (packages, _) in
                ["pyproject.toml", "pixi.toml"].iter().flat_map(|name| read_files(&[(name, bytes)]))
            {
                assert!(packages.pip.iter().all(|requirement| !requirement.text.contains('\n')));
            }
        },
    );
}

#[test]
fn fuzz_package_lists() {
    let seeds = [
        "-i https://a:b@c/s\nsix[a]==1 \\\n --hash=x # c\n",
        "channels: [a]\ndependencies:\n- a=1=b\n- pip: [six]\n",
        "# /// script\n# dependencies = ['six']\n# ///\n",
    ];
    gaggle_fuzz::run(seeds, |bytes| {
        if let Ok((packages, _)) = read_files(&[("list", bytes)]) {
            assert!(packages.pip.iter().all(|requirement| !requirement.text.contains('\n')));
        }
    });
}

/// The input is the files, with a NUL between them.
#[test]
fn fuzz_installer_settings() {
    let seed = "[global]\nindex-url = https://a:b@c/s\nextra-index-url =\n  http://d\n\0\
        [[index]]\nurl = 'https://e'\ndefault = true\n\0channels: [https://f/t/1/g]\nssl_verify: false\n\0\
        machine e login \"h\\\" i\" password j\n";
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("uv")).unwrap();
    let home = Home { dir: dir.path().into(), system: dir.path().into(), variables: &|_| None };
    gaggle_fuzz::run([seed], |bytes| {
        let mut texts = bytes.split(|byte| *byte == 0);
        for file in ["pip.conf", "uv/uv.toml", ".condarc", ".netrc"] {
            std::fs::write(dir.path().join(file), texts.next().unwrap_or_default()).unwrap();
        }
        match home.mirrors(&Packages::default(), &silent()) {
            Ok(mirrors) => {
                assert!(mirrors.secret["variables"].lines().all(|line| line.starts_with("export ")))
            }
            Err(error) => assert!(bytes != seed.as_bytes(), "{error:#}"),
        }
    });
}

#[test]
fn a_lock_of_0_4_opens_whole_and_still_matches_its_list() {
    let text = include_str!("../../../../../tests/fixtures/5dd21d6e-packages.lock");
    let lock = Lock::parse(text).unwrap();
    let (packages, _) = read_one("requirements.txt", "greeting<2\n").unwrap();
    assert_eq!(lock.list, list_digest(&packages));
    assert_eq!((lock.count(), lock.to_text().as_str()), (4, text));
}
