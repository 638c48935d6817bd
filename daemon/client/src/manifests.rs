//! Reads manifests: YAML or JSON, several documents, files, directories, standard input.
//!
//! Everything is read and checked before anything is sent, so that a malformed document changes nothing.

use super::discovery::{Catalogue, ResourceType};
use super::target::{NamespaceArgs, check_name};
use anyhow::{Context, anyhow, bail, ensure};
use gaggle_client_base::connection::{Connection, JSON};
use gaggle_client_base::failure::Usage;
use gaggle_model::format::document::{self, Words};
use gaggle_model::schema::Model;
use gaggle_model::structure;
use gaggle_model::typing::Typing;
use serde_json::Value;
use std::path::{Path, PathBuf};

pub(crate) use gaggle_client_base::file::{read_file, source_name};
/// Deeper directories are a loop of links.
const MAX_DIRECTORY_DEPTH: usize = 32;

/// Where manifests come from.
#[derive(clap::Args, Clone, Debug, Default)]
pub(crate) struct ManifestArgs {
    /// A file or directory of manifests, or - for standard input (may be repeated)
    #[arg(id = "files", short = 'f', long = "filename", value_name = "FILE|DIR|-")]
    files: Vec<PathBuf>,
    /// Also read subdirectories
    #[arg(short = 'R', long, requires = "files")]
    recursive: bool,
}

impl ManifestArgs {
    pub(crate) fn of(file: PathBuf) -> Self {
        Self { files: vec![file], ..Self::default() }
    }

    pub(crate) fn is_given(&self) -> bool {
        !self.files.is_empty()
    }

    /// All objects of all sources, in order.
    pub(crate) fn read(&self) -> anyhow::Result<Vec<Manifest>> {
        let mut manifests = Vec::new();
        for file in &self.files {
            if file.to_str().is_some_and(|name| name.starts_with("http://") || name.starts_with("https://")) {
                let advice =
                    format!("URLs are not supported: use curl -fsSL {0} | gaggle apply -f -", file.display());
                return Err(Usage(advice).into());
            }
            for path in self.expand(file)? {
                parse(read_file(&path)?, &source_name(&path), &mut manifests)?;
            }
        }
        ensure!(!manifests.is_empty() || self.files.is_empty(), "no objects found in the given manifests");
        Ok(manifests)
    }

    /// A file itself, or the manifests of a directory in the order of their names.
    fn expand(&self, path: &Path) -> anyhow::Result<Vec<PathBuf>> {
        if path == "-" || !path.is_dir() {
            return Ok(vec![path.to_owned()]);
        }
        let mut found = Vec::new();
        self.collect(path, 0, &mut found)?;
        Ok(found)
    }

    fn collect(&self, dir: &Path, depth: usize, found: &mut Vec<PathBuf>) -> anyhow::Result<()> {
        ensure!(depth <= MAX_DIRECTORY_DEPTH, "{}: directories too deep, or a loop of links", dir.display());
        let named = || dir.display().to_string();
        let entries: Result<Vec<_>, _> = std::fs::read_dir(dir).with_context(named)?.collect();
        let mut paths: Vec<PathBuf> =
            entries.with_context(named)?.iter().map(std::fs::DirEntry::path).collect();
        paths.sort();
        for path in paths {
            if path.is_dir() {
                if self.recursive {
                    self.collect(&path, depth + 1, found)?;
                }
            } else if path.extension().is_some_and(|kind| kind == "yaml" || kind == "yml" || kind == "json") {
                found.push(path);
            }
        }
        Ok(())
    }
}

/// The documents of a file that are not empty, each with its name for messages.
pub(crate) fn documents(bytes: &[u8], source: &str) -> anyhow::Result<Vec<(String, Value, Words)>> {
    let text = document::decode(bytes).map_err(|why| anyhow!("{source}: {why}"))?;
    let documents = document::read_all_with_words(&text).map_err(|error| anyhow!("{source}, {error}"))?;
    let filled = documents.into_iter().zip(1..).filter(|((document, _), _)| !document.value.is_null());
    let named = filled.map(|((document, words), number)| {
        let name = format!("{source}, document {number}");
        let value = document.unambiguous().map_err(|why| anyhow!("{name}: {why}"))?;
        Ok((name, value, words))
    });
    named.collect()
}

pub(crate) fn warn_of_words(source: &str, warnings: &[String]) {
    if let Some((first, others)) = warnings.split_first() {
        let more =
            if others.is_empty() { String::new() } else { format!(" (and {} more like it)", others.len()) };
        eprintln!("Warning: {source}: {first}{more}");
    }
}

/// One object that somebody wrote down.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Manifest {
    pub object: Value,
    /// File and document, for messages.
    pub source: String,
    /// Left for [`Manifest::settle_words`] if only the cluster knows the kind.
    words: Words,
}

impl Manifest {
    pub(crate) fn api_version(&self) -> &str {
        self.object["apiVersion"].as_str().unwrap_or_default()
    }

    pub(crate) fn kind(&self) -> &str {
        self.object["kind"].as_str().unwrap_or_default()
    }

    /// Reads `yes`, `off` and the like by the types of their fields, and warns where a field has none.
    fn settle_words(&mut self, typing: Typing<'_>) {
        let warnings = typing.settle(&std::mem::take(&mut self.words), &mut self.object);
        warn_of_words(&self.source, &warnings);
    }

