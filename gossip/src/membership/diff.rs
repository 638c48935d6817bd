//! Delta encoding of the messages on one stream.
//!
//! Pure. Successive digests differ only in their heartbeats, about one byte in fifty. A message is sent as runs, each the
//! number of bytes to keep from the earlier messages, the number of new bytes, and those. A general compressor would need
//! hundreds of KiB per stream for this.

use super::frame::LARGEST;

/// The longest encoding, of a message in which every second byte is new.
pub(super) const MAX_ENCODED: usize = 2 * LARGEST;
/// Only this much of a message is remembered: the digest of 140 members.
const MAX_HISTORY: usize = 8 << 10;
const MAX_RUN: usize = u8::MAX as usize;

/// The last byte at each position of a stream's messages. Both ends keep one, and they stay equal.
#[derive(Debug, Default)]
pub(super) struct History(Vec<u8>);

impl History {
    pub(super) fn encode(&mut self, message: &[u8]) -> Vec<u8> {
        let run = |start: usize, is_same: bool| {
            let positions = (start..message.len()).take(MAX_RUN);
            positions.take_while(|at| (self.0.get(*at) == Some(&message[*at])) == is_same).count()
        };
        let mut encoded = Vec::new();
        let mut at = 0;
        while at < message.len() {
            let kept = run(at, true);
            let new = run(at + kept, false);
            encoded.extend([kept as u8, new as u8]);
            encoded.extend(&message[at + kept..][..new]);
            at += kept + new;
        }
        self.remember(message);
        encoded
    }

    /// `None` if the input is malformed. Nothing later on the stream can be decoded then.
    pub(super) fn decode(&mut self, mut encoded: &[u8]) -> Option<Vec<u8>> {
        let mut message = Vec::new();
        while !encoded.is_empty() {
            let (&[kept, new], rest) = encoded.split_first_chunk()?;
            let (new, rest) = rest.split_at_checked(new.into())?;
            message.extend(self.0.get(message.len()..).unwrap_or_default().get(..kept.into())?);
            message.extend(new);
            encoded = rest;
        }
        self.remember(&message);
        (message.len() <= LARGEST).then_some(message)
    }

    fn remember(&mut self, message: &[u8]) {
        let length = message.len().min(MAX_HISTORY);
        self.0.resize(length.max(self.0.len()), 0);
        self.0[..length].copy_from_slice(&message[..length]);
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::super::place::DIGEST_BYTES;
    use super::*;

    #[test]
    fn a_digest_with_new_heartbeats_takes_three_bytes_per_member() {
        let digest = |heartbeat: u8| -> Vec<u8> {
            (1..=30 * DIGEST_BYTES)
                .map(|at| if at % DIGEST_BYTES == 0 { heartbeat } else { at as u8 })
                .collect()
        };
        let mut history = History::default();
        history.encode(&digest(1));
        assert_eq!(history.encode(&digest(2)).len(), 3 * 30);
    }

    #[test]
    fn the_worst_message_fits_and_the_history_is_bounded() {
        let (mut sender, mut receiver) = (History::default(), History::default());
        for message in [vec![0; LARGEST], (0..LARGEST).map(|at| at as u8 % 2).collect()] {
            let encoded = sender.encode(&message);
            assert!(encoded.len() <= MAX_ENCODED);
            assert_eq!(receiver.decode(&encoded), Some(message));
        }
        assert_eq!(receiver.0.len(), MAX_HISTORY);
    }

    #[test]
    fn malformed_input_is_refused() {
        let too_long = History::default().encode(&vec![7; LARGEST + 1]);
        for encoded in [&[0][..], &[0, 2, 7], &[1, 0], &too_long] {
            assert_eq!(History::default().decode(encoded), None);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(64) })]

        #[test]
        fn messages_come_back(messages in vec(vec(prop_oneof![200 => Just(0), 1 => any::<u8>()], 0..900), 1..6)) {
            let (mut sender, mut receiver) = (History::default(), History::default());
            for message in messages {
                prop_assert_eq!(receiver.decode(&sender.encode(&message)), Some(message));
            }
        }
    }
}
