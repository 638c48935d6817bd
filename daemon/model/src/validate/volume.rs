//! The volumes of a pod.

use super::{Problems, downward, names, quantity};
use crate::value::{int, is_set, items, text};
use serde_json::Value;
use std::collections::BTreeSet;

/// The names of a pod's volumes.
pub(super) type Volumes<'a> = BTreeSet<&'a str>;

const HOST_PATH_TYPES: &[&str] =
    &["", "BlockDevice", "CharDevice", "Directory", "DirectoryOrCreate", "File", "FileOrCreate", "Socket"];
/// Permissions of a file that nobody may execute as somebody else.
const MAX_MODE: i64 = 0o777;

/// Checks the volumes and returns their names, for the mounts.
pub(super) fn check<'a>(field: &str, spec: &'a Value, problems: &mut Problems) -> Volumes<'a> {
    let mut names_seen = BTreeSet::new();
    for (i, volume) in items(spec, "/volumes").iter().enumerate() {
        let field = format!("{field}[{i}]");
        problems.mandatory(&field, volume, "name", names::label);
        problems.unique(&format!("{field}.name"), text(volume, "/name"), &mut names_seen);
        let sources = volume.as_object().into_iter().flatten();
        let sources = sources.filter(|(key, source)| *key != "name" && !source.is_null());
        for (surplus, _) in sources.skip(1) {
            problems.forbidden(&format!("{field}.{surplus}"), "may not specify more than 1 volume type");
        }
        source(&field, volume, problems);
        if is_set(volume, "/ephemeral") {
            let field = format!("{field}.ephemeral.volumeClaimTemplate");
            match &volume["ephemeral"]["volumeClaimTemplate"] {
                Value::Null => problems.required(&field, ""),
                template => super::storage::claim_template(&field, template, problems),
            }
        }
    }
    names_seen
}

/// Where a volume is kept: one of a pod, or the spec of a PersistentVolume.
pub(super) fn source(field: &str, volume: &Value, problems: &mut Problems) {
    for (source, part) in [
        ("configMap", "name"),
        ("secret", "secretName"),
        ("persistentVolumeClaim", "claimName"),
        ("nfs", "server"),
        ("nfs", "path"),
        ("hostPath", "path"),
        ("local", "path"),
        ("gcePersistentDisk", "pdName"),
        ("awsElasticBlockStore", "volumeID"),
    ] {
        if is_set(volume, &format!("/{source}")) && text(volume, &format!("/{source}/{part}")).is_empty() {
            problems.required(&format!("{field}.{source}.{part}"), "");
        }
    }
    for source in ["configMap", "secret", "downwardAPI", "projected"] {
        let Some(given) = volume.get(source).filter(|given| !given.is_null()) else { continue };
        let field = format!("{field}.{source}");
        mode(&format!("{field}.defaultMode"), given.get("defaultMode"), problems);
        match source {
            "projected" => projected(&field, given, problems),
            _ => files(&field, source, given, problems),
        }
    }
    for source in ["hostPath", "local"] {
        let path = text(&volume[source], "/path");
        if path.split('/').any(|part| part == "..") {
            problems.invalid(&format!("{field}.{source}.path"), &path.into(), "must not contain '..'");
        }
    }
    problems.one_of(&format!("{field}.hostPath.type"), text(volume, "/hostPath/type"), HOST_PATH_TYPES);
    let exported = text(volume, "/nfs/path");
    if !exported.is_empty() && !exported.starts_with('/') {
        problems.invalid(&format!("{field}.nfs.path"), &exported.into(), "must be an absolute path");
    }
    if let Some(csi) = volume.get("csi") {
        problems.mandatory(&format!("{field}.csi"), csi, "driver", names::driver);
    }
    if let Some(limit) = volume.pointer("/emptyDir/sizeLimit").filter(|limit| !limit.is_null()) {
        quantity::check(problems, &format!("{field}.emptyDir.sizeLimit"), limit);
    }
}

