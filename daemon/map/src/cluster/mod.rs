//! The requests that stores and runners share.

mod api;
mod helper;
mod lock;
pub(crate) mod names;
mod outage;
mod quota;
pub(crate) mod status;

pub(crate) use api::{
    Admission, Api, JOB_NAME, is_full, is_transient, reason, unique_name, unless_forbidden,
};
pub(crate) use helper::pod::Helper;
pub(crate) use helper::shell::{Error, Request};
pub(crate) use lock::{ABANDONED_AFTER, Lock};
pub(crate) use outage::QUORUM_WITHIN;
