//! The command line.

pub(crate) mod args;
pub(crate) mod fetch;
pub(crate) mod janitor;
pub(crate) mod params;
pub(crate) mod run;
pub(crate) mod runs;
pub(crate) mod values;
