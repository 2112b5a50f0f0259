//! Formats answers, circuits and events for scripts.

use std::fmt::Write as _;

use brama_core::circuit::StateName;
use brama_core::command::bulk::BulkStatus;
use brama_core::command::query::{Availability, CircuitStatus};
use brama_core::command::reply::{Admission, ItemReply, Reply};
use brama_core::event::{Event, EventDetails, EventKind};
use brama_core::layers::profile::ProfileStatus;
use brama_core::machine::{SuspendedClient, Suspension};
use brama_core::policy::{ClassRule, EffectivePolicy, Expiry, ExpiryStrategy, Policy, PolicyOption, Window};
use brama_core::status::mode::ModeStatus;
use brama_core::{ClusterTime, Metadata, Name};

use crate::support::START;

pub(crate) fn reply(reply: &Reply) -> String {
    match reply {
        Reply::Done => String::new(),
        Reply::Registered {
            created,
            circuit,
            kept,
        } => {
            let how = if *created {
                "registered"
            } else {
                "already registered"
            };
            let kept = kept
                .as_ref()
                .map(|kept| format!(", kept {:?} opening={}", kept.options.options(), kept.opening));
            format!("{how}: {}{}", brief(circuit), kept.unwrap_or_default())
        }
        Reply::Unregistered { existed: true } => "unregistered".to_owned(),
        Reply::Unregistered { existed: false } => "not registered".to_owned(),
        Reply::Configured { changed, .. } => if *changed { "changed" } else { "unchanged" }.to_owned(),
        Reply::Reported(batch) => {
            let items: Vec<_> = batch.items.iter().map(item).collect();
            items.join("\n")
        }
        Reply::Admission(admission) => self::admission(admission),
        Reply::Changed { circuit } => brief(circuit),
        Reply::Bulk(status) => bulk(status),
        Reply::ProfilePut { changed, revision } => {
            let how = if *changed { "changed" } else { "unchanged" };
            format!("{how} revision={revision}")
        }
        Reply::ProfileRemoved { existed: true } => "removed".to_owned(),
        Reply::ProfileRemoved { existed: false } => "there was none".to_owned(),
        Reply::TokenRevoked { existed } => format!("revoked: {existed}"),
        Reply::WebhookRemoved { existed } => format!("removed: {existed}"),
        Reply::Applied(changes) => crate::golden::layers::changes(changes),
    }
}

pub(crate) fn bulk(status: &BulkStatus) -> String {
    let BulkStatus {
        id,
        matched,
        changed,
        refused,
        is_done,
        kept,
    } = status;
    let state = if *is_done { "done" } else { "in progress" };
    let of_kept = (kept.matched > 0).then(|| {
        format!(
            ", kept: matched={} changed={} refused={}",
            kept.matched, kept.changed, kept.refused
        )
    });
    format!(
        "bulk {id} {state}: matched={matched} changed={changed} refused={refused}{}",
        of_kept.unwrap_or_default()
    )
}

pub(crate) fn profile(profile: &ProfileStatus) -> String {
    let options: Vec<_> = profile
        .profile
        .policy
        .options()
        .iter()
        .map(|o| o.name())
        .collect();
    format!(
        "{} revision={} sets: {}",
        profile.name,
        profile.revision,
        options.join(", ")
    )
}

pub(crate) fn suspension(client: &SuspendedClient, told: &Suspension) -> String {
    let mut text = format!(
        "client {} is suspended: rule={} since={} pause={} probe_at={} revision={}",
        client.session,
        client.rule.kind.name(),
        time(client.since),
        duration(told.pause_ms),
        client.probe_at.map_or("never".to_owned(), time),
        told.revision
    );
    tail(&mut text, None, told.reason.as_deref(), None);
    text
}

fn brief(circuit: &CircuitStatus) -> String {
    format!(
        "{} {} generation={} failure_count={}",
        circuit.name,
        circuit.state.name(),
        circuit.generation,
        circuit.failure_count
    )
}

