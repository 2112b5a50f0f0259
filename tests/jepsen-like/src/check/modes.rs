//! Checks that clients obey the mode of a circuit, from the moment it is set until its end.
//!
//! - Each event shows the state that follows from the mode and from the state underneath.
//! - While a circuit has a mode, its transitions have types of their own, and no call needs a
//!   permit.
//! - A mode is the one that was requested, and ends when it was requested: by cluster time, and by
//!   the harness's clock. Then the newest mode that it has replaced returns, if that still holds.

use std::collections::HashMap;

use brama_proto::v1::{Cause, Event, EventType, State};

use super::levels::{FeatureLevel, Levels};
use super::underneath::{CircuitAt, Underneath};
use super::{Evidence, show};
use crate::controls::{BulkChange, Mode};
use crate::findings::Findings;
use crate::history::{Action, Op};
use crate::ledger::SeenEvent;
use crate::nemesis::FaultRecord;
use crate::speed::Speed as _;
use crate::time::{Micros, of_timestamp, percentile, show_ms};

/// Cluster time may run faster than the harness's clock by this much: 0.1 % (in millionths).
const FASTER_PER_MILLION: u64 = 1000;
/// A mode must have ended this long after its time on a healthy cluster. Scenarios have strict
/// limits; this one also holds on a busy machine.
const LATE: Micros = 10_000_000;

/// A mode that has not ended.
struct Setting<'a> {
    set: &'a SeenEvent,
    ends_at: Option<Micros>,
    /// The operation that set the mode, and how long it lets the mode last.
    requested: Option<(&'a Op, Option<u64>)>,
}

/// The requests for modes, by reason: the mode, and how long it lasts.
type Requests<'a> = HashMap<&'a str, (&'a Op, Mode, Option<u64>)>;

/// What the check has found.
#[derive(Default)]
struct Counts {
    set: u32,
    underneath: u32,
    late: Vec<Micros>,
}

pub(super) fn check(evidence: &Evidence, underneath: &Underneath) -> Findings {
    let mut findings = Findings::default();
    let levels = Levels::of(evidence);
    let requests = requests(&evidence.ops);
    let mut counts = Counts::default();
    let last = evidence.events.values().next_back();
    let last = last.map_or(0, |seen| time(&seen.event));
    for (circuit, events) in evidence.by_circuit() {
        // The current mode is the last one.
        let mut settings: Vec<Setting<'_>> = Vec::new();
        for seen in events {
            let event = &*seen.event;
            let before = underneath.at(circuit, event.revision - 1);
            let after = underneath.at(circuit, event.revision);
            check_states(event, before, after, &mut findings);
            match (event.r#type(), event.cause()) {
                (EventType::ModeChanged, Cause::Expiry) => {
                    counts
                        .late
                        .extend(check_end(&evidence.faults, settings.pop(), seen, &mut findings));
                    settings.retain(|setting| setting.ends_at.is_none_or(|end| end > time(event)));
                    let mode = |event: &Event| event.mode.map(|changed| (changed.mode, changed.ends_at));
                    let expected = settings
                        .last()
                        .map_or(Some((Mode::Normal.wire(), None)), |setting| {
                            mode(&setting.set.event)
                        });
                    findings.require(mode(event) == expected, "G13", || {
                        format!("{}: the mode should be {expected:?} now", show(event))
                    });
                }
                (EventType::ModeChanged, _) => {
                    counts.set += 1;
                    let setting = check_set(&requests, seen, &mut findings);
                    if setting.is_none() || levels.at(event.revision) < FeatureLevel::Seventh {
                        settings.clear();
                    }
                    settings.extend(setting);
                }
                (EventType::ConnectionUnregistered | EventType::ConnectionRemoved, _) => settings.clear(),
                _ => counts.underneath += u32::from(event.shadow.is_some()),
            }
        }
        if let Some(Setting {
            set,
            ends_at: Some(ends_at),
            ..
        }) = settings.pop()
        {
            findings.require(ends_at + LATE >= last, "G5", || {
                let late = show_ms(last - ends_at);
                format!("{}: the mode is overdue by {late}", show(&set.event))
            });
        }
    }
    let Counts {
        set,
        underneath,
        mut late,
    } = counts;
    late.sort_unstable();
    if set > 0 {
        findings.checked(
            "G13",
            format!("{set} modes were set, {} ended by their time, and clients obeyed none of the {underneath} transitions underneath", late.len()),
        );
        findings.figure(
            "delay of the ends of modes by cluster time",
            format!(
                "p50 {}, p99 {}, max {} ({} modes)",
                show_ms(percentile(&late, 50)),
                show_ms(percentile(&late, 99)),
                show_ms(percentile(&late, 100)),
                late.len()
            ),
        );
    }
    if evidence.kinds.contains(&"set-mode") && (late.is_empty() || underneath == 0) {
        findings.missed(format!(
            "only {} modes ended by their time, and {underneath} transitions happened underneath a mode",
            late.len()
        ));
    }
    findings
}

/// Checks what an event shows of the circuit.
fn check_states(event: &Event, before: Option<CircuitAt>, after: Option<CircuitAt>, findings: &mut Findings) {
    let kind = event.r#type();
    let mode = before.map_or(Mode::Normal, |before| before.mode);
    if mode == Mode::Normal && event.shadow.is_none() && kind != EventType::ModeChanged {
        // `transitions` checks circuits without a mode.
        return;
    }
    let obeyed = |circuit: Option<CircuitAt>| circuit.map_or(State::Unspecified.into(), CircuitAt::obeyed);
    let expected = (obeyed(before), obeyed(after));
    findings.require((event.previous_state, event.new_state) == expected, "G13", || {
        format!(
            "{}: clients obey the states {expected:?}, with {mode:?}",
            show(event)
        )
    });
    let is_shadow = matches!(
        kind,
        EventType::ShadowOpened
            | EventType::ShadowHalfOpened
            | EventType::ShadowClosed
            | EventType::ShadowReset
            | EventType::ShadowReporterSuspect
    );
    let needs_normal = matches!(
        kind,
        EventType::CircuitOpened
            | EventType::CircuitHalfOpened
            | EventType::CircuitClosed
            | EventType::CircuitReset
            | EventType::ReporterSuspect
            | EventType::ProbeGranted
    );
    let fits = if mode == Mode::Normal {
        !is_shadow
    } else {
        !needs_normal
    };
    findings.require(fits, "G13", || {
        format!("{} cannot happen while the mode is {mode:?}", show(event))
    });
    if let (EventType::ModeChanged, Some(changed)) = (kind, &event.mode) {
        findings.require(changed.previous == mode.wire(), "G13", || {
            format!(
                "{}: the mode was {mode:?}, not {:?}",
                show(event),
                changed.previous()
            )
        });
    }
}

/// Checks a mode that a request has set. Returns it unless it is normal.
fn check_set<'a>(
    requests: &Requests<'a>,
    seen: &'a SeenEvent,
    findings: &mut Findings,
) -> Option<Setting<'a>> {
    let event = &*seen.event;
    let changed = event.mode.unwrap_or_default();
    let ends_at = changed.ends_at.as_ref().map(of_timestamp);
    let reason = event.reason.as_deref().unwrap_or_default();
    // `effects` reports events without a request.
    let requested = requests.get(reason);
    if let Some((op, mode, duration_ms)) = requested {
        let lasts = ends_at.map(|ends_at| ends_at.saturating_sub(time(event)));
        let expected = duration_ms.map(|ms| ms * 1000);
        let fits = match (&op.action, lasts, expected) {
            // The end counts from the command on, also for circuits that change in a later step.
            (Action::Bulk { .. }, Some(lasts), Some(expected)) => lasts <= expected,
            _ => lasts == expected,
        };
        findings.require(fits && changed.mode == mode.wire(), "G13", || {
            format!(
                "{}: operation {} requested {mode:?} for {duration_ms:?} ms, but the event says {:?} for {lasts:?} us",
                show(event),
                op.id,
                changed.mode()
            )
        });
    }
    (changed.mode != Mode::Normal.wire()).then(|| Setting {
        set: seen,
        ends_at,
        requested: requested.map(|(op, _, duration_ms)| (*op, *duration_ms)),
    })
}

