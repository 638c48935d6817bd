//! Spellings of a passphrase: what a person may have meant by the text that they typed or pasted.
//!
//! A key is stretched from exact text, and earlier releases took the text as typed. So normalising alone would lock
//! nodes out of clusters that were created with an unusual spelling: every spelling stays a candidate. Pure.

use zeroize::Zeroizing;

use super::passphrase::GENERATED_WORDS;
use super::{Passphrase, PassphraseError, Strength};

/// The byte order mark, soft hyphen, zero-width characters and direction marks that editors and chat programs add.
const INVISIBLE: [char; 12] = [
    '\u{feff}', '\u{ad}', '\u{200b}', '\u{200c}', '\u{200d}', '\u{200e}', '\u{200f}', '\u{202a}', '\u{202c}',
    '\u{2060}', '\u{2066}', '\u{2069}',
];
/// The rest of the line that the first node prints, which is easily pasted along.
const COMMAND: [&str; 4] = ["sudo", "gaggle", "up", "service"];

/// Why a text looks like a generated passphrase with a mistake. Never holds a word of it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages describe the variants")]
pub enum Typo {
    /// Positions count from 1.
    #[error("word {0} of the passphrase is not one that gaggle generates: check its spelling")]
    Word(usize),
    #[error("words {0} and {1} of the passphrase are not ones that gaggle generates: check their spelling")]
    Words(usize, usize),
    #[error(
        "the passphrase has {0} words, and generated ones have {GENERATED_WORDS}: check that it is complete"
    )]
    Count(usize),
}

/// The passphrases that `typed` may stand for. A new cluster takes the first.
///
/// # Errors
/// If no spelling is acceptable.
pub fn spellings(typed: &str, strength: Strength) -> Result<Vec<Passphrase>, PassphraseError> {
    let visible = visible(typed);
    let spaced = Zeroizing::new(visible.split_whitespace().collect::<Vec<_>>().join(" "));
    let generated = as_generated(typed);
    let mut found: Vec<Passphrase> = Vec::new();
    let mut refusal = PassphraseError::Empty;
    for text in generated.iter().map(|text| text.as_str()).chain([spaced.as_str(), visible.as_str(), typed]) {
        match Passphrase::parse(text, strength) {
            Ok(passphrase) if found.contains(&passphrase) => {}
            Ok(passphrase) => found.push(passphrase),
            // Padding must not make a weak passphrase pass.
            Err(error @ (PassphraseError::Weak { .. } | PassphraseError::Empty)) if found.is_empty() => {
                return Err(error);
            }
            Err(error) => refusal = error,
        }
    }
    if found.is_empty() { Err(refusal) } else { Ok(found) }
}

/// The generated passphrase with these words, whatever their case and whatever separates or surrounds them.
#[must_use]
pub fn as_generated(typed: &str) -> Option<Zeroizing<String>> {
    let words = words(typed);
    let is_generated = words.len() == GENERATED_WORDS && words.iter().all(|word| is_listed(word));
    is_generated.then(|| Zeroizing::new(words.join("-")))
}

/// The likely mistake, if `typed` is nearly a generated passphrase. People's own passphrases can look like that too.
#[must_use]
pub fn typo(typed: &str) -> Option<Typo> {
    let words = words(typed);
    let unlisted: Vec<usize> = (0..words.len()).filter(|index| !is_listed(&words[*index])).collect();
    let is_near = |index: usize| list().iter().any(|listed| strsim::osa_distance(listed, &words[index]) == 1);
    match (words.len().abs_diff(GENERATED_WORDS), unlisted.as_slice()) {
        (0, &[only]) => Some(Typo::Word(only + 1)),
        (0, &[one, other]) if is_near(one) && is_near(other) => Some(Typo::Words(one + 1, other + 1)),
        (1, []) => Some(Typo::Count(words.len())),
        _ => None,
    }
}