fn item(item: &ItemReply) -> String {
    match item {
        ItemReply::NotFound => "not found".to_owned(),
        ItemReply::Counted {
            late,
            state,
            generation,
            failure_count,
        } => format!(
            "{}{} generation={generation} failure_count={failure_count}",
            if *late { "late, " } else { "" },
            state.name()
        ),
    }
}

fn admission(admission: &Admission) -> String {
    let mut text = if admission.admitted {
        "admitted"
    } else {
        "not admitted"
    }
    .to_owned();
    let _ = write!(
        text,
        ": {} generation={}",
        admission.state.name(),
        admission.generation
    );
    if let Some((permit, until)) = admission.permit {
        let _ = write!(text, " permit={} until={}", permit.0, time(until));
    }
    tail(
        &mut text,
        admission.retry_after_ms,
        admission.reason.as_deref(),
        admission.opened_at,
    );
    text
}

pub(crate) fn availability(availability: &Availability) -> String {
    let mut text = if availability.available {
        "available"
    } else {
        "not available"
    }
    .to_owned();
    let _ = write!(
        text,
        ": {} generation={}",
        availability.state.name(),
        availability.generation
    );
    tail(
        &mut text,
        availability.retry_after_ms,
        availability.reason.as_deref(),
        availability.opened_at,
    );
    text
}

fn tail(text: &mut String, retry_after: Option<u64>, reason: Option<&str>, opened_at: Option<ClusterTime>) {
    if let Some(ms) = retry_after {
        let _ = write!(text, " retry_after={}", duration(ms));
    }
    if let Some(reason) = reason {
        let _ = write!(text, " reason={reason:?}");
    }
    if let Some(at) = opened_at {
        let _ = write!(text, " opened_at={}", time(at));
    }
}

/// The mode, and the state underneath.
fn mode(status: &ModeStatus) -> String {
    let underlying = &status.underlying;
    let mut text = format!("\n  mode={} set_at={}", status.mode.name(), time(status.set_at));
    let times = [
        ("ends_at", status.ends_at),
        ("opened_at", underlying.opened_at),
        ("expires_at", underlying.expires_at),
    ];
    for (i, (what, at)) in times.into_iter().enumerate() {
        if let Some(at) = at {
            let _ = write!(text, " {what}={}", time(at));
        }
        if i == 0 {
            if let Some(reason) = &status.reason {
                let _ = write!(text, " reason={reason:?}");
            }
            let _ = write!(text, "; underneath: {}", underlying.state.name());
        }
    }
    text
}

/// The status without the policy, and without fields that are not set.
pub(crate) fn status(circuit: &CircuitStatus) -> String {
    let totals = &circuit.totals;
    let mut text = brief(circuit);
    let _ = write!(
        text,
        "\n  openings_in_a_row={} probes_in_flight={} probe_successes={} revision={}\
         \n  totals: successes={} failures={} ignored={} rejected={}\
         \n  registered_at={} changed_at={}",
        circuit.openings_in_a_row,
        circuit.probes_in_flight,
        circuit.probe_successes,
        circuit.revision,
        totals.successes,
        totals.failures,
        totals.ignored,
        totals.rejected,
        time(circuit.registered_at),
        time(circuit.changed_at),
    );
    let times = [
        ("opened_at", circuit.opened_at),
        ("expires_at", circuit.expires_at),
        ("last_success_at", circuit.last_success_at),
        ("last_failure_at", circuit.last_failure_at),
    ];
    for (what, at) in times {
        if let Some(at) = at {
            let _ = write!(text, " {what}={}", time(at));
        }
    }
    if let Some(reason) = &circuit.last_reason {
        let _ = write!(text, "\n  last_reason={reason:?}");
    }
    if let Some(status) = &circuit.mode {
        text.push_str(&mode(status));
    }
    if let Some(current) = &circuit.shedding {
        let _ = write!(text, "\n  {}", shedding(current));
    }
    if !circuit.metadata.is_empty() {
        let _ = write!(text, "\n  metadata={}", metadata(&circuit.metadata));
    }
    let counted = counted(circuit);
    if !counted.is_empty() {
        let _ = write!(text, "\n  {}", counted.join(" "));
    }
    text
}

