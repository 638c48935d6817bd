//! What the steps of a run share once it is planned.

use crate::event::Events;
use crate::plan::Plan;
use crate::spec::Spec;
use crate::store::{Batches, Volume};

pub(crate) struct Run<'a> {
    pub spec: &'a Spec,
    pub plan: &'a Plan,
    pub events: &'a Events,
    pub volume: Volume<'a>,
    pub batches: Batches<'a>,
}
