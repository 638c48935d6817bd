//! When the owner lends the node: the `--share` policy and `gaggle pause`.

use crate::node::datadir::write_atomically;
use gaggle_sched::controller::node::Sharing;
use k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::Path;
use std::str::FromStr;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Share {
    #[default]
    Always,
    Idle,
    /// From and until, in minutes since local midnight.
    Hours(u32, u32),
}

impl FromStr for Share {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let minute = |time: &str| {
            let (hours, minutes) = time.trim().split_once(':')?;
            let is_plain =
                minutes.len() == 2 && time.trim().bytes().all(|byte| byte == b':' || byte.is_ascii_digit());
            let (hours, minutes) = (u32::from(hours.parse::<u8>().ok()?), minutes.parse::<u32>().ok()?);
            (is_plain && minutes < 60 && hours * 60 + minutes <= 1440)
                .then_some((hours * 60 + minutes) % 1440)
        };
        let range = text.split_once(['-', '–']).and_then(|(from, until)| minute(from).zip(minute(until)));
        match (text.to_ascii_lowercase().as_str(), range) {
            ("always", _) => Ok(Self::Always),
            ("idle", _) => Ok(Self::Idle),
            (_, Some((from, until))) if from != until => Ok(Self::Hours(from, until)),
            (_, Some(_)) => Err("the range ends when it begins: for the whole day, write always".into()),
            _ => Err("write always, idle, or a range of local times such as 19:00-07:00".into()),
        }
    }
}

impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Always => f.write_str("always"),
            Self::Idle => f.write_str("idle"),
            Self::Hours(from, until) => {
                write!(f, "{:02}:{:02}-{:02}:{:02}", from / 60, from % 60, until / 60, until % 60)
            }
        }
    }
}

impl Share {
    pub(crate) fn at(self, minute: u32, is_paused: bool, is_owner_present: bool) -> Sharing {
        match self {
            _ if is_paused => Sharing::Paused,
            Self::Always => Sharing::Always,
            Self::Idle if is_owner_present => Sharing::OwnerPresent,
            Self::Idle => Sharing::OwnerAway,
            Self::Hours(from, until) if (minute + 1440 - from) % 1440 < (until + 1440 - from) % 1440 => {
                Sharing::InHours
            }
            Self::Hours(..) => Sharing::OutsideHours,
        }
    }
}

/// Minutes since midnight in the system's time zone.
pub(crate) fn local_minute() -> u32 {
    let now = jiff::Zoned::now();
    (i32::from(now.hour()) * 60 + i32::from(now.minute())).unsigned_abs()
}

/// `gaggle pause`. It is saved, so that it outlasts a restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pause {
    pub(crate) paused: bool,
    /// `None`: until `gaggle resume`.
    pub until: Option<Timestamp>,
}

impl Pause {
    pub(crate) fn holds(&self, now: Timestamp) -> bool {
        self.paused && self.until.is_none_or(|until| now < until)
    }

    /// A file that cannot be read counts as a pause: the owner comes first.
    pub(crate) fn load(file: &Path) -> Self {
        let saved = std::fs::read(file).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        saved.unwrap_or(Self { paused: file.exists(), until: None })
    }

    pub(crate) fn save(&self, file: &Path) -> anyhow::Result<()> {
        write_atomically(file, &serde_json::to_vec(self)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_may_cross_midnight_and_a_pause_overrides_all() {
        let night: Share = "19:00 – 7:30".parse().unwrap();
        assert_eq!(night.to_string().parse(), Ok(night));
        let shares = |share: Share, minute| share.at(minute, false, true).runs_pods();
        assert_eq!(
            [1139, 1140, 0, 449, 450].map(|minute| shares(night, minute)),
            [false, true, true, true, false]
        );
        let evening = "18:00-24:00".parse().unwrap();
        assert_eq!([1079, 1080, 1439, 0].map(|minute| shares(evening, minute)), [false, true, true, false]);
        assert_eq!([Share::Always, Share::Idle].map(|share| shares(share, 0)), [true, false]);
        assert_eq!(Share::Always.at(0, true, false), Sharing::Paused);
        for bad in [
            "",
            "never",
            "19-7",
            "25:00-07:00",
            "19:60-07:00",
            "19:0-07:00",
            "08:00-08:00",
            "+1:00-02:00",
            "1:00-2:00-3:00",
        ] {
            assert!(bad.parse::<Share>().unwrap_err().contains("write always"), "{bad}");
        }
    }
}
