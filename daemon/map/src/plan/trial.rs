//! What a trial container has shown of an image, and what follows for its tasks.

use super::command::{Command, Step};
use crate::spec::Program;
use serde::de::IntoDeserializer;
use serde::de::value::{Error, StrDeserializer};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Finding {
    /// The image chooses no locale, and `C.UTF-8` works in it.
    NeedsLocale,
    /// The same where only `en_US.UTF-8` works, as in CentOS 7.
    NeedsEnglishLocale,
    /// The entrypoint runs its arguments as a command. The others are about such an entrypoint.
    RunsCommand,
    SplitsArguments,
    HidesFailure,
    /// To standard output.
    Prints,
    /// `python3` is another program after it.
    ChangesPython,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Findings {
    found: BTreeSet<Finding>,
    /// The image's working directory, if it has an entrypoint.
    pub directory: Option<String>,
}

impl From<Finding> for Findings {
    fn from(finding: Finding) -> Self {
        Self { found: [finding].into(), directory: None }
    }
}

impl Findings {
    /// From the lines that `trial.sh` writes.
    pub(crate) fn parse(text: &str) -> Self {
        let words = text.lines().map(IntoDeserializer::into_deserializer);
        let found = words.filter_map(|word: StrDeserializer<'_, Error>| Finding::deserialize(word).ok());
        Self {
            found: found.collect(),
            directory: text.lines().find(|line| line.starts_with('/')).map(Into::into),
        }
    }

    pub(crate) fn has(&self, finding: Finding) -> bool {
        self.found.contains(&finding)
    }

    /// The variable that gives a task a UTF-8 locale, unless the image or the user has chosen one.
    pub(crate) fn locale(&self, program: &Program) -> Option<(&'static str, &'static str)> {
        if program.variables.contains_key("LANG") {
            None
        } else if self.has(Finding::NeedsLocale) {
            Some(("LANG", "C.UTF-8"))
        } else {
            // LANG would also change the order of `sort`.
            self.has(Finding::NeedsEnglishLocale).then_some(("LC_CTYPE", "en_US.UTF-8"))
        }
    }

    /// What an entrypoint that runs its arguments would do to the results, and a way around that.
    pub(crate) fn harm(&self, program: &Program, command: &Command) -> Option<(&'static str, &'static str)> {
        let keeps_stdout = !command.writes_output(Step::Map)
            || command.reduce.is_some() && !command.writes_output(Step::Reduce);
        let rebuild = r#"End it with exec "$@", or build an image without it"#;
        [
            (self.has(Finding::SplitsArguments), "splits arguments at their spaces", rebuild),
            (self.has(Finding::HidesFailure), "exits with 0 when the command fails", rebuild),
            (
                self.has(Finding::ChangesPython) && program.packages.is_some(),
                "puts another Python before that of the packages",
                "Choose another --image",
            ),
            (
                self.has(Finding::Prints) && keeps_stdout,
                "prints text, which would become part of each result",
                "Let the command and --reduce write to {output}, as in: sh -c 'COMMAND > {output}'",
            ),
        ]
        .into_iter()
        .find_map(|(applies, harm, remedy)| applies.then_some((harm, remedy)))
    }
}
