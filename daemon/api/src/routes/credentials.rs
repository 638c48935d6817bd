//! Credentials for people: `/gaggle/v1/users` signs a token for a user, `/gaggle/v1/revocations` takes all back that a
//! user has. What a user may is said by roles and bindings like anybody's.
//!
//! A revocation is an object that clients can read, written as a client would write it: without a quorum it is kept
//! as intent and heeded by every desktop that hears of it.

use crate::access::{Attributes, authorize};
use crate::http::auth::User;
use crate::http::body::{self, Decoded};
use crate::http::query::Query;
use crate::http::target::Target;
use crate::state::ApiState;
use crate::tokens::{REVOKED, last_issue, revocation_key, superseded};
use crate::verbs::commit::Done;
use crate::verbs::create;
use crate::verbs::update;
use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use gaggle_model::apply::Operation;
use gaggle_model::kinds;
use gaggle_model::status::{ApiError, json_response, warn};
use gaggle_model::typing::Typing;
use gaggle_model::value::{set, text};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

pub(crate) const USERS: &str = "/gaggle/v1/users";
pub(crate) const REVOCATIONS: &str = "/gaggle/v1/revocations";

/// The longest that a token can be good for: a year. A revocation is remembered as long.
pub(crate) const LONGEST_S: u32 = 366 * 24 * 3600;
/// The longest name of a user.
const NAME_BYTES: usize = 128;
/// The longest key of a ConfigMap.
const KEY_BYTES: usize = 253;
/// How often a revocation is written anew because others came between.
const TRIES: usize = 5;

/// `POST` of `{"name": ..., "seconds": ...}`; the answer has the token.
pub(crate) async fn users(
    State(state): State<ApiState>,
    Extension(user): Extension<User>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let asked = read(&headers, body).await?;
    let name = name_of(&asked)?;
    let seconds = asked.get("seconds").and_then(Value::as_u64).and_then(|s| u32::try_from(s).ok());
    let seconds = seconds.filter(|seconds| (1..=LONGEST_S).contains(seconds)).ok_or_else(|| {
        ApiError::bad_request(format!("seconds: the lifetime must be from 1 to {LONGEST_S} (a year)"))
    })?;
    // Whoever has the token is that user.
    authorize(&state, &user, &Attributes::object("impersonate", "", "users", "", name))?;
    let issued = state.tokens.for_user(name, seconds);
    tracing::info!(by = %user.name, user = %name, seconds, "a token was signed");
    let expires = Timestamp::from_second(issued.expires).map_err(ApiError::internal)?;
    Ok(json_response(201, &json!({"name": name, "token": issued.token, "expires": expires.to_string()})))
}

/// `POST` of `{"name": ...}`: no token of this user that is there now is taken any more.
pub(crate) async fn revocations(
    State(state): State<ApiState>,
    Extension(user): Extension<User>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let asked = read(&headers, body).await?;
    let name = name_of(&asked)?;
    let warning = revoke(&state, &user, name).await?;
    tracing::info!(by = %user.name, user = %name, "tokens were revoked");
    let mut response = json_response(201, &json!({"name": name}));
    if let Some(warning) = warning {
        warn(&mut response, &warning);
    }
    Ok(response)
}

async fn read(headers: &HeaderMap, body: Body) -> Result<Value, ApiError> {
    let bytes = body::read(body).await?;
    Ok(body::decode(body::media_type(headers), &bytes, Typing::FieldNames)?.value)
}

/// A name that is a person's, or a program's of one's own: none that means something already.
fn name_of(asked: &Value) -> Result<&str, ApiError> {
    let name = text(asked, "/name");
    let is_written = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_' | '@' | '+');
    if name.is_empty() || name.len() > NAME_BYTES || !name.chars().all(is_written) {
        return Err(ApiError::bad_request(format!(
            "name: {name:?} cannot be a user's name: write up to {NAME_BYTES} letters, digits and - . _ @ +"
        )));
    }
    if name.starts_with('.') || revocation_key(name, u32::MAX).len() > KEY_BYTES {
        return Err(ApiError::bad_request(format!(
            "name: {name:?} could not be revoked: write a shorter one that does not begin with a dot"
        )));
    }
    if name == "admin" {
        return Err(ApiError::bad_request(
            "name: \"admin\" is the user of every node's own kubeconfig; choose another name",
        ));
    }
    Ok(name)
}

/// What the others have revoked meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Others {
    /// What the ConfigMap holds when the revocation is ordered.
    Known,
    /// Nobody orders it, and what they have signed since is to be revoked as well.
    OutOfReach,
}

/// What is to be warned of, if it could only be kept.
async fn revoke(state: &ApiState, user: &User, name: &str) -> Result<Option<String>, ApiError> {
    if *state.quorum.borrow() {
        let done = note(state, user, name, Others::Known).await?;
        if done.warning.is_none() {
            return Ok(None);
        }
    }
    Ok(note(state, user, name, Others::OutOfReach).await?.warning)
}

