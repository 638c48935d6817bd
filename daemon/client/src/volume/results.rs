//! `gaggle volume results`: what `gaggle map` has stored, and pruning it.

use super::ls::Output;
use super::{Progress, claims, printable};
use crate::say;
use anyhow::{Result, ensure};
use gaggle_client_base::connection::{Connection, JSON};
use gaggle_client_base::duration;
use gaggle_client_base::failure::Usage;
use gaggle_client_base::workflow::Client;
use gaggle_map::{Amount, KEEP_RESULTS, MapVolume, Selection, StoredRun};
use indicatif::HumanBytes;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;

const NO_RULE: &str = "forever";

#[derive(clap::Args, Debug)]
#[command(after_help = EXAMPLES, group = clap::ArgGroup::new("selection").multiple(true))]
pub(super) struct ResultsArgs {
    /// The --volume of gaggle map
    #[arg(default_value = "gaggle-map")]
    volume: String,
    /// Only the runs of this user
    #[arg(long, value_name = "NAME", group = "selection")]
    user: Option<String>,
    /// Only this run (may be repeated)
    #[arg(long = "run", value_name = "NAME", group = "selection")]
    runs: Vec<String>,
    /// Only the runs that have stored nothing for this long, such as 30d; 0s for all
    #[arg(long, value_name = "TIME", value_parser = duration::parse_with_unit, group = "selection")]
    older_than: Option<Duration>,
    /// Delete their results, except those that an unfinished run needs. Local copies stay, and still count as done
    #[arg(long, requires = "selection")]
    prune: bool,
    /// Only say what --prune would delete
    #[arg(long, requires = "prune")]
    dry_run: bool,
    /// Have the cluster prune the results of all users once they are this old, such as 90d; "forever" ends that
    #[arg(long, value_name = "TIME", conflicts_with_all = ["selection", "prune"])]
    keep: Option<String>,
    #[command(flatten)]
    output: Output,
}

const EXAMPLES: &str = "\
Examples:
  gaggle volume results
  gaggle volume results --user ann --older-than 30d --prune --dry-run
  gaggle volume results --keep 90d";

pub(super) async fn run(connection: &Connection, namespace: &str, args: ResultsArgs) -> Result<()> {
    let name = &args.volume;
    let path = format!("{}/{name}", claims::collection(namespace));
    let claim = connection.get(&path, JSON).await?;
    if let Some(age) = &args.keep {
        let rule = (age != NO_RULE).then_some(age);
        let parsed = rule.map(|age| duration::parse_with_unit(age)).transpose();
        parsed.map_err(|error| Usage(format!("--keep {age}: {error}; or write {NO_RULE}")))?;
        let patch = json!({"metadata": {"annotations": {KEEP_RESULTS: rule}}});
        connection.patch(&path, &patch).await?;
        say(&describe_rule(rule.map(String::as_str)));
        return Ok(());
    }
    let client = Client::on(connection.clone(), Some(namespace.into()))?;
    let volume = MapVolume::new(&client, name);
    let selection = Selection { user: args.user, runs: args.runs, older_than: args.older_than };
    let runs = volume.runs(&selection).await?;
    for wanted in &selection.runs {
        let is_found = runs.iter().any(|run| run.name.as_ref() == Some(wanted));
        ensure!(
            is_found,
            "{name} has no run {wanted} that matches; `gaggle volume results {name}` lists them"
        );
    }
    let pruned = match (args.prune, args.dry_run) {
        (false, _) => None,
        (true, true) => Some(volume.plan_pruning(&runs).await?),
        (true, false) => {
            let progress = Progress::new(runs.iter().map(|run| run.amount.bytes).sum());
            let pruned = volume.prune(&runs, &|gone| progress.bar.set_position(gone.bytes)).await;
            progress.bar.finish_and_clear();
            Some(pruned?)
        }
    };
    let cached = volume.cached().await?;
    let rule = claim["metadata"]["annotations"][KEEP_RESULTS].as_str();
    let all = json!({"runs": runs, "cached": cached, "keep": rule, "pruned": pruned});
    args.output.print(&all, &["RUN", "USER", "AGE", "SIZE", "FILES", "OUTPUT"], runs.iter().map(row))?;
    if args.output.is_json() {
        return Ok(());
    }
    say("");
    let Some(pruned) = pruned else {
        by_user(&runs).iter().for_each(|(user, amount)| say(&format!("{user}: {}", describe(*amount))));
        say(&format!("Uploaded inputs: {}. They are removed when room is short.", describe(cached)));
        say(&describe_rule(rule));
        return Ok(());
    };
    say(&format!("{} {}.", if args.dry_run { "Would prune" } else { "Pruned" }, describe(pruned.removed)));
    if pruned.needed != Amount::default() {
        say(&format!("{} stay, since runs that are unfinished or newer need them.", describe(pruned.needed)));
    }
    Ok(())
}

fn row(run: &StoredRun) -> Vec<String> {
    let age = match run.age_seconds {
        seconds @ ..120 => format!("{seconds}s"),
        seconds @ ..7200 => format!("{}m", seconds / 60),
        seconds @ ..172_800 => format!("{}h", seconds / 3600),
        seconds => format!("{}d", seconds / 86_400),
    };
    vec![
        run.name.clone().unwrap_or_else(|| "(failed tasks)".into()),
        run.user.clone().unwrap_or_else(|| "-".into()),
        age,
        HumanBytes(run.amount.bytes).to_string(),
        run.amount.files.to_string(),
        run.output.clone().unwrap_or_else(|| "-".into()),
    ]
}

fn by_user(runs: &[StoredRun]) -> BTreeMap<String, Amount> {
    let mut users: BTreeMap<String, Amount> = BTreeMap::new();
    for run in runs {
        let name = run.user.as_ref().map_or_else(|| "No known user".into(), |user| printable(user.as_ref()));
        let sum = users.entry(name).or_default();
        *sum = [*sum, run.amount].into_iter().sum();
    }
    users
}

fn describe(amount: Amount) -> String {
    format!("{} in {} files", HumanBytes(amount.bytes), amount.files)
}

fn describe_rule(rule: Option<&str>) -> String {
    match rule.map(|age| (printable(age.as_ref()), duration::parse_with_unit(age))) {
        None => "Results stay until they are pruned.".to_owned(),
        Some((age, Ok(_))) => format!("Results are pruned once they are {age} old."),
        Some((age, Err(_))) => {
            format!("The rule {KEEP_RESULTS}={age} is no duration, and does nothing; set it with --keep.")
        }
    }
}
