//! JSON patch (RFC 6902) as a Kubernetes API server reads it, bounded: a few copies in a row would double an object, or how
//! deep it is nested, again and again.
//!
//! Where it is more lenient than the RFC, it follows `gopkg.in/evanphx/json-patch.v4`, which Kubernetes uses: `replace` also sets
//! a field that is not there, `test` finds null there, and negative indexes count from the end of a list.

use crate::decode::BODY_BYTES;
use crate::status::ApiError;
use gaggle_sched::state::levels;
use json_patch::jsonptr::{Pointer, PointerBuf, Token};
use json_patch::{AddOperation, PatchOperation};
use serde_json::Value;

/// As many operations as a Kubernetes API server takes.
const OPERATIONS: usize = 10_000;
/// How deep an object may be nested, as in a body that is read.
const DEPTH: usize = 128;
/// How often it is looked at anew how deep an object is, that may be too deep by what was moved in it.
const LOOKS: usize = 16;

/// A parsed JSON Patch (RFC 6902).
pub struct JsonPatch(json_patch::Patch);

impl JsonPatch {
    pub(crate) fn parse(value: Value) -> Result<Self, ApiError> {
        let count = value.as_array().map_or(0, Vec::len);
        if count > OPERATIONS {
            let message =
                format!("the patch has {count} operations, the most that are taken is {OPERATIONS}");
            return Err(ApiError::new(413, "RequestEntityTooLarge", message));
        }
        serde_json::from_value(value)
            .map(Self)
            .map_err(|error| ApiError::bad_request(format!("the JSON patch cannot be read: {error}")))
    }

    /// Whether it is only for an object that is as it says.
    pub fn compares(&self) -> bool {
        self.0.0.iter().any(|operation| matches!(operation, PatchOperation::Test(_)))
    }

    pub(crate) fn apply(&self, object: &Value) -> Result<Value, ApiError> {
        let mut object = object.clone();
        let (mut copied, mut deepest, mut looks) = (0, levels(&object), 0);
        for operation in &self.0.0 {
            let Some(operation) = as_meant(&object, operation) else { continue };
            if let PatchOperation::Copy(copy) = &operation {
                copied += at(&object, &copy.from).map_or(0, |value| value.to_string().len());
                if copied > BODY_BYTES {
                    return Err(ApiError::too_large(BODY_BYTES));
                }
            }
            let mut reached = reaches(&object, &operation, deepest);
            if reached > DEPTH && looks < LOOKS {
                (looks, deepest) = (looks + 1, levels(&object));
                reached = reaches(&object, &operation, deepest);
            }
            deepest = deepest.max(reached);
            if deepest > DEPTH {
                return Err(refused(&format!("{} is nested deeper than {DEPTH} levels", operation.path())));
            }
            json_patch::patch(&mut object, &[operation]).map_err(|error| refused(&error.to_string()))?;
        }
        Ok(object)
    }
}

fn refused(why: &str) -> ApiError {
    ApiError::new(422, "Invalid", format!("the server rejected our request: {why}"))
}

fn at<'a>(object: &'a Value, pointer: &Pointer) -> Option<&'a Value> {
    object.pointer(pointer.as_str())
}

/// The operation in the RFC's terms; `None` if it does nothing.
fn as_meant(object: &Value, operation: &PatchOperation) -> Option<PatchOperation> {
    let mut operation = operation.clone();
    match &mut operation {
        PatchOperation::Add(add) => count_from_start(object, &mut add.path, 1, None),
        PatchOperation::Remove(remove) => count_from_start(object, &mut remove.path, 0, None),
        PatchOperation::Replace(replace) => count_from_start(object, &mut replace.path, 0, None),
        PatchOperation::Test(test) => count_from_start(object, &mut test.path, 0, None),
        PatchOperation::Move(moved) => {
            count_from_start(object, &mut moved.from, 0, None);
            count_from_start(object, &mut moved.path, 1, moved.from.parent());
        }
        PatchOperation::Copy(copy) => {
            count_from_start(object, &mut copy.from, 0, None);
            count_from_start(object, &mut copy.path, 1, None);
        }
    }
    let is_field =
        |path: &Pointer| path.parent().and_then(|parent| at(object, parent)).is_some_and(Value::is_object);
    match operation {
        PatchOperation::Replace(replace) if is_field(&replace.path) => {
            Some(PatchOperation::Add(AddOperation { path: replace.path, value: replace.value }))
        }
        PatchOperation::Test(test)
            if test.value.is_null() && is_field(&test.path) && at(object, &test.path).is_none() =>
        {
            None
        }
        operation => Some(operation),
    }
}

/// Negative indexes of lists become those that they stand for. The last one is a place in the list with `added` items more; `left`
/// is where one is taken away before that.
fn count_from_start(object: &Value, path: &mut PointerBuf, added: usize, left: Option<&Pointer>) {
    if !path.as_str().contains("/-") {
        return;
    }
    let count = path.tokens().count();
    let (mut settled, mut here) = (PointerBuf::new(), Some(object));
    for (number, token) in path.tokens().enumerate() {
        let list = here.and_then(Value::as_array);
        let back = token.encoded().strip_prefix('-').and_then(|back| back.parse::<usize>().ok());
        let more = if number + 1 == count { added } else { 0 };
        let less = usize::from(left == Some(&*settled));
        let length = list.map(|list| (list.len() + more).saturating_sub(less));
        let index = length.zip(back).and_then(|(length, back)| length.checked_sub(back));
        let token = index.map_or_else(|| token.into_owned(), Token::from);
        here = here.and_then(|here| here.pointer(&format!("/{}", token.encoded())));
        settled.push_back(token);
    }
    *path = settled;
}

/// How deep an object of at most `deepest` levels may be where the operation has put something. What is moved is not looked at,
/// however large it is.
fn reaches(object: &Value, operation: &PatchOperation, deepest: usize) -> usize {
    let depth = |path: &Pointer| path.tokens().count();
    match operation {
        PatchOperation::Add(add) => depth(&add.path) + levels(&add.value),
        PatchOperation::Replace(replace) => depth(&replace.path) + levels(&replace.value),
        PatchOperation::Move(moved) => depth(&moved.path) + deepest.saturating_sub(depth(&moved.from)),
        PatchOperation::Copy(copy) => depth(&copy.path) + at(object, &copy.from).map_or(0, levels),
        PatchOperation::Remove(_) | PatchOperation::Test(_) => 0,
    }
}
