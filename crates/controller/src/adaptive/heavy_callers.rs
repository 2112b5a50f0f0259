//! Finds the heavy callers: clients that would take most of a limit away from the others.
//!
//! Dividing the limit equally among services would not work, because a job with 2 workers would get
//! as much as a large service. So only a large group of clients counts as heavy callers, and only
//! if it causes the overload in one of two ways:
//!
//! - A service *surges* if it has most of the clients, and its demand is higher than that of all
//!   others and several times its usual rate.
//! - *Greedy* clients ask for many times what the dependency serves, for example because they retry
//!   each rejected call at once. The *quiet* clients of their services keep the normal limit.
//!
//! In both cases, a service is deprioritized only if its demand alone exceeds the limit. Below
//! that, a rising demand could just be the start of a busy day.

use std::collections::BTreeMap;

use brama_core::status::division::{MAX_SPARED_CLIENTS, MAX_YIELDING_SERVICES, Yielding};

use super::services::UsualCalls;
use crate::tuning::OUTLIER;

/// A service surges from this multiple of its usual rate on. A busy hour is no surge.
const SURGE_FACTOR: f64 = 3.0;
/// Calls come at random times, and the limit varies too. So a surge must exceed the limit by this
/// many standard deviations of the calls of a second.
const CHANCE_DEVIATIONS: f64 = 2.5;
/// A surging service leaves the others at most this multiple of their usual rate. It does not yield
/// if that rate is this multiple of the limit.
const OTHERS_GROWTH: f64 = 2.0;
/// The fewest calls a second of a greedy client. Lower rates differ much by chance.
const MIN_GREEDY_RATE: f64 = 5.0;
/// The fewest greedy clients that count as heavy callers although they are not most of the clients.
const MIN_HEAVY_CALLERS: f64 = 8.0;
/// A client is quiet if a greedy one asks for this many times as much.
const QUIET_FACTOR: f64 = 2.5;
/// The peak of a quiet client is at most this part of the rate of a greedy one.
const QUIET_PEAK: f64 = 0.8;
/// Among greedy clients, a quiet one also asks for at most this part of the limit, or for
/// [`MODEST_RATE`] calls a second. Otherwise it can be one with fewer rejected threads.
const MODEST_PART: f64 = 0.125;
const MODEST_RATE: f64 = 8.0;
/// Clients are spared only while the demand of nearly all is known.
const MAX_SPARING_WEIGHT: f64 = 1.25;

/// A client that asks for calls.
#[derive(Clone, Copy)]
pub(super) struct Caller<'a> {
    pub(super) session: u128,
    /// `None`: it has stated none, so it cannot get a limit of its own.
    pub(super) service: Option<&'a str>,
    /// The calls a second that it wants to make.
    pub(super) rate: f64,
    /// The highest recent value of that.
    pub(super) peak: f64,
    /// Whether its rate shows how it reacts to rejections.
    pub(super) is_tested: bool,
    /// Whether it has stopped to call. Its rate is then a guess.
    pub(super) is_silent: bool,
}

/// The clients that yield for crowding.
pub(super) struct HeavyCallers<'a> {
    /// In ascending order.
    pub(super) services: Vec<&'a str>,
    /// In ascending order.
    pub(super) spared: Vec<u128>,
    /// The part of the limit that the usual calls leave to them. 0: they are greedy, or nothing is
    /// known to be usual.
    pub(super) usual_part: f64,
    /// Whether they have not yielded so far.
    pub(super) is_new: bool,
}

/// What the search for heavy callers reads.
pub(super) struct Search<'a, 'b> {
    /// The clients, the busiest first.
    pub(super) callers: &'b [Caller<'a>],
    /// The clients of the fleet for which each of them stands.
    pub(super) weight: f64,
    /// The calls a second that the limit admits.
    pub(super) rate: f64,
    pub(super) usual: &'b UsualCalls,
    /// The heavy callers of the applied decision.
    pub(super) last: Option<&'b Yielding>,
}

impl HeavyCallers<'_> {
    pub(super) fn has(&self, caller: &Caller) -> bool {
        (caller.service).is_some_and(|name| self.services.binary_search(&name).is_ok())
            && self.spared.binary_search(&caller.session).is_err()
    }
}

