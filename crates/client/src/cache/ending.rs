//! Decides how the end of a call counts, and tells the program's hook. For example, a timeout is no
//! failure if the time that the call has lost in this process explains it.

use std::time::Duration;

use super::CachedCircuit;
use super::admitted_call::{CallKey, HeldPermit};
use super::counters::Counter;
use super::outcomes::Outcomes;
use super::slow_calls::EndedCall;
use crate::hooks::CallOutcome;
use crate::outcome::class;
use crate::outcome::failure::Failure;

/// What the holder of a permit says about its call.
#[derive(Debug)]
pub(crate) enum Ending {
    Success,
    Failure(Failure),
    Ignored,
    /// Nothing.
    Dropped,
}

impl CachedCircuit {
    /// Records the outcome of the call with this key. The key is not valid afterwards.
    #[cold]
    pub(crate) fn end(&self, key: CallKey, ending: Ending) {
        let call = self.take_call(key);
        let duration = call.timing.elapsed().unwrap_or_default();
        let outcome = match ending {
            Ending::Success => {
                self.success(call);
                CallOutcome::Success
            }
            Ending::Failure(failure) => self.failure(call, self.client.reported(&self.name, failure)),
            Ending::Ignored => {
                self.ignored(call);
                CallOutcome::Ignored
            }
            Ending::Dropped => self.dropped(call),
        };
        self.client.hooks.on_call(&self.name, outcome, duration);
    }

    /// The caller holds no lock.
    pub(crate) fn count_rejection(&self) {
        self.counters.add(Counter::Rejected);
        self.client
            .hooks
            .on_call(&self.name, CallOutcome::Rejected, Duration::ZERO);
    }

    /// Records a failure, unless the time that the call has lost explains it.
    pub(super) fn record_failure(&self, mut ended: EndedCall, failure: Outcomes) -> CallOutcome {
        let lost = self.lost_time(&ended.call.timing);
        let is_timeout = failure.may_be_timeout || failure.class == Some(class::TIMEOUT);
        if (is_timeout && lost.explains_timeout) || (lost.was_suspended && ended.call.permit.is_probe()) {
            self.record_ignored(ended);
            return CallOutcome::Ignored;
        }
        if lost.was_suspended {
            ended.call.permit = HeldPermit::TotalsOnly;
        }
        let rule = self.details.load().rules.class(failure.class.as_ref());
        self.record_result(ended, failure);
        if rule.is_some_and(|rule| rule.ignored) {
            CallOutcome::Ignored
        } else {
            CallOutcome::Failure
        }
    }
}
