//! JSON values from the events of serde-saphyr's parser. Its deserializer knows neither kubectl's scalars nor the paths
//! of duplicate keys.

use super::text::{NOT_UTF8, Text};
use super::{Document, Duplicate, Error, MAX_DEPTH, MAX_DUPLICATES, Path, Words, scalar, too_deep};
use serde_json::{Map, Value};
use serde_saphyr::granit_parser::{ErrorKind, Event, Options, Parser, ScalarStyle, StrInput, Tag};
use std::collections::{HashMap, HashSet};

/// Memory for the copies that anchors and aliases make: so much, and `GROWTH` for each byte of the text.
const COPY_BYTES: usize = 16 << 20;
const GROWTH: usize = 4;
/// About what the first node of a map takes.
const MAP_BYTES: usize = 640;
/// Text that may be parsed again to get past comments without a space before them.
const REPARSED_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Source {
    /// kubectl ends the last line of a file, which shows in a block scalar.
    File,
    Body,
}

/// How the reader takes an unquoted `yes`, `off` and the like as a value. As a key it is always text.
#[derive(Clone, Copy, PartialEq)]
enum WordsAre {
    Booleans,
    Text,
}

/// The documents with these words as booleans, and what is needed to turn them back into text.
pub(super) fn read(text: &Text, source: Source) -> Result<Vec<(Document, Words)>, Error> {
    let (documents, has_words) = read_with(text, source, WordsAre::Booleans)?;
    // A second pass keeps track of the words through anchors and merge keys.
    let as_text = if has_words { read_with(text, source, WordsAre::Text)?.0 } else { Vec::new() };
    let mut as_text = as_text.into_iter().map(|document| Words(document.value));
    Ok(documents.into_iter().map(|document| (document, as_text.next().unwrap_or_default())).collect())
}

fn read_with(text: &Text, source: Source, words_are: WordsAre) -> Result<(Vec<Document>, bool), Error> {
    // Files that were joined with `cat` keep their byte order marks.
    let mut yaml = format!("\n{}", text.as_str()).replace("\n\u{feff}", "\n").replace("\n---#", "\n--- #");
    yaml.remove(0);
    if source == Source::File && !yaml.ends_with(['\n', '\r']) {
        yaml.push('\n');
    }
    let mut reparsed = 0;
    loop {
        let mut options = Options::default();
        options.set_emit_comments(false);
        options.block_scalar_eof_without_line_feed = true;
        let mut reader = Reader {
            parser: Parser::new_from_str_with_options(&yaml, options),
            text,
            words_are,
            has_words: false,
            line: 1,
            budget: COPY_BYTES + GROWTH * yaml.len(),
            anchors: HashMap::new(),
            anchored_words: HashMap::new(),
            duplicates: Vec::new(),
            glued_comment: None,
        };
        let mut documents = Vec::new();
        let Err(why) = reader.documents(&mut documents) else { return Ok((documents, reader.has_words)) };
        let glued_comment = reader.glued_comment;
        drop(reader);
        reparsed += yaml.len();
        match glued_comment.filter(|at| yaml.is_char_boundary(*at) && reparsed <= REPARSED_BYTES) {
            Some(at) => yaml.insert(at, ' '),
            None => return Err(Error { document: documents.len() + 1, format: "YAML", why }),
        }
    }
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    text: &'a Text<'a>,
    words_are: WordsAre,
    has_words: bool,
    /// Of the last event.
    line: usize,
    budget: usize,
    anchors: HashMap<usize, Value>,
    /// For aliases that are keys.
    anchored_words: HashMap<usize, String>,
    duplicates: Vec<Duplicate>,
    /// The offset of a `#` that directly follows a quote or a bracket. kubectl allows that and the parser does not.
    glued_comment: Option<usize>,
}

impl<'a> Reader<'a> {
    fn documents(&mut self, documents: &mut Vec<Document>) -> Result<(), String> {
        let mut value = Value::Null;
        loop {
            match self.next()? {
                Event::StreamEnd => return Ok(()),
                Event::DocumentEnd => {
                    self.anchors.clear();
                    documents.push(Document {
                        value: value.take(),
                        duplicates: std::mem::take(&mut self.duplicates),
                    });
                }
                event if event.is_node() => value = self.node(event, &Path::Root, 0)?,
                _ => {}
            }
        }
    }