/// What only circuits with some options have.
fn counted(circuit: &CircuitStatus) -> Vec<String> {
    let number = |key: &str, n: u64| (n > 0).then(|| format!("{key}={n}"));
    let until = |key: &str, at: Option<ClusterTime>| at.map(|at| format!("{key}={}", time(at)));
    let window = circuit.window.map(|figures| {
        format!(
            "window: calls={} failures={} slow={} reported_failures={}",
            figures.calls, figures.failures, figures.slow, figures.reported_failures
        )
    });
    [
        number("probe_failures", circuit.probe_failures.into()),
        until("half_open_until", circuit.half_open_until),
        until("ramp_ends_at", circuit.ramp_ends_at),
        number("reporters", circuit.reporters.into()),
        number("slow_calls", circuit.slow_calls),
        classes("last_classes", &circuit.last_classes),
        circuit
            .last_finding
            .as_ref()
            .map(|last| format!("last_meaning={}", last.meaning.name())),
        circuit
            .last_finding
            .as_ref()
            .and_then(|last| Some(format!("last_code={}", last.code.as_ref()?))),
        circuit
            .incident
            .as_ref()
            .and_then(|incident| Some(format!("incident_code={}", incident.code.as_ref()?))),
        window,
    ]
    .into_iter()
    .flatten()
    .collect()
}

fn classes(key: &str, classes: &[(Name, u64)]) -> Option<String> {
    let named: Vec<_> = classes.iter().map(|(class, n)| format!("{class}:{n}")).collect();
    (!named.is_empty()).then(|| format!("{key}={:?}", named.join(", ")))
}

/// The effective policy. `*` marks options that are set on the circuit itself.
pub(crate) fn policy(policy: &EffectivePolicy) -> String {
    let or_never = |ms: Option<u64>| ms.map_or("never".to_owned(), duration);
    let expiry = match policy.expiry {
        Expiry::Ms(ms) => duration(ms),
        Expiry::Never => "never".to_owned(),
    };
    let strategy = match policy.expiry_strategy {
        ExpiryStrategy::Fixed => "fixed",
        ExpiryStrategy::Progressive => "progressive",
    };
    let values = [
        (PolicyOption::MaxAttempts, policy.max_attempts.to_string()),
        (PolicyOption::Expiry, expiry),
        (PolicyOption::ExpiryStrategy, strategy.to_owned()),
        (PolicyOption::InitialExpiry, or_never(policy.initial_expiry_ms)),
        (PolicyOption::MaxExpiry, or_never(policy.max_expiry_ms)),
        (
            PolicyOption::BackoffFactor,
            format!("{:.1}", policy.backoff_factor),
        ),
        (
            PolicyOption::HalfOpenMaxProbes,
            policy.half_open_max_probes.to_string(),
        ),
        (
            PolicyOption::HalfOpenSuccesses,
            policy.half_open_successes.to_string(),
        ),
        (PolicyOption::ProbeTimeout, duration(policy.probe_timeout_ms)),
    ];
    let mark = |option| if policy.own.contains(&option) { "*" } else { "" };
    let values = values.map(|(option, value)| format!("{}={value}{}", option.name(), mark(option)));
    format!(
        "{}\n  {}\n  {}",
        values[..2].join(" "),
        values[2..6].join(" "),
        values[6..].join(" ")
    ) + &added_options(policy)
}

/// The options that are set on the circuit itself (`*`), or differ from their built-in values.
fn added_options(policy: &EffectivePolicy) -> String {
    let built_in = values_of_added_options(&EffectivePolicy::default());
    let values = values_of_added_options(policy).into_iter().zip(built_in);
    let shown = values
        .zip(&PolicyOption::ALL[PolicyOption::Window as usize..])
        .filter_map(|((value, built_in), option)| {
            let is_own = policy.own.contains(option);
            let mark = if is_own { "*" } else { "" };
            (is_own || value != built_in).then(|| format!("{}={value}{mark}", option.name()))
        });
    let shown: Vec<_> = shown.collect();
    if shown.is_empty() {
        return String::new();
    }
    format!("\n  {}", shown.join(" "))
}

