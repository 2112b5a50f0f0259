//! Divides a rate limit among services of different priority.
//!
//! The clients form up to three *sides*: background services, [heavy
//! callers](super::heavy_callers), and all others. The others take what they need first, then the
//! heavy callers, and then the background services. A deprioritized side keeps a minimum rate, its
//! *floor*, so it is never starved. The floor never exceeds what that side would get under an equal
//! limit, so the others never lose by the division.

use std::collections::BTreeMap;

use brama_core::Machine;
use brama_core::status::division::{Division, Portion, YieldCause, Yielding};
use brama_core::status::shedding::{ALL_CALLS, RunningLimit};

use super::demand::Demand;
use super::heavy_callers::{Caller, Search};
use super::limit::Limit;
use super::numbers::RETRY_TIME;
use super::services::UsualCalls;
use super::{Fleet, seconds};
use crate::evaluation::Evaluation;
use crate::table::client::Client;

/// The floor of heavy callers is this part of the rate, or what the usual calls leave if that is
/// more.
const HEAVY_CALLERS_FLOOR: f64 = 0.5;
/// The floor of the background services, as a part of the rate.
const BACKGROUND_FLOOR: f64 = 0.1;
/// That floor is at most this part of what the common limit would give them, so that a small job
/// yields too.
const BACKGROUND_OF_COMMON: f64 = 0.25;
/// A side that gets all its calls has a limit for this multiple of them. Calls come at random
/// times, so a limit at their mean rate would reject a fifth.
const HEADROOM: f64 = 3.5;
/// The headroom ends gradually, until a side asks for this multiple of what is left for it. Its
/// measured demand varies by as much.
const HEADROOM_ENDS: f64 = 1.25;
/// A limit with headroom admits this part of the multiplied calls. With all, it would be no limit
/// for a client that becomes greedy.
const ADMITTED_OF_HEADROOM: f64 = 0.9;
/// The calls a second of the others from which those alone show soon that a queue has drained.
const MIN_PROBING_RATE: f64 = 2.0;

/// The clients that yield for one cause.
struct Side<'a> {
    cause: YieldCause,
    services: Vec<&'a str>,
    spared: Vec<u128>,
    demand: Demand,
    /// In calls a second.
    floor: f64,
}

/// The division of a limit. `None`: nobody yields.
pub(super) fn divide(
    limit: &Limit,
    usual: &UsualCalls,
    fleet: &Fleet,
    evaluation: &Evaluation,
    machine: &Machine,
) -> Option<Division> {
    let (demand, rate) = (fleet.demand, limit.admitted_rate());
    let applied = (evaluation.circuit.shed).and_then(|(shed, _)| shed.division.as_deref());
    let mut callers = callers(demand, applied, evaluation, machine);
    let demand_of = |callers: &[Caller]| demand.of_some(callers.iter().map(|caller| caller.rate));
    let mut sides = Vec::new();

    let named = &evaluation.circuit.policy.background_services;
    let is_named = |caller: &Caller| caller.service.is_some_and(|name| named.contains(name));
    let (members, rest): (Vec<_>, Vec<_>) = callers.iter().copied().partition(is_named);
    if !members.is_empty() && !rest.is_empty() {
        let mut services: Vec<_> = members.iter().filter_map(|caller| caller.service).collect();
        services.sort_unstable();
        services.dedup();
        let own = demand_of(&members);
        sides.push(Side {
            cause: YieldCause::Background,
            services,
            spared: Vec::new(),
            floor: (BACKGROUND_FLOOR * rate).min(BACKGROUND_OF_COMMON * demand.fair_part(&own, rate)),
            demand: own,
        });
        callers = rest;
    }

    let mut last = applied.into_iter().flat_map(|division| &division.yielding);
    let search = Search {
        callers: &callers,
        weight: demand.weight,
        rate: limit.rate,
        usual,
        last: last.find(|side| side.cause == YieldCause::Crowding),
    };
    if let Some(heavy) = search.heavy_callers() {
        let (members, rest): (Vec<_>, Vec<_>) = callers.iter().partition(|caller| heavy.has(caller));
        let own = demand_of(&members);
        let common = demand.fair_part(&own, rate);
        // A service crowds out nobody with its usual part.
        if !heavy.is_new || heavy.usual_part * rate < common {
            sides.push(Side {
                cause: YieldCause::Crowding,
                services: heavy.services,
                spared: heavy.spared,
                floor: (HEAVY_CALLERS_FLOOR.max(heavy.usual_part) * rate).min(common),
                demand: own,
            });
            callers = rest;
        }
    }
    if sides.is_empty() {
        return None;
    }

    let mut left = rate - sides.iter().map(|side| side.floor).sum::<f64>();
    let mut take = |demand: &Demand, floor: f64| {
        let available = left + floor;
        left = (available - demand.total).max(0.0);
        available
    };
    let demand = &demand_of(&callers);
    let mut others = with_headroom(limit, take(demand, 0.0), &Fleet { demand, ..*fleet })?;
    // Beside a job of few workers, the common limit has more headroom.
    others.limit = looser(others.limit, limit.admitted(fleet).limit);
    let others_show_relief = demand.total >= MIN_PROBING_RATE;
    let yielding = sides.into_iter().rev().map(|side| {
        let available = take(&side.demand, side.floor);
        let demand = &side.demand.yielding(available, limit.is_for_queue());
        let mut portion = portion(limit, available, &Fleet { demand, ..*fleet })?;
        // The demand of a job jumps when its calls are first rejected, so any share is too high.
        if limit.is_draining() && others_show_relief {
            portion.limit.share = demand.admit_none().share;
        }
        Some(Yielding {
            cause: side.cause,
            services: side.services.into_iter().map(Into::into).collect(),
            spared: side.spared,
            portion,
        })
    });
    Some(Division {
        yielding: yielding.collect::<Option<_>>()?,
        others,
    })
}

