//! `year`: whether disks, records, Docker's leftovers and memory level off under daily use.

use anyhow::Result;
use clap::Args;
use gaggle_lab::bench::{Bench, BenchConfig};
use gaggle_tests::year::{self, MEASURES, Sample};
use plotters::prelude::*;
use std::path::{Path, PathBuf};
use std::time::Duration;

const PANEL: (u32, u32) = (420, 170);

/// Runs a lab's year of `gaggle map` on three small disks, in under an hour.
#[derive(Args)]
pub(crate) struct Arguments {
    /// The gaggle binary; by default the one built beside this program.
    #[arg(long)]
    binary: Option<PathBuf>,
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u16).range(4..))]
    runs: u16,
    /// From the start of one run to that of the next.
    #[arg(long, default_value_t = 4)]
    seconds: u64,
    /// Write the plot to this SVG file.
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
    /// Save the daemons' logs here.
    #[arg(long, value_name = "DIR")]
    logs: Option<PathBuf>,
}

pub(crate) fn main(arguments: Arguments) -> Result<()> {
    let bench = Bench::new(BenchConfig { binary: arguments.binary, ..BenchConfig::desktops(year::NODES) })?;
    let samples = year::run(&bench, arguments.runs.into(), Duration::from_secs(arguments.seconds));
    if let Some(dir) = &arguments.logs {
        for node in bench.desktops() {
            std::fs::write(dir.join(format!("{}.log", node.name())), node.daemon_log())?;
        }
    }
    let samples = samples?;
    if let Some(path) = &arguments.plot {
        plot(path, &samples)?;
    }
    print!("The medians of each quarter:\n{}", year::check_level(&samples)?);
    Ok(())
}

fn plot(path: &Path, samples: &[Sample]) -> Result<()> {
    let rows = MEASURES.len().div_ceil(2);
    let page = SVGBackend::new(path, (2 * PANEL.0, rows as u32 * PANEL.1)).into_drawing_area();
    page.fill(&WHITE)?;
    for (measure, panel) in page.split_evenly((rows, 2)).iter().enumerate().take(MEASURES.len()) {
        let values = samples.iter().map(|sample| sample[measure]);
        let top = values.clone().fold(1.0, f64::max) * 1.1;
        let mut chart = ChartBuilder::on(panel)
            .caption(MEASURES[measure], ("sans-serif", 16))
            .margin(8)
            .x_label_area_size(32)
            .y_label_area_size(44)
            .build_cartesian_2d(0..samples.len(), 0.0..top)?;
        let whole = |value: &f64| format!("{value:.0}");
        chart
            .configure_mesh()
            .disable_mesh()
            .x_labels(7)
            .y_labels(4)
            .x_desc("Run")
            .y_label_formatter(&whole)
            .draw()?;
        chart.draw_series(LineSeries::new((1..).zip(values), RGBColor(31, 119, 180)))?;
    }
    Ok(page.present()?)
}