fn values_of_added_options(
    policy: &EffectivePolicy,
) -> [String; PolicyOption::InactiveThreshold as usize - PolicyOption::Window as usize] {
    let or_off = |is_on: bool, value: String| if is_on { value } else { "off".to_owned() };
    let rate = |rate: f64| or_off(rate > 0.0, rate.to_string());
    let optional = |ms| or_off(ms > 0, duration(ms));
    let rules = policy.classes.iter().map(|(class, rule)| match rule {
        ClassRule::MaxAttempts(u32::MAX) => format!("{class}:off"),
        ClassRule::MaxAttempts(max) => format!("{class}:{max}"),
        _ => format!("{class}:ignored"),
    });
    let window = match policy.window {
        Window::Ms(ms) => duration(ms),
        Window::Calls(calls) => format!("{calls}calls"),
    };
    [
        window,
        policy.minimum_calls.to_string(),
        rate(policy.failure_rate_threshold),
        or_off(
            policy.failure_count_threshold > 0,
            policy.failure_count_threshold.to_string(),
        ),
        optional(policy.slow_call_duration_ms),
        policy.slow_call_rate_threshold.to_string(),
        policy.slow_as_failure.to_string(),
        policy.min_reporters.to_string(),
        format!("{:?}", rules.collect::<Vec<_>>().join(", ")),
        policy.half_open_failures.to_string(),
        optional(policy.half_open_timeout_ms),
        policy.half_open_timeout_to.name().to_owned(),
        optional(policy.ramp_duration_ms),
        policy.ramp_min.to_string(),
        policy.expiry_jitter.to_string(),
        policy.honor_retry_after.to_string(),
        policy.adaptive.to_string(),
        policy.window_per_client.to_string(),
        format!(
            "{:?}",
            Vec::from_iter(policy.background_services.iter().map(|name| name.as_str())).join(", ")
        ),
    ]
}

pub(crate) fn event(event: &Event) -> String {
    let mut text = format!("#{} {}", event.revision, event.type_name());
    if let Some(name) = &event.name {
        let _ = write!(text, " {name}");
    }
    let state = |state: Option<StateName>| state.map_or("-", StateName::name);
    if event.changes_state() || event.previous_state.is_none() != event.new_state.is_none() {
        let _ = write!(
            text,
            " {}->{}",
            state(event.previous_state),
            state(event.new_state)
        );
    } else if event.name.is_some() {
        let _ = write!(text, " {}", state(event.new_state));
    }
    let _ = write!(text, " cause={}", event.cause.name());
    if event.name.is_some() {
        let _ = write!(
            text,
            " generation={} failure_count={}",
            event.generation, event.failure_count
        );
    }
    if event.is_report() || event.count > 0 {
        let _ = write!(text, " count={}", event.count);
    }
    if event.openings_in_a_row > 0 {
        let _ = write!(text, " openings_in_a_row={}", event.openings_in_a_row);
    }
    if let Some(permit) = event.permit {
        let _ = write!(text, " permit={}", permit.0);
    }
    match (event.counts_as(), event.expires_at) {
        (_, Some(at)) => {
            let _ = write!(text, " expires_at={}", time(at));
        }
        (EventKind::CircuitOpened, None) => text.push_str(" expires_at=never"),
        _ => {}
    }
    if let Some(reason) = &event.reason {
        let _ = write!(text, " reason={reason:?}");
    }
    if !event.metadata.is_empty() {
        let _ = write!(text, " metadata={}", metadata(&event.metadata));
    }
    // incidents.rs checks incidents.
    let shown = event.details.as_deref().map(details).unwrap_or_default();
    if !shown.is_empty() {
        let _ = write!(text, "\n  {}", shown.join(" "));
    }
    text
}

fn shedding(shedding: &brama_core::status::shedding::Shedding) -> String {
    let capacity = shedding.capacity.map(|calls| format!(" capacity={calls}"));
    let (share, cause) = (shedding.share(), shedding.cause.name());
    format!(
        "shedding: share={share} cause={cause}{}",
        capacity.unwrap_or_default()
    )
}

