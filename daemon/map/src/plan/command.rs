//! The user's command with its placeholders, and how text reaches the container unchanged.

use super::item::{Input, Item, Source};
use super::pipes;
use super::selection::Selection;
use crate::spec::Spec;
use gaggle_base::platform::{to_bytes, to_path};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

const INPUT: &str = "{input}";
const INPUTS: &str = "{inputs}";
const OUTPUT: &str = "{output}";
/// Goes into the key of a line whose result could be wrong without [`pipes::guard`].
const GUARDED: &str = "pipefail";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Map,
    Reduce,
}

impl Step {
    pub(crate) fn name(self) -> &'static str {
        if self == Self::Map { "map" } else { "reduce" }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Command {
    pub words: Vec<String>,
    pub reduce: Option<String>,
    /// The placeholders of the parameters that it uses, with their braces.
    parameters: Vec<String>,
    /// Placeholders that stand inside code, as in `sh -c 'cat {input}'`, where no quoting is right for every language.
    in_code: Vec<String>,
    /// Whether the path of an input or of the output stands inside code.
    has_path_in_code: bool,
}

impl Command {
    pub(crate) fn parse(spec: &Spec, parameters: &[&str], has_inputs: bool) -> Result<Self, String> {
        let program = &spec.program;
        let words = &program.command;
        let reduce = program.reduce.as_deref();
        let uses = |placeholder: &str| words.iter().any(|word| has(word, placeholder));
        let selections = Selection::all_in(reduce.unwrap_or_default());
        if has_inputs && !uses(INPUT) {
            let example = "-- python skim.py {input} {output}";
            return Err(format!("the command must name its file with {INPUT}, as in: {example}"));
        } else if !has_inputs && uses(INPUT) {
            return Err("the command has {input}, but no input file is named".into());
        } else if reduce.is_some() && selections.is_empty() {
            let example = "'hadd {output} {inputs}'";
            return Err(format!("--reduce must name the results with {INPUTS}, as in: {example}"));
        } else if selections.iter().filter(|selection| !selection.is_file).count() > 1 {
            return Err(
                "--reduce takes one choice of results as arguments; use {inputs-file:SUFFIX} for the others"
                    .into(),
            );
        }
        let mut parameters: Vec<_> = parameters.iter().map(|name| format!("{{{name}}}")).collect();
        if let Some(name) = parameters.iter().find(|name| reduce.is_some_and(|line| has(line, name))) {
            return Err(format!("--reduce runs once for all values, so it cannot use {name}"));
        }
        parameters.retain(|placeholder| uses(placeholder));
        let all = [INPUT, OUTPUT].into_iter().chain(parameters.iter().map(String::as_str));
        let all: Vec<_> = all.map(|name| (name, "")).collect();
        let code = words.iter().enumerate().filter(|(index, word)| {
            is_shell_line(words, *index) || !is_plain(&fill(word, &all, str::to_owned))
        });
        let in_code = all.iter().filter(|(name, _)| code.clone().any(|(_, word)| has(word, name)));
        let in_code: Vec<_> = in_code.map(|(name, _)| (*name).to_owned()).collect();
        let columns = spec.sources.input_columns.iter().map(|name| format!("{{{name}}}"));
        let has_path_in_code =
            columns.chain([INPUT.into(), OUTPUT.into()]).any(|name| in_code.contains(&name));
        Ok(Self {
            words: words.to_vec(),
            reduce: reduce.map(str::to_owned),
            parameters,
            in_code,
            has_path_in_code,
        })
    }

    /// The names of the parameters that it uses.
    pub(crate) fn parameters(&self) -> impl Iterator<Item = &str> {
        self.parameters.iter().map(|placeholder| &placeholder[1..placeholder.len() - 1])
    }

    pub(crate) fn uses(&self, parameter: &str) -> bool {
        self.parameters().any(|name| name == parameter)
    }

    /// What stands for the command in keys.
    pub(crate) fn key_words(&self) -> impl Iterator<Item = &str> {
        self.words.iter().map(String::as_str).chain(pipes::changes_outcome(&self.words).then_some(GUARDED))
    }

