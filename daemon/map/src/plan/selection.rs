//! The placeholders with which `--reduce` names results: `{inputs}` and `{inputs-file}`, each with an optional `:SUFFIX` or
//! `:!SUFFIX`.

/// The usual limit of a command's arguments is 2 MiB. This leaves room for suffixes and variables.
pub(crate) const MAX_ARGUMENT_BYTES: usize = 1800 << 10;
/// What a result takes of that besides its name: its directory, and a pointer.
pub(crate) const BYTES_PER_ARGUMENT: usize = 52;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Selection<'a> {
    /// With its braces.
    pub(crate) placeholder: &'a str,
    /// It stands for a file that lists the results, and not for their paths.
    pub(crate) is_file: bool,
    /// The end of the names. Empty for all.
    pub(crate) suffix: &'a str,
    /// It stands for the results that do not end so.
    pub(crate) is_inverted: bool,
}

impl<'a> Selection<'a> {
    /// Those in a shell line, each once.
    pub(crate) fn all_in(line: &'a str) -> Vec<Self> {
        let starts = line.match_indices("{inputs").filter(|(at, _)| !line[..*at].ends_with('$'));
        let mut all: Vec<_> =
            starts.filter_map(|(at, _)| Self::parse(line[at..].split_inclusive('}').next()?)).collect();
        all.sort();
        all.dedup();
        all
    }

    fn parse(placeholder: &'a str) -> Option<Self> {
        let inner = placeholder.strip_prefix('{')?.strip_suffix('}')?;
        let (name, choice) = inner.split_once(':').unwrap_or((inner, ""));
        let suffix = choice.strip_prefix('!').unwrap_or(choice);
        let is_file = name == "inputs-file";
        let is_plain = suffix.chars().all(|c| c.is_alphanumeric() || "._+-".contains(c));
        let selection = Self { placeholder, is_file, suffix, is_inverted: suffix != choice };
        (is_plain && (is_file || name == "inputs")).then_some(selection)
    }
}