    pub(crate) fn name(&self) -> anyhow::Result<&str> {
        let metadata = &self.object["metadata"];
        match metadata["name"].as_str() {
            Some(name) => {
                check_name(name).with_context(|| self.source.clone())?;
                Ok(name)
            }
            None if metadata.get("generateName").is_some() => bail!(
                "{}: cannot use generateName with apply; use kubectl create, or give it a name",
                self.source
            ),
            None => bail!("{}: metadata.name is missing", self.source),
        }
    }

    /// The namespace to use in paths: the object's own, which `resolve` has filled in.
    pub(crate) fn namespace(&self, resource: &ResourceType) -> Option<String> {
        let own = self.object["metadata"]["namespace"].as_str();
        own.filter(|_| resource.namespaced).map(str::to_owned)
    }
}

/// Finds each manifest's resource, and gives it the namespace that it leaves open.
pub(crate) async fn resolve(
    catalogue: &Catalogue,
    connection: &Connection,
    namespace: &NamespaceArgs,
    manifests: Vec<Manifest>,
) -> anyhow::Result<Vec<(Manifest, ResourceType)>> {
    let default = namespace.resolve(connection)?;
    let mut resolved = Vec::new();
    for mut manifest in manifests {
        let resource = catalogue.of_manifest(manifest.api_version(), manifest.kind()).with_context(|| {
            format!(
                "{}: this cluster knows no kind \"{}\" in version \"{}\"",
                manifest.source,
                manifest.kind(),
                manifest.api_version()
            )
        })?;
        if !manifest.words.is_empty() {
            let model = custom_model(connection, resource).await;
            let model =
                model.with_context(|| format!("{}: cannot get the schema of its kind", manifest.source))?;
            manifest.settle_words(model.defined().map_or(Typing::Unknown, Typing::Schema));
        }
        manifest.name()?;
        if resource.namespaced {
            settle_namespace(&mut manifest, namespace.namespace.as_deref(), &default)?;
        }
        resolved.push((manifest, resource.clone()));
    }
    Ok(resolved)
}

/// The types of a custom resource. Every user may read them as OpenAPI, but not every user may read the CRD.
async fn custom_model(connection: &Connection, resource: &ResourceType) -> anyhow::Result<Model> {
    let ResourceType { group, version, kind, .. } = resource;
    let published = connection.get(&format!("/openapi/v3/apis/{group}/{version}"), JSON).await?;
    let identity = serde_json::json!([{"group": group, "version": version, "kind": kind}]);
    let mut schemas = published["components"]["schemas"].as_object().into_iter().flat_map(|all| all.values());
    let schema = schemas.find(|schema| schema["x-kubernetes-group-version-kind"] == identity);
    let schema = schema.context("the cluster does not publish one")?;
    Ok(Model::of_defined(&structure::read(schema, "", &mut Default::default())))
}

pub(crate) fn settle_namespace(
    manifest: &mut Manifest,
    asked: Option<&str>,
    default: &str,
) -> anyhow::Result<()> {
    let own = manifest.object["metadata"]["namespace"].as_str();
    let own = own.filter(|own| !own.is_empty()).map(str::to_owned);
    match (own, asked) {
        (Some(own), Some(asked)) if own != asked => bail!(
            "{}: the object says namespace \"{own}\", the command line -n {asked}: make them agree",
            manifest.source
        ),
        (Some(own), _) => check_name(&own).with_context(|| manifest.source.clone()),
        (None, _) => {
            manifest.object["metadata"]["namespace"] = Value::String(default.to_owned());
            Ok(())
        }
    }
}

/// Adds the objects of all documents of a file.
pub(crate) fn parse(
    bytes: impl AsRef<[u8]>,
    source: &str,
    manifests: &mut Vec<Manifest>,
) -> anyhow::Result<()> {
    documents(bytes.as_ref(), source)?
        .into_iter()
        .try_for_each(|(name, object, words)| add(object, words, name, manifests))
}

fn add(
    mut object: Value,
    mut words: Words,
    source: String,
    manifests: &mut Vec<Manifest>,
) -> anyhow::Result<()> {
    ensure!(object.is_object(), "{source}: not an object with apiVersion, kind and metadata");
    let has = |object: &Value, field: &str| object[field].as_str().is_some_and(|text| !text.is_empty());
    let item_kind = object["kind"].as_str().and_then(|kind| kind.strip_suffix("List")).map(str::to_owned);
    if let Some(kind) = item_kind
        && let Some(items) = object.get_mut("items").filter(|items| items.is_array() || items.is_null())
    {
        let items = items.as_array_mut().map(std::mem::take).unwrap_or_default();
        for (index, mut item) in items.into_iter().enumerate() {
            // The items of a typed list, such as a PodList, do not repeat their type.
            if item.is_object() && !has(&item, "apiVersion") && !has(&item, "kind") {
                item["apiVersion"] = object["apiVersion"].clone();
                item["kind"] = kind.as_str().into();
            }
            add(item, words.take_item(index), format!("{source}, item {}", index + 1), manifests)?;
        }
        return Ok(());
    }
    for field in ["apiVersion", "kind"] {
        ensure!(has(&object, field), "{source}: {field} is missing");
    }
    ensure!(object["metadata"].is_object(), "{source}: metadata is missing");
    let mut manifest = Manifest { object, source, words };
    if !manifest.words.is_empty()
        && let Some(typing) = Typing::built_in(manifest.api_version(), manifest.kind())
    {
        manifest.settle_words(typing);
    }
    manifests.push(manifest);
    Ok(())
}

#[cfg(test)]
mod tests;
