//! Finds the commands of a shell line that write into a pipe. It knows as much syntax as that needs.

use std::ops::Range;

/// Of parentheses and substitutions.
const MAX_DEPTH: usize = 50;

/// Where each such command is, up to its `|`. `None` if the line has a `|` and is not understood.
pub(super) fn writers(line: &str) -> Option<Vec<Range<usize>>> {
    let mut scanner = Scanner { text: line.as_bytes(), ..Scanner::default() };
    if line.replace("||", "").contains('|') {
        scanner.list(None)?;
    }
    Some(scanner.writers)
}

#[derive(Default)]
struct Scanner<'a> {
    text: &'a [u8],
    at: usize,
    depth: usize,
    /// The last lines of the here-documents that begin after the next line break.
    delimiters: Vec<Vec<u8>>,
    writers: Vec<Range<usize>>,
}

/// What the next word of a list is.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    /// It may be a keyword.
    Command,
    Argument,
    /// Of a `case`.
    Pattern,
}

impl<'a> Scanner<'a> {
    fn peek(&self) -> Option<u8> {
        self.text.get(self.at).copied()
    }

    fn take(&mut self, prefix: &str) -> bool {
        let is_there = self.text[self.at..].starts_with(prefix.as_bytes());
        self.at += if is_there { prefix.len() } else { 0 };
        is_there
    }

    /// Takes the first of these that is there.
    fn take_any(&mut self, prefixes: &[&str]) -> bool {
        prefixes.iter().any(|prefix| self.take(prefix))
    }

    fn step(&mut self) -> Option<u8> {
        self.peek().inspect(|_| self.at += 1)
    }

    fn skip_blanks(&mut self) {
        while self.take_any(&[" ", "\t", "\\\n"]) {}
    }