/// The clients that ask for calls, the busiest first. They include the silent ones that yield under
/// the `applied` division, because those can be waiting for the time to retry.
fn callers<'a>(
    demand: &Demand,
    applied: Option<&Division>,
    evaluation: &Evaluation,
    machine: &'a Machine,
) -> Vec<Caller<'a>> {
    let rates: BTreeMap<_, _> = demand.rates.iter().copied().collect();
    let caller = |(session, client): (u128, &Client)| {
        let (service, rate) = (machine.service_of(session), rates.get(&session).copied());
        let waits = || {
            let yields = applied?.side_of(service?, &[session]) < applied?.yielding.len();
            (yields && seconds(client.reported_at, evaluation.now) < RETRY_TIME).then_some(1.0 / RETRY_TIME)
        };
        Some(Caller {
            session,
            service,
            rate: rate.or_else(waits)?,
            peak: demand.counted_share * f64::from(client.load.peak),
            is_tested: client.load.rejecting_reports > 1.0,
            is_silent: rate.is_none(),
        })
    };
    let mut callers: Vec<_> = evaluation.clients().filter_map(caller).collect();
    callers.sort_by(|a, b| b.rate.total_cmp(&a.rate));
    callers
}

/// The portion of the side with the demand of `fleet`, if `rate` of its calls a second pass.
/// `None`: the numbers give no limit that clients can obey.
fn portion(limit: &Limit, rate: f64, fleet: &Fleet) -> Option<Portion> {
    Some(Portion {
        limit: limit.admitted_at(rate, fleet).limit.bounded()?,
        share_ppm: ((f64::from(ALL_CALLS) * rate / fleet.demand.total) as u32).clamp(1, ALL_CALLS),
        client_rate: fleet.demand.client_rate(rate),
    })
}

/// A limit that admits each call that one of these does.
fn looser(own: RunningLimit, other: RunningLimit) -> RunningLimit {
    let have_rates = own.rate > 0.0 && other.rate > 0.0;
    RunningLimit {
        running: own.running.max(other.running),
        rate: if have_rates { own.rate.max(other.rate) } else { 0.0 },
        share: own.share.max(other.share).min(1.0),
        ..own
    }
}

/// As [`portion`], with [`HEADROOM`] if the side needs no more than the `available` calls a second.
fn with_headroom(limit: &Limit, available: f64, fleet: &Fleet) -> Option<Portion> {
    let wanted = fleet.demand.total;
    let room = ((HEADROOM_ENDS - wanted / available) / (HEADROOM_ENDS - 1.0)).clamp(0.0, 1.0);
    let factor = 1.0 + room * (HEADROOM - 1.0);
    let demand = &fleet.demand.multiplied(factor);
    let rate = factor * available.min(ADMITTED_OF_HEADROOM * wanted);
    portion(limit, rate, &Fleet { demand, ..*fleet })
}