/// The files that a source makes of its keys, or of what is known of the pod.
fn files(field: &str, source: &str, given: &Value, problems: &mut Problems) {
    for (i, item) in items(given, "/items").iter().enumerate() {
        let field = format!("{field}.items[{i}]");
        if source == "downwardAPI" {
            told(&field, item, problems);
        } else if text(item, "/key").is_empty() {
            problems.required(&format!("{field}.key"), "");
        }
        file(&format!("{field}.path"), text(item, "/path"), problems);
        mode(&format!("{field}.mode"), item.get("mode"), problems);
    }
}

/// What the downward API writes into a file.
fn told(field: &str, item: &Value, problems: &mut Problems) {
    let given = |name: &str| item.get(name).filter(|given| !given.is_null());
    match (given("fieldRef"), given("resourceFieldRef")) {
        (Some(reference), other) => {
            downward::field(&format!("{field}.fieldRef"), reference, &downward::OF_FILES, problems);
            if other.is_some() {
                let why = "fieldRef and resourceFieldRef can not be specified simultaneously";
                problems.invalid(field, &"resource".into(), why);
            }
        }
        (None, Some(reference)) => {
            let field = format!("{field}.resourceFieldRef");
            problems.present(&field, reference, "containerName");
            downward::resource(&field, reference, problems);
        }
        (None, None) => problems.required(field, "one of fieldRef and resourceFieldRef is required"),
    }
}

/// Several sources in one directory, where no two files have one name.
fn projected(field: &str, given: &Value, problems: &mut Problems) {
    let mut seen = BTreeSet::new();
    for (i, one) in items(given, "/sources").iter().enumerate() {
        let at = format!("{field}.sources[{i}]");
        let sources = one.as_object().into_iter().flatten().filter(|(_, source)| !source.is_null());
        if sources.clone().count() > 1 {
            problems.forbidden(&at, "may not specify more than 1 volume type per source");
        }
        for (name, source) in sources {
            let at = format!("{at}.{name}");
            match name.as_str() {
                "serviceAccountToken" => account_token(&at, source, problems),
                "configMap" | "secret" if text(source, "/name").is_empty() => {
                    problems.required(&format!("{at}.name"), "");
                }
                _ => {}
            }
            files(&at, name, source, problems);
            for path in items(source, "/items").iter().map(|item| text(item, "/path")) {
                if !path.is_empty() && !seen.insert(path) {
                    problems.invalid(field, &path.into(), "conflicting duplicate paths");
                }
            }
        }
    }
}

/// A token that is to be written into a volume, and kept fresh there.
fn account_token(field: &str, token: &Value, problems: &mut Problems) {
    const SHORTEST_S: i64 = 600;
    if let Some(seconds) = int(token, "/expirationSeconds") {
        let why = match seconds {
            ..SHORTEST_S => "may not specify a duration less than 10 minutes",
            seconds if seconds > 1 << 32 => "may not specify a duration larger than 2^32 seconds",
            _ => "",
        };
        if !why.is_empty() {
            problems.invalid(&format!("{field}.expirationSeconds"), &seconds.into(), why);
        }
    }
    file(&format!("{field}.path"), text(token, "/path"), problems);
}

fn mode(field: &str, mode: Option<&Value>, problems: &mut Problems) {
    let mode = mode.filter(|mode| mode.as_i64().is_some_and(|mode| !(0..=MAX_MODE).contains(&mode)));
    if let Some(mode) = mode {
        problems.invalid(field, mode, "must be a number between 0 and 0777 (octal), both inclusive");
    }
}

/// The name of a file in a volume. Those that begin with two dots are the volume's own.
fn file(field: &str, path: &str, problems: &mut Problems) {
    if path.is_empty() {
        problems.required(field, "");
    } else if path.starts_with("..") && !path.starts_with("../") && path != ".." {
        problems.invalid(field, &path.into(), "must not start with '..'");
    } else {
        relative_path(field, path, problems);
    }
}

pub(super) fn relative_path(field: &str, path: &str, problems: &mut Problems) {
    if path.starts_with('/') {
        problems.invalid(field, &path.into(), "must be a relative path");
    } else if path.split('/').any(|part| part == "..") {
        problems.invalid(field, &path.into(), "must not contain '..'");
    }
}
