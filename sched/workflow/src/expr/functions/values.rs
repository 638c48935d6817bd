//! Functions of any value: its type, its length, its text, and Sprig's defaults.

use super::parameters::{Rest, typed};
use crate::expr::clip;
use crate::expr::error::Error;
use crate::expr::value::Value;

functions! { env;
    "type"(value: Value) => value.type_name();
    "len"(value: Length) => value.0;
    "string" | "sprig.toString" | ".String"(value: Shown) => value.0;

    "sprig.default"(default: Value, value: Option<Value>) => value.filter(|value| !value.is_empty()).unwrap_or(default);
    "sprig.empty"(value: Value) => value.is_empty();
    "sprig.coalesce"(values: Rest<Value>) => values.0.into_iter().find(|value| !value.is_empty());
    "sprig.all"(values: Rest<Value>) => !values.0.iter().any(Value::is_empty);
    "sprig.any"(values: Rest<Value>) => !values.0.iter().all(Value::is_empty);
    "sprig.ternary"(then: Value, otherwise: Value, condition: bool) => if condition { then } else { otherwise };
    "sprig.fail"(message: String) => Err::<Value, _>(Error::Failed(clip(&message, 1000).into()))?;
    "sprig.hello"() => "Hello!";

    "sprig.deepCopy" | "sprig.mustDeepCopy"(value: Value) => value;
    "sprig.deepEqual"(a: Value, b: Value) => a == b;
    "sprig.typeOf"(value: Value) => go_type(&value).0;
    "sprig.typeIs" | "sprig.typeIsLike"(name: String, value: Value) => name == go_type(&value).0;
    "sprig.kindOf"(value: Value) => go_type(&value).1;
    "sprig.kindIs"(name: String, value: Value) => name == go_type(&value).1;
}

struct Length(usize);
/// Nil is refused, because it mostly comes from a misspelled variable.
struct Shown(String);

typed! {
    Length, "string, list or map", |value| match value.spelled() {
        Value::List(items) => Some(Length(items.len())),
        Value::Map(map) => Some(Length(map.len())),
        _ => Some(Length(value.text()?.chars().count())),
    };
    Shown, "any but nil", |value| (!value.is_nil()).then(|| Shown(value.to_string()));
}

/// The names of the value's type and kind in Go.
fn go_type(value: &Value) -> (&'static str, &'static str) {
    match value {
        Value::Nil => ("<nil>", "invalid"),
        Value::Float(_) | Value::Large(_) => ("float64", "float64"),
        Value::List(_) => ("[]interface {}", "slice"),
        Value::Map(_) => ("map[string]interface {}", "map"),
        Value::Time(_) => ("time.Time", "struct"),
        Value::Duration(_) => ("time.Duration", "int64"),
        Value::Zone(_) => ("*time.Location", "ptr"),
        other => (other.type_name(), other.type_name()),
    }
}
