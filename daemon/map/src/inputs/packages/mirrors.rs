//! The user's mirrors, proxies, certificates and credentials, as the files of the installing pod's Secret.

use super::list::{Variables, read_text};
use super::logins;
use crate::event::Events;
use crate::plan::quote;
use crate::spec::{Format, Logins, Packages};
use anyhow::{Context, Result, ensure};
use gaggle_client_base::platform;
use gaggle_client_base::volume::printable;
use gaggle_model::format::document;
use serde::Deserialize;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Each setting of pip's, and uv's variable for it.
const PIP_SETTINGS: [(&str, &str); 7] = [
    ("index-url", "UV_DEFAULT_INDEX"),
    ("extra-index-url", "UV_INDEX"),
    ("find-links", "UV_FIND_LINKS"),
    ("trusted-host", "UV_INSECURE_HOST"),
    ("proxy", "HTTP_PROXY"),
    ("proxy", "HTTPS_PROXY"),
    ("cert", CERTIFICATE),
];
/// The user's variables, and those that they set in the pod. Later ones win, and all win over files.
const VARIABLES: [(&str, &str); 15] = [
    ("UV_INDEX_URL", "UV_DEFAULT_INDEX"),
    ("UV_DEFAULT_INDEX", "UV_DEFAULT_INDEX"),
    ("UV_EXTRA_INDEX_URL", "UV_INDEX"),
    ("UV_INDEX", "UV_INDEX"),
    ("UV_FIND_LINKS", "UV_FIND_LINKS"),
    ("UV_INSECURE_HOST", "UV_INSECURE_HOST"),
    ("UV_HTTP_TIMEOUT", "UV_HTTP_TIMEOUT"),
    ("HTTP_PROXY", "HTTP_PROXY"),
    ("http_proxy", "HTTP_PROXY"),
    ("HTTPS_PROXY", "HTTPS_PROXY"),
    ("https_proxy", "HTTPS_PROXY"),
    ("ALL_PROXY", "ALL_PROXY"),
    ("all_proxy", "ALL_PROXY"),
    ("NO_PROXY", "NO_PROXY"),
    ("no_proxy", "NO_PROXY"),
];
/// The keys of a `.condarc` that say where packages come from.
const CONDA_KEYS: [&str; 9] = [
    "channels",
    "channel_alias",
    "channel_priority",
    "custom_channels",
    "custom_multichannels",
    "default_channels",
    "mirrored_channels",
    "proxy_servers",
    "ssl_verify",
];
/// Among the pod's variables until its file is read.
const CERTIFICATE: &str = "SSL_CERT_FILE";
/// Replaces pip's rule where the indexes are uv's, whose users rely on an earlier index hiding a later one.
const FIRST_INDEX_WINS: (&str, &str) = ("UV_INDEX_STRATEGY", "unsafe-first-match");

/// An `[[index]]` of uv's.
#[derive(Deserialize)]
pub(super) struct UvIndex {
    pub url: String,
    #[serde(default)]
    pub default: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct UvSettings {
    index_url: Option<String>,
    #[serde(default)]
    extra_index_url: Vec<String>,
    #[serde(default)]
    index: Vec<UvIndex>,
}

pub(crate) struct Mirrors {
    /// Those of the user's `.condarc`.
    pub channels: Vec<String>,
    pub secret: BTreeMap<&'static str, String>,
}

/// Where the settings are.
pub(super) struct Home<'a> {
    pub dir: PathBuf,
    /// `/etc`.
    pub system: PathBuf,
    pub variables: Variables<'a>,
}

impl Mirrors {
    pub(crate) fn read(packages: &Packages, events: &Events) -> Result<Self> {
        let variables = &|name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let home = Home { dir: platform::login_home().unwrap_or_default(), system: "/etc".into(), variables };
        home.mirrors(packages, events)
    }
}

/// Whether a local source of packages is missing or empty, so that pip takes nothing from it either.
fn offers_nothing(source: &str) -> bool {
    let path = Path::new(source.rsplit("file://").next().unwrap_or(source));
    path.is_absolute() && !path.is_file() && std::fs::read_dir(path).into_iter().flatten().next().is_none()
}