/// Checks a mode that ended because its time was over. Returns its delay by cluster time.
fn check_end(
    faults: &[FaultRecord],
    setting: Option<Setting<'_>>,
    seen: &SeenEvent,
    findings: &mut Findings,
) -> Option<Micros> {
    let event = &*seen.event;
    let ends_at = setting.as_ref().and_then(|setting| setting.ends_at);
    let (Some(setting), Some(ends_at)) = (setting, ends_at) else {
        findings.broken("G13", format!("{}: no mode with an end was set", show(event)));
        return None;
    };
    let now = time(event);
    findings.require(now >= ends_at, "G4", || {
        format!(
            "{}: the mode ends {} us early by cluster time",
            show(event),
            ends_at - now
        )
    });
    if let Some((op, Some(ms))) = setting.requested {
        let lasts = ms * 1000;
        let earliest = op.started + lasts - lasts * FASTER_PER_MILLION / 1_000_000;
        findings.require(seen.arrived >= earliest, "G4", || {
            format!(
                "{} arrived {} us before the mode could end: operation {} was sent at {}, and the mode lasts {lasts} us",
                show(event),
                earliest - seen.arrived,
                op.id,
                op.started
            )
        });
    }
    let late = now.saturating_sub(ends_at);
    let is_healthy = faults
        .iter()
        .all(|fault| fault.until < setting.set.arrived || fault.from > seen.arrived);
    findings.require(late <= LATE || !is_healthy, "G5", || {
        format!(
            "{}: the mode ends {} late, without a fault",
            show(event),
            show_ms(late)
        )
    });
    Some(late)
}

