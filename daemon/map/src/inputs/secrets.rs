//! What reaches the tasks in a Secret: the files of `--secret` and the values of `--env`.

use crate::manifest::variables;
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

/// The Secret's data. A file's key is the index of its option.
pub(crate) fn read(spec: &Spec, output: &Directory) -> Result<BTreeMap<String, ByteString>> {
    let script = variables::script(&spec.program);
    let room = MAX_BYTES.checked_sub(script.as_ref().map_or(0, Vec::len) as u64);
    let mut room = room.context("the values of --env exceed 1 MiB; pass files with --include")?;
    let mut files = BTreeMap::from_iter(script.map(|script| (variables::KEY.into(), ByteString(script))));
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
