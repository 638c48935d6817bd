//! pixi's manifest, for its default environment on x86-64 Linux.

use super::list::{List, PYPROJECT, parse_toml, place};
use super::source::{Source, with_extras};
use super::{conda, requirements};
use anyhow::{Context, Result, ensure};
use gaggle_client_base::volume::printable;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;
use std::path::Path;

/// A later one replaces the entries of earlier ones.
const TARGETS: [&str; 3] = ["unix", "linux", "linux-64"];
const EXPORT: &str =
    "write an environment.yml with `pixi workspace export conda-environment`, and name that with --packages";

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct Manifest {
    #[serde(alias = "project")]
    workspace: Workspace,
    dependencies: BTreeMap<String, Given<CondaSpec>>,
    pypi_dependencies: BTreeMap<String, Given<PypiSpec>>,
    pypi_options: PypiOptions,
    activation: Activation,
    target: BTreeMap<String, Manifest>,
    environments: BTreeMap<String, Environment>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Workspace {
    channels: Vec<Given<Channel>>,
}

/// A string is short for the table with only its main field.
#[derive(Deserialize)]
#[serde(untagged)]
enum Given<T> {
    Short(String),
    Table(T),
}

#[derive(Deserialize)]
struct Channel {
    channel: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CondaSpec {
    version: Option<String>,
    build: Option<String>,
    channel: Option<String>,
}

#[derive(Deserialize)]
struct PypiSpec {
    version: Option<String>,
    #[serde(default)]
    extras: Vec<String>,
    #[serde(flatten)]
    source: Source,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct PypiOptions {
    index_url: Option<String>,
    extra_index_urls: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Activation {
    env: BTreeMap<String, String>,
    scripts: Vec<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Environment {
    Features(Vec<String>),
    Table {
        #[serde(default)]
        features: Vec<String>,
    },
}

pub(super) fn read(list: &mut List<'_>, file: &Path, text: &str) -> Result<()> {
    parse_toml::<Manifest>(file, text, 0)?.add_to(list, file, text)
}

impl Manifest {
    pub(super) fn add_to(mut self, list: &mut List<'_>, file: &Path, text: &str) -> Result<()> {
        let shown = printable(file);
        let line_of = |name: &str| {
            let index = text.lines().position(|line| line.split(['=', ' ']).next() == Some(name));
            index.map_or_else(|| shown.clone(), |index| place(file, index))
        };
        for target in TARGETS.iter().filter_map(|name| self.target.remove(*name)) {
            self.dependencies.extend(target.dependencies);
            self.pypi_dependencies.extend(target.pypi_dependencies);
            self.activation.env.extend(target.activation.env);
            self.activation.scripts.extend(target.activation.scripts);
        }
        if let Some(Environment::Features(features) | Environment::Table { features }) =
            self.environments.get("default")
        {
            ensure!(features.is_empty(), "the default environment of {shown} has features; {EXPORT}");
        }
        ensure!(
            self.activation.scripts.is_empty(),
            "tasks would lack the activation scripts of {shown}; {EXPORT}"
        );
        for Given::Short(channel) | Given::Table(Channel { channel }) in &self.workspace.channels {
            conda::add_channel(list, channel).with_context(|| line_of("channels"))?;
        }
        for (name, value) in &self.activation.env {
            ensure!(!value.contains('$'), "{}: a task cannot expand this variable; {EXPORT}", line_of(name));
            conda::add_variable(list, name, value).with_context(|| line_of(name))?;
        }
        let PypiOptions { index_url, extra_index_urls } = &self.pypi_options;
        let extra = extra_index_urls.iter().map(|url| format!("--extra-index-url {url}"));
        for option in index_url.iter().map(|url| format!("--index-url {url}")).chain(extra) {
            requirements::add(list, file, &option, shown.clone())?;
        }
        for (name, given) in &self.pypi_dependencies {
            let line = pypi_line(name, given).with_context(|| line_of(name))?;
            // The dependencies of a `pyproject.toml` have been added already.
            if !(line.starts_with('.') && file.ends_with(PYPROJECT)) {
                requirements::add(list, file, &line, line_of(name))?;
            }
        }
        if let Some(range) = list.packages.python.clone() {
            self.dependencies.entry("python".into()).or_insert(Given::Short(range));
        }
        let specs = BTreeMap::from_iter(
            self.dependencies.iter().map(|(name, given)| (conda_spec(name, given), name)),
        );
        let texts = Vec::from_iter(specs.keys().map(String::as_str));
        conda::add_specs(list, &texts, false, |spec| line_of(specs.get(spec).map_or(spec, |name| name)));
        Ok(())
    }
}

fn conda_spec(name: &str, given: &Given<CondaSpec>) -> String {
    let (version, build, channel) = match given {
        Given::Short(version) => (Some(version), None, None),
        Given::Table(spec) => (spec.version.as_ref(), spec.build.as_ref(), spec.channel.as_ref()),
    };
    let channel = channel.map(|channel| format!("{channel}::")).unwrap_or_default();
    let version = version.map_or("*".into(), |version| version.replace(' ', ""));
    match build {
        Some(build) => format!("{channel}{name} {version} {build}"),
        None if version == "*" => format!("{channel}{name}"),
        None => format!("{channel}{name} {version}"),
    }
}

fn pypi_line(name: &str, given: &Given<PypiSpec>) -> Result<String> {
    let versioned =
        |name: &str, version: &str| format!("{name}{}", if version == "*" { "" } else { version });
    let PypiSpec { version, extras, source } = match given {
        Given::Short(version) => return Ok(versioned(name, version)),
        Given::Table(spec) => spec,
    };
    if matches!(source.path.as_deref(), Some("." | "./")) {
        return Ok(with_extras(".", &extras.join(",")));
    }
    let name = with_extras(name, &extras.join(","));
    Ok(match source.address()? {
        Some(address) => format!("{name} @ {address}"),
        None => versioned(&name, version.as_deref().unwrap_or("*")),
    })
}
