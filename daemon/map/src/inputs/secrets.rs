//! `--secret`: files that reach the tasks in a Secret.

use crate::output::directory::Directory;
use crate::spec::Spec;
use anyhow::{Context, Result, ensure};
use gaggle_client_base::failure::Usage;
use gaggle_client_base::volume::printable;
use k8s_openapi::ByteString;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;

/// Kubernetes' limit for a Secret.
const MAX_BYTES: u64 = 1 << 20;

/// The contents, by the index of their option.
pub(crate) fn read(spec: &Spec, output: &Directory) -> Result<BTreeMap<String, ByteString>> {
    let mut files = BTreeMap::new();
    let mut room = MAX_BYTES;
    for (index, secret) in spec.program.secrets.iter().enumerate() {
        let shown = printable(&secret.file);
        let is_input = output.is_input(&secret.file);
        ensure!(!is_input, Usage(format!("{shown} is a --secret, so it cannot be an input")));
        let mut bytes = Vec::new();
        let read = File::open(&secret.file).and_then(|file| file.take(room + 1).read_to_end(&mut bytes));
        let length = read.with_context(|| format!("cannot read the secret {shown}"))? as u64;
        room = room.checked_sub(length).with_context(|| format!("with {shown}, the secrets exceed 1 MiB"))?;
        files.insert(index.to_string(), ByteString(bytes));
    }
    Ok(files)
}