    /// Up to the line break.
    fn rest_of_line(&mut self) -> &'a [u8] {
        let line = self.text[self.at..].split(|byte| *byte == b'\n').next().unwrap_or_default();
        self.at += line.len();
        line
    }

    fn nested(&mut self, scan: impl FnOnce(&mut Self) -> Option<()>) -> Option<()> {
        self.depth = Some(self.depth + 1).filter(|depth| *depth < MAX_DEPTH)?;
        scan(self)?;
        self.depth -= 1;
        Some(())
    }

    /// Commands, up to and with `close`, or else the end.
    fn list(&mut self, close: Option<u8>) -> Option<()> {
        // Where the present command begins, and the compound commands around it.
        let (mut start, mut open) = (None, Vec::new());
        let mut next = Next::Command;
        loop {
            self.skip_blanks();
            let at = self.at;
            if self.peek() == close && next != Next::Pattern {
                self.step();
                return open.is_empty().then_some(());
            }
            match self.peek()? {
                b'#' => _ = self.rest_of_line(),
                b'\n' => {
                    self.skip_documents();
                    (start, next) = (None, if next == Next::Pattern { next } else { Next::Command });
                }
                b'(' | b'|' if next == Next::Pattern => self.at += 1,
                b')' if next == Next::Pattern => (self.at, next) = (at + 1, Next::Command),
                _ if self.take_any(&[";;&", ";;", ";&"]) => (start, next) = (None, Next::Pattern),
                _ if self.take_any(&["<<<", "&>>", "&>", ">>", ">|", ">&", "<&", "<>"]) => {
                    start = start.or(Some(at))
                }
                _ if self.take_any(&["&&", "||", ";", "&"]) => (start, next) = (None, Next::Command),
                _ if self.take_any(&["|&", "|"]) => {
                    self.writers.push(start.take()?..at);
                    next = Next::Command;
                }
                _ if self.take_any(&["<<-", "<<"]) => {
                    let delimiter = self.word()?.iter().filter(|byte| !b"'\"\\".contains(byte));
                    self.delimiters.push(delimiter.copied().collect());
                    start = start.or(Some(at));
                }
                _ if self.take_any(&["<", ">"]) => start = start.or(Some(at)),
                // A function's name is followed by its body.
                _ if self.take_any(&["()", "( )"]) => (start, next) = (None, Next::Command),
                b'(' => {
                    self.parentheses()?;
                    start = start.or(Some(at));
                }
                _ => match (next, self.word()?) {
                    (Next::Pattern, b"esac") | (Next::Command, b"esac" | b"fi" | b"done" | b"}") => {
                        (start, next) = (Some(open.pop()?), Next::Command);
                    }
                    (Next::Command, b"then" | b"else" | b"elif" | b"do" | b"!") => start = None,
                    (Next::Command, b"if" | b"while" | b"until" | b"{") => open.push(at),
                    (Next::Command, b"function") => _ = self.word()?,
                    (Next::Command, b"for" | b"select") => {
                        open.push(at);
                        self.skip_blanks();
                        if self.peek()? == b'(' { self.parentheses()? } else { _ = self.word()? }
                    }
                    (Next::Command, b"case") => {
                        open.push(at);
                        self.word()?;
                        next = (self.word()? == b"in").then_some(Next::Pattern)?;
                    }
                    (Next::Command, b"[[") => {
                        while self
                            .word()
                            .map_or_else(|| self.step().map(|_| true), |word| Some(word != b"]]"))?
                        {
                        }
                        start = Some(at);
                    }
                    (Next::Pattern, _) => {}
                    _ => (start, next) = (start.or(Some(at)), Next::Argument),
                },
            }
        }
    }

    /// A line break, and the here-documents after it.
    fn skip_documents(&mut self) {
        self.at += 1;
        for delimiter in std::mem::take(&mut self.delimiters) {
            while self.rest_of_line().trim_ascii_start() != delimiter && self.take("\n") {}
            self.take("\n");
        }
    }

    /// Arithmetic, or commands.
    fn parentheses(&mut self) -> Option<()> {
        self.at += 1;
        if self.peek()? == b'(' { self.enclosed(b')') } else { self.nested(|inner| inner.list(Some(b')'))) }
    }

    /// `None` if no word is there.
    fn word(&mut self) -> Option<&'a [u8]> {
        self.skip_blanks();
        let start = self.at;
        while self.peek().is_some_and(|byte| !b" \t\n;&|<>()".contains(&byte)) {
            // A pattern of bash, or an array.
            if self.take_any(&["@(", "!(", "?(", "*(", "+(", "=("]) {
                self.enclosed(b')')?
            } else {
                self.part(false)?
            }
        }
        Some(&self.text[start..self.at]).filter(|word| !word.is_empty())
    }

    /// Text without commands of its own, up to and with `close`.
    fn enclosed(&mut self, close: u8) -> Option<()> {
        self.nested(|inner| {
            while inner.peek()? != close {
                if close == b')' && inner.take("(") {
                    inner.enclosed(close)?
                } else {
                    inner.part(close == b'"')?
                }
            }
            inner.step().map(drop)
        })
    }

    /// One byte, or a quotation or substitution.
    fn part(&mut self, is_quoted: bool) -> Option<()> {
        match self.step()? {
            b'\\' => _ = self.step(),
            b'\'' if !is_quoted => while self.step()? != b'\'' {},
            b'"' => self.enclosed(b'"')?,
            b'$' if self.peek() == Some(b'(') => self.parentheses()?,
            b'$' if self.take("{") => self.enclosed(b'}')?,
            b'$' if !is_quoted && self.take("'") => self.skip_escaped(b'\'')?,
            b'`' => {
                let (text, start) = (self.text, self.at);
                self.skip_escaped(b'`')?;
                (self.text, self.at) = (&text[..self.at - 1], start);
                let scanned = self.nested(|inner| inner.list(None));
                (self.at, self.text) = (self.text.len() + 1, text);
                scanned?;
            }
            _ => {}
        }
        Some(())
    }

    /// Up to and with a `close` that has no backslash.
    fn skip_escaped(&mut self, close: u8) -> Option<()> {
        loop {
            match self.step()? {
                b'\\' => _ = self.step(),
                byte if byte == close => return Some(()),
                _ => {}
            }
        }
    }
}
