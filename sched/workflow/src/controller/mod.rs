//! The controllers that a leader runs for Argo's kinds.

mod cron;
mod pods;
mod workflow;

use crate::ApiRules;
use gaggle_sched::controller::Controller;
use std::sync::Arc;

/// The controllers for Workflows, the cleanup of their pods, and CronWorkflows.
pub fn controllers(rules: Arc<dyn ApiRules>) -> Vec<Box<dyn Controller>> {
    vec![
        Box::new(workflow::WorkflowController { rules }),
        Box::new(pods::PodCleaner),
        Box::new(cron::CronController),
    ]
}
