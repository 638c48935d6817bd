//! The meaning of YAML scalars in kubectl's dialect of YAML 1.1: `yes` is true and `0644` is octal, but `1:30` and
//! dates are strings.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

/// An unquoted scalar without a tag.
pub(super) fn plain(text: &str) -> Result<Value, String> {
    Ok(match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" | "true" | "True" | "TRUE" => true.into(),
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" | "false" | "False" | "FALSE" => false.into(),
        _ if matches!(text, ".nan" | ".NaN" | ".NAN")
            || matches!(unsigned(text), ".inf" | ".Inf" | ".INF") =>
        {
            return Err(format!("the number {text} cannot be represented in JSON; put it in quotes"));
        }
        _ if text.starts_with(|c: char| c.is_ascii_digit() || matches!(c, '+' | '-' | '.')) => {
            let digits = text.replace('_', "");
            integer(&digits).or_else(|| float(&digits)).unwrap_or_else(|| text.into())
        }
        _ => text.into(),
    })
}

/// Whether this is one of the words that are booleans in YAML 1.1 and text in YAML 1.2.
pub(crate) fn is_word(text: &str) -> bool {
    text.len() <= 3 && plain(text).is_ok_and(|value| value.is_boolean())
}

/// A scalar with the tag `!!name`.
pub(super) fn tagged(name: &str, text: &str) -> Result<Value, String> {
    let fits: fn(&Value) -> bool = match name {
        "str" | "timestamp" | "merge" | "value" => return Ok(text.into()),
        "binary" => {
            let bytes = STANDARD.decode(text.replace(|c: char| c.is_ascii_whitespace(), ""));
            let text = String::from_utf8(bytes.map_err(|_| "a !!binary value is not valid base64")?);
            return Ok(text
                .map_err(|_| "a !!binary value is not text; use binaryData, without the tag")?
                .into());
        }
        "null" => Value::is_null,
        "bool" => Value::is_boolean,
        "int" => |value| value.is_i64() || value.is_u64(),
        "float" => Value::is_number,
        _ => return Err(format!("the tag !!{name} is not supported on a scalar")),
    };
    Some(plain(text)?).filter(fits).ok_or_else(|| format!("a value does not fit its tag !!{name}"))
}

/// A map key as JSON has it.
pub(super) fn key(value: Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text),
        Value::Number(number) if number.is_f64() => {
            Ok((number.as_f64().unwrap_or_default() as f32).to_string())
        }
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
        _ => Err("a key must be a string; put it in quotes if it is `null` or begins with `{` or `[`".into()),
    }
}

/// Go writes a whole float without a fraction, so it passes for an integer.
pub(super) fn number(real: f64) -> Value {
    if real.fract() == 0.0 && real.abs() < i64::MAX as f64 { (real as i64).into() } else { real.into() }
}

fn unsigned(text: &str) -> &str {
    text.strip_prefix(['+', '-']).unwrap_or(text)
}

fn integer(text: &str) -> Option<Value> {
    let body = unsigned(text);
    let (radix, digits) = match body.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &body[2..]),
        [b'0', b'o' | b'O', ..] => (8, &body[2..]),
        [b'0', b'b' | b'B', ..] => (2, &body[2..]),
        [b'0', ..] => (8, body),
        _ => (10, body),
    };
    let size = u64::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'))?;
    if text.starts_with('-') { 0_i64.checked_sub_unsigned(size).map(Value::from) } else { Some(size.into()) }
}

fn float(text: &str) -> Option<Value> {
    text.parse::<f64>().ok().filter(|real| real.is_finite()).map(number)
}
