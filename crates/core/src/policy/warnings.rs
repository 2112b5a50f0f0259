//! Finds rules that can never be met. Such a policy is valid: its options can come from different
//! places, and change one after the other.

use super::classes::looks_like_pattern;
use super::relevance::{failure_matters, has_rate_rules};
use super::{EffectivePolicy, PolicyOption, Window, built_in};

impl EffectivePolicy {
    /// A sentence for each rule that can never be met as it is written. The texts can change.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        let has_rates = has_rate_rules(self);
        if let Window::Calls(calls) = self.window {
            let (count, minimum, reporters) = (
                self.failure_count_threshold,
                self.minimum_calls,
                self.min_reporters,
            );
            if count > calls {
                warnings.push(format!(
                    "failure_count_threshold {count} is never reached in a window of {calls} calls"
                ));
            }
            if reporters > calls && (has_rates || count > 0) {
                warnings.push(format!(
                    "min_reporters {reporters} is never reached in a window of {calls} calls"
                ));
            }
            let is_set = minimum != built_in::MINIMUM_CALLS || self.own.contains(&PolicyOption::MinimumCalls);
            if minimum > calls && has_rates && is_set {
                warnings.push(format!("minimum_calls {minimum} is never reached in a window of {calls} calls: rates decide when it is full"));
            }
        }
        if self.slow_call_duration_ms == 0 {
            if self.slow_call_rate_threshold < built_in::SLOW_CALL_RATE_THRESHOLD
                || self.own.contains(&PolicyOption::SlowCallRateThreshold)
            {
                warnings
                    .push("slow_call_rate_threshold is never reached without slow_call_duration".to_owned());
            }
            if self.slow_as_failure {
                warnings
                    .push("slow_as_failure needs slow_call_duration: without it, no call is slow".to_owned());
            }
        }
        for class in self.classes.keys().filter(|class| looks_like_pattern(class)) {
            warnings.push(format!(
                "the class {:?} matches only failures with exactly this name: the only ranges are 4xx and 5xx",
                class.as_str()
            ));
        }
        // A profile or the cluster can name them for those of its circuits that are adaptive.
        let names_services = self.own.contains(&PolicyOption::BackgroundServices);
        if names_services && !self.background_services.is_empty() && !self.adaptive {
            warnings.push(
                "background_services needs adaptive: without it, there is no limit to divide".to_owned(),
            );
        }
        if !failure_matters(self) && !has_rates && !self.adaptive {
            warnings.push(
                "max_attempts is off and no other rule is set: failures never open the circuit".to_owned(),
            );
        }
        warnings
    }
}
