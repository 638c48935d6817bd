//! Creating, listing and revoking invitations.

use super::say;
use crate::invitation::{AccountTerms, COLLECTION, Invitation, Terms};
use anyhow::{Context, Result, bail, ensure};
use axum::http::Method;
use gaggle_client_base::connection::{Connection, JSON};
use gaggle_client_base::failure::Usage;
use gaggle_client_base::json::items;
use gaggle_gossip::identity::{ClusterKey, InvitationCode};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::json;
use std::time::Duration;

/// Keeps the chance of guessing a code small.
const MAX_LIFETIME: Duration = Duration::from_hours(30 * 24);

pub(crate) struct Invitations<'a> {
    pub connection: &'a Connection,
    pub key: ClusterKey,
}

fn local_time(seconds: i64) -> String {
    let time = Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX);
    time.to_zoned(TimeZone::system()).strftime("%F %R %Z").to_string()
}

impl Invitations<'_> {
    async fn all(&self) -> Result<Vec<Invitation>> {
        let list = self.connection.get(COLLECTION, JSON).await?;
        Ok(items(&list["items"]).iter().filter_map(Invitation::of).collect())
    }

    fn is_open(&self, invitation: &Invitation) -> bool {
        invitation.code(&self.key).is_some() && !invitation.has_expired(Timestamp::now().as_second())
    }

    /// Also deletes those that have ended.
    pub(super) async fn create(
        &self,
        lifetime: Duration,
        uses: u16,
        account: Option<AccountTerms>,
    ) -> Result<InvitationCode> {
        ensure!(
            !lifetime.is_zero() && lifetime <= MAX_LIFETIME,
            Usage("--for: an invitation lasts between 1s and 30d".into())
        );
        let earlier = self.all().await?;
        for ended in earlier.iter().filter(|invitation| !self.is_open(invitation)) {
            self.delete(ended.number).await?;
        }
        let expires = (Timestamp::now() + lifetime).as_second();
        let terms = Terms { expires, uses, account, cluster: self.key.cluster_id(), salt: rand::random() };
        // A guest must not get the namespace of an earlier one.
        let namespaces = self.connection.get("/api/v1/namespaces", JSON).await?;
        let has_guests = |new: &Invitation| {
            let names = items(&namespaces["items"]).iter().filter_map(|it| it["metadata"]["name"].as_str());
            names
                .filter_map(|name| name.rsplit_once('-'))
                .any(|(stem, _)| new.account_name(0) == format!("{stem}-1"))
        };
        let first = rand::random_range(0..InvitationCode::NUMBERS);
        let mut candidates = (first..InvitationCode::NUMBERS)
            .chain(0..first)
            .map(|number| Invitation::new(number, terms.clone()));
        let new =
            candidates.find(|new| !has_guests(new) && earlier.iter().all(|old| old.number != new.number));
        let new = new.context(
            "all numbers are taken: revoke invitations, or delete the namespaces of former guests",
        )?;
        self.connection.post(COLLECTION, &new.to_object()).await?;
        eprintln!(
            "The invitation admits {uses} until {}. `gaggle invite --revoke {:04}` ends it. Each machine that joins gets the \
             cluster's key, and has it until `gaggle rekey`.",
            local_time(expires),
            new.number
        );
        new.code(&self.key).context("the cluster's key has changed")
    }

    pub(super) async fn list(&self) -> Result<()> {
        let mut open = self.all().await?;
        open.retain(|invitation| self.is_open(invitation));
        if open.is_empty() {
            eprintln!("There are no invitations.");
            return Ok(());
        }
        say("NUMBER   FOR      USED      EXPIRES");
        for Invitation { number, terms, used, .. } in open {
            let kind = if terms.account.is_some() { "guests" } else { "hosts" };
            let used = format!("{}/{}", used.len(), terms.uses);
            say(&format!("{number:04}     {kind:6}   {used:7}   {}", local_time(terms.expires)));
        }
        Ok(())
    }

    pub(super) async fn revoke(&self, number: u16) -> Result<()> {
        if !self.delete(number).await? {
            bail!("there is no invitation {number:04}: `gaggle invite --list` shows them");
        }
        say(&format!(
            "revoked the invitation {number:04}; machines that have joined stay until `gaggle evict` and `gaggle rekey`"
        ));
        Ok(())
    }

    /// Returns whether it existed.
    async fn delete(&self, number: u16) -> Result<bool> {
        let path = format!("{COLLECTION}/{}", Invitation::name(number));
        match self.connection.write(Method::DELETE, &path, JSON, &json!({})).await {
            Err(error) if error.is_not_found() => Ok(false),
            deleted => Ok(deleted.map(|_| true)?),
        }
    }
}