impl Home<'_> {
    pub(super) fn mirrors(&self, packages: &Packages, events: &Events) -> Result<Mirrors> {
        let mut logins = packages.logins.clone();
        let mut variables = self.pip_and_uv()?;
        let mut condarc = self.condarc()?;
        let mut certificates = BTreeSet::from_iter(variables.remove(CERTIFICATE));
        certificates.extend(["SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"].into_iter().filter_map(self.variables));
        match condarc.remove("ssl_verify") {
            Some(Value::Bool(false)) => _ = variables.insert("MAMBA_SSL_VERIFY", "false".into()),
            Some(Value::String(file)) if file != "truststore" => _ = certificates.insert(file),
            _ => {}
        }
        if matches!(packages.format, Format::Script | Format::Pyproject) {
            variables.insert(FIRST_INDEX_WINS.0, FIRST_INDEX_WINS.1.into());
        }
        // uv does not take these two from a requirements file.
        if packages.options.iter().any(|option| option == "--pre") {
            variables.insert("UV_PRERELEASE", "allow".into());
        }
        for host in packages.options.iter().filter_map(|option| option.strip_prefix("--trusted-host ")) {
            variables.entry("UV_INSECURE_HOST").or_default().extend([" ", host]);
        }
        let mut script = String::new();
        for (name, value) in variables {
            let is_proxy = name.ends_with("_PROXY");
            let mut words = Vec::from_iter(value.split_whitespace());
            if name.ends_with("_INDEX") || name.ends_with("_LINKS") {
                for path in words.extract_if(.., |word| !word.contains("://") || word.contains("file://")) {
                    ensure!(
                        packages.pip.is_empty() || offers_nothing(path),
                        "the nodes cannot install from {path}, which pip's or uv's settings name, and might take other \
                         packages of the same names. Serve it over HTTP, or take it out of those settings"
                    );
                }
            }
            if name != "NO_PROXY" && words.iter().any(|word| is_loopback(word)) {
                events.warn(format!("{name} is on this computer's loopback, which the nodes cannot reach"));
            }
            let value = words.join(if name == "UV_FIND_LINKS" { "," } else { " " });
            let value = if is_proxy { value } else { logins::strip(&value, &mut logins) };
            // curl reads the lower-case names.
            let names = [name.to_owned()].into_iter().chain(is_proxy.then(|| name.to_lowercase()));
            let quoted = String::from_utf8_lossy(&quote(value.as_bytes())).into_owned();
            script
                .extend(names.filter(|_| !value.is_empty()).map(|name| format!("export {name}={quoted}\n")));
        }
        condarc
            .iter_mut()
            .filter(|(key, _)| *key != "proxy_servers")
            .for_each(|(_, value)| strip(value, &mut logins));
        let channels = condarc.remove("channels").map(serde_json::from_value).transpose();
        let channels = channels.context("`channels` in .condarc is no list")?.unwrap_or_default();
        let netrc = [self.dir.join(".netrc"), self.dir.join("_netrc")].into_iter().chain(self.named("NETRC"));
        existing(netrc.rev())
            .try_for_each(|file| read_text(&file).map(|text| logins::add_netrc(&text, &mut logins)))?;
        for server in &logins.with_token {
            events.warn(format!(
                "the token for {server} is not used, since micromamba mishandles /t/TOKEN; if the server asks for it, \
                 write the address as https://USER:PASSWORD@{server}/…"
            ));
        }
        let certificates =
            certificates.iter().map(|file| read_text(file.as_ref()).map(|text| format!("\n{text}")));
        let certificates =
            certificates.collect::<Result<BTreeSet<_>>>().context("cannot read the certificates")?;
        let secret = [
            ("variables", script),
            ("netrc", logins::netrc(&logins)),
            ("condarc", Value::from(condarc).to_string()),
            ("certificates", certificates.into_iter().collect()),
        ];
        Ok(Mirrors { channels, secret: secret.into() })
    }

    fn named(&self, variable: &str) -> Option<PathBuf> {
        (self.variables)(variable).map(Into::into)
    }

    /// The directories of settings on Linux, macOS and Windows. Later ones win.
    fn directories(&self) -> Vec<PathBuf> {
        let own = self.named("XDG_CONFIG_HOME").unwrap_or_else(|| self.dir.join(".config"));
        let system =
            [self.system.join("xdg"), self.system.clone()].into_iter().chain(self.named("PROGRAMDATA"));
        system
            .chain([self.dir.join("Library/Application Support"), own])
            .chain(self.named("APPDATA"))
            .collect()
    }

    /// The pod's variables.
    fn pip_and_uv(&self) -> Result<BTreeMap<&'static str, String>> {
        let directories = self.directories();
        let files = directories.iter().flat_map(|dir| [dir.join("pip/pip.conf"), dir.join("pip/pip.ini")]);
        let mut files = Vec::from_iter([self.system.join("pip.conf")].into_iter().chain(files));
        files.insert(files.len() - 2, self.dir.join(".pip/pip.conf"));
        let mut pip = BTreeMap::new();
        for file in existing(files.into_iter().chain(self.named("PIP_CONFIG_FILE"))) {
            pip.extend(pip_settings(&read_text(&file)?));
        }
        let mut variables = BTreeMap::new();
        variables.extend(PIP_SETTINGS.iter().filter_map(|(key, name)| Some((*name, pip.get(*key)?.clone()))));
        let mut has_uv_index =
            ["UV_INDEX", "UV_EXTRA_INDEX_URL"].into_iter().any(|name| self.named(name).is_some());
        for file in
            existing(directories.iter().map(|dir| dir.join("uv/uv.toml")).chain(self.named("UV_CONFIG_FILE")))
        {
            // The whole error would quote the line, and so perhaps a password.
            let uv =
                toml::from_str(&read_text(&file)?).map_err(|error| anyhow::anyhow!("{}", error.message()));
            let UvSettings { index_url, mut extra_index_url, mut index } =
                uv.with_context(|| printable(&file))?;
            let default =
                index.extract_if(.., |index| index.default).next().map(|index| index.url).or(index_url);
            extra_index_url.splice(..0, index.into_iter().map(|index| index.url));
            has_uv_index |= !extra_index_url.is_empty();
            variables.extend(default.map(|url| ("UV_DEFAULT_INDEX", url)));
            variables.extend((!extra_index_url.is_empty()).then(|| ("UV_INDEX", extra_index_url.join(" "))));
        }
        variables.extend(has_uv_index.then(|| (FIRST_INDEX_WINS.0, FIRST_INDEX_WINS.1.into())));
        let of_pip =
            PIP_SETTINGS.map(|(key, name)| (format!("PIP_{}", key.to_uppercase().replace('-', "_")), name));
        let given = of_pip.into_iter().chain(VARIABLES.map(|(given, name)| (given.to_owned(), name)));
        variables.extend(given.filter_map(|(given, name)| {
            Some((
                name,
                (self.variables)(&given)?.replace(',', if name == "UV_FIND_LINKS" { " " } else { "," }),
            ))
        }));
        Ok(variables)
    }

    fn condarc(&self) -> Result<Map<String, Value>> {
        let files = self
            .directories()
            .into_iter()
            .flat_map(|dir| [dir.join("conda/.condarc"), dir.join("conda/condarc")]);
        let files = files.chain(self.named("CONDA_PREFIX").map(|dir| dir.join(".condarc")));
        let files = files.chain([".conda/.condarc", ".condarc", ".mambarc"].map(|name| self.dir.join(name)));
        let mut settings = Map::new();
        for file in existing(files.chain(self.named("CONDARC")).chain(self.named("MAMBARC"))) {
            let read = document::read_one(read_text(&file)?.as_bytes()).map_err(anyhow::Error::msg);
            if let Value::Object(own) = read.with_context(|| printable(&file))?.value {
                settings.extend(
                    own.into_iter().filter(|(key, value)| CONDA_KEYS.contains(&&**key) && !value.is_null()),
                );
            }
        }
        let alias =
            (self.variables)("MAMBA_CHANNEL_ALIAS").or_else(|| (self.variables)("CONDA_CHANNEL_ALIAS"));
        settings.extend(alias.map(|alias| ("channel_alias".into(), alias.into())));
        let channels = (self.variables)("CONDA_CHANNELS");
        settings.extend(channels.map(|list| ("channels".into(), list.split(',').map(str::trim).collect())));
        Ok(settings)
    }
}

