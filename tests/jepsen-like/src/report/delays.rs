//! Charts of the latency of operations, the delay of events after the acknowledgement, and the
//! delay of openings that end.

use std::collections::{BTreeMap, HashMap};

use brama_proto::v1::{EventType, State};
use maud::{Html, html};

use super::Report;
use super::bins::{Bins, Percentiles, ms, seconds};
use super::chart::{Axis, FOOT, chart, legend, line, number, shades};
use crate::check::Evidence;
use crate::history::{Answer, OpResult};
use crate::time::{Micros, of_timestamp, percentile, show_ms};

const TOP: f64 = 12.0;
const HEIGHT: f64 = 220.0;
/// Shorter and negative values are drawn as this one, because a logarithmic axis has no zero.
const SHORTEST_MS: f64 = 0.1;

const LEGEND: [(&str, &str); 4] = [
    ("line p50", "p50: the median"),
    ("line p99", "p99"),
    ("dot max", "the maximum"),
    ("shade", "a fault was active"),
];

/// The time from the first attempt to the answer, for all acknowledged operations.
pub(super) fn latency(report: &Report<'_>, bins: Bins) -> Html {
    let answered = report.evidence.ops.iter().filter(|op| op.is_ok());
    let percentiles = bins.percentiles(answered.map(|op| (op.ended, op.ended.saturating_sub(op.started))));
    if percentiles.is_empty() {
        return html! { p class="none" { "No operation was acknowledged." } };
    }
    let content = Content {
        id: "latency-chart",
        title: "Latency of acknowledged operations",
        name: "latency (ms)",
        of: "operations",
    };
    html! { (legend(&LEGEND)) (content.draw(report, bins, &percentiles)) }
}

/// The time from the acknowledgement to the arrival of the event: at the first subscriber, and at
/// the last one if that is known.
pub(super) fn lag(report: &Report<'_>, bins: Bins) -> Html {
    let evidence = report.evidence;
    let lag = |arrived: &dyn Fn(u64) -> Option<Micros>| {
        let lags = evidence.ops.iter().filter_map(|op| {
            let arrived = arrived(acknowledged_revision(&op.outcome)?)?;
            Some((arrived, arrived.saturating_sub(op.ended)))
        });
        bins.percentiles(lags)
    };
    let first =
        lag(&|revision| Some(evidence.events.get(&revision)?.arrived).filter(|at| *at != Micros::MAX));
    let last = lag(&|revision| report.last_arrivals.get(&revision).copied());
    if first.is_empty() {
        return html! { p class="none" { "No subscriber received an event of an acknowledged operation." } };
    }
    let draw = |id, title, percentiles: &[Percentiles]| {
        let name = "after the answer (ms)";
        Content {
            id,
            title,
            name,
            of: "events",
        }
        .draw(report, bins, percentiles)
    };
    html! {
        (legend(&LEGEND))
        p class="note" { "Events that arrived before the answer, or less than " (SHORTEST_MS) " ms after it, are at the bottom of the chart." }
        h3 { "At the first subscriber" }
        (draw("lag-first-chart", "Delay from an answer to its event at the first subscriber", &first))
        @if !last.is_empty() {
            h3 { "At the last subscriber" }
            (draw("lag-last-chart", "Delay from an answer to its event at the last subscriber", &last))
        }
    }
}

struct Content {
    id: &'static str,
    title: &'static str,
    name: &'static str,
    of: &'static str,
}

impl Content {
    fn draw(&self, report: &Report<'_>, bins: Bins, percentiles: &[Percentiles]) -> Html {
        let time = Axis::time(bins.seconds());
        let bottom = TOP + HEIGHT;
        let value = axis(
            percentiles
                .iter()
                .flat_map(|percentiles| [percentiles.p50, percentiles.max]),
            bottom,
        );
        let place = |percentiles: &Percentiles, us: Micros| {
            (
                time.at(seconds(percentiles.at)),
                value.at(ms(us).max(SHORTEST_MS)),
            )
        };
        // A line is interrupted where an interval has no values.
        let pieces = percentiles.chunk_by(|a, b| b.at - a.at <= bins.width);
        let longest = percentiles
            .iter()
            .map(|percentiles| percentiles.max)
            .max()
            .unwrap_or(0);
        let says = format!(
            "Percentiles of each interval of {} s, on a logarithmic scale; the maximum is {}.",
            bins.width / 1_000_000,
            show_ms(longest)
        );
        let content = html! {
            (time.along(TOP, bottom))
            (shades(&report.faults, &time, TOP, bottom))
            (value.upwards(self.name))
            @for piece in pieces {
                @let of = |us: fn(&Percentiles) -> Micros| piece.iter().map(|percentiles| place(percentiles, us(percentiles))).collect::<Vec<_>>();
                (line("line p50", &of(|percentiles| percentiles.p50)))
                (line("line p99", &of(|percentiles| percentiles.p99)))
            }
            @for percentiles in percentiles {
                @let (x, y) = place(percentiles, percentiles.max);
                circle class="dot max" cx=(x) cy=(y) r="2.5" {
                    title {
                        "about " (number(seconds(percentiles.at))) " s: p50 " (show_ms(percentiles.p50)) ", p99 " (show_ms(percentiles.p99)) ", maximum "
                        (show_ms(percentiles.max)) ", of " (percentiles.of) " " (self.of)
                    }
                }
            }
        };
        chart(self.id, self.title, &says, bottom + FOOT, content)
    }
}

