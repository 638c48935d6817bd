//! A `pyproject.toml`, with uv's settings and its `uv.lock`.

use super::list::{List, PYPROJECT, parse_toml, place_of, read_text};
use super::mirrors::UvIndex;
use super::source::{Source, with_extras};
use super::{pixi, requirements};
use crate::spec::Format;
use anyhow::{Context, Result, bail, ensure};
use gaggle_client_base::volume::printable;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

const LOCK: &str = "uv.lock";

#[derive(Deserialize)]
struct File {
    project: Option<Project>,
    #[serde(default)]
    tool: Tools,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Project {
    name: String,
    requires_python: Option<String>,
    dependencies: Vec<String>,
    optional_dependencies: BTreeMap<String, Vec<String>>,
    dynamic: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Tools {
    uv: Uv,
    pixi: Option<pixi::Manifest>,
    poetry: Poetry,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Poetry {
    dependencies: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Uv {
    index: Vec<UvIndex>,
    sources: BTreeMap<String, Sources>,
    constraint_dependencies: Vec<String>,
    override_dependencies: Vec<String>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Sources {
    /// Each for some platforms.
    Several(Vec<Source>),
    One(Source),
}

#[derive(Default, Deserialize)]
struct Lock {
    #[serde(default)]
    package: Vec<Locked>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Locked {
    name: String,
    version: Option<String>,
    source: LockedSource,
    /// Set if other versions are locked for other platforms or Pythons.
    #[serde(default)]
    resolution_markers: Vec<String>,
}

#[derive(Deserialize)]
struct LockedSource {
    registry: Option<IgnoredAny>,
    /// It ends in `#COMMIT`.
    git: Option<String>,
}

/// How much such a file says about the packages.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(super) enum Standing {
    NamesProject,
    HasDependencies,
    /// It has a lock, or conda's packages too.
    Complete,
}

/// `None` if the file is missing, or has only the settings of tools.
pub(super) fn standing(file: &Path) -> Option<Standing> {
    let text = read_text(file).ok()?;
    // Reading it reports the mistake.
    let Ok(File { project, tool }) = parse_toml(file, &text, 0) else {
        return Some(Standing::HasDependencies);
    };
    match project {
        _ if tool.pixi.is_some() => Some(Standing::Complete),
        Some(project) if project.dependencies.is_empty() => Some(Standing::NamesProject),
        Some(_) if file.with_file_name(LOCK).is_file() => Some(Standing::Complete),
        Some(_) => Some(Standing::HasDependencies),
        None => tool.poetry.dependencies.map(|_| Standing::NamesProject),
    }
}

/// Where the modules are that installing the project would make importable. `None` if it is no Python package.
pub(super) fn source_root(directory: &Path) -> Option<PathBuf> {
    let is_package = [PYPROJECT, "setup.py"].iter().any(|name| directory.join(name).is_file());
    let inner = directory.join("src");
    let mut entries = inner.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    // A directory of that name may as well have C++, or be the package itself.
    let has_modules = !inner.join("__init__.py").exists()
        && entries.any(|path| path.extension() == Some("py".as_ref()) || path.join("__init__.py").is_file());
    is_package.then(|| if has_modules { inner } else { directory.into() })
}

pub(super) fn read(list: &mut List<'_>, file: &Path, text: &str) -> Result<()> {
    let mut parsed: File = parse_toml(file, text, 0)?;
    if let Some(manifest) = parsed.tool.pixi.take() {
        list.packages.format = Format::Pixi;
        add(list, (file, text), &parsed, "", &Lock::default())?;
        return manifest.add_to(list, file, text);
    }
    let lock = file.with_file_name(LOCK);
    let lock = if lock.is_file() { parse_toml(&lock, &read_text(&lock)?, 0)? } else { Lock::default() };
    add(list, (file, text), &parsed, "", &lock)?;
    list.packages.constraints.extend(lock.package.iter().filter_map(Locked::constraint));
    Ok(())
}

/// Adds the dependencies of the projects that the list has named.
pub(super) fn add_named(list: &mut List<'_>) -> Result<()> {
    for (file, extras) in std::mem::take(&mut list.projects) {
        let text = read_text(&file)?;
        add(list, (&file, &text), &parse_toml(&file, &text, 0)?, &extras, &Lock::default())?;
    }
    Ok(())
}

fn add(
    list: &mut List<'_>,
    (file, text): (&Path, &str),
    parsed: &File,
    extras: &str,
    lock: &Lock,
) -> Result<()> {
    let File { project, tool: Tools { uv, poetry, .. } } = parsed;
    let shown = printable(file);
    ensure!(
        poetry.dependencies.is_none() || project.as_ref().is_some_and(|it| !it.dependencies.is_empty()),
        "{shown} has Poetry's dependencies; write them to a requirements.txt with `poetry export`"
    );
    let project = project.as_ref().with_context(|| format!("{shown} has no [project] with dependencies"))?;
    ensure!(
        !project.dynamic.iter().any(|field| field == "dependencies"),
        "the dependencies of {shown} are dynamic; name the file that has them with --packages"
    );
    ensure!(
        uv.override_dependencies.is_empty(),
        "{shown} overrides dependencies, which gaggle cannot; remove that, or build an image"
    );
    list.packages.source_root = source_root(file.parent().unwrap_or(file));
    list.packages.python = project.requires_python.as_ref().map(|range| range.replace(' ', ""));
    list.packages.constraints.extend(uv.constraint_dependencies.iter().cloned());
    requirements::add_indexes(list, file, text, &uv.index)?;
    for line in project.requirements(extras).with_context(|| shown.clone())? {
        let place = place_of(file, text, line);
        let line = uv.locate(line, lock).with_context(|| place.clone())?;
        requirements::add(list, file, &line, place)?;
    }
    Ok(())
}

impl Project {
    /// An extra may name others, through the project's own name.
    fn requirements(&self, extras: &str) -> Result<Vec<&String>> {
        let own = requirements::split(&self.name).0;
        let mut lines = Vec::from_iter(&self.dependencies);
        let mut wanted = Vec::from_iter(extras.split(','));
        let mut seen = BTreeSet::from([String::new()]);
        while let Some(extra) = wanted.pop() {
            let name = requirements::split(extra.trim()).0;
            if !seen.insert(name.clone()) {
                continue;
            }
            let found = self.optional_dependencies.iter().find(|(it, _)| requirements::split(it).0 == name);
            for line in found.with_context(|| format!("it has no extra {extra}"))?.1 {
                match requirements::split(line) {
                    (name, further, _) if name == own => wanted.extend(further.split(',')),
                    _ => lines.push(line),
                }
            }
        }
        Ok(lines)
    }
}

impl Uv {
    /// The requirement, with the address that the settings give it.
    fn locate(&self, line: &str, lock: &Lock) -> Result<String> {
        let (name, extras, rest) = requirements::split(line);
        let address = match self.sources.iter().find(|(it, _)| requirements::split(it).0 == name) {
            None => None,
            Some((_, Sources::One(source))) => source.at(lock.commit(&name)).address()?,
            Some((_, Sources::Several(all))) if all.iter().all(|it| matches!(it.address(), Ok(None))) => None,
            Some(_) => bail!("{name} has a source for each platform; keep only that for Linux"),
        };
        let marker = rest.split_once(';').map(|(_, marker)| format!(" ;{marker}")).unwrap_or_default();
        Ok(address
            .map_or(line.into(), |address| format!("{} @ {address}{marker}", with_extras(&name, extras))))
    }
}

impl Lock {
    fn commit(&self, name: &str) -> Option<&str> {
        Some(self.package.iter().find(|it| it.name == name)?.source.git.as_ref()?.rsplit_once('#')?.1)
    }
}

impl Locked {
    fn constraint(&self) -> Option<String> {
        let version = self.source.registry.and(self.version.as_ref())?;
        let markers = Vec::from_iter(self.resolution_markers.iter().map(|marker| format!("({marker})")));
        let condition =
            if markers.is_empty() { String::new() } else { format!(" ; {}", markers.join(" or ")) };
        Some(format!("{}=={version}{condition}", self.name))
    }
}
