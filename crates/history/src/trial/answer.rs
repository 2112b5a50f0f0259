//! Builds the answer of a trial. It collects the times at which the tried policy certainly or
//! possibly opens the circuit, and compares them with the openings that really happened.

use brama_core::ClusterTime;
use brama_core::event::{Cause, DecidingRule};
use brama_proto::v1;

use super::bounds::Bounds;
use super::{NEVER, ms, ms_of};
use crate::time::MINUTE_MS;

/// Openings in an answer. A circuit that opens more often is not worth a longer list.
const MAX_OPENINGS: usize = 2000;
/// Openings within this time are the same, in milliseconds.
pub(super) const SAME_MS: u64 = MINUTE_MS;

/// What a policy does at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It opens the circuit.
    Opens,
    /// The history does not say enough to decide it.
    MayOpen,
    /// The circuit opened at that time, and with this policy it stays closed.
    StaysClosed,
}

/// An opening by the tried policy, or one that it avoids.
#[derive(Clone, Debug, PartialEq)]
pub struct Opening {
    /// What the policy does.
    pub verdict: Verdict,
    /// When the tried circuit opens. At most a minute off.
    pub at: ClusterTime,
    /// [`Verdict::MayOpen`]: it may open from `at` up to this time. Otherwise the same as `at`.
    pub until: ClusterTime,
    /// When it half-opens. `None`: only by hand.
    pub expires_at: Option<ClusterTime>,
    /// Why it opens.
    pub cause: v1::Cause,
    /// [`Verdict::Opens`]: the rule that opens it, if a rule does.
    pub rule: Option<v1::DecidingRule>,
    /// Whether the circuit really opened at that time.
    pub recorded: bool,
}

/// The result of a trial.
#[derive(Clone, Debug, PartialEq)]
pub struct Answer {
    /// In their order. The circuit does not open more than a minute away from them.
    pub openings: Vec<Opening>,
    /// The trial reached a limit, and says nothing from this time on.
    pub cut_at: Option<ClusterTime>,
    /// How often the circuit really opened in the whole period.
    pub recorded_openings: u64,
}

/// What a trial has found so far. Times are in milliseconds.
pub(super) struct Findings {
    period: Bounds,
    certain: Vec<Opening>,
    /// When the circuit may open, and until when it may be open then. In their order.
    possible: Vec<(Bounds, u64)>,
}

impl Findings {
    pub(super) fn new(period: Bounds) -> Self {
        Self {
            period,
            certain: Vec::new(),
            possible: Vec::new(),
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.certain.len().max(self.possible.len()) > MAX_OPENINGS
    }

    pub(super) fn may_open(&mut self, time: Bounds, open_until: u64) {
        match self.possible.last_mut() {
            Some((last, until)) if time.lo <= last.hi + SAME_MS => {
                (*last, *until) = (last.or(time), open_until.max(*until))
            }
            _ => self.possible.push((time, open_until)),
        }
    }

    /// The circuit certainly opens within this time.
    pub(super) fn opens(
        &mut self,
        time: Bounds,
        open_until: u64,
        (cause, rule): &(Cause, Option<DecidingRule>),
    ) {
        self.may_open(time, open_until);
        let at = time.hi.min(time.lo + SAME_MS);
        if time.hi <= at + SAME_MS && (self.period.lo..=self.period.hi).contains(&at) {
            self.certain.push(Opening {
                cause: (*cause).into(),
                rule: rule.as_ref().map(Into::into),
                ..opening(Verdict::Opens, Bounds::exact(at), open_until.max(at))
            });
        }
    }

    /// A command has ended every opening.
    pub(super) fn closed(&mut self, at: u64) {
        self.possible
            .iter_mut()
            .for_each(|(_, until)| *until = at.min(*until));
    }

    /// From `in_force_since` on, the recorded openings are those of the policy.
    pub(super) fn answer(self, events: &[v1::Event], in_force_since: u64, cut_at: Option<u64>) -> Answer {
        let is_opening = |event: &&v1::Event| {
            matches!(
                event.r#type(),
                v1::EventType::CircuitOpened | v1::EventType::ShadowOpened
            ) && (self.period.lo..=self.period.hi).contains(&ms_of(event.time))
        };
        let recorded: Vec<_> = events.iter().filter(is_opening).collect();
        let mut openings = self.undecided();
        let mut possible = self.possible.iter().peekable();
        let mut doubted_until = 0;
        let of_recorded = recorded.iter().filter_map(|event| {
            let at = ms_of(event.time);
            while let Some((time, open_until)) = possible.next_if(|(time, _)| time.lo <= at + SAME_MS) {
                doubted_until = (time.hi + SAME_MS).max(*open_until).max(doubted_until);
            }
            let found = if at >= in_force_since {
                Opening {
                    rule: event.rule.clone(),
                    ..opening(Verdict::Opens, Bounds::exact(at), ms_of(event.expires_at))
                }
            } else {
                (at > doubted_until).then(|| opening(Verdict::StaysClosed, Bounds::exact(at), NEVER))?
            };
            Some(Opening {
                cause: event.cause(),
                ..found
            })
        });
        openings.extend(of_recorded.take(MAX_OPENINGS + 1));
        openings.extend(self.certain);
        openings.sort_by_key(|opening| opening.at);
        let cut_at = cut_at.map(|at| time(at.max(self.period.lo)));
        let cut_at = cut_at
            .into_iter()
            .chain(openings.get(MAX_OPENINGS).map(|first| first.at))
            .min();
        openings.retain(|opening| cut_at.is_none_or(|cut| opening.at < cut));
        for opening in &mut openings {
            let next = recorded.partition_point(|event| ms_of(event.time) + SAME_MS < ms(opening.at));
            opening.recorded = recorded
                .get(next)
                .is_some_and(|event| ms_of(event.time) <= ms(opening.until) + SAME_MS);
        }
        Answer {
            openings,
            cut_at,
            recorded_openings: recorded.len() as u64,
        }
    }

    /// The times of possible openings that are not near a certain one.
    fn undecided(&self) -> Vec<Opening> {
        let mut certain: Vec<u64> = self.certain.iter().map(|opening| ms(opening.at)).collect();
        certain.sort_unstable();
        let mut found = Vec::new();
        for (time, open_until) in &self.possible {
            let Some(mut rest) = time.and(self.period) else {
                continue;
            };
            let first = certain.partition_point(|at| at + SAME_MS < rest.lo);
            for at in certain[first..].iter().chain(&[NEVER]) {
                if rest.lo > rest.hi {
                    break;
                }
                let before = rest.and(Bounds::new(0, at.saturating_sub(SAME_MS + 1)));
                found.extend(before.map(|time| opening(Verdict::MayOpen, time, *open_until)));
                rest.lo = at.saturating_add(SAME_MS + 1);
            }
        }
        found
    }
}

fn opening(verdict: Verdict, at: Bounds, open_until: u64) -> Opening {
    Opening {
        verdict,
        at: time(at.lo),
        until: time(at.hi),
        expires_at: (open_until != NEVER).then(|| time(open_until)),
        cause: v1::Cause::Threshold,
        rule: None,
        recorded: false,
    }
}

fn time(ms: u64) -> ClusterTime {
    ClusterTime::ZERO.plus_ms(ms)
}
