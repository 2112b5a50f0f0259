//! The commands about the past: `history`, and `try-policy`.

mod periods;
mod repeats;

use std::collections::HashSet;
use std::time::Duration;

use brama_proto::v1;
use clap::Args;
use prost_types::Timestamp;

use crate::args::period::PeriodArgs;
use crate::args::policy_flags::PolicyArgs;
use crate::args::{NameArg, parse_milliseconds};
use crate::connection::Connection;
use crate::exit::CommandResult;
use crate::lookup::{hosts, names};
use crate::output::format::{self, count, event_time, pad, percent};
use crate::output::json::print_json;
use crate::output::warn_if_outdated;
use crate::output::{event_line, outln, print_lines};

const MAX_NAMED_HOSTS: usize = 10;

const MAX_EVENTS: u32 = 10_000;

#[derive(Args, Debug)]
pub(crate) struct History {
    #[command(flatten)]
    name: NameArg,
    #[command(flatten)]
    period: PeriodArgs,
    /// Length of the periods for which calls are added up, at least 1m
    #[arg(long, value_name = "TIME", value_parser = parse_milliseconds)]
    step: Option<u64>,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args, Debug)]
pub(crate) struct TryPolicy {
    #[command(flatten)]
    name: NameArg,
    #[command(flatten)]
    period: PeriodArgs,
    #[command(flatten)]
    policy: PolicyArgs,
    #[command(flatten)]
    connection: Connection,
}

pub(crate) async fn history(args: History) -> CommandResult {
    let (since_ms, length_ms) = args.period.to_ms()?;
    let length = if length_ms == 0 { since_ms } else { length_ms };
    let step_ms = args.step.unwrap_or(periods::step_ms(length, periods::PRINTED));
    // Long periods would hide what has just happened.
    let refines =
        args.step.is_none() && length_ms == 0 && !args.connection.json && step_ms > periods::SHORT_MS;
    let read = async |name| {
        let request = v1::ReadHistoryRequest {
            name: Some(name),
            since_ms,
            length_ms,
            step_ms: if refines {
                periods::step_ms(length, periods::READ)
            } else {
                step_ms
            },
            max_events: MAX_EVENTS,
            ..Default::default()
        };
        args.connection.call(request).await
    };
    let (name, response) = names::look_up(&args.connection, args.name.name(), read).await?;
    warn_if_outdated(response.header.as_ref());
    if args.connection.json {
        return print_json(&response);
    }
    let mut lines = lines(&name, &response, if refines { step_ms } else { response.step_ms });
    lines.extend(suspended_hosts(&args.connection, &response.events).await);
    print_lines(lines)
}

/// Names the clients that were suspended last. Below feature level 9, events have only sessions.
async fn suspended_hosts(connection: &Connection, events: &[v1::Event]) -> Option<String> {
    let mut known = HashSet::new();
    let newest_first = events.iter().rev().flat_map(|event| &event.suspects);
    let sessions: Vec<_> = newest_first.filter(|session| known.insert(*session)).collect();
    let last = || sessions.iter().take(MAX_NAMED_HOSTS);
    let stored = || events.iter().flat_map(|event| &event.suspect_clients);
    let named = v1::Event {
        suspects: last().map(|id| (*id).clone()).collect(),
        suspect_clients: last()
            .filter_map(|id| stored().find(|client| client.session == **id).cloned())
            .collect(),
        ..Default::default()
    };
    let mut hosts = hosts::hosts_of(connection, &named).await;
    hosts.sort();
    let others = sessions.len() - hosts.len();
    let others = (others > 0).then(|| format!(", and {others} more"));
    (!hosts.is_empty()).then(|| {
        format!(
            "suspended hosts: {}{}",
            hosts.join(", "),
            others.unwrap_or_default()
        )
    })
}

