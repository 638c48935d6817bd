//! `gaggle map`: one container per file. The client uploads, submits a Workflow and downloads. All state is in a shared
//! volume, under hashes of what each result depends on.

mod command;
mod image;
mod inputs;
mod plan;
mod progress;
mod results;
mod session;
mod store;
mod workflow;

use super::Place;
use super::failure::Usage;
use super::target::{NamespaceArgs, check_name};
use super::workflow::client::Client;
use anyhow::Result;
use command::Command;
use gaggle_model::format::yaml;
use gaggle_sched::scheduler::quantity;
use plan::Plan;
use std::io::Write;
use std::path::PathBuf;

/// Run a command on each of many files, one container per file
///
/// Uploads the files, runs them across the cluster and downloads the results. Run again, it does
/// only the files that failed, or whose content, image or command changed.
///
/// {input} is the file. {output} is a path to write to; it becomes DIR/NAME, where NAME is the
/// input's name. Without {output}, the command's standard output is the result.
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, after_help = EXAMPLES)]
pub struct MapArgs {
    /// The input files
    #[arg(value_name = "FILE", required_unless_present = "from_list")]
    files: Vec<PathBuf>,
    /// The image; it must contain sh, rm and mkdir
    #[arg(long, value_name = "NAME")]
    image: String,
    /// The local directory for the results
    #[arg(short, long, value_name = "DIR")]
    output: PathBuf,
    /// A list of inputs, one a line: files, or addresses (root://, https://) that the container reads itself
    #[arg(long, value_name = "FILE|-")]
    from_list: Option<PathBuf>,
    /// A local script or directory to put into the command's working directory (may be repeated)
    #[arg(long, value_name = "PATH")]
    include: Vec<PathBuf>,
    /// A shell line that combines all results {inputs} into {output}, which becomes DIR/reduced
    #[arg(long, value_name = "LINE")]
    reduce: Option<String>,
    /// CPUs to reserve for each container, such as 2 or 500m
    #[arg(long, value_name = "QUANTITY", default_value = "1", value_parser = parse_cpu)]
    cpu: String,
    /// Memory to reserve for each container, and its limit, such as 2Gi
    #[arg(long, value_name = "QUANTITY", value_parser = parse_memory)]
    memory: Option<String>,
    /// How often a failed file is tried again
    #[arg(long, value_name = "N", default_value_t = 0)]
    retries: u16,
    /// The most containers at a time [default: as many as fit]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    parallel: Option<u32>,
    /// Return once the workflow is submitted. Repeat the command without this flag for the results
    #[arg(long)]
    detach: bool,
    /// Print the Argo Workflow for all the files, and change nothing
    #[arg(long, conflicts_with = "detach")]
    dry_run: bool,
    /// The shared volume that keeps inputs and results; created if missing
    #[arg(long, value_name = "NAME", default_value = "gaggle-map")]
    volume: String,
    #[command(flatten)]
    namespace: NamespaceArgs,
    /// The command and its arguments, after --
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
}

const EXAMPLES: &str = "\
Examples:
  gaggle map --image analysis:1 --output results/ data/*.root -- python skim.py {input} {output}
  gaggle map --image busybox -o counts/ --reduce 'cat {inputs} | sort -n' *.txt -- wc -l {input}
  gaggle map --image python:3 -o out/ --include fit.py --from-list urls.txt -- python fit.py {input} {output}.json";

fn parse_cpu(text: &str) -> Result<String, &'static str> {
    let is_valid = quantity::millis(text).is_ok_and(|millis| millis > 0);
    is_valid.then(|| text.into()).ok_or("write a number of CPUs, such as 2, 0.5 or 500m")
}

fn parse_memory(text: &str) -> Result<String, &'static str> {
    // Docker's minimum. "512" and "512m" are valid quantities, but nobody means them.
    let is_valid = quantity::units(text).is_ok_and(|bytes| bytes >= 6 << 20);
    is_valid.then(|| text.into()).ok_or("write a size of 6Mi or more, such as 512Mi or 2Gi")
}

pub async fn run(place: &Place, args: MapArgs) -> Result<()> {
    check_name(&args.volume)?;
    let command = Command::parse(&args.command, args.reduce.as_deref()).map_err(Usage)?;
    let inputs = inputs::gather(&args.files, args.from_list.as_deref())?;
    inputs.iter().try_for_each(|input| command.check(input)).map_err(Usage)?;
    let target = results::Target::new(&args.output, &inputs)?;
    let client = Client::open(place, args.namespace.namespace.clone()).await;
    if args.dry_run {
        let id = async { image::known_id(&client?, &args.image).await }.await;
        let id = id.inspect_err(|error| eprintln!("Warning: the image's build is unknown: {error:#}"));
        let plan =
            Plan::new(command, inputs, &args.include, &id.ok().flatten().unwrap_or(args.image.clone()))?;
        let workflow = workflow::build(&args, &plan, &plan.distinct_tasks(), plan.reduce_key.as_deref())?;
        return Ok(write!(std::io::stdout(), "{}", yaml::to_string(&workflow))?);
    }
    let client = client?;
    target.create()?;
    let image = image::id(&client, &args).await?;
    let plan = Plan::new(command, inputs, &args.include, &image)?;
    session::run(&client, &args, &plan, &target).await
}

/// "1 file", "2 files".
fn files(count: usize) -> String {
    format!("{count} file{}", if count == 1 { "" } else { "s" })
}
