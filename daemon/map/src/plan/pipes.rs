//! Makes a failure anywhere in a pipe fail the shell line.
//!
//! `pipefail` alone would not do. It names no program, it misses `echo $(a | b)`, and it fails `cat big | head -1`, whose
//! writer ends with SIGPIPE (141). Accepting 141 from the whole line would hide the commands that `&&` or `set -e` has then
//! skipped. So each writer is wrapped, and reports its own status.

use super::shell_syntax::{Writer, writers};

/// The shells that may lack `pipefail`.
const PLAIN_SHELLS: [&str; 3] = ["sh", "dash", "ash"];
const OTHER_SHELLS: [&str; 2] = ["bash", "zsh"];

/// Runs its arguments, which begin with a shell. If that lacks `pipefail`, bash takes its place, with dash's `echo` and
/// without brace expansion.
const LAUNCHER: &str = "\"$1\" -c 'set -o pipefail' 2> /dev/null || ! command -v bash > /dev/null \
                        || { shift; set -- bash +B -O xpg_echo \"$@\"; }; exec \"$@\"";

/// Shares the user's first line, so that line numbers stay right. `gaggle_piped STATUS PROGRAM [tested]` ends the shell
/// after a failure, unless the line tests the pipe's status and `pipefail` passes it on. The other two functions
/// keep `set -e` from the wrapper, and give it and `$?` back to the writer.
const PRELUDE: &str = "trap 'exit 1' USR2; gaggle_tested=; (set -o pipefail) 2> /dev/null && set -o pipefail && gaggle_tested=tested; \
    gaggle_enter() { gaggle_status=$? gaggle_flags=$-; set +e; }; \
    gaggle_resume() { case $gaggle_flags in *e*) set -e;; esac; return $gaggle_status; }; \
    gaggle_piped() { case $1 in 0|141) exit 0;; esac; [ \"${3-no}\" != \"$gaggle_tested\" ] || exit $1; \
    echo \"$2 failed in a pipe (exit code $1). If that is harmless, as for grep without a match, begin the line with: set +o pipefail;\" >&2; \
    kill -USR2 $$; exit $1; }; ";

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
    let found = writers(line);
    if found.as_ref().is_some_and(Vec::is_empty) {
        return words;
    } else if words.join(" ").contains("+o pipefail") {
        return with_pipefail(words, shell);
    }
    // A line that is not understood, or that reads the writers' own statuses, gets only `pipefail`.
    let Some(mut found) = found.filter(|_| !line.contains("PIPESTATUS")) else {
        words[index].insert_str(0, PRELUDE);
        return with_pipefail(words, shell);
    };
    if line.contains("$?") {
        found.iter_mut().for_each(|writer| writer.is_tested = true);
    }
    words[index] = PRELUDE.to_owned() + &wrap(line, &found);
    if found.iter().any(|writer| writer.is_tested) { with_pipefail(words, shell) } else { words }
}

fn with_pipefail(mut words: Vec<String>, shell: usize) -> Vec<String> {
    if PLAIN_SHELLS.contains(&program(&words[shell])) {
        words.splice(shell..shell, [&words[shell], "-c", LAUNCHER, "sh"].map(str::to_owned));
    }
    words
}

fn wrap(line: &str, writers: &[Writer]) -> String {
    let mut insertions = Vec::new();
    for Writer { text, is_tested } in writers {
        let is_plain = |word: &&str| word.chars().all(|c| c.is_ascii_alphanumeric() || "._-+/".contains(c));
        let mut words = line[text.clone()].split_whitespace().filter(|word| !word.contains('='));
        let name = words.next().filter(is_plain).unwrap_or("command");
        let tested = if *is_tested { " tested" } else { "" };
        // The inner subshell takes the SIGPIPE of a builtin.
        insertions.push((text.start, "{ gaggle_enter; ( gaggle_resume && :; ".to_owned()));
        insertions.push((text.end, format!(" ); gaggle_piped $? {name}{tested}; }} ")));
    }
    insertions.sort_by_key(|(at, _)| *at);
    let mut wrapped = line.to_owned();
    insertions.iter().rev().for_each(|(at, text)| wrapped.insert_str(*at, text));
    wrapped
}
