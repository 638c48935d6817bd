//! Manifests of Argo's kinds, from files or URLs.

use crate::manifests::{self, Manifest, ManifestArgs};
use anyhow::{Context, Result, bail};
use gaggle_base::web;
use gaggle_client_base::file::{MAX_MANIFEST_BYTES, check_size};
use gaggle_client_base::workflow::{Client, WORKFLOWS};
use gaggle_workflow::submit::plural;
use std::collections::BTreeSet;

/// The manifests of one of Argo's kinds, or of all four. Others are skipped with a warning.
pub(super) async fn read(client: &Client, sources: &[String], wanted: Option<&str>) -> Result<Vec<Manifest>> {
    let mut found = Vec::new();
    for source in sources {
        if source.starts_with("http://") || source.starts_with("https://") {
            let fetched = async {
                let mut body = web::download(source, &[]).await?;
                web::read_beyond(&mut body, MAX_MANIFEST_BYTES as usize).await
            };
            let bytes = fetched.await.with_context(|| format!("cannot download {source}"))?;
            check_size(&bytes).with_context(|| source.clone())?;
            manifests::parse(bytes, source, &mut found)?;
        } else {
            found.extend(ManifestArgs::of(source.into()).read()?);
        }
    }
    let is_wanted = |manifest: &Manifest| {
        plural(manifest.kind()).is_some_and(|plural| wanted.is_none_or(|wanted| wanted == plural))
    };
    let others: Vec<_> = found.extract_if(.., |manifest| !is_wanted(manifest)).collect();
    if found.is_empty() {
        let kinds: BTreeSet<_> = others.iter().map(|other| format!("{:?}", other.kind())).collect();
        let instead = if kinds.is_empty() {
            String::new()
        } else {
            format!(", only the kind {}: check the spelling of `kind`", Vec::from_iter(kinds).join(" and "))
        };
        bail!("found no {} in {}{instead}", wanted.unwrap_or(WORKFLOWS), sources.join(", "));
    }
    for other in others {
        eprintln!(
            "Warning: skipped the {} in {}: create it with `gaggle apply -f`",
            other.kind(),
            other.source
        );
    }
    for manifest in &mut found {
        manifests::settle_namespace(manifest, client.asked.as_deref(), &client.namespace)?;
    }
    Ok(found)
}
