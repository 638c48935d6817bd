//! The rules of the user's time zone, which many images lack. They travel in a ConfigMap.

use crate::plan::digest;
use crate::spec::{Program, Zone};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, ConfigMapVolumeSource, Volume, VolumeMount};
use std::path::Path;

const VOLUME: &str = "zone";
const KEY: &str = "rules";

/// All runs with these rules share it.
pub(crate) fn name(zone: &Zone) -> String {
    format!("gaggle-map-zone-{}", digest([&zone.rules]))
}

pub(crate) fn config_map(zone: &Zone) -> ConfigMap {
    let binary_data = Some([(KEY.into(), ByteString(zone.rules.clone()))].into());
    let mut map = ConfigMap { binary_data, immutable: Some(true), ..ConfigMap::default() };
    map.metadata.name = Some(name(zone));
    map
}

/// Puts the rules where the C library looks for the zone's name, unless a directory of the node is there.
pub(super) fn mount(program: &Program) -> Option<(Volume, VolumeMount)> {
    let zone = program.zone.as_ref()?;
    let mount_path = format!("{}/{}", Zone::DIRECTORY, zone.name);
    if program.mounts.iter().any(|mount| Path::new(&mount_path).starts_with(&mount.path)) {
        return None;
    }
    let config_map = Some(ConfigMapVolumeSource { name: name(zone), ..Default::default() });
    Some((
        Volume { name: VOLUME.into(), config_map, ..Volume::default() },
        VolumeMount { name: VOLUME.into(), mount_path, sub_path: Some(KEY.into()), ..VolumeMount::default() },
    ))
}
