//! Makes a failure anywhere in a pipe fail the shell line.
//!
//! `pipefail` alone would not do. It names no program, and it fails `cat big | head -1`, whose writer ends with SIGPIPE
//! (141). Accepting 141 from the whole line would hide the commands that `&&` or `set -e` has then skipped. So each
//! writer is wrapped, and reports its own status.

use super::shell_syntax::writers;
use std::ops::Range;

/// The shells that may lack `pipefail`.
const PLAIN_SHELLS: [&str; 3] = ["sh", "dash", "ash"];
const OTHER_SHELLS: [&str; 2] = ["bash", "zsh"];

/// Runs its arguments, which begin with a shell. If that lacks `pipefail`, bash takes its place, with dash's `echo` and
/// without brace expansion.
const LAUNCHER: &str = "\"$1\" -c 'set -o pipefail' 2> /dev/null || ! command -v bash > /dev/null \
                        || { shift; set -- bash +B -O xpg_echo \"$@\"; }; exec \"$@\"";

/// Shares the user's first line, so that line numbers stay right. With neither `pipefail` nor bash, a writer that fails
/// ends the shell.
const PRELUDE: &str = "(set -o pipefail) 2> /dev/null && set -o pipefail; \
    gaggle_piped() { case $1 in 0|141) exit 0;; esac; \
    echo \"$2 failed in a pipe (exit code $1). If that is harmless, as for grep without a match, begin the line with: set +o pipefail;\" >&2; \
    (set -o pipefail) 2> /dev/null || kill $$; exit $1; }; ";

/// The indexes of a shell and of the line that its `-c` runs.
fn find_line(words: &[String]) -> Option<(usize, usize)> {
    let shell = words.iter().position(|word| is_shell(word))?;
    let mut has_c = false;
    let mut rest = words.iter().enumerate().skip(shell + 1);
    while let Some((index, word)) = rest.next() {
        match word.strip_prefix(['-', '+']) {
            Some(long) if long.starts_with('-') => {}
            Some(letters) => {
                has_c |= letters.contains('c');
                // These take the name of an option.
                letters.matches(['o', 'O']).for_each(|_| _ = rest.next());
            }
            None => return has_c.then_some((shell, index)),
        }
    }
    None
}

fn program(word: &str) -> &str {
    word.rsplit('/').next().unwrap_or(word)
}

pub(super) fn is_shell(word: &str) -> bool {
    PLAIN_SHELLS.iter().chain(&OTHER_SHELLS).any(|shell| *shell == program(word))
}

/// Whether [`guard`] can fail a command that would succeed without it. A line that names `pipefail` has made its choice.
pub(crate) fn changes_outcome(words: &[String]) -> bool {
    let has_pipe = |(_, line): (usize, usize)| writers(&words[line]).is_none_or(|found| !found.is_empty());
    find_line(words).is_some_and(has_pipe) && !words.iter().any(|word| word.contains("pipefail"))
}

/// The command with its shell line guarded. It is unchanged unless that has a pipe.
pub(crate) fn guard(words: &[String]) -> Vec<String> {
    let mut words = words.to_vec();
    let Some((shell, index)) = find_line(&words) else { return words };
    let line = &words[index];
    // A line that is not understood still gets `pipefail`.
    let found = writers(line);
    if found.as_ref().is_some_and(Vec::is_empty) {
        return words;
    }
    if !words.join(" ").contains("+o pipefail") {
        words[index] = PRELUDE.to_owned() + &wrap(line, &found.unwrap_or_default());
    }
    if PLAIN_SHELLS.contains(&program(&words[shell])) {
        words.splice(shell..shell, [&words[shell], "-c", LAUNCHER, "sh"].map(str::to_owned));
    }
    words
}

fn wrap(line: &str, writers: &[Range<usize>]) -> String {
    let mut insertions = Vec::new();
    // Of two that begin together, the outer one was found later.
    for writer in writers.iter().rev() {
        let is_plain = |word: &&str| word.chars().all(|c| c.is_ascii_alphanumeric() || "._-+/".contains(c));
        let mut words = line[writer.clone()].split_whitespace().filter(|word| !word.contains('='));
        let name = words.next().filter(is_plain).unwrap_or("command");
        // The inner subshell takes the SIGPIPE of a builtin.
        insertions.push((writer.start, format!("{{ trap 'gaggle_piped $? {name}' EXIT; ( ")));
        insertions.push((writer.end, " ); } ".into()));
    }
    insertions.sort_by_key(|(at, _)| *at);
    let mut wrapped = line.to_owned();
    insertions.iter().rev().for_each(|(at, text)| wrapped.insert_str(*at, text));
    wrapped
}
