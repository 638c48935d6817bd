//! Names and query parameters in the paths of requests.

use crate::failure::Usage;
use std::fmt::Write;

/// Names go into paths, so that what cannot be a name of an object is refused before it is sent.
pub fn check_name(name: &str) -> anyhow::Result<()> {
    let fits = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.' | b'_' | b':');
    let valid =
        !name.is_empty() && name.len() <= 253 && name.bytes().all(fits) && !matches!(name, "." | "..");
    if valid { Ok(()) } else { Err(Usage(format!("\"{name}\" cannot be the name of an object")).into()) }
}

/// Query parameters of a request, percent-encoded.
#[derive(Clone, Debug, Default)]
pub struct Query(String);

impl Query {
    /// Adds a parameter.
    pub fn with(mut self, key: &str, value: impl AsRef<str>) -> Self {
        self.0.push(if self.0.is_empty() { '?' } else { '&' });
        self.0.push_str(key);
        self.0.push('=');
        for byte in value.as_ref().bytes() {
            if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~') {
                self.0.push(char::from(byte));
            } else {
                // Writing to a string cannot fail.
                let _ = write!(self.0, "%{byte:02X}");
            }
        }
        self
    }

    /// Adds a parameter if it has a value.
    pub fn with_some(self, key: &str, value: Option<impl AsRef<str>>) -> Self {
        match value {
            Some(value) => self.with(key, value),
            None => self,
        }
    }

    /// `path` with these parameters.
    pub fn on(&self, path: &str) -> String {
        format!("{path}{}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_survive_every_character() {
        let query = Query::default().with("labelSelector", "a in (b,c)").with_some("x", None::<&str>);
        assert_eq!(query.on("/p"), "/p?labelSelector=a%20in%20%28b%2Cc%29");
    }

    #[test]
    fn names_that_would_change_the_path_are_refused() {
        for name in ["", "..", "a/b", "a?b", "a#b", "a b", "ä", "a%2f"] {
            assert!(check_name(name).is_err(), "{name:?} was taken");
        }
        assert!(check_name("system:node.pc-1").is_ok());
    }
}
