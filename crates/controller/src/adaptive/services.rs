//! Measures the usual calls of each service, to tell who has caused an overload.

use brama_core::ClusterTime;
use brama_core::types::ids::Name;

use super::seconds;
use super::traffic::USUAL_TIME;

/// The most services that one circuit measures. A further one replaces the smallest.
const MAX_SERVICES: usize = 16;
/// The seconds of traffic that show what is usual.
const MIN_TIME: f64 = 3.0;

/// The calls of each service in the times without a sign of load. They decay exponentially.
#[derive(Debug, Default)]
pub(super) struct UsualCalls {
    services: Vec<(Name, f64)>,
    time: f64,
    counted_at: Option<ClusterTime>,
}

impl UsualCalls {
    /// Counts the calls of a report. `is_usual`: whether the dependency shows no sign of load.
    pub(super) fn count(&mut self, service: &str, calls: f64, is_usual: bool, at: ClusterTime) {
        let Some(last) = self.counted_at.replace(at).filter(|_| is_usual) else {
            return;
        };
        let gap = seconds(last, at).min(USUAL_TIME);
        let kept = (-gap / USUAL_TIME).exp();
        self.time = kept * self.time + gap;
        self.services.iter_mut().for_each(|(_, sum)| *sum *= kept);
        if let Some((_, sum)) = self.services.iter_mut().find(|(name, _)| name == service) {
            *sum += calls;
        } else if self.services.len() < MAX_SERVICES {
            self.services.reserve_exact(1);
            self.services.push((service.into(), calls));
        } else if let Some(least) = self.services.iter_mut().min_by(|a, b| a.1.total_cmp(&b.1)) {
            *least = (service.into(), calls);
        }
    }

    /// The usual calls a second of the chosen services. `None`: nothing is known to be usual.
    pub(super) fn rate(&self, is_chosen: impl Fn(&str) -> bool) -> Option<f64> {
        let chosen = self.services.iter().filter(|(name, _)| is_chosen(name));
        (self.time >= MIN_TIME).then(|| chosen.map(|(_, calls)| calls).sum::<f64>() / self.time)
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.services.capacity() * size_of::<(Name, f64)>()
    }
}
