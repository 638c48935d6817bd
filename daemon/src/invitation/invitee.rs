//! Redeeming an invitation, and the receipt that lets the same command line start the node again.

use super::{Account, Answer, Request};
use crate::node::datadir::{peek_key, peek_remembered, read_if_present, write_atomically};
use crate::node::options::NodeKind;
use crate::node::options::UpOptions;
use anyhow::{Context, Result, bail};
use futures::StreamExt;
use gaggle_client_base::failure::Usage;
use gaggle_gossip::identity::{ClusterKey, InvitationCode};
use gaggle_gossip::transport::{RedeemError, find_nodes, redeem};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::Duration;

const FILE: &str = "invitation.json";
/// How long mDNS answers are awaited.
const SEARCH_FOR: Duration = Duration::from_secs(2);
const RETRY_AFTER: Duration = Duration::from_secs(1);
const ASKED_AT_ONCE: usize = 4;
const NOBODY: &str = "no node answers. Name a host with --peer HOST, and open its firewall";

/// Of the last invitation that this node was given.
#[derive(Serialize, Deserialize)]
pub(crate) struct Receipt {
    code_hash: String,
    ticket: [u8; 16],
    is_redeemed: bool,
    pub account: Option<Account>,
}

impl Receipt {
    pub(crate) fn read(dir: &Path) -> Result<Option<Self>> {
        let file = dir.join(FILE);
        let receipt = read_if_present(&file)?.map(|bytes| serde_json::from_slice(&bytes)).transpose();
        receipt.with_context(|| {
            format!("{} is damaged: remove it, and join with an invitation again", file.display())
        })
    }

    pub(crate) fn write(&self, dir: &Path) -> Result<()> {
        write_atomically(&dir.join(FILE), &serde_json::to_vec(self)?)
    }
}

fn hash(code: &InvitationCode) -> String {
    blake3::hash(code.expose().as_bytes()).to_string()
}

/// The code that `--invitation` announces, which was given like a passphrase.
pub(crate) fn given(options: &UpOptions) -> Result<Option<InvitationCode>, Usage> {
    if !options.has_invitation {
        return Ok(None);
    }
    let missing = || Usage("--invitation needs the code that `gaggle invite` printed".into());
    let text = options.passphrase.as_ref().ok_or_else(missing)?;
    InvitationCode::parse(text.expose()).map(Some).map_err(|error| Usage(error.to_string()))
}

/// Whether the node has joined with this code already.
pub(crate) fn is_redeemed(dir: &Path, code: &InvitationCode) -> Result<bool> {
    let receipt =
        Receipt::read(dir)?.filter(|receipt| receipt.is_redeemed && receipt.code_hash == hash(code));
    Ok(receipt.is_some() && peek_key(dir).is_some())
}

/// Waits until a host answers, and says why to `waiting`. The caller writes the receipt once it has stored the key.
pub(crate) async fn fetch_key(
    options: &UpOptions,
    code: &InvitationCode,
    waiting: impl Fn(&str),
) -> Result<(ClusterKey, Receipt)> {
    let kind = options.kind;
    let earlier = Receipt::read(&options.data_dir)?;
    // The ticket outlasts a crash, so that a repeated attempt counts as one use.
    let receipt = Receipt {
        code_hash: hash(code),
        ticket: earlier.as_ref().map_or_else(rand::random, |receipt| receipt.ticket),
        is_redeemed: false,
        account: None,
    };
    if earlier.is_none() {
        receipt.write(&options.data_dir)?;
    }
    let request =
        rmp_serde::to_vec_named(&Request { ticket: receipt.ticket, is_guest: kind == NodeKind::Guest })?;
    let mut places = Vec::from_iter(options.peers.iter().map(ToString::to_string));
    places.extend(peek_remembered(&options.data_dir).peers);
    // The hosts of a neighbouring cluster would deny the code.
    let search_for = if options.peers.is_empty() { SEARCH_FOR } else { Duration::ZERO };
    let mut last_reason = String::new();
    loop {
        match ask_all(&places, search_for, code, &request).await {
            Answer::Granted { key, account } => {
                return Ok((ClusterKey::from_bytes(key), Receipt { is_redeemed: true, account, ..receipt }));
            }
            Answer::Refused(why) => bail!(why),
            Answer::TryAgain(why) if why == last_reason => {}
            Answer::TryAgain(why) => {
                waiting(&why);
                last_reason = why;
            }
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

/// The first answer of a host that knows the code, or else the most telling failure.
async fn ask_all(places: &[String], search_for: Duration, code: &InvitationCode, request: &[u8]) -> Answer {
    let asked = find_nodes(places, None, search_for).map(|address| redeem(address, code, request));
    let mut answers = asked.buffer_unordered(ASKED_AT_ONCE).boxed();
    let mut errors = Vec::new();
    while let Some(answer) = answers.next().await {
        match answer {
            Ok(bytes) => {
                let unreadable =
                    |_| Answer::Refused("the host runs a later release: upgrade gaggle here".into());
                return rmp_serde::from_slice(&bytes).unwrap_or_else(unreadable);
            }
            Err(error) => errors.push(error),
        }
    }
    let weight = |error: &RedeemError| match error {
        RedeemError::Wrong => 3,
        RedeemError::Unknown => 2,
        RedeemError::Unavailable => 1,
        _ => 0,
    };
    match errors.into_iter().max_by_key(weight) {
        Some(error @ (RedeemError::Wrong | RedeemError::Unknown)) => Answer::Refused(error.to_string()),
        Some(error) => Answer::TryAgain(error.to_string()),
        None => Answer::TryAgain(NOBODY.into()),
    }
}
