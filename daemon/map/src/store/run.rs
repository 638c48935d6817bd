//! A planned run and its volume.

use super::batches::Batches;
use super::volume::Volume;
use crate::event::Events;
use crate::plan::Plan;
use crate::spec::Spec;

pub(crate) struct Run<'a> {
    pub spec: &'a Spec,
    pub plan: &'a Plan,
    pub events: &'a Events,
    pub volume: Volume<'a>,
    pub batches: Batches<'a>,
}
