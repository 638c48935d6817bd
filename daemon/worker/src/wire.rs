//! The encoding of task lists and messages: nested [netstrings](https://cr.yp.to/proto/netstrings.txt), with numbers in decimal.
//!
//! A reader ignores further fields at the end of a record, so a later release can add some.

use std::io::{self, BufRead, Read};

/// The digits of a length, and its colon.
pub const MAX_HEAD_BYTES: u64 = 10;

/// A value that is one netstring.
pub trait Wire: Sized {
    /// Appends the netstring's content.
    fn write_content(&self, to: &mut Vec<u8>);

    /// `None` if the content is malformed.
    fn from_content(content: &[u8]) -> Option<Self>;

    /// Appends the netstring.
    fn write(&self, to: &mut Vec<u8>) {
        let start = to.len();
        self.write_content(to);
        let head = format!("{}:", to.len() - start);
        to.splice(start..start, head.into_bytes());
        to.push(b',');
    }

    /// The netstring.
    fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.write(&mut bytes);
        bytes
    }

    /// Takes a netstring off the front.
    fn take(from: &mut &[u8]) -> Option<Self> {
        let colon = from.iter().position(|byte| *byte == b':')?;
        let (head, rest) = from.split_at(colon + 1);
        let (content, rest) = rest.split_at_checked(length(head)?)?;
        *from = rest.strip_prefix(b",")?;
        Self::from_content(content)
    }
}

/// The length of the content that follows this head, which ends with its colon.
pub fn length(head: &[u8]) -> Option<usize> {
    str::from_utf8(head.strip_suffix(b":")?).ok()?.parse().ok()
}

/// Reads one value whose content has at most `limit` bytes.
pub fn read<T: Wire>(from: &mut impl BufRead, limit: usize) -> io::Result<T> {
    let mut head = Vec::new();
    from.take(MAX_HEAD_BYTES).read_until(b':', &mut head)?;
    let length = length(&head).filter(|length| *length <= limit).ok_or(io::ErrorKind::InvalidData)?;
    let mut content = vec![0; length + 1];
    from.read_exact(&mut content)?;
    content.strip_suffix(b",").and_then(T::from_content).ok_or(io::ErrorKind::InvalidData.into())
}

impl Wire for Vec<u8> {
    fn write_content(&self, to: &mut Vec<u8>) {
        to.extend(self);
    }

    fn from_content(content: &[u8]) -> Option<Self> {
        Some(content.into())
    }
}

impl<T: Wire> Wire for Vec<T> {
    fn write_content(&self, to: &mut Vec<u8>) {
        self.iter().for_each(|item| item.write(to));
    }

    fn from_content(mut content: &[u8]) -> Option<Self> {
        std::iter::from_fn(|| (!content.is_empty()).then(|| T::take(&mut content))).collect()
    }
}

impl<T: Wire> Wire for Option<T> {
    fn write_content(&self, to: &mut Vec<u8>) {
        self.iter().for_each(|value| value.write(to));
    }

    fn from_content(mut content: &[u8]) -> Option<Self> {
        if content.is_empty() { Some(None) } else { T::take(&mut content).map(Some) }
    }
}

macro_rules! as_text {
    ($($name:ty),*) => {$(
        impl Wire for $name {
            fn write_content(&self, to: &mut Vec<u8>) {
                to.extend(self.to_string().as_bytes());
            }

            fn from_content(content: &[u8]) -> Option<Self> {
                str::from_utf8(content).ok()?.parse().ok()
            }
        }
    )*};
}

as_text!(bool, u32, u64, String);

/// Defines a struct whose content is its fields, in order.
macro_rules! record {
    ($(#[$meta:meta])* pub struct $name:ident { $($(#[$about:meta])* pub $field:ident: $type:ty,)* }) => {
        $(#[$meta])*
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct $name { $($(#[$about])* pub $field: $type,)* }

        impl $crate::wire::Wire for $name {
            fn write_content(&self, to: &mut Vec<u8>) {
                $($crate::wire::Wire::write(&self.$field, to);)*
            }

            fn from_content(mut content: &[u8]) -> Option<Self> {
                Some(Self { $($field: $crate::wire::Wire::take(&mut content)?,)* })
            }
        }
    };
}

pub(crate) use record;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::Cause;
    use crate::protocol::{Ask, Begun, Change, Ended, Lease, Reply};

    fn ask() -> Ask {
        let lease = Lease { part: 1, offset: 20, attempt: 3 };
        let ended = vec![Ended { lease, failure: Some(Cause::Memory), peak_bytes: Some(7) }];
        Ask { holding: vec![lease; 2], ended, running: Some(Begun { lease, micros: 0 }), ..Ask::default() }
    }

    #[test]
    fn only_a_whole_message_within_the_limit_is_read() {
        let bytes = ask().encode();
        assert_eq!(read::<Ask>(&mut &bytes[..], 1000).unwrap(), ask());
        assert!(read::<Ask>(&mut &bytes[..], 10).is_err());
        for cut in 0..bytes.len() {
            assert!(read::<Ask>(&mut &bytes[..cut], 1000).is_err(), "{cut}");
            assert_eq!(Ask::take(&mut &bytes[..cut]), None, "{cut}");
        }
    }

    #[test]
    fn an_empty_list_differs_from_none() {
        for answer in [None, Some(Vec::<Change>::new())] {
            assert_eq!(Wire::take(&mut &answer.encode()[..]), Some(answer));
        }
    }

    #[test]
    fn further_fields_are_ignored() {
        assert_eq!(
            Lease::from_content(b"1:1,1:2,1:3,3:new,"),
            Some(Lease { part: 1, offset: 2, attempt: 3 })
        );
    }

    #[test]
    fn fuzz_messages() {
        gaggle_fuzz::run([ask().encode(), Reply::default().encode()], |mut bytes| {
            _ = Reply::take(&mut { bytes });
            if let Ok(ask) = read::<Ask>(&mut bytes, 1000) {
                assert_eq!(Ask::take(&mut &ask.encode()[..]), Some(ask));
            }
        });
    }
}