impl<'a> Search<'a, '_> {
    /// `None`: nobody crowds out the others.
    pub(super) fn heavy_callers(&self) -> Option<HeavyCallers<'a>> {
        let leaves_others = |heavy: &HeavyCallers| {
            (1..=MAX_YIELDING_SERVICES).contains(&heavy.services.len())
                && !self.callers.iter().all(|caller| heavy.has(caller))
        };
        let heard: Vec<_> = self
            .callers
            .iter()
            .copied()
            .filter(|caller| !caller.is_silent)
            .collect();
        let greedy = Search {
            callers: &heard,
            ..*self
        }
        .greedy();
        (greedy.filter(leaves_others)).or_else(|| self.surging().filter(leaves_others))
    }

    /// Whether the applied decision lets this service yield.
    fn yields(&self, service: &str) -> bool {
        (self.last).is_some_and(|last| last.services.iter().any(|other| other == service))
    }

    /// The rates of the clients of each service, the highest first.
    fn rates(&self) -> BTreeMap<&'a str, Vec<f64>> {
        let mut rates = BTreeMap::<_, Vec<f64>>::new();
        for caller in self.callers {
            if let Some(name) = caller.service {
                rates.entry(name).or_default().push(caller.rate);
            }
        }
        rates
    }

    fn greedy(&self) -> Option<HeavyCallers<'a>> {
        // With a client for each admitted call a second, a common limit starves the quiet ones,
        // however many those are.
        let rank = (self.callers.len() / 2).min((self.rate.max(MIN_HEAVY_CALLERS) / self.weight) as usize);
        let typical = self.callers.get(rank)?.rate;
        let quiet = typical / QUIET_FACTOR;
        let busy = self.callers.iter().map(|caller| caller.rate);
        let asked: f64 = busy.filter(|rate| *rate > quiet).sum();
        let has_gap = self.last.is_some() || OUTLIER * self.callers.last()?.rate < typical;
        if typical < MIN_GREEDY_RATE || self.weight * asked < OUTLIER * self.rate || !has_gap {
            return None;
        }
        let rates = self.rates();
        let is_mostly_greedy = |name: &str| {
            (rates.get(name)).is_some_and(|rates| rates[rates.len() / 2] >= QUIET_PEAK * typical)
        };
        // One of a few quiet clients can seem busy by chance, but not as busy as the heavy callers.
        let greedy = (rates.iter())
            .filter(|(name, rates)| rates[0] >= typical || is_mostly_greedy(name))
            .filter(|(name, rates)| self.weight * rates.iter().sum::<f64>() > self.rate || self.yields(name));
        let mut heavy = HeavyCallers {
            services: greedy.map(|(name, _)| *name).collect(),
            spared: Vec::new(),
            usual_part: 0.0,
            is_new: self.last.is_none(),
        };
        let modest = (MODEST_PART * self.rate).max(MODEST_RATE);
        let is_quiet = |caller: &&Caller| {
            let was_spared = (self.last).is_some_and(|last| last.spared.contains(&caller.session));
            // A greedy client seems quiet while its calls pass, so among such it needs rejections.
            let is_proven =
                caller.peak <= modest && (was_spared || (caller.is_tested && caller.rate <= quiet));
            caller.peak <= QUIET_PEAK * typical
                && (is_proven || !caller.service.is_some_and(is_mostly_greedy))
        };
        let members = self.callers.iter().filter(|caller| heavy.has(caller));
        let mut spared: Vec<_> = members.filter(is_quiet).map(|caller| caller.session).collect();
        spared.sort_unstable();
        // Without a whole list, one looping replica would make all others of its service yield.
        match self.weight < MAX_SPARING_WEIGHT && spared.len() <= MAX_SPARED_CLIENTS {
            true => heavy.spared = spared,
            false => heavy.services.retain(|name| is_mostly_greedy(name)),
        }
        Some(heavy)
    }

    fn surging(&self) -> Option<HeavyCallers<'a>> {
        let (name, own) = (self.rates().into_iter()).find(|(_, own)| 2 * own.len() > self.callers.len())?;
        let asked = self.weight * own.iter().sum::<f64>();
        let of_all = self.weight * self.callers.iter().map(|caller| caller.rate).sum::<f64>();
        let usual = self.usual.rate(|other| other == name);
        let surges = asked > self.rate + CHANCE_DEVIATIONS * self.rate.sqrt()
            && 2.0 * asked > of_all
            && usual.is_some_and(|usual| asked > SURGE_FACTOR * usual);
        // A job that obeys the time to retry asks for little more than it gets.
        let yields = self.yields(name);
        // The others can be a job that is owed nothing: a new one, or one that is too large itself.
        let part = |(own, others): (f64, f64)| {
            if others > OTHERS_GROWTH * self.rate {
                return 1.0;
            }
            let of_calls = own / (own + others).max(f64::MIN_POSITIVE);
            of_calls.max(1.0 - OTHERS_GROWTH * others / self.rate)
        };
        let usual = usual.zip(self.usual.rate(|other| other != name));
        (surges || yields).then(|| HeavyCallers {
            services: vec![name],
            spared: Vec::new(),
            usual_part: usual.map_or(0.0, part),
            is_new: !yields,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The yielding services and the number of spared clients, under a limit of 80 calls a second.
    /// `groups`: a service, a number of its clients, and the calls a second of each.
    fn heavy_callers_of(
        groups: &[(&'static str, usize, f64)],
        weight: f64,
    ) -> Option<(Vec<&'static str>, usize)> {
        let clients = (groups.iter()).flat_map(|&(name, clients, rate)| vec![(name, rate); clients]);
        let caller = |(session, (name, rate))| Caller {
            session,
            service: Some(name),
            rate,
            peak: rate,
            is_tested: false,
            is_silent: false,
        };
        let search = Search {
            callers: &(0..).zip(clients).map(caller).collect::<Vec<_>>(),
            weight,
            rate: 80.0,
            usual: &UsualCalls::default(),
            last: None,
        };
        search
            .heavy_callers()
            .map(|heavy| (heavy.services, heavy.spared.len()))
    }

    #[test]
    fn one_looping_replica_does_not_make_the_others_of_its_service_yield() {
        let groups = [
            ("shop", 1, 200.0),
            ("job", 40, 100.0),
            ("shop", 9, 3.0),
            ("mail", 1, 1.0),
        ];
        assert_eq!(heavy_callers_of(&groups, 1.0), Some((vec!["job", "shop"], 9)));
        assert_eq!(heavy_callers_of(&groups, 2.0), Some((vec!["job"], 0)));
    }

    #[test]
    fn few_greedy_clients_and_equal_ones_are_not_heavy_callers() {
        assert_eq!(
            heavy_callers_of(&[("job", 2, 2000.0), ("shop", 10, 3.0)], 1.0),
            None
        );
        assert_eq!(
            heavy_callers_of(&[("job", 40, 50.0), ("shop", 10, 40.0)], 1.0),
            None
        );
    }

    #[test]
    fn very_many_greedy_clients_are_heavy_callers_beside_still_more_quiet_ones() {
        let groups = [("job", 100, 50.0), ("shop", 150, 0.2)];
        assert_eq!(heavy_callers_of(&groups, 1.0), Some((vec!["job"], 0)));
    }
}