    fn next(&mut self) -> Result<Event<'a>, String> {
        let error = match self.parser.next_event() {
            None => return Ok(Event::StreamEnd),
            Some(Ok((event, span))) => {
                self.line = span.start.line();
                return Ok(event);
            }
            Some(Err(error)) => error,
        };
        let at = error.marker();
        match error.kind() {
            ErrorKind::RecursionLimitExceeded => return Err(too_deep()),
            ErrorKind::CommentNotSeparated => self.glued_comment = at.byte_offset(),
            _ => {}
        }
        // Text that was copied from a web page has them, and they cannot be seen.
        let invisible = self.text.as_str().lines().take(at.line()).position(|line| line.contains('\u{a0}'));
        let hint =
            invisible.map(|index| format!(" (line {} has a no-break space)", index + 1)).unwrap_or_default();
        Err(format!("{} at line {}, column {}{hint}", error.info(), at.line(), at.col() + 1))
    }

    fn here(&self, why: impl std::fmt::Display) -> String {
        format!("line {}: {why}", self.line)
    }

    /// `depth` counts the collections around the node.
    fn node(&mut self, event: Event<'a>, path: &Path, depth: usize) -> Result<Value, String> {
        let tag = self.tag(event.tag())?;
        let is_collection = matches!(event, Event::SequenceStart(..) | Event::MappingStart(..));
        if is_collection && depth >= MAX_DEPTH {
            return Err(too_deep());
        }
        let (value, anchor) = match event {
            Event::Scalar(text, ..) if self.text.is_damaged(&text) => return Err(self.here(NOT_UTF8)),
            Event::Scalar(text, style, anchor, _) => {
                let value = match tag {
                    Some(tag) => scalar::tagged(&tag, &text),
                    None if style != ScalarStyle::Plain => Ok(text.into_owned().into()),
                    None if scalar::is_word(&text) => self.word(&text, anchor),
                    None => scalar::plain(&text),
                };
                (value.map_err(|why| self.here(why))?, anchor)
            }
            Event::SequenceStart(_, anchor, _) => (self.sequence(path, depth + 1)?, anchor),
            Event::MappingStart(_, anchor, _) => (self.mapping(path, depth + 1)?, anchor),
            Event::Alias(anchor) => {
                let value =
                    self.anchors.get(&anchor).ok_or_else(|| self.here("an anchor contains itself"))?;
                charge(value, depth, &mut self.budget)?;
                return Ok(value.clone());
            }
            _ => return Err(self.here("a value is missing")),
        };
        if anchor != 0 {
            charge(&value, depth, &mut self.budget)?;
            self.anchors.insert(anchor, value.clone());
        }
        Ok(value)
    }

    fn word(&mut self, text: &str, anchor: usize) -> Result<Value, String> {
        self.has_words = true;
        self.anchored_words.extend((anchor != 0).then(|| (anchor, text.to_owned())));
        match self.words_are {
            WordsAre::Booleans => scalar::plain(text),
            WordsAre::Text => Ok(text.into()),
        }
    }

    /// The name of a standard tag. kubectl drops other tags, which turns `!include x` into the string `x`.
    fn tag(&self, tag: Option<&Tag>) -> Result<Option<String>, String> {
        let Some(tag) = tag else { return Ok(None) };
        match tag.suffix_in_namespace("tag:yaml.org,2002:") {
            Some(name) => Ok(Some(name.into_owned())),
            None if matches!(tag.parts(), ("", "!") | ("!", "")) => Ok(Some("str".into())),
            None => Err(self.here(format!(
                "the tag {:.80} is not supported; put the value in quotes if it begins with `!`",
                tag.original()
            ))),
        }
    }

    fn sequence(&mut self, path: &Path, depth: usize) -> Result<Value, String> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                Event::SequenceEnd => return Ok(items.into()),
                event => items.push(self.node(event, &Path::Item(path, items.len()), depth)?),
            }
        }
    }

    fn mapping(&mut self, path: &Path, depth: usize) -> Result<Value, String> {
        let (mut map, mut merged) = (Map::new(), HashSet::new());
        loop {
            let event = self.next()?;
            if matches!(event, Event::MappingEnd) {
                return Ok(map.into());
            }
            if event.scalar() == Some(("<<", ScalarStyle::Plain)) {
                // As in kubectl, a merge also overrides the keys above it.
                for (key, value) in self.merge(path, depth)? {
                    merged.insert(key.clone());
                    map.insert(key, value);
                }
                continue;
            }
            let key = self.key(event, path, depth)?;
            let path = Path::Field(path, &key);
            if map.contains_key(&key) && !merged.remove(&key) && self.duplicates.len() < MAX_DUPLICATES {
                self.duplicates.push(Duplicate { path: path.to_string(), line: Some(self.line) });
            }
            let event = self.next()?;
            let value = self.node(event, &path, depth)?;
            map.insert(key, value);
        }
    }

    fn key(&mut self, event: Event<'a>, path: &Path, depth: usize) -> Result<String, String> {
        let word = match &event {
            Event::Scalar(text, _, _, None) if scalar::is_word(text) => Some(text.to_string()),
            Event::Alias(anchor) => self.anchored_words.get(anchor).cloned(),
            _ => None,
        };
        let key = self.node(event, path, depth)?;
        word.map_or_else(|| scalar::key(key).map_err(|why| self.here(why)), Ok)
    }

    /// The value of a `<<` key: a map, or a list of maps of which the earlier win.
    fn merge(&mut self, path: &Path, depth: usize) -> Result<Map<String, Value>, String> {
        let event = self.next()?;
        let sources = match self.node(event, path, depth)? {
            Value::Array(sources) => sources,
            source => vec![source],
        };
        let mut merged = Map::new();
        for source in sources.into_iter().rev() {
            let Value::Object(fields) = source else {
                return Err(self.here("the value of a merge key (<<) must be a mapping"));
            };
            merged.extend(fields);
        }
        Ok(merged)
    }
}

/// Takes the memory for a copy of `value` from the budget, and checks how deep the copy reaches.
fn charge(value: &Value, depth: usize, budget: &mut usize) -> Result<(), String> {
    let bytes = match value {
        Value::Array(_) | Value::Object(_) if depth >= MAX_DEPTH => return Err(too_deep()),
        Value::String(text) => text.len(),
        Value::Object(fields) => MAP_BYTES + fields.keys().map(String::len).sum::<usize>(),
        _ => 0,
    };
    let left = budget.checked_sub(bytes + size_of::<Value>());
    *budget = left.ok_or("aliases make it many times as large as it is written")?;
    match value {
        Value::Array(items) => items.iter().try_for_each(|item| charge(item, depth + 1, budget)),
        Value::Object(fields) => fields.values().try_for_each(|field| charge(field, depth + 1, budget)),
        _ => Ok(()),
    }
}