    /// What stands for the line of the reduce step in its key.
    pub(crate) fn reduce_key_line(&self) -> Option<String> {
        let line = self.reduce.clone()?;
        let is_guarded = pipes::changes_outcome(&["sh".into(), "-c".into(), line.clone()]);
        Some(if is_guarded { format!("{line}\0{GUARDED}") } else { line })
    }

    /// Each `{name}` that looks like a placeholder and is none.
    pub(crate) fn unknown_placeholders(&self, known: &[&str]) -> impl Iterator<Item = &str> {
        let opened =
            self.words.iter().flat_map(|word| word.match_indices('{').map(|(at, _)| word.split_at(at)));
        let opened = opened.filter(|(before, _)| !before.ends_with(['$', '{']));
        let names = opened.filter_map(|(_, rest)| Some(rest[1..].split_once('}')?.0));
        names.filter(|name| {
            is_identifier(name) && !matches!(*name, "input" | "output") && !known.contains(name)
        })
    }

    fn is_in_code(&self, placeholder: &str) -> bool {
        self.in_code.iter().any(|name| name == placeholder)
    }

    /// Refuses text that code could misread. An uploaded file gets a plain name instead.
    pub(crate) fn check(&self, item: &Item) -> Result<(), String> {
        self.check_names(item)?;
        let text_of = |input: &Input| match &input.source {
            Source::File(_) => None,
            Source::Address(address) => Some(address.clone()),
            Source::Volume(file) => Some(String::from_utf8_lossy(&to_bytes(&file.path)).into()),
        };
        let input = item.input.as_deref().and_then(text_of).map(|text| (INPUT, text));
        let values = self.parameters.iter().zip(self.parameters()).filter_map(|(placeholder, name)| {
            let text = item.in_column(name).map_or_else(|| Some(item.value(name).into()), text_of)?;
            Some((placeholder.as_str(), text))
        });
        let is_safe = |text: &str| !text.is_empty() && is_plain(&text.replace(char::is_alphanumeric, ""));
        match input.into_iter().chain(values).find(|(name, text)| self.is_in_code(name) && !is_safe(text)) {
            Some((name, _)) => Err(format!(
                "{item}: {name} is empty or has characters that a script would misread; make it an argument of its \
                 own, as in: sh -c 'program \"$1\"' sh {name}"
            )),
            None => Ok(()),
        }
    }

    /// Refuses files of one directory that would get the same plain name.
    fn check_names(&self, item: &Item) -> Result<(), String> {
        let local = item.inputs().filter(|input| input.is_local());
        let mut pairs = local.clone().flat_map(|first| local.clone().map(move |second| (first, second)));
        let clash = pairs.find(|(first, second)| {
            first.origin != second.origin
                && first.origin.parent() == second.origin.parent()
                && self.path_inside(first.name()) == self.path_inside(second.name())
        });
        clash.map_or(Ok(()), |(first, second)| {
            Err(format!("{first} and {second} would have one name in the container; rename one"))
        })
    }

    /// The relative path that a file has in the container. No part is hidden, since results are found with `*`.
    pub(crate) fn path_inside(&self, path: &Path) -> PathBuf {
        let is_kept = |(index, byte): (usize, u8)| match byte {
            b'.' => index > 0,
            _ => !self.has_path_in_code || byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'+'),
        };
        let plain = |name: &OsStr| {
            let name = to_bytes(name);
            let bytes = name.iter().copied().enumerate();
            to_path(&bytes.map(|at| if is_kept(at) { at.1 } else { b'_' }).collect::<Vec<_>>())
        };
        path.iter().map(plain).collect()
    }

    /// Otherwise the step's standard output is its result.
    pub(crate) fn writes_output(&self, step: Step) -> bool {
        self.words_of(step).iter().any(|word| has(word, OUTPUT))
    }

    /// What follows each `{output}` in the name of a file, such as `.json`. Standard output has no suffix.
    pub(crate) fn output_suffixes(&self, step: Step) -> Vec<&str> {
        let rests = self.words_of(step).iter().flat_map(|word| word.split(OUTPUT).skip(1));
        let ends_name = |c: char| !c.is_alphanumeric() && !"._-+".contains(c);
        if self.writes_output(step) {
            rests.filter_map(|rest| rest.split(ends_name).next()).collect()
        } else {
            vec![""]
        }
    }

