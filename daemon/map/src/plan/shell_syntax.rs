//! Finds the commands of a shell line that write into a pipe. It knows as much syntax as that needs.

use std::ops::Range;

/// Of parentheses and substitutions.
const MAX_DEPTH: usize = 50;

pub(super) struct Writer {
    /// Up to its `|`.
    pub text: Range<usize>,
    /// Whether the line looks at the pipe's status: with `||` or `!`, or as a condition.
    pub is_tested: bool,
}

/// `None` if the line has a `|` and is not understood.
pub(super) fn writers(line: &str) -> Option<Vec<Writer>> {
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
    writers: Vec<Writer>,
}

/// The commands of the line, or of a pair of parentheses.
#[derive(Default)]
struct List {
    /// Where the present command begins.
    start: Option<usize>,
    /// The index of the first writer in the present chain of `&&` and `||`.
    first: usize,
    is_negated: bool,
    next: Next,
    open: Vec<Compound>,
}

/// A command such as `if` whose end is still to come, with the `start` and `first` that go on after it.
struct Compound {
    start: usize,
    first: usize,
    /// The index of the first writer of its condition, while that lasts.
    condition: Option<usize>,
}

impl List {
    fn extend(&mut self, at: usize) {
        self.start.get_or_insert(at);
    }

    fn end_command(&mut self) {
        (self.start, self.next) = (None, Next::Command);
    }
}

/// What the next word of a list is.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Next {
    /// It may be a keyword.
    #[default]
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
        let mut list = List { first: self.writers.len(), ..List::default() };
        loop {
            self.skip_blanks();
            let at = self.at;
            if self.peek() == close && list.next != Next::Pattern {
                self.step();
                self.end_chain(&mut list);
                return list.open.is_empty().then_some(());
            }
            match self.peek()? {
                b'#' => _ = self.rest_of_line(),
                b'\n' => {
                    self.skip_documents();
                    // After an operator, the command goes on.
                    if list.start.is_some() || list.next == Next::Argument {
                        self.end_chain(&mut list);
                    }
                }
                b'(' | b'|' if list.next == Next::Pattern => self.at += 1,
                b')' if list.next == Next::Pattern => (self.at, list.next) = (at + 1, Next::Command),
                _ if self.take_any(&[";;&", ";;", ";&"]) => {
                    self.end_chain(&mut list);
                    list.next = Next::Pattern;
                }
                _ if self.take_any(&["<<<", "&>>", "&>", ">>", ">|", ">&", "<&", "<>"]) => list.extend(at),
                _ if self.take("||") => {
                    self.mark_tested(list.first);
                    list.end_command();
                }
                // A function's name is followed by its body.
                _ if self.take_any(&["&&", "()", "( )"]) => list.end_command(),
                _ if self.take_any(&[";", "&"]) => self.end_chain(&mut list),
                _ if self.take_any(&["|&", "|"]) => {
                    self.writers.push(Writer { text: list.start?..at, is_tested: false });
                    list.end_command();
                }
                _ if self.take_any(&["<<-", "<<"]) => {
                    let delimiter = self.word()?.iter().filter(|byte| !b"'\"\\".contains(byte));
                    self.delimiters.push(delimiter.copied().collect());
                    list.extend(at);
                }
                _ if self.take_any(&["<", ">"]) => list.extend(at),
                b'(' => {
                    self.parentheses()?;
                    list.extend(at);
                }
                _ => self.word_of(&mut list)?,
            }
        }
    }

    /// A word of the list, which may be a keyword.
    fn word_of(&mut self, list: &mut List) -> Option<()> {
        let (at, count) = (self.at, self.writers.len());
        let word = self.word()?;
        match (list.next, word) {
            (Next::Pattern, b"esac") | (Next::Command, b"esac" | b"fi" | b"done" | b"}") => {
                let compound = list.open.pop()?;
                (list.start, list.first, list.next) = (Some(compound.start), compound.first, Next::Command);
            }
            (Next::Command, b"if" | b"while" | b"until" | b"{" | b"for" | b"select" | b"case") => {
                let condition = matches!(word, b"if" | b"while" | b"until").then_some(count);
                list.open.push(Compound { start: at, first: list.first, condition });
                list.first = count;
                self.skip_blanks();
                match word {
                    b"for" if self.peek()? == b'(' => self.parentheses()?,
                    b"for" | b"select" => _ = self.word()?,
                    b"case" => {
                        list.next = self
                            .word()
                            .and(self.word())
                            .filter(|word| word == b"in")
                            .map(|_| Next::Pattern)?
                    }
                    _ => {}
                }
            }
            (Next::Command, b"then" | b"do" | b"else" | b"elif") => {
                let condition = &mut list.open.last_mut()?.condition;
                self.mark_tested(
                    std::mem::replace(condition, (word == b"elif").then_some(count)).unwrap_or(count),
                );
                self.end_chain(list);
            }
            (Next::Command, b"!") => list.is_negated = true,
            (Next::Command, b"function") => _ = self.word()?,
            (Next::Command, b"[[") => {
                while self.word().map_or_else(|| self.step().map(|_| true), |word| Some(word != b"]]"))? {}
                list.extend(at);
            }
            (Next::Pattern, _) => {}
            _ => {
                list.extend(at);
                list.next = Next::Argument;
            }
        }
        Some(())
    }

    /// Ends the commands that `&&` and `||` have joined.
    fn end_chain(&mut self, list: &mut List) {
        if std::mem::take(&mut list.is_negated) {
            self.mark_tested(list.first);
        }
        list.first = self.writers.len();
        list.end_command();
    }

    fn mark_tested(&mut self, first: usize) {
        self.writers[first..].iter_mut().for_each(|writer| writer.is_tested = true);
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
