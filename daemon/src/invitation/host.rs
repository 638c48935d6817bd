//! A host's answer to an invitee. It commits the use first, so a revocation or a limit holds on all hosts.

use super::record::{Invitation, Unusable};
use super::{Account, Answer, Request};
use crate::consensus::Consensus;
use crate::node::options::NodeKind;
use anyhow::{Context, Result, bail};
use futures::StreamExt;
use gaggle_client::attendees;
use gaggle_client_base::Place;
use gaggle_gossip::identity::{ClusterKey, InvitationCode};
use gaggle_gossip::transport::{Invitee, RedeemError};
use gaggle_sched::state::{Expect, Propose, View, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, mpsc};
use tokio_stream::wrappers::ReceiverStream;

/// This also bounds the wrong guesses in a second.
const SERVED_AT_ONCE: usize = 8;
/// Other hosts count uses too.
const MAX_ATTEMPTS: usize = 10;
const RETRY_AFTER: Duration = Duration::from_millis(100);

pub(crate) struct Host {
    pub key: ClusterKey,
    pub kind: NodeKind,
    pub data_dir: PathBuf,
    pub view: View,
    pub(crate) consensus: Consensus,
    /// Held while a use is counted.
    pub counting: Mutex<()>,
}

impl Host {
    /// Until the transport ends.
    pub(crate) async fn serve(self, invitees: mpsc::Receiver<Invitee>) {
        let host = Arc::new(self);
        let served =
            ReceiverStream::new(invitees).map(|invitee| tokio::spawn(host.clone().serve_one(invitee)));
        served.buffer_unordered(SERVED_AT_ONCE).count().await;
    }

    async fn serve_one(self: Arc<Self>, invitee: Invitee) {
        let answer = async |code: InvitationCode, request: Vec<u8>| {
            let answer = self.grant(&code, &request).await.unwrap_or_else(|error| {
                match error.downcast::<Unusable>() {
                    Ok(unusable) => Answer::Refused(unusable.to_string()),
                    Err(error) => Answer::TryAgain(format!("{error:#}")),
                }
            });
            rmp_serde::to_vec_named(&answer).unwrap_or_default()
        };
        if let Err(error) = invitee.serve(|number| self.find(number), answer).await {
            tracing::debug!(%error, "an invitation was not redeemed");
        }
    }

    fn find(&self, number: u16) -> Result<InvitationCode, RedeemError> {
        let status = self.consensus.status.borrow();
        if self.kind == NodeKind::Guest || !(status.quorum && status.current) {
            return Err(RedeemError::Unavailable);
        }
        drop(status);
        let code = self
            .view
            .read(|store| Invitation::of(store.get(&Invitation::key(number))?.value())?.code(&self.key));
        code.ok_or(RedeemError::Unknown)
    }

    async fn grant(&self, code: &InvitationCode, request: &[u8]) -> Result<Answer> {
        let (invitation, index) = self.count_use(code, &rmp_serde::from_slice(request)?).await?;
        let mut account = None;
        if let Some(terms) = &invitation.terms.account {
            let name = invitation.account_name(index);
            let place = Place { data_dir: Some(self.data_dir.clone()), kubeconfig: None };
            let made =
                attendees::create_one(&place, &name, &terms.limits, Duration::from_secs(terms.seconds)).await;
            account = Some(Account {
                token: made.with_context(|| format!("cannot create the account {name}"))?,
                name,
            });
        }
        tracing::info!(invitation = invitation.number, use_number = index + 1, "an invitation was redeemed");
        Ok(Answer::Granted { key: *self.key.as_bytes(), account })
    }

    /// Also a repeated use is written, since that shows that the replica was current.
    async fn count_use(&self, code: &InvitationCode, request: &Request) -> Result<(Invitation, usize)> {
        let _turn = self.counting.lock().await;
        let key = Invitation::key(code.number());
        let ticket = blake3::hash(&request.ticket).to_hex();
        for _ in 0..MAX_ATTEMPTS {
            let object =
                self.view.read(|store| store.get(&key).cloned()).context("it has just been revoked")?;
            let found = Invitation::of(object.value()).filter(|it| it.code(&self.key).as_ref() == Some(code));
            let mut invitation = found.context("it has just been replaced")?;
            let index =
                invitation.redeem(&ticket[..32], request.is_guest, gaggle_base::now().0.as_second())?;
            let mut value = object.value().clone();
            value["data"] = invitation.to_object()["data"].take();
            let write = Write::Put {
                key: key.clone(),
                value,
                expect: Expect::Revision(object.revision()),
                intent: None,
            };
            if self.consensus.propose.propose(write.into()).await?.is_ok() {
                return Ok((invitation, index));
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
        bail!("too many machines are joining at once")
    }
}
