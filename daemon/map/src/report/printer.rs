//! Prints events: on a terminal with bars, and in a pipe with a line for each tenth of the tasks and whenever they stall.

use crate::event::{Activity, Counts, Event, TaskProgress};
use console::{Term, measure_text_width};
use gaggle_client_base::text::{printable, span};
use indicatif::{HumanBytes, HumanDuration, MultiProgress, ProgressBar, ProgressStyle};
use std::collections::HashSet;
use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

/// A pipe gets a line after this long without one. The time doubles while nothing changes.
const FIRST_REMINDER: Duration = Duration::from_secs(5);
/// The columns that the bar and the time take before the text of the progress.
const BAR_COLUMNS: usize = 30;

#[derive(Default)]
pub(crate) struct Printer {
    screen: MultiProgress,
    /// Of the ongoing activities, the innermost last.
    bars: Vec<ProgressBar>,
    following: Option<Following>,
    hints: HashSet<&'static str>,
    /// The first error on standard output. It does not end the run.
    pub failure: Option<io::Error>,
}

struct Following {
    bar: ProgressBar,
    /// The submission's age when following began.
    head_start: Duration,
    /// The last count of ended tasks, when it was reached, and the time that then seemed left.
    estimate: Option<(usize, Instant, Duration)>,
    tenths: usize,
    printed: Instant,
    reminder: Duration,
}

impl Printer {
    pub(crate) fn print(&mut self, event: Event) {
        match event {
            Event::Output(line) => {
                let written = self.screen.suspend(|| writeln!(io::stdout(), "{line}"));
                self.failure = self.failure.take().or(written.err());
            }
            Event::Note(line) => self.screen.suspend(|| eprintln!("{}", printable(&line))),
            Event::Detail(_) if io::stderr().is_terminal() => {}
            Event::Detail(line) => self.print(Event::Note(line)),
            Event::Warning(line) => self.print(Event::Note(format!("Warning: {line}"))),
            Event::Hint(line) => {
                if self.hints.insert(line) {
                    self.print(Event::Note(line.into()));
                }
            }
            Event::Began(activity) => {
                let bar = self.bar(activity);
                self.bars.push(self.screen.add(bar));
            }
            Event::Counted(count) => self.bars.last().into_iter().for_each(|bar| bar.inc(count as u64)),
            Event::Tasks(progress) => self.following.iter_mut().for_each(|it| it.show(&progress)),
            Event::Ended => {
                self.bars.pop().inspect(|bar| self.screen.remove(bar));
                _ = self.screen.clear();
            }
        }
    }

    fn bar(&mut self, activity: Activity) -> ProgressBar {
        let bar = ProgressBar::hidden();
        let template = match activity {
            Activity::Transfer(bar) => return bar,
            Activity::Counting { verb, noun, total } => {
                bar.set_length(total as u64);
                format!("{verb} {{bar:32}} {{pos}}/{{len}} {noun} {{eta}}")
            }
            Activity::Following(head_start) => {
                self.following = Some(Following::new(bar.clone(), head_start));
                "{bar:20} {elapsed_precise} {msg}".into()
            }
        };
        bar.with_style(ProgressStyle::with_template(&template).expect("the templates are valid"))
    }
}

impl Following {
    fn new(bar: ProgressBar, head_start: Duration) -> Self {
        Self { bar, head_start, estimate: None, tenths: 0, printed: Instant::now(), reminder: FIRST_REMINDER }
    }

    fn show(&mut self, TaskProgress { counts, running, upload, slowest, only_reduces }: &TaskProgress) {
        let Counts { total, done, failed } = *counts;
        let ended = done + failed;
        if ended > self.estimate.map_or(0, |(before, ..)| before) {
            let each = (self.head_start + self.bar.elapsed()).div_f64(ended as f64);
            self.estimate = Some((ended, Instant::now(), each.mul_f64(total.saturating_sub(ended) as f64)));
        }
        let mut line = vec![format!("{done}/{total} done"), format!(", {running} running")];
        line.extend((failed > 0).then(|| format!(", {failed} failed")));
        let upload = upload.map(|(sent, all)| (HumanBytes(sent), HumanBytes(all)));
        line.extend(upload.map(|(sent, all)| format!(", {sent} of {all} uploaded")));
        let left = self.estimate.map(|(_, at, left)| left.saturating_sub(at.elapsed()));
        let left = left.filter(|left| left.as_secs() > 0);
        line.extend(left.map(|left| format!(", about {} left", HumanDuration(left))));
        let names = slowest.iter().zip(["; slowest: "].into_iter().chain(std::iter::repeat(", ")));
        line.extend(names.map(|((name, seconds), before)| format!("{before}{name} ({})", span(*seconds))));
        if *only_reduces {
            line = vec!["waiting for --reduce".into()];
        }
        let tenths = ended * 10 / total.max(1);
        if self.bar.is_hidden() && (tenths > self.tenths || self.printed.elapsed() > self.reminder) {
            self.reminder = if tenths > self.tenths { FIRST_REMINDER } else { self.reminder * 2 };
            self.tenths = tenths;
            self.printed = Instant::now();
            eprintln!("{}", line.concat());
        }
        self.bar.set_length(total as u64);
        self.bar.set_position(ended as u64);
        self.bar.set_message(fit(&line, Term::stderr().size().1.into()));
    }
}

/// Lays the parts out on two lines at most. One that does not fit is left out with those after it, and none is cut.
fn fit(parts: &[String], columns: usize) -> String {
    let mut text = String::new();
    let mut used = BAR_COLUMNS;
    for part in parts {
        let first = part.trim_start_matches([',', ';', ' ']);
        if used + measure_text_width(part) < columns {
            used += measure_text_width(part);
            text += part;
        } else if !text.contains('\n') && measure_text_width(first) < columns {
            used = measure_text_width(first);
            text = format!("{text}\n{first}");
        } else {
            break;
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reduce_step_alone_shows_no_count_of_tasks() {
        let mut following = Following::new(ProgressBar::hidden(), Duration::ZERO);
        following.show(&TaskProgress { only_reduces: true, ..TaskProgress::default() });
        assert_eq!(following.bar.message(), "waiting for --reduce");
    }

    #[test]
    fn progress_is_wrapped_between_its_parts() {
        let long = format!("; slowest: {} (3s)", "x".repeat(50));
        let parts = ["10/200 done, 2 running", ", about 5 minutes left", &long, ", another.root (3s)"]
            .map(String::from);
        assert_eq!(fit(&parts, 200), parts.concat());
        assert_eq!(fit(&parts, 80), format!("{}\n{}", parts[..2].concat(), &long[2..]));
        assert_eq!(fit(&parts, 60), "10/200 done, 2 running\nabout 5 minutes left");
    }
}
