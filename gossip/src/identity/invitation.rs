//! The code of an invitation: a public number of four digits, and a secret of twelve.
//!
//! Digits are easy to read from a projector. Forty bits are enough, since the exchange allows no offline guessing.

use std::fmt;

use zeroize::Zeroizing;

use super::ClusterKey;

const DIGITS: usize = 16;
const SECRETS: u64 = 1_000_000_000_000;

/// What an invited person types. Redacted in `Debug`.
#[derive(Clone, PartialEq, Eq)]
pub struct InvitationCode {
    number: u16,
    secret: Zeroizing<u64>,
}

/// A text that is not the code of an invitation.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodeError {
    /// It has letters.
    #[error(
        "an invitation has only digits: check for the letters O and l, or leave --invitation out for a passphrase"
    )]
    Letters,
    /// It has this many digits.
    #[error("an invitation has {DIGITS} digits, and this one has {0}: check that it is complete")]
    Length(usize),
}

impl InvitationCode {
    /// Numbers are below this.
    pub const NUMBERS: u16 = 10_000;

    /// The code for these terms. It changes with them and with the key, so nothing secret needs to be stored.
    #[must_use]
    pub fn derive(key: &ClusterKey, number: u16, terms: &str) -> Self {
        let [a, b, c, d, e, f, g, h, ..] = key.derive(&format!("invitation {number} {terms}"));
        Self { number, secret: Zeroizing::new(u64::from_le_bytes([a, b, c, d, e, f, g, h]) % SECRETS) }
    }

    /// Separators do not matter.
    ///
    /// # Errors
    /// If it has letters, or another number of digits.
    pub fn parse(typed: &str) -> Result<Self, CodeError> {
        let digits = Zeroizing::new(String::from_iter(typed.chars().filter(|it| it.is_alphanumeric())));
        if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(CodeError::Letters);
        }
        let value = digits.parse::<u64>().ok().filter(|_| digits.len() == DIGITS);
        let value = value.ok_or(CodeError::Length(digits.len()))?;
        Ok(Self { number: (value / SECRETS) as u16, secret: Zeroizing::new(value % SECRETS) })
    }

    /// The public part, by which the invitation is listed and revoked.
    #[must_use]
    pub fn number(&self) -> u16 {
        self.number
    }

    /// The whole code, to be shown to those who are invited. Never log it.
    #[must_use]
    pub fn expose(&self) -> Zeroizing<String> {
        let [high, middle, low] = [100_000_000, 10_000, 1].map(|unit| *self.secret / unit % 10_000);
        Zeroizing::new(format!("{:04}-{high:04}-{middle:04}-{low:04}", self.number))
    }
}

impl fmt::Debug for InvitationCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "InvitationCode({:04})", self.number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_is_read_as_people_type_it() {
        let parse = |text| InvitationCode::parse(text).map(|code| code.expose().to_string());
        for typed in ["0012-0000-3456-0789", " 0012 0000 3456 0789\r\n", "\u{feff}0012\u{2013}000034560789"] {
            assert_eq!(parse(typed), Ok("0012-0000-3456-0789".into()));
        }
        assert_eq!(parse("0012-0000-3456-078"), Err(CodeError::Length(15)));
        assert_eq!(parse("0012-0000-3456-0789-0789-0789"), Err(CodeError::Length(24)));
        assert_eq!(parse("0012-OOOO-3456-0789"), Err(CodeError::Letters));
    }

    #[test]
    fn other_terms_or_another_key_give_another_code() {
        let code = |byte, terms| InvitationCode::derive(&ClusterKey::from_bytes([byte; 32]), 7, terms);
        assert_eq!(InvitationCode::parse(&code(1, "a").expose()), Ok(code(1, "a")));
        assert!(code(1, "a") != code(1, "b") && code(1, "a") != code(2, "a"));
        assert_eq!(format!("{:?}", code(1, "a")), "InvitationCode(0007)");
    }
}