/// All openings that ended by their expiry, with their delay by cluster time.
pub(super) fn lateness(report: &Report<'_>, bins: Bins) -> Html {
    let late = late(report.evidence);
    if late.is_empty() {
        return html! { p class="none" { "No opening ended by its expiry." } };
    }
    let mut sorted: Vec<_> = late.iter().map(|(_, late, _)| *late).collect();
    sorted.sort_unstable();
    let says = format!(
        "{} openings: p50 {}, p99 {}, maximum {}.",
        sorted.len(),
        show_ms(percentile(&sorted, 50)),
        show_ms(percentile(&sorted, 99)),
        show_ms(percentile(&sorted, 100))
    );
    let time = Axis::time(bins.seconds());
    let bottom = TOP + HEIGHT;
    let value = axis(sorted.iter().copied(), bottom);
    let content = html! {
        (time.along(TOP, bottom))
        (shades(&report.faults, &time, TOP, bottom))
        (value.upwards("delay (ms)"))
        @for (at, late, name) in &late {
            circle class="dot late" cx=(time.at(seconds(*at))) cy=(value.at(ms(*late).max(SHORTEST_MS))) r="2.5" {
                title { (name) " at " (number(seconds(*at))) " s: " (show_ms(*late)) " late" }
            }
        }
    };
    html! {
        p class="note" { (says) " The delay is the cluster time between the expiry of an opening and the half-opening." }
        (legend(&[("dot late", "an opening that ended"), ("shade", "a fault was active")]))
        (chart("lateness-chart", "How late openings ended", &says, bottom + FOOT, content))
    }
}

/// When the end of each opening arrived, its delay, and its circuit.
fn late(evidence: &Evidence) -> Vec<(Micros, Micros, String)> {
    let mut due: HashMap<_, Micros> = HashMap::new();
    let mut late = Vec::new();
    for seen in evidence.events.values() {
        let event = &*seen.event;
        let Some(name) = &event.name else { continue };
        let key = (name.scope.clone(), name.identifier.clone());
        if event.r#type() == EventType::CircuitHalfOpened
            && let Some(due) = due.get(&key)
            && seen.arrived != Micros::MAX
        {
            let at = event.time.as_ref().map_or(0, of_timestamp);
            let scope = name.scope.as_deref().unwrap_or("-");
            late.push((
                seen.arrived,
                at.saturating_sub(*due),
                format!("{scope}/{}", name.identifier),
            ));
        }
        match (&event.expires_at, event.new_state()) {
            (Some(expires), State::Open) => {
                due.insert(key, of_timestamp(expires));
            }
            (None, State::Open) => {}
            _ => {
                due.remove(&key);
            }
        }
    }
    late
}

/// The revision of the operation's last event, if the answer contains it.
fn acknowledged_revision(outcome: &OpResult) -> Option<u64> {
    match outcome {
        OpResult::Ok(
            Answer::Registered { revision, .. }
            | Answer::Reported { revision, .. }
            | Answer::Changed { revision, .. },
        ) => Some(*revision),
        _ => None,
    }
}

fn axis(values: impl Iterator<Item = Micros>, bottom: f64) -> Axis {
    let (mut least, mut most) = (f64::INFINITY, SHORTEST_MS);
    for value in values.map(|us| ms(us).max(SHORTEST_MS)) {
        least = least.min(value);
        most = most.max(value);
    }
    Axis::logarithmic(least.min(most), most, TOP, bottom)
}

/// How often each reason was given for a refusal, most frequent first.
pub(super) fn refusals(evidence: &Evidence) -> Vec<(&str, u32)> {
    let mut reasons: BTreeMap<&str, u32> = BTreeMap::new();
    for op in evidence.ops.iter() {
        if let OpResult::Refused(reason) = &op.outcome {
            *reasons.entry(reason).or_default() += 1;
        }
    }
    let mut reasons: Vec<_> = reasons.into_iter().collect();
    reasons.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    reasons
}