    fn words_of(&self, step: Step) -> &[String] {
        if step == Step::Map { &self.words } else { self.reduce.as_slice() }
    }

    /// The escaped command. `values` are in the order of [`Self::parameters`]. All three are escaped already.
    pub(crate) fn map_words(&self, input: &str, output: &str, values: &[String]) -> Vec<String> {
        let parameters = self.parameters.iter().zip(values).map(|(name, value)| (&**name, &**value));
        let all: Vec<_> = [(INPUT, input), (OUTPUT, output)].into_iter().chain(parameters).collect();
        pipes::guard(&self.words)
            .iter()
            .map(|word| fill(word, &all, |text| escape(text.as_bytes())))
            .collect()
    }

    pub(crate) fn selections(&self) -> Vec<Selection<'_>> {
        Selection::all_in(self.reduce.as_deref().unwrap_or_default())
    }

    /// The shell line of the reduce step. `results` has what each placeholder of its [selections](Self::selections) becomes.
    pub(crate) fn reduce_line(&self, output: &str, results: &[(&str, String)]) -> String {
        let mut line = self.reduce.clone().unwrap_or_default();
        for Selection { placeholder, .. } in
            self.selections().into_iter().filter(|selection| !selection.is_file)
        {
            line = line
                .replace(&format!("\"{placeholder}\""), placeholder)
                .replace(&format!("'{placeholder}'"), placeholder);
        }
        let values = results.iter().map(|(name, value)| (*name, value.as_str())).chain([(OUTPUT, output)]);
        fill(&line, &values.collect::<Vec<_>>(), str::to_owned)
    }
}

/// Whether the word at this index follows `sh -c`.
fn is_shell_line(words: &[String], index: usize) -> bool {
    let before = &words[..index];
    before.iter().any(|word| pipes::is_shell(word))
        && before.last().is_some_and(|flag| flag.starts_with('-') && flag.ends_with('c'))
}

pub(crate) fn is_identifier(text: &str) -> bool {
    text.starts_with(|c: char| !c.is_ascii_digit())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

/// The first item that equals an earlier one.
pub(crate) fn repeated<T: Copy + Eq + std::hash::Hash>(items: impl IntoIterator<Item = T>) -> Option<T> {
    let mut seen = std::collections::HashSet::new();
    items.into_iter().find(|item| !seen.insert(*item))
}

fn is_plain(text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || "._-+/:=,@%".contains(c))
}

/// `${input}` is a shell's variable, and no placeholder.
fn find(word: &str, placeholder: &str) -> Option<usize> {
    word.match_indices(placeholder).map(|(at, _)| at).find(|at| !word[..*at].ends_with('$'))
}

fn has(word: &str, placeholder: &str) -> bool {
    find(word, placeholder).is_some()
}

/// Replaces the placeholders in one pass, and passes the text between them through `between`.
fn fill(mut word: &str, values: &[(&str, &str)], between: fn(&str) -> String) -> String {
    let mut filled = String::new();
    while let Some((at, name, value)) =
        values.iter().filter_map(|(name, value)| Some((find(word, name)?, name, value))).min()
    {
        filled += &between(&word[..at]);
        filled += value;
        word = &word[at + name.len()..];
    }
    filled + &between(word)
}

/// A word that a shell takes as it is.
pub(crate) fn quote(word: &[u8]) -> Vec<u8> {
    let parts: Vec<_> = word.split(|byte| *byte == b'\'').collect();
    [b"'", parts.join(&br"'\''"[..]).as_slice(), b"'"].concat()
}