fn requests<'a>(ops: &'a [Op]) -> Requests<'a> {
    let of = |op: &'a Op| {
        Some(match &op.action {
            Action::SetMode {
                mode,
                duration_ms,
                reason,
                ..
            }
            | Action::Bulk {
                change: BulkChange::SetMode { mode, duration_ms },
                reason,
                ..
            } => (reason.as_str(), (op, *mode, *duration_ms)),
            _ => return None,
        })
    };
    ops.iter().filter_map(of).collect()
}

fn time(event: &Event) -> Micros {
    event.time.as_ref().map_or(0, of_timestamp)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::samples::{Sample, at, half_opened, mode_changed, opened_by_hand, outcome, shadow};
    use crate::findings::Verdict;

    fn findings(sample: &Sample) -> Findings {
        let evidence = sample.evidence();
        check(&evidence, &Underneath::of(&evidence))
    }

    /// A circuit that is forced closed for 1,000 ms by an operation that was sent at 10 ms.
    fn forced_closed() -> Sample {
        let mut sample = Sample::new(1);
        sample.register(0);
        sample.set_mode("mode-1", Mode::ForcedClosed, Some(1000));
        sample.last_op().started = 10_000;
        let mut set = Event {
            reason: Some("mode-1".into()),
            ..mode_changed(Mode::Normal, Mode::ForcedClosed, State::Closed)
        };
        set.mode.as_mut().unwrap().ends_at = at(1000).time;
        sample.event_at(12_000, set);
        sample
    }

    /// The mode ends at this cluster time, and the event arrives then.
    fn ended(ms: i64, arrived: Micros, state: State) -> (Micros, Event) {
        let event = Event {
            cause: Cause::Expiry.into(),
            time: at(ms).time,
            ..mode_changed(Mode::ForcedClosed, Mode::Normal, state)
        };
        (arrived, event)
    }

    #[test]
    fn a_mode_ends_neither_early_nor_late() {
        let end = |ms, arrived| {
            let mut sample = forced_closed();
            let (arrived, event) = ended(ms, arrived, State::Closed);
            sample.event_at(arrived, event);
            let found = findings(&sample);
            (found.count("G4"), found.count("G5"), found.count("G13"))
        };
        assert_eq!(end(1000, 1_010_000), (0, 0, 0));
        assert_eq!(end(999, 1_010_000), (1, 0, 0), "early by cluster time");
        assert_eq!(end(1000, 1_008_999), (1, 0, 0), "early by the harness's clock");
        assert_eq!(end(11_001, 11_010_000), (0, 1, 0), "late");
    }

    #[test]
    fn a_mode_that_never_ends_is_found() {
        let overdue = |ms| {
            let mut sample = forced_closed();
            sample.event(Event {
                time: at(ms).time,
                ..outcome(EventType::Success, 1, "1-1-1")
            });
            findings(&sample).count("G5")
        };
        assert_eq!((overdue(11_000), overdue(11_001)), (0, 1));
    }

    #[test]
    fn an_end_without_a_mode_is_found() {
        let mut sample = Sample::new(1);
        sample.register(0);
        let (arrived, event) = ended(1000, 1_010_000, State::Closed);
        sample.event_at(arrived, event);
        assert!(findings(&sample).count("G13") > 0);
    }

    #[test]
    fn clients_obey_the_mode_and_then_the_state_underneath() {
        let sample = |shown: State, after: State| {
            let mut sample = forced_closed();
            let opened = shadow(
                EventType::ShadowOpened,
                opened_by_hand("a", 0, 5000),
                Mode::ForcedClosed,
            );
            sample.event(Event {
                new_state: shown.into(),
                ..opened
            });
            let (arrived, mut event) = ended(1000, 1_010_000, State::Open);
            event.new_state = after.into();
            sample.event_at(arrived, event);
            findings(&sample).count("G13")
        };
        assert_eq!(sample(State::Closed, State::Open), 0);
        assert_eq!(
            sample(State::Open, State::Open),
            1,
            "clients obey the opening underneath"
        );
        assert_eq!(sample(State::Closed, State::Closed), 1, "the mode has ended");
    }

    #[test]
    fn transitions_under_a_mode_have_types_of_their_own() {
        let mut sample = forced_closed();
        sample.event(opened_by_hand("a", 0, 1000));
        assert!(findings(&sample).count("G13") > 0);
        let mut sample = Sample::new(1);
        sample.register(0);
        sample.event(shadow(
            EventType::ShadowHalfOpened,
            half_opened(0),
            Mode::ForcedClosed,
        ));
        assert!(findings(&sample).count("G13") > 0, "the circuit has no mode");
    }

    #[test]
    fn another_mode_than_requested_is_found() {
        let mut sample = Sample::new(1);
        sample.register(0);
        sample.set_mode("mode-1", Mode::MetricsOnly, None);
        let set = |mode| Event {
            reason: Some("mode-1".into()),
            ..mode_changed(Mode::Normal, mode, State::Closed)
        };
        let mut other = sample.clone();
        sample.event(set(Mode::MetricsOnly));
        assert_eq!(findings(&sample).verdict(), Verdict::Holds);
        other.event(set(Mode::ForcedOpen));
        assert_eq!(findings(&other).count("G13"), 1);
    }
}
