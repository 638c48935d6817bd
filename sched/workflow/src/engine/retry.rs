//! `retryStrategy`: a Retry node with one child per attempt.

use super::variables::Scope;
use super::{Outcome, Pass};
use crate::record::{Node, Phase};
use crate::spec::{RetryPolicy, RetryStrategy, Template};
use crate::time::Millis;

enum Decision {
    At(Millis),
    GiveUp(Option<String>),
}

impl<'a> Pass<'a> {
    pub(super) fn retry_strategy<'t>(&self, template: &'t Template) -> Option<&'t RetryStrategy>
    where
        'a: 't,
    {
        template.retry_strategy.as_ref().or(self.program.spec.retry_strategy.as_ref())
    }

    pub(super) fn advance_retry(&mut self, node: &mut Node, template: &Template) -> Outcome {
        let strategy = self.retry_strategy(template).ok_or("the template has no retryStrategy")?;
        let number = *node.current.get_or_insert(0);
        let path = format!("{}({number})", node.path);
        let Some(attempt) = self.node(&path) else { return self.start_attempt(node, strategy, path, number) };
        let attempt = self.advance(attempt);
        node.ip = attempt.ip.clone();
        if !attempt.phase.is_finished() || self.is_full() {
            return Ok(());
        }
        match self.decide(node, &attempt, strategy)? {
            Decision::At(at) if self.is_due(at) => (node.current, node.message) = (Some(number + 1), None),
            Decision::At(at) => {
                node.message =
                    Some(format!("Backoff for {} seconds", (at - attempt.finished.unwrap_or(at)) / 1000));
            }
            Decision::GiveUp(why) => {
                node.outputs = attempt.outputs.clone();
                node.host = attempt.host.clone();
                self.end(node, attempt.phase, why);
            }
        }
        Ok(())
    }

    fn start_attempt(&mut self, node: &Node, strategy: &RetryStrategy, path: String, number: u32) -> Outcome {
        let mut attempt =
            self.child(node, path, node.display.as_ref().map(|display| format!("{display}({number})")));
        (attempt.template, attempt.wants_result, attempt.attempt) =
            (node.template.clone(), node.wants_result, Some(number));
        if number > 0 {
            attempt.deadline = self.last_moment(node, strategy)?.into_iter().chain(node.deadline).min();
        }
        self.call(attempt, Ok(node.inputs.clone()));
        Ok(())
    }

    /// The end of `backoff.maxDuration`, which counts from the first attempt.
    fn last_moment(&self, node: &Node, strategy: &RetryStrategy) -> Outcome<Option<Millis>> {
        let started = self.node(&format!("{}(0)", node.path)).map_or(node.started, |first| first.started);
        Ok(self
            .env(Scope::of(node))
            .duration(strategy.backoff.max_duration.as_deref())?
            .map(|span| started + span))
    }

    fn decide(&mut self, node: &Node, attempt: &Node, strategy: &RetryStrategy) -> Outcome<Decision> {
        let default =
            if strategy.expression.is_some() { RetryPolicy::Always } else { RetryPolicy::OnFailure };
        let applies = match strategy.retry_policy.unwrap_or(default) {
            RetryPolicy::Always => attempt.phase.is_failure(),
            RetryPolicy::OnFailure => attempt.phase == Phase::Failed,
            RetryPolicy::OnError => attempt.phase == Phase::Error,
        };
        if !applies {
            return Ok(Decision::GiveUp(attempt.message.clone()));
        }
        if let Some(why) = self.halt(node) {
            return Ok(Decision::GiveUp(Some(why)));
        }
        let give_up = |why: &str| Ok(Decision::GiveUp(Some(why.into())));
        let (env, retries) = (self.env(Scope::of(node)), node.current.unwrap_or(0));
        if env
            .integer("retryStrategy.limit", strategy.limit.as_deref())?
            .is_some_and(|limit: u32| retries >= limit)
        {
            return give_up("No more retries left");
        }
        if let Some(expression) = &strategy.expression
            && !env.test(expression)?
        {
            return give_up("retryStrategy.expression evaluated to false");
        }
        let backoff = &strategy.backoff;
        let factor: i64 = env.integer("backoff.factor", backoff.factor.as_deref())?.unwrap_or(1);
        let wait = env
            .duration(backoff.duration.as_deref())?
            .unwrap_or(0)
            .saturating_mul(factor.max(1).saturating_pow(retries));
        let wait = wait.min(env.duration(backoff.cap.as_deref())?.unwrap_or(wait));
        let at = attempt.finished.unwrap_or(self.now).saturating_add(wait);
        match self.last_moment(node, strategy)? {
            Some(last) if self.now >= last => give_up("Max duration limit exceeded"),
            Some(last) if at >= last => give_up("Backoff would exceed max duration limit"),
            _ => Ok(Decision::At(at)),
        }
    }
}
