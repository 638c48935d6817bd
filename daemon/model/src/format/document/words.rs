//! Unquoted `y`, `n`, `yes`, `no`, `on` and `off`. They are booleans in YAML 1.1 and text in YAML 1.2, and manifests
//! are written for both, so the field's type decides.

use serde_json::Value;

/// A document with these words as text. It is `null` if the document has none.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Words(pub(super) Value);

/// One step of the path to a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step<'a> {
    /// A key of a map.
    Field(&'a str),
    /// An index into a list.
    Item(usize),
}

/// What a field holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wanted {
    Text,
    Boolean,
    /// The type is unknown or allows both. The word stays a boolean, as in kubectl.
    Either,
}

impl Words {
    /// Whether the document has no such words.
    pub fn is_empty(&self) -> bool {
        self.0.is_null()
    }

    /// Takes out the words of one item of a `List` object.
    pub fn take_item(&mut self, index: usize) -> Self {
        Self(
            self.0
                .get_mut("items")
                .and_then(|items| items.get_mut(index))
                .map(Value::take)
                .unwrap_or_default(),
        )
    }

    /// Turns the words in `value` into text where that is wanted. Returns a warning for each that may be either.
    pub(crate) fn settle(&self, value: &mut Value, wanted: &dyn Fn(&[Step]) -> Wanted) -> Vec<String> {
        let mut warnings = Vec::new();
        visit(value, &self.0, &mut Vec::new(), &mut |path, value, word| match wanted(path) {
            Wanted::Text => *value = word.into(),
            Wanted::Boolean => {}
            Wanted::Either => {
                warnings
                    .push(format!("{}: {word} is read as {value}; write {value} or \"{word}\"", show(path)));
            }
        });
        warnings
    }
}

fn visit<'a>(
    value: &mut Value,
    as_text: &'a Value,
    path: &mut Vec<Step<'a>>,
    found: &mut dyn FnMut(&[Step], &mut Value, &str),
) {
    let mut descend = |step, value: Option<&mut Value>, as_text| {
        if let Some(value) = value {
            path.push(step);
            visit(value, as_text, path, found);
            path.pop();
        }
    };
    match as_text {
        Value::Object(fields) => {
            fields.iter().for_each(|(key, field)| descend(Step::Field(key), value.get_mut(key), field));
        }
        Value::Array(items) => {
            items
                .iter()
                .enumerate()
                .for_each(|(index, item)| descend(Step::Item(index), value.get_mut(index), item));
        }
        Value::String(word) if value.is_boolean() => found(path, value, word),
        _ => {}
    }
}

/// As in `spec.containers[0].name`.
fn show(path: &[Step]) -> String {
    let steps = path.iter().enumerate().map(|(position, step)| match step {
        Step::Field(key) if position == 0 => (*key).to_owned(),
        Step::Field(key) => format!(".{key}"),
        Step::Item(index) => format!("[{index}]"),
    });
    steps.collect()
}