fn details(details: &EventDetails) -> Vec<String> {
    let mut shown: Vec<_> = details.shedding.as_deref().map(shedding).into_iter().collect();
    if let Some(ending) = details.incident.as_ref().and_then(|incident| incident.ended_as) {
        shown.push(format!("the incident ends as {}", ending.name()));
    }
    if let (Some(condition), None, None) = (details.condition, &details.shedding, details.mode) {
        shown.push(format!("condition={}", condition.name()));
    }
    if let Some(rule) = &details.rule {
        let class = rule
            .class
            .as_ref()
            .map_or(String::new(), |class| format!(" class={class}"));
        shown.push(format!(
            "rule={}{class} figure={} threshold={}",
            rule.kind.name(),
            rule.figure,
            rule.threshold
        ));
        if rule.calls > 0 {
            shown.push(format!("calls={}", rule.calls));
        }
    }
    if details.reporters > 0 {
        shown.push(format!("reporters={}", details.reporters));
    }
    if !details.suspects.is_empty() {
        shown.push(format!("suspects={:?}", details.suspects));
    }
    if let Some(summary) = &details.summary {
        let counts = [
            ("successes", summary.successes),
            ("failures", summary.failures),
            ("slow", summary.slow),
            ("ignored", summary.ignored),
            ("rejected", summary.rejected),
        ];
        let counts = counts.into_iter().filter(|(_, count)| *count > 0);
        shown.push("item:".to_owned());
        shown.extend(counts.map(|(of, count)| format!("{of}={count}")));
    }
    if let Some(report) = &details.report {
        shown.extend(classes("classes", &report.classes));
        shown.extend(
            report
                .retry_after_ms
                .map(|ms| format!("retry_after={}", duration(ms))),
        );
        let sample = report.sample.as_ref();
        shown.extend(sample.map(|s| format!("sample={}/{}/{}", s.calls, s.failures, s.slow)));
        if let Some(sampled) = &report.consecutive {
            shown.push(format!(
                "picked: successes={} failures={}",
                sampled.successes, sampled.failures
            ));
        }
    }
    if let Some(change) = &details.policy_change {
        let names = |policy: &Policy| {
            let all: Vec<_> = policy.options().into_iter().map(PolicyOption::name).collect();
            format!("[{}]", all.join(" "))
        };
        shown.push(format!(
            "options: {} -> {}",
            names(&change.before),
            names(&change.after)
        ));
    }
    shown.extend(
        details
            .layer_change
            .as_deref()
            .map(crate::golden::layers::layer_change),
    );
    if details.late {
        shown.push("late".to_owned());
    }
    shown.extend(
        details
            .ramp_ends_at
            .map(|at| format!("ramp_ends_at={}", time(at))),
    );
    if let Some(change) = &details.mode {
        shown.push(format!("mode={}->{}", change.previous.name(), change.mode.name()));
    }
    if let Some(shadow) = &details.shadow {
        let states = [shadow.previous_state, shadow.new_state].map(StateName::name);
        shown.push(format!("underneath={}", states.join("->")));
    }
    shown.extend(
        details
            .profile
            .as_ref()
            .map(|profile| format!("profile={profile}")),
    );
    let caller = &details.caller;
    shown.extend(caller.actor.as_ref().map(|actor| format!("actor={actor:?}")));
    shown.extend(caller.origin.as_ref().map(|origin| format!("origin={origin:?}")));
    shown
}

fn metadata(metadata: &Metadata) -> String {
    let entries: Vec<_> = metadata
        .iter()
        .map(|(key, value)| format!("{key}:{value}"))
        .collect();
    format!("{:?}", entries.join(", "))
}

/// The time since the start of the script.
pub(crate) fn time(time: ClusterTime) -> String {
    format!("@{}", duration(START.ms_until(time)))
}

/// A duration, in the largest unit that gives a whole number.
pub(crate) fn duration(ms: u64) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1000, "s")];
    match units
        .into_iter()
        .find(|(unit, _)| ms >= *unit && ms.is_multiple_of(*unit))
    {
        Some((unit, name)) => format!("{}{name}", ms / unit),
        None if ms == 0 => "0s".to_owned(),
        None => format!("{ms}ms"),
    }
}