fn existing(files: impl Iterator<Item = PathBuf>) -> impl Iterator<Item = PathBuf> {
    files.filter(|file| Path::is_file(file))
}

/// The sections `global` and `install` of a `pip.conf`. An indented line continues a value.
fn pip_settings(text: &str) -> Vec<(String, String)> {
    let mut settings: Vec<(String, String)> = Vec::new();
    let mut applies = false;
    for line in text.lines().filter(|line| !line.trim_start().starts_with(['#', ';'])) {
        let setting = line.split_once(['=', ':']).filter(|(_, value)| !value.starts_with("//"));
        match (setting, settings.last_mut()) {
            _ if line.starts_with('[') => applies = matches!(line.trim_end(), "[global]" | "[install]"),
            _ if !applies => {}
            (_, Some((_, value))) if line.starts_with([' ', '\t']) => value.extend([" ", line.trim()]),
            (Some((key, value)), _) => {
                settings.push((key.trim().to_lowercase().replace('_', "-"), value.trim().into()))
            }
            (None, _) => {}
        }
    }
    settings
}

fn is_loopback(address: &str) -> bool {
    let server = address.rsplit("://").next().and_then(|rest| rest.split('/').next()?.rsplit('@').next());
    server
        .map(logins::host)
        .is_some_and(|host| matches!(host, "localhost" | "[::1]") || host.starts_with("127."))
}

/// Takes the credentials out of all addresses in a setting of conda's.
fn strip(value: &mut Value, logins: &mut Logins) {
    match value {
        Value::String(text) => *text = logins::strip_channel(text, logins),
        Value::Array(items) => items.iter_mut().for_each(|item| strip(item, logins)),
        Value::Object(fields) => fields.values_mut().for_each(|field| strip(field, logins)),
        _ => {}
    }
}
