//! Kubeconfig files as kubectl reads them: several at once, with paths relative to each file.

use super::read_kubeconfig;
use crate::Place;
use crate::failure::Usage;
use anyhow::{Context, Result, ensure};
use kube::config::Kubeconfig;
use std::path::{Path, PathBuf};

/// Reads one file.
pub(super) fn read(place: &Place, file: &Path) -> Result<Kubeconfig> {
    let text = read_kubeconfig(place, file)?;
    let mut config = Kubeconfig::from_yaml(&text)
        .with_context(|| format!("the kubeconfig {} cannot be used", file.display()))?;
    let clusters = config.clusters.iter_mut().filter_map(|named| named.cluster.as_mut());
    let mut paths: Vec<_> = clusters.filter_map(|cluster| cluster.certificate_authority.as_mut()).collect();
    for user in config.auth_infos.iter_mut().filter_map(|named| named.auth_info.as_mut()) {
        let program = user.exec.as_mut().and_then(|exec| exec.command.as_mut());
        // A bare name is looked up in PATH.
        paths.extend(program.filter(|program| program.contains(std::path::is_separator)));
        let files = [&mut user.client_certificate, &mut user.client_key, &mut user.token_file];
        paths.extend(files.into_iter().flatten());
    }
    for path in paths.into_iter().filter(|path| !path.is_empty()) {
        *path = file.parent().unwrap_or(file).join(&*path).to_string_lossy().into_owned();
    }
    Ok(config)
}

/// Selects a context from `--kubeconfig`, or else from all files in `$KUBECONFIG`, or else from `~/.kube/config`.
pub(super) fn select(place: &Place, context: &str) -> Result<Kubeconfig> {
    let files = place.kubeconfig.clone().map_or_else(default_files, |file| vec![file]);
    let mut merged = Kubeconfig::default();
    for file in &files {
        merged = merged.merge(read(&Place { data_dir: None, kubeconfig: Some(file.clone()) }, file)?)?;
    }
    let names: Vec<_> = merged.contexts.iter().map(|named| named.name.as_str()).collect();
    ensure!(
        !files.is_empty(),
        Usage("--context needs --kubeconfig FILE, KUBECONFIG or ~/.kube/config".into())
    );
    ensure!(
        names.contains(&context),
        Usage(format!("the kubeconfig has no context {context}; choose one of: {}", names.join(", ")))
    );
    merged.current_context = Some(context.into());
    Ok(merged)
}

fn default_files() -> Vec<PathBuf> {
    let mut files = match std::env::var_os("KUBECONFIG").filter(|list| !list.is_empty()) {
        Some(list) => std::env::split_paths(&list).collect(),
        None => Vec::from_iter(std::env::home_dir().map(|home| home.join(".kube").join("config"))),
    };
    files.retain(|file| file.is_file());
    files
}

/// The `proxy-url` of the current context's cluster.
pub(crate) fn proxy_url(config: &Kubeconfig) -> Option<String> {
    let context =
        config.contexts.iter().find(|named| Some(&named.name) == config.current_context.as_ref())?;
    let name = &context.context.as_ref()?.cluster;
    let cluster = config.clusters.iter().find(|named| named.name == *name)?.cluster.as_ref()?;
    cluster.proxy_url.clone().filter(|url| !url.is_empty())
}
