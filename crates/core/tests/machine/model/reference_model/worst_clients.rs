//! How the reference model computes a rate without the worst clients: from each call in the window
//! and its reporter.
//!
//! The machine keeps 16 parts of the calls of a client, and not the order within a part. That is
//! exact for a window of time. For a window of calls, it is exact while the order of all calls is
//! known and no client has more than 16 of them. See [`ReferenceModel::is_beyond_bounds`].
//!
//! [`ReferenceModel::is_beyond_bounds`]: super::ReferenceModel::is_beyond_bounds

use brama_core::event::{DecidingRule, RuleKind};
use brama_core::policy::{EffectivePolicy, Window};

use super::Circuit;

impl Circuit {
    /// `None`: the rate is reached without the worst clients. Otherwise those of them that must
    /// stop.
    pub(super) fn sick_clients(&self, rule: &DecidingRule, policy: &EffectivePolicy) -> Option<Vec<u128>> {
        // For each call: its client, and whether the rule counts it.
        let mut calls = Vec::new();
        for item in self.in_window(None) {
            let counted = match rule.kind {
                RuleKind::SlowCallRate => item.sample.slow,
                _ if policy.slow_as_failure => item.sample.failures + item.sample.slow,
                _ => item.sample.failures,
            };
            calls.extend((0..item.sample.calls).map(|n| (item.client, n < counted)));
        }
        // The client, its calls, and its bad calls. Of equal clients, the first to report is worse.
        let mut clients: Vec<(u128, usize, usize)> = Vec::new();
        let with_calls = self.items.iter().filter(|item| item.sample.calls > 0);
        for client in with_calls.filter_map(|item| item.client) {
            if clients.iter().all(|(known, ..)| *known != client) {
                let own = calls.iter().filter(|(of, _)| *of == Some(client));
                clients.push((client, own.clone().count(), own.filter(|(_, bad)| *bad).count()));
            }
        }
        let excess = |(_, calls, bad): &(u128, usize, usize)| *bad as f64 - rule.threshold * *calls as f64;
        clients.retain(|client| client.2 > 0 && excess(client) >= 0.0);
        clients.sort_by(|a, b| (excess(b), b.1).partial_cmp(&(excess(a), a.1)).unwrap());
        clients.truncate(policy.min_reporters as usize - 1);

        calls.retain(|(of, _)| clients.iter().all(|(worst, ..)| Some(*worst) != *of));
        let needed = match policy.window {
            Window::Calls(n) => policy.minimum_calls.min(n.div_ceil(policy.min_reporters + 1)),
            Window::Ms(_) => policy.minimum_calls,
        } as usize;
        let bad = calls.iter().filter(|(_, bad)| *bad).count();
        if calls.len() >= needed && bad as f64 / calls.len() as f64 >= rule.threshold {
            return None;
        }
        clients.retain(|(_, calls, bad)| *calls >= needed && 2 * bad > *calls);
        let mut sick: Vec<_> = clients.into_iter().map(|(client, ..)| client).collect();
        sick.sort_unstable();
        Some(sick)
    }
}
