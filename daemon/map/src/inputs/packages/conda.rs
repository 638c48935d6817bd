//! conda's `environment.yml`, also as `conda env export` writes it on Windows and macOS.

use super::list::{List, is_among, place_of};
use super::{logins, requirements};
use crate::plan::is_identifier;
use crate::spec::Requirement;
use anyhow::{Context, Result, bail, ensure};
use gaggle_client_base::volume::printable;
use gaggle_model::format::document;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::Path;

/// Packages that exist only for Windows or macOS.
const FOREIGN: &str = "ucrt vc vc14_runtime vcomp14 vs2015_runtime vs2017* vs2019* vs2022* m2w64-* m2-* msys2-* \
    pywin32* pywinpty winpty win_inet_pton wincertstore pyreadline* pthreads-win32 libwinpthread icc_rt menuinst \
    console_shortcut powershell_shortcut appnope appscript python.app pyobjc* cctools* ld64* sigtool tapi \
    clang_osx-* clangxx_osx-* clang_impl_osx-* clangxx_impl_osx-* compiler-rt_osx-* gfortran_osx-* gfortran_impl_osx-*";
/// With a build, this shows an export from macOS.
const MACOS_RUNTIME: &str = "libcxx";
/// Their versions differ between systems, and the packages that need them bring them along.
const SYSTEM: &str = "_openmp_mutex bzip2 ca-certificates intel-openmp krb5 libblas libbrotli* libcblas libcxx* \
    libedit libexpat libffi libgcc* libgfortran* libgomp libhwloc libiconv libintl* liblapack* liblzma libmpdec \
    libopenblas libsqlite libxml2* libzlib llvm-openmp mkl ncurses openssl readline tbb tk xz zlib zstd";

#[derive(Deserialize)]
struct File {
    channels: Option<Vec<String>>,
    dependencies: Option<Vec<Value>>,
    variables: Option<BTreeMap<String, Value>>,
    prefix: Option<String>,
    #[serde(flatten)]
    others: BTreeMap<String, Value>,
}

pub(super) fn read(list: &mut List<'_>, path: &Path, text: &str) -> Result<()> {
    let parse = || {
        let value = document::read_one(text.as_bytes())?.unambiguous()?;
        serde_json::from_value::<File>(value).map_err(|error| format!("it is no conda environment: {error}"))
    };
    let file = parse().map_err(anyhow::Error::msg).with_context(|| printable(path))?;
    let dependencies =
        file.dependencies.with_context(|| format!("{} has no `dependencies:`", printable(path)))?;
    let ignored = file.others.keys().filter(|key| *key != "name");
    list.warnings.extend(ignored.map(|key| format!("`{key}` has no effect")));
    for channel in file.channels.iter().flatten().filter(|channel| *channel != "nodefaults") {
        add_channel(list, channel).with_context(|| place_of(path, text, channel))?;
    }
    for (name, value) in file.variables.into_iter().flatten() {
        let value = value.as_str().map_or_else(|| value.to_string(), Into::into);
        add_variable(list, &name, &value).with_context(|| place_of(path, text, &format!("{name}:")))?;
    }
    let mut specs = Vec::new();
    for dependency in &dependencies {
        match (dependency, dependency.get("pip")) {
            (Value::String(spec), _) => specs.push(spec.as_str()),
            (_, Some(Value::Null)) => {}
            (_, Some(Value::Array(lines))) if lines.iter().all(Value::is_string) => {
                for line in lines.iter().filter_map(Value::as_str) {
                    requirements::add(list, path, line, place_of(path, text, line))?;
                }
            }
            _ => {
                let key = dependency.as_object().and_then(|map| map.keys().next().cloned());
                let place =
                    place_of(path, text, &key.map_or_else(|| dependency.to_string(), |key| key + ":"));
                bail!("{place}: a dependency is NAME or NAME=VERSION, or `pip:` with a list of requirements");
            }
        }
    }
    let has_foreign_prefix = file.prefix.is_some_and(|dir| dir.contains('\\') || dir.starts_with("/Users/"));
    add_specs(list, &specs, has_foreign_prefix, |spec| place_of(path, text, spec));
    Ok(())
}

pub(super) fn add_channel(list: &mut List<'_>, channel: &str) -> Result<()> {
    let is_local =
        channel.starts_with(['.', '/', '~']) || channel.starts_with("file:") || channel.contains('\\');
    ensure!(!is_local, "the nodes cannot read a channel on this computer");
    list.packages.channels.push(logins::strip_channel(channel, &mut list.packages.logins));
    Ok(())
}

pub(super) fn add_variable(list: &mut List<'_>, name: &str, value: &str) -> Result<()> {
    ensure!(is_identifier(name) && !value.contains('\n'), "pass this variable with --env instead");
    list.packages.variables.push(format!("{name}={value}"));
    Ok(())
}

/// Without its channel.
fn name_of(spec: &str) -> String {
    let spec = spec.rsplit("::").next().unwrap_or(spec);
    spec.split([' ', '=', '<', '>', '!', '~', '[']).next().unwrap_or(spec).to_lowercase()
}

/// `NAME=VERSION` of an exported `NAME=VERSION=BUILD`.
fn without_build(spec: &str) -> Option<&str> {
    let (rest, _) = spec.rsplit_once('=')?;
    rest.split_once('=')
        .is_some_and(|(_, version)| {
            version.contains(char::is_alphanumeric) && !version.contains(['<', '>', ','])
        })
        .then_some(rest)
}

/// Comes after pip's requirements, which need a Python.
pub(super) fn add_specs(
    list: &mut List<'_>,
    specs: &[&str],
    has_foreign_prefix: bool,
    place: impl Fn(&str) -> String,
) {
    let has = |patterns| specs.iter().any(|spec| is_among(&name_of(spec), patterns));
    let has_macos_runtime = has(MACOS_RUNTIME) && !has("libgcc*");
    // An export lists everything with its version. A list that somebody wrote stays as it is.
    let is_export = has("ca-certificates") && specs.iter().all(|spec| spec.contains('='));
    let is_foreign = is_export && (has_foreign_prefix || has_macos_runtime || has(FOREIGN));
    if is_foreign {
        list.warnings.push(
            "it was exported on Windows or macOS, so its versions are installed in Linux builds".into(),
        );
    }
    for spec in specs {
        let name = name_of(spec);
        if is_among(&name, FOREIGN) || is_foreign && is_among(&name, SYSTEM) {
            list.foreign.push(name);
            continue;
        }
        let text = without_build(spec).filter(|_| is_foreign).unwrap_or(spec);
        let text = logins::strip_channel(text, &mut list.packages.logins);
        list.packages.conda.push(Requirement { name, text, place: place(spec) });
    }
    let has_pip = !list.packages.pip.is_empty() || !list.projects.is_empty();
    let packages = &mut list.packages;
    if has_pip && !packages.conda.is_empty() && !has("python") {
        packages.conda.push(Requirement {
            name: "python".into(),
            text: "python".into(),
            place: place("pip:"),
        });
    }
}