/// Calls, events and gaps in their order, and a summary. `step_ms`: that of the longest periods.
fn lines(name: &v1::CircuitName, response: &v1::ReadHistoryResponse, step_ms: u64) -> Vec<String> {
    let name = format::circuit_name(Some(name));
    let line = |time: &Option<Timestamp>, kind: &str, text: &str| {
        let time = time.as_ref().map(event_time).unwrap_or_default();
        format!("{time}  {}  {kind:<22}  {text}", pad(&name, 24))
    };
    let periods = periods::joined(response, step_ms)
        .into_iter()
        .map(|(period, length_ms)| {
            let text = format!(
                "{} in {}",
                calls(&period),
                format::duration(Duration::from_millis(length_ms))
            );
            (period.from, line(&period.from, "calls", &text))
        });
    let events = repeats::folded(&response.events).into_iter();
    let events = events.map(|run| (run.first.time, run.line()));
    let gaps = response.gaps.iter().map(|gap| {
        let until = gap.to.as_ref().map(event_time).unwrap_or_default();
        let text = format!("no node has the history up to {until}");
        (gap.from, line(&gap.from, "gap", &text))
    });
    let mut all: Vec<_> = periods.chain(events).chain(gaps).collect();
    all.sort_by_key(|(time, _)| time.map(|time| (time.seconds, time.nanos)));
    let mut lines: Vec<String> = all.into_iter().map(|(_, line)| line).collect();
    if response.events_left_out > 0 {
        lines.push(format!(
            "{} left out: too many in one minute, or in the period",
            count(response.events_left_out, "event")
        ));
    }
    let mut total = v1::HistoryPeriod::default();
    response
        .periods
        .iter()
        .for_each(|period| periods::add(&mut total, period));
    let openings = response.events.iter();
    let openings = openings.filter(|event| event.r#type() == v1::EventType::CircuitOpened);
    let starts_shedding =
        |event: &&v1::Event| event.subtype() == "shedding_started" && event.shadow.is_none();
    let shed = match response.events.iter().filter(starts_shedding).count() {
        0 => String::new(),
        times => format!(", shed calls {}", count(times as u64, "time")),
    };
    lines.push(format!(
        "{name}: {} in {}, opened {}{shed}",
        calls(&total),
        length(response.from.as_ref(), response.to.as_ref()),
        count(openings.count() as u64, "time")
    ));
    lines
}

/// "1200 calls, 12 failed (1%), 3 slow, 40 rejected".
fn calls(period: &v1::HistoryPeriod) -> String {
    let v1::HistoryPeriod {
        successes,
        failures,
        slow,
        ignored,
        rejected,
        ..
    } = *period;
    let calls = [successes, failures, slow, ignored]
        .into_iter()
        .fold(0, u64::saturating_add);
    let mut text = count(calls, "call");
    if failures > 0 {
        text += &format!(
            ", {failures} failed ({})",
            percent(failures as f64 / calls as f64)
        );
    }
    for (number, what) in [(slow, "slow"), (rejected, "rejected")] {
        if number > 0 {
            text += &format!(", {number} {what}");
        }
    }
    text
}

fn length(from: Option<&Timestamp>, to: Option<&Timestamp>) -> String {
    format::duration(event_line::between(from, to).unwrap_or_default())
}

pub(crate) async fn try_policy(args: TryPolicy) -> CommandResult {
    let (since_ms, length_ms) = args.period.to_ms()?;
    let policy = args.policy.policy();
    let read = async |name| {
        let request = v1::TryPolicyRequest {
            name: Some(name),
            policy: Some(policy.clone()),
            since_ms,
            length_ms,
        };
        args.connection.call(request).await
    };
    let (name, response) = names::look_up(&args.connection, args.name.name(), read).await?;
    if args.connection.json {
        return print_json(&response);
    }
    print_lines(response.openings.iter().map(opening_line))?;
    for gap in &response.gaps {
        let [from, to] = [&gap.from, &gap.to].map(|time| time.as_ref().map(event_time).unwrap_or_default());
        outln!("{from}  not known     no node has the history up to {to}")?;
    }
    if let Some(cut_at) = &response.cut_at {
        let text = "the trial reached its limit here; --since with this time tries the rest";
        outln!("{}  cut           {text}", event_time(cut_at))?;
    }
    for note in &response.notes {
        // The JSON keeps the released word for a suspension.
        let note = note
            .replace("model stopped clients", "model suspensions")
            .replace("only stop the clients", "only suspend the clients");
        outln!("note: {}", crate::unicode::escape_text(&note))?;
    }
    let extent = match (&response.cut_at, response.gaps.is_empty()) {
        (Some(_), _) => " before the answer is cut",
        (None, false) => " in the time that is known",
        (None, true) => "",
    };
    let times = |verdict: v1::Verdict| {
        let openings = response.openings.iter();
        openings.filter(|opening| opening.verdict() == verdict).count() as u64
    };
    let result = match (times(v1::Verdict::Opens), times(v1::Verdict::MayOpen)) {
        (0, 0) => "stays closed".to_owned(),
        (opens, 0) => format!("opens {}", count(opens, "time")),
        (0, may_open) => format!("may open {}", count(may_open, "time")),
        (opens, may_open) => format!(
            "opens {}, and may open {}",
            count(opens, "time"),
            count(may_open, "time")
        ),
    };
    outln!(
        "{}: {result}{extent} ({} in {}, really opened {})",
        format::circuit_name(Some(&name)),
        count(response.calls, "call"),
        length(response.from.as_ref(), response.to.as_ref()),
        count(response.recorded_openings, "time")
    )?;
    Ok(())
}

fn opening_line(opening: &v1::TriedOpening) -> String {
    let time = opening.time.as_ref().map(event_time).unwrap_or_default();
    let (verdict, why) = match opening.verdict() {
        v1::Verdict::Opens => {
            let event = v1::Event {
                r#type: v1::EventType::CircuitOpened.into(),
                cause: opening.cause,
                rule: opening.rule.clone(),
                ..Default::default()
            };
            ("opens", event_line::why_opened(&event))
        }
        v1::Verdict::MayOpen => {
            let is_later =
                |until: &Timestamp| opening.time.is_some_and(|time| until.seconds > time.seconds + 60);
            let until = opening
                .until
                .filter(is_later)
                .map(|until| format!(" up to {}", event_time(&until)));
            (
                "may open",
                format!("the history does not say enough{}", until.unwrap_or_default()),
            )
        }
        v1::Verdict::StaysClosed => ("stays closed", "no rule of this policy holds".to_owned()),
        _ => ("-", "a verdict of a newer version".to_owned()),
    };
    let recorded = if opening.recorded {
        "; it really opened"
    } else {
        ""
    };
    format!("{time}  {verdict:<12}  {why}{recorded}")
}