fn visible(typed: &str) -> Zeroizing<String> {
    Zeroizing::new(typed.replace(INVISIBLE, ""))
}

fn words(typed: &str) -> Zeroizing<Vec<String>> {
    let visible = visible(typed);
    let words = visible.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty());
    let mut words = Zeroizing::new(words.map(str::to_lowercase).collect::<Vec<_>>());
    for part in COMMAND {
        // `service` is in the word list.
        if words.len() > GENERATED_WORDS && words[0] == part {
            words.remove(0);
        }
    }
    words
}

fn list() -> &'static [&'static str] {
    bip39::Language::English.word_list()
}

fn is_listed(word: &str) -> bool {
    list().binary_search(&word).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRINTED: &str = "marble-tunnel-orchard-velvet-harbor-quiz";

    fn texts(typed: &str) -> Vec<String> {
        spellings(typed, Strength::Checked)
            .unwrap()
            .iter()
            .map(|passphrase| passphrase.as_str().to_owned())
            .collect()
    }

    #[test]
    fn a_generated_passphrase_survives_retyping_and_pasting() {
        assert_eq!(texts(PRINTED), [PRINTED]);
        for typed in [
            "\u{feff}marble-tunnel-orchard-velvet-harbor-quiz\r\n",
            "Marble-tunnel-orchard-velvet-harbor-quiz",
            "marble tunnel orchard velvet harbor quiz",
            "  marble  tunnel  orchard  velvet  harbor  quiz \n\n",
            "MARBLE_TUNNEL, ORCHARD\u{a0}VELVET\tHARBOR\u{2011}QUIZ.",
            "\u{201c}marble \u{2013} tun\u{ad}nel-orchard-\nvelvet-harbor-quiz\u{201d}\u{200b}",
            "$ sudo gaggle up --service `marble-tunnel-orchard-velvet-harbor-quiz`",
        ] {
            assert_eq!(texts(typed)[0], PRINTED, "{typed:?}");
            assert_eq!(typo(typed), None);
        }
        for _ in 0..20 {
            let made = Passphrase::generate();
            assert_eq!(texts(&made.as_str().to_uppercase().replace('-', " "))[0], made.as_str());
        }
    }

    #[test]
    fn the_text_as_typed_stays_a_candidate() {
        for typed in [
            "Marble tunnel orchard velvet harbor quiz",
            "\u{feff}Xq7#vNp2!rTz9",
            "trübe  Gänse fliegen leise",
        ] {
            assert!(texts(typed).contains(&typed.to_owned()), "{typed:?}");
        }
    }

    #[test]
    fn an_own_passphrase_loses_only_spacing_and_invisible_characters() {
        assert_eq!(texts("Xq7#vNp2!rTz9"), ["Xq7#vNp2!rTz9"]);
        let own = "walnut glacier trumpet saddle orchid pepper";
        assert_eq!(texts(own), [own]);
        assert_eq!(texts("\u{feff}walnut  glacier trumpet\u{a0}saddle orchid pepper")[0], own);
        assert!(matches!(
            spellings("pass\u{200b}word", Strength::Checked),
            Err(PassphraseError::Weak { .. })
        ));
        assert_eq!(spellings("\u{feff}", Strength::Forced), Err(PassphraseError::Empty));
    }

    #[test]
    fn a_mistake_is_pointed_out_by_position() {
        for (typed, expected) in [
            ("marble-tunnel-orchad-velvet-harbor-quiz", Some(Typo::Word(3))),
            ("Marbel tunnel orchard velvet harbour quiz", Some(Typo::Words(1, 5))),
            ("marble-tunnel-orchard-velvet-harbor", Some(Typo::Count(5))),
            ("walnut glacier trumpet saddle orchid pepper", None),
            ("Xq7#vNp2!rTz9", None),
        ] {
            assert_eq!(typo(typed), expected, "{typed}");
        }
    }
}
