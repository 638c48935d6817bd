//! The kubectl line for the verbs that gaggle leaves to kubectl.

use super::Place;
use clap::error::{ContextKind, ErrorKind};
use gaggle_client_base::choice;
use gaggle_client_base::connection::kubeconfig_file;
use gaggle_client_base::failure::Usage;
use gaggle_sched::strings::quote;
use std::path::PathBuf;

const VERBS: &str = "annotate api-resources api-versions attach auth autoscale certificate cluster-info config cordon \
                     create debug diff drain edit events explain expose kustomize label patch plugin proxy replace \
                     rollout set taint uncordon";

/// What to type instead, if the command line failed to parse because it has one of kubectl's verbs.
pub(crate) fn advice(error: &clap::Error) -> Option<anyhow::Error> {
    let unknown =
        error.get(ContextKind::InvalidSubcommand).filter(|_| error.kind() == ErrorKind::InvalidSubcommand)?;
    let mut given = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
    let mut place =
        Place { data_dir: std::env::var_os("GAGGLE_DATA_DIR").map(PathBuf::from), kubeconfig: None };
    let mut words = Vec::new();
    while let Some(word) = given.next() {
        let (flag, value) =
            word.split_once('=').map_or((word.as_str(), None), |(flag, value)| (flag, Some(value)));
        let mut path = || value.map(str::to_owned).or_else(|| given.next()).map(PathBuf::from);
        match flag {
            "--data-dir" => place.data_dir = path(),
            "--kubeconfig" => place.kubeconfig = path(),
            "--" => words.extend([word.clone()].into_iter().chain(given.by_ref())),
            _ => words.push(word.clone()),
        }
    }
    let verb = words
        .first()
        .filter(|verb| **verb == unknown.to_string() && VERBS.split(' ').any(|known| known == *verb))?;
    let place = choice::for_cluster(&place).ok()?;
    let kubeconfig = quote(&kubeconfig_file(&place).ok()?.to_string_lossy());
    let sudo = if std::env::var_os("SUDO_USER").is_some() { "sudo " } else { "" };
    let line = words.iter().map(|word| quote(word)).collect::<Vec<_>>().join(" ");
    Some(
        Usage(format!(
            "gaggle leaves `{verb}` to kubectl. Run:\n  {sudo}kubectl --kubeconfig {kubeconfig} {line}"
        ))
        .into(),
    )
}