/// Hides text from Argo's `{{tags}}` and Kubernetes' `$(VARIABLES)`. The container undoes it with `printf %b`.
pub(crate) fn escape(bytes: &[u8]) -> String {
    let octal = |byte: &u8| format!("\\0{byte:03o}");
    let mut escaped = String::new();
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '$' => escaped += "$$",
                '\\' | '{' | '}' | '\x01'..='\x1f' => escaped += &octal(&(c as u8)),
                _ => escaped.push(c),
            }
        }
        escaped.extend(chunk.invalid().iter().map(octal));
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(words: &[&str]) -> Command {
        let mut spec = crate::tests::spec("-o out f -- x");
        spec.program.command = words.iter().map(|word| (*word).to_owned()).collect();
        Command::parse(&spec, &["n"], true).unwrap()
    }

    #[test]
    fn names_are_made_plain_only_inside_code() {
        for (words, name) in [
            (&["wc", "-c", "{input}"][..], "a $(b).txt"),
            (&["x", "--in={input}", "{output}.json"], "a $(b).txt"),
            (&["sh", "-c", "cat \"$1\" ${input}", "sh", "{input}"], "a $(b).txt"),
            (&["sh", "-c", "cat {input}"], "a___b_.txt"),
            (&["/bin/bash", "-ec", "{input}"], "a___b_.txt"),
            (&["root", "-q", "skim.C(\"{output}\")", "{input}"], "a___b_.txt"),
        ] {
            assert_eq!(command(words).path_inside("a $(b).txt".as_ref()), Path::new(name), "{words:?}");
        }
        assert_eq!(command(&["cat", "{input}"]).path_inside(".d/.a.b".as_ref()), Path::new("_d/_a.b"));
    }

    #[test]
    fn escaping_can_be_undone() {
        let bytes: Vec<u8> = (0..=255).chain(*br"$$ \0101 $\").chain("é".bytes()).collect();
        assert_eq!(gaggle_sched::scheduler::unescape(&escape(&bytes)), bytes);
    }

    #[test]
    fn only_placeholders_are_replaced() {
        let command = command(&["x", "{{{input}}}", "${output} $(HOME)", "{n}{m}${k}"]);
        let words = command.map_words("{n}", "OUT", &["{input}".into()]);
        let last = r"{input}\0173m\0175$$\0173k\0175";
        assert_eq!(words, ["x", r"\0173\0173{n}\0175\0175", r"$$\0173output\0175 $$(HOME)", last]);
        assert_eq!(command.unknown_placeholders(&["n"]).next(), Some("m"));
    }

    #[test]
    fn a_value_that_code_would_misread_needs_an_argument_of_its_own() {
        for (value, is_safe) in [("-1.5e3", true), ("µ", true), ("a b", false), ("$(x)", false), ("", false)]
        {
            let item = Item { values: vec![("n".into(), value.into())], ..Item::default() };
            assert_eq!(command(&["sh", "-c", "x {n}", "{input}"]).check(&item).is_ok(), is_safe, "{value}");
            assert_eq!(command(&["sh", "-c", "x {input}", "--n={n}"]).check(&item), Ok(()));
        }
    }

    /// The input is the line of `--reduce` and the command's words, with a NUL between them.
    #[test]
    fn fuzz_commands() {
        let seeds = [
            "hadd {output} \"{inputs:.root}\" {inputs-file:!.txt} ${inputs}\0sh\0-c\0cat {input} | x '{n}' {m} ${n}",
            "cat '{inputs}'\0root\0skim.C(\"{input}\", \"{output}\")\0{{é}} $(A) \\0101",
        ];
        let mut spec = crate::tests::spec("-o out f -- x");
        gaggle_fuzz::run(seeds, |bytes| {
            let text = String::from_utf8_lossy(bytes);
            let mut words = text.split('\0').map(str::to_owned);
            spec.program.reduce = words.next();
            spec.program.command = words.collect();
            let Ok(command) = Command::parse(&spec, &["n"], true) else {
                return assert!(!seeds.contains(&&*text));
            };
            _ = command.unknown_placeholders(&["n"]).count();
            let [input, output, value] = [INPUT, OUTPUT, "{n}"].map(|name| escape(name.as_bytes()));
            for (word, escaped) in
                pipes::guard(&command.words).iter().zip(command.map_words(&input, &output, &[value]))
            {
                assert!(!escaped.contains(['{', '}']));
                assert_eq!(gaggle_sched::scheduler::unescape(&escaped), word.as_bytes());
            }
            let results: Vec<_> =
                command.selections().iter().map(|it| (it.placeholder, "#".to_owned())).collect();
            let line = command.reduce_line("#", &results);
            assert!(Selection::all_in(&line).is_empty() && !has(&line, OUTPUT), "{line}");
        });
    }
}
