//! What makes a YAML text cost more than its size, found before anybody reads it whole. libyaml looks at each open list for each
//! letter, repeats a tag's abbreviation for each node, and clears all its room after each gap; and what an alias stands for is
//! read again at each. Manifests have nothing of this, and some kilobytes of it would take minutes or all memory.

use std::mem::MaybeUninit;
use unsafe_libyaml::{
    YAML_ALIAS_EVENT, YAML_MAPPING_END_EVENT, YAML_MAPPING_START_EVENT, YAML_NO_EVENT,
    YAML_PLAIN_SCALAR_STYLE, YAML_SCALAR_EVENT, YAML_SEQUENCE_END_EVENT, YAML_SEQUENCE_START_EVENT,
    YAML_STREAM_END_EVENT, YAML_UTF8_ENCODING, yaml_event_delete, yaml_event_t, yaml_parser_delete,
    yaml_parser_initialize, yaml_parser_parse, yaml_parser_set_encoding, yaml_parser_set_input_string,
    yaml_parser_t,
};

/// How deep lists and maps may be, as in JSON.
const DEPTH: usize = 128;
/// Letters of a number, where there are aliases.
const DIGITS: u64 = 256;
/// Bytes that are cleared at most: a few seconds.
const CLEARED: usize = 1 << 34;

/// Says why a text is not to be read; `Ok` as well where it has an error, which whoever reads it will tell.
pub fn check(text: &[u8]) -> Result<(), String> {
    if has_tag_directive(text) {
        return Err("%TAG is not understood here".to_owned());
    }
    let gap = text.split(|letter| !is_blank(*letter)).map(<[u8]>::len).max().unwrap_or(0);
    if gap.saturating_mul(text.len()) > CLEARED {
        return Err(format!("it has {gap} blanks in a row"));
    }
    walk(text)
}

/// Only what begins a line is one.
fn has_tag_directive(text: &[u8]) -> bool {
    let begins_line = |at: usize| at == 0 || !matches!(text[at - 1], b' '..=b'~');
    text.windows(4).enumerate().any(|(at, word)| word == b"%TAG" && begins_line(at))
}

/// Blanks and the ends of lines; also what the bytes of those are that are not ASCII.
fn is_blank(letter: u8) -> bool {
    matches!(letter, b' ' | b'\t' | b'\r' | b'\n' | 0x80 | 0x85 | 0xa8 | 0xa9 | 0xc2 | 0xe2)
}

/// Goes through the text without keeping anything of it, no further than to what is wrong with it.
fn walk(text: &[u8]) -> Result<(), String> {
    let mut parser = MaybeUninit::<yaml_parser_t>::uninit();
    let parser = parser.as_mut_ptr();
    // SAFETY: `parser` points to room of its size, which stays where it is until the end of this function; nothing is read
    // of it before it is initialized, and only what was is deleted. The text outlives it.
    unsafe {
        if yaml_parser_initialize(parser).fail {
            return Err("there is no memory to read it".to_owned());
        }
        yaml_parser_set_encoding(parser, YAML_UTF8_ENCODING);
        yaml_parser_set_input_string(parser, text.as_ptr(), text.len() as u64);
    }
    let (mut depth, mut has_alias, mut has_long_number) = (0_usize, false, false);
    while depth <= DEPTH && !(has_alias && has_long_number) {
        let mut event = MaybeUninit::<yaml_event_t>::uninit();
        // SAFETY: the parser is initialized. It fills the event unless it fails; of one that is filled only what belongs to its
        // type is read, and it is deleted once, after that. A value has as many bytes as its length says.
        let (kind, is_long_number) = unsafe {
            if yaml_parser_parse(parser, event.as_mut_ptr()).fail {
                break;
            }
            let event = event.assume_init_mut();
            let is_long_number = event.type_ == YAML_SCALAR_EVENT && {
                let scalar = event.data.scalar;
                let may_be_number = scalar.style == YAML_PLAIN_SCALAR_STYLE || !scalar.tag.is_null();
                may_be_number
                    && scalar.length > DIGITS
                    && matches!(*scalar.value, b'0'..=b'9' | b'+' | b'-' | b'.')
            };
            let kind = event.type_;
            yaml_event_delete(event);
            (kind, is_long_number)
        };
        has_long_number |= is_long_number;
        match kind {
            YAML_SEQUENCE_START_EVENT | YAML_MAPPING_START_EVENT => depth += 1,
            YAML_SEQUENCE_END_EVENT | YAML_MAPPING_END_EVENT => depth = depth.saturating_sub(1),
            YAML_ALIAS_EVENT => has_alias = true,
            YAML_STREAM_END_EVENT | YAML_NO_EVENT => break,
            _ => {}
        }
    }
    // SAFETY: it was initialized above, and nobody uses it any more.
    unsafe { yaml_parser_delete(parser) };
    if depth > DEPTH {
        return Err(format!("it is nested deeper than {DEPTH} levels"));
    }
    if has_alias && has_long_number {
        return Err(format!("it has aliases, and numbers of more than {DIGITS} letters"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::check;

    #[test]
    fn what_would_take_minutes_is_refused() {
        let aliases = |number: String| format!("a: &a {number}\nb: [*a, *a]\n");
        for (text, why) in [
            ("[".repeat(1 << 20), "deeper than 128 levels"),
            (format!("a: {}", "[\"]\",".repeat(1 << 18)), "deeper than 128 levels"),
            ("- ".repeat(1 << 20), "deeper than 128 levels"),
            (format!("%TAG ! {}\n--- [!x]", "x".repeat(1 << 18)), "%TAG"),
            (format!("a: x{}{}", " ".repeat(1 << 20), "y ".repeat(1 << 20)), "1048576 blanks in a row"),
            (aliases(format!("0x{}1", "0".repeat(60_000))), "numbers of more than 256 letters"),
            (aliases(format!("!!int \"+{}\"", "1".repeat(300))), "numbers of more than 256 letters"),
        ] {
            let told = check(text.as_bytes()).unwrap_err();
            assert!(told.contains(why), "{told}");
        }
    }

    #[test]
    fn letters_are_no_reason() {
        let nested = |depth: usize| "[".repeat(depth) + &"]".repeat(depth);
        for text in [
            nested(128),
            format!("a: |\n  {}", "[31m ".repeat(5000)),
            format!("a: '{}'", "[".repeat(5000)),
            "a: x %TAG y".to_owned(),
            format!("a: &a {}\nb: *a", "x".repeat(1000)),
            format!("a: &a 1\nb: *a\nc: |\n  -----BEGIN CERTIFICATE-----\n  {}", "x".repeat(1000)),
            format!("a: {}", "1".repeat(1000)),
            format!("{}a: 1", "\n".repeat(4000)),
            String::new(),
            "a: 1\n  b: 2".to_owned(),
        ] {
            assert_eq!(check(text.as_bytes()), Ok(()), "{text:.80}");
        }
        assert!(check(nested(129).as_bytes()).is_err());
        assert_eq!(check(&[0xff, 0xfe, 0, 1]), Ok(()));
    }
}