async fn note(state: &ApiState, user: &User, name: &str, others: Others) -> Result<Done, ApiError> {
    let kind = kinds::find("", "v1", "configmaps").ok_or_else(ApiError::no_such_path)?;
    let (namespace, object) = REVOKED;
    let target = |object: &str| Target {
        kind: kind.clone(),
        namespace: namespace.to_owned(),
        name: object.to_owned(),
        subresource: None,
    };
    let query = Query::default().asked_by(user.clone());
    let (there, now) = (target(object), gaggle_model::now());
    let author = update::author(&there, &query, Operation::Update)?;
    let with_note = |list: &Value| {
        let before = list.get("data").and_then(Value::as_object).cloned().unwrap_or_default();
        // Nothing that this desktop has heard of may get lost.
        let heard = state.tokens.revoked().notes();
        let mut list = list.clone();
        set(&mut list, "data", revoked(before.into_iter().chain(heard).collect(), name, others, now));
        list
    };
    let mut tries = 0;
    loop {
        tries += 1;
        let changed =
            update::change(state, &there, &query, &author, |list| Ok((with_note(list), Vec::new()).into()));
        let written = match changed.await {
            Err(error) if error.code == 404 => {
                let metadata = json!({"name": object, "namespace": namespace});
                let list = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata});
                let decoded = Decoded { value: with_note(&list), ..Decoded::default() };
                create::create(state, &target(""), &query, decoded).await
            }
            written => written,
        };
        match written {
            Ok((done, _)) => return Ok(done),
            // Somebody else made it, or removed it, at the same time.
            Err(error) if matches!(error.code, 404 | 409) && tries < TRIES => {}
            Err(error) => return Err(error),
        }
    }
}

/// The notes with one more, by which no token of a user that is there is good, and without those that have served their time.
fn revoked(mut notes: Map<String, Value>, name: &str, others: Others, now: Timestamp) -> Map<String, Value> {
    let next = last_issue(notes.keys(), name).saturating_add(1);
    let issue = match others {
        Others::Known => next,
        Others::OutOfReach => next.max(u32::try_from(now.as_second()).unwrap_or(0)),
    };
    // The last note of a user says which issue is the next, for ever.
    let old: BTreeSet<String> = superseded(notes.keys().map(String::as_str)).map(str::to_owned).collect();
    let oldest = now.checked_sub(SignedDuration::from_secs(i64::from(LONGEST_S))).unwrap_or(Timestamp::MIN);
    let is_over = |note: &Value| {
        let note: Value = serde_json::from_str(note.as_str().unwrap_or_default()).unwrap_or_default();
        text(&note, "/revoked").parse::<Timestamp>().is_ok_and(|revoked| revoked < oldest)
    };
    notes.retain(|key, note| !(old.contains(key) && is_over(note)));
    let note = json!({"user": name, "revoked": now.to_string()});
    notes.insert(revocation_key(name, issue), note.to_string().into());
    notes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revocation_outranks_what_is_there_and_what_may_be_elsewhere() {
        let now: Timestamp = "2026-03-01T00:00:00Z".parse().unwrap();
        let note = |revoked: &str| Value::from(json!({"revoked": revoked}).to_string());
        let (old, new) = (note("2024-01-01T00:00:00Z"), note("2026-01-01T00:00:00Z"));
        let notes = |issues: &[(&str, &Value)]| -> Map<String, Value> {
            issues.iter().map(|(key, note)| ((*key).to_owned(), (*note).clone())).collect()
        };
        let before = notes(&[("ann.1", &old), ("ann.2", &new), ("ann.10", &old), ("ben.70", &old)]);
        let keys = |others| -> Vec<String> {
            revoked(before.clone(), "ann", others, now).into_iter().map(|(key, _)| key).collect()
        };
        // Of what has served its time the last one of a user stays.
        assert_eq!(keys(Others::Known), ["ann.10", "ann.11", "ann.2", "ben.70"]);
        let apart = keys(Others::OutOfReach);
        let issue = last_issue(apart.iter(), "ann");
        assert!(issue > 1_000_000, "somebody may count so far: {apart:?}");
        // ... and whoever is out of reach of them revokes what they have signed after that.
        let later = now + SignedDuration::from_secs(60);
        let elsewhere = revoked(before.clone(), "ann", Others::OutOfReach, later);
        assert!(last_issue(elsewhere.keys(), "ann") > issue + 1);
        // A clock that is wrong counts on.
        let stopped = revoked(before.clone(), "ann", Others::OutOfReach, Timestamp::UNIX_EPOCH);
        assert_eq!(last_issue(stopped.keys(), "ann"), 11);
    }
}
