//! The user's command with its placeholders, and how text reaches the container unchanged. Pure.

use super::inputs::{Input, Source};
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

const INPUT: &str = "{input}";
const INPUTS: &str = "{inputs}";
const OUTPUT: &str = "{output}";
const SHELLS: [&str; 5] = ["sh", "bash", "dash", "ash", "zsh"];

#[derive(Debug)]
pub struct Command {
    pub words: Vec<String>,
    pub reduce: Option<String>,
    /// A placeholder stands inside code, as in `sh -c 'cat {input}'`, where no quoting is right for every language.
    is_script: bool,
}

impl Command {
    pub fn parse(words: &[String], reduce: Option<&str>) -> Result<Self, String> {
        if !words.iter().any(|word| has(word, INPUT)) {
            return Err(
                "the command must name its file with {input}, as in: -- python skim.py {input} {output}"
                    .into(),
            );
        }
        if reduce.is_some_and(|line| !has(line, INPUTS)) {
            return Err(
                "--reduce must name the results with {inputs}, as in: 'hadd {output} {inputs}'".into()
            );
        }
        let is_shell = |word: &String| SHELLS.contains(&word.rsplit('/').next().unwrap_or(word));
        let is_script = words.iter().enumerate().any(|(index, word)| {
            let rest = fill(word, &[(INPUT, ""), (OUTPUT, "")], str::to_owned);
            let before = &words[..index];
            let is_shell_line = before.iter().any(is_shell)
                && before.last().is_some_and(|flag| flag.starts_with('-') && flag.ends_with('c'));
            rest != *word && (is_shell_line || !is_plain(&rest))
        });
        Ok(Self { words: words.to_vec(), reduce: reduce.map(str::to_owned), is_script })
    }

    /// Refuses an address that code could misread. A file gets a plain name instead.
    pub fn check(&self, input: &Input) -> Result<(), String> {
        match &input.source {
            Source::Address(address) if self.is_script && !is_plain(address) => Err(format!(
                "the address of {input} has characters that a script would misread; make {{input}} an argument \
                 of its own, as in: sh -c 'curl \"$1\"' sh {{input}}"
            )),
            _ => Ok(()),
        }
    }

    /// The name that a file has in the container. It is never hidden, since results are found with `*`.
    pub fn name_inside(&self, name: &OsStr) -> OsString {
        let is_kept = |(index, byte): (usize, u8)| match byte {
            b'.' => index > 0,
            _ => !self.is_script || byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'+'),
        };
        let bytes = name.as_bytes().iter().copied().enumerate();
        OsStr::from_bytes(&bytes.map(|at| if is_kept(at) { at.1 } else { b'_' }).collect::<Vec<_>>()).into()
    }

    /// The file for standard output or `-`, and then the command. `input` and `output` are escaped already.
    pub fn map_args(&self, input: &str, output: &str) -> Vec<String> {
        let writes = self.words.iter().any(|word| has(word, OUTPUT));
        let words =
            self.words.iter().map(|word| fill(word, &[(INPUT, input), (OUTPUT, output)], escape_text));
        [if writes { "-" } else { output }.to_owned()].into_iter().chain(words).collect()
    }

    /// The same for the reduce step. The file `list` holds one pattern for the results of each input.
    pub fn reduce_args(&self, list: &str, output: &str) -> Option<Vec<String>> {
        let line = self.reduce.as_ref()?.replace("\"{inputs}\"", INPUTS).replace("'{inputs}'", INPUTS);
        let stdout = if has(&line, OUTPUT) { "-" } else { output };
        let line = fill(&line, &[(INPUTS, "\"$@\""), (OUTPUT, output)], str::to_owned);
        let script = format!("read -r all < {list} || exit; set -- $all; {line}");
        Some(vec![stdout.into(), "sh".into(), "-c".into(), escape_text(&script)])
    }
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

/// Hides text from Argo's `{{tags}}` and Kubernetes' `$(VARIABLES)`. The container undoes it with `printf %b`.
pub fn escape(bytes: &[u8]) -> String {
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

fn escape_text(text: &str) -> String {
    escape(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(words: &[&str]) -> Command {
        Command::parse(&words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>(), None).unwrap()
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
            assert_eq!(command(words).name_inside("a $(b).txt".as_ref()), name, "{words:?}");
        }
        assert_eq!(command(&["cat", "{input}"]).name_inside(".a.b".as_ref()), "_a.b");
    }

    #[test]
    fn only_placeholders_are_replaced() {
        let args = command(&["x", "{{{input}}}", "${output} $(HOME)"]).map_args("{output}", "OUT");
        assert_eq!(args, ["OUT", "x", r"\0173\0173{output}\0175\0175", r"$$\0173output\0175 $$(HOME)"]);
    }
}
