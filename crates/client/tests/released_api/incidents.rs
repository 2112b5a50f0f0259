//! The public items for incidents and replaced modes.

use std::sync::Arc;
use std::time::Duration;

use brama_client::testing::FakeCluster;
use brama_client::{
    CallResults, CircuitMode, CircuitStatus, Client, ClientBuilder, ClusterTime, DecidingRule,
    EffectivePolicy, Event, EventDetails, GlobalOptions, Incident, Kept, Name, Order, Policy, PolicyChange,
    PolicyOption, Registered, ReplacedMode, ReportDetails, Sample, Summary, Trigger, Window,
};

#[test]
fn options_and_settings() {
    let _: ClientBuilder = Client::builder().system_roots();
    let global = GlobalOptions {
        configured_inactive_threshold_ms: Some(60_000),
        ..GlobalOptions::default()
    };
    assert_eq!(global.configured_inactive_threshold(), 60_000);
    assert_eq!(
        GlobalOptions::CONFIGURED_INACTIVE_THRESHOLD,
        "configured_inactive_threshold"
    );
    let short = Policy::new().window(Window::Calls(2));
    assert_eq!(
        Policy::new().max_attempts(3).overlaid(&short),
        short.clone().max_attempts(3)
    );
    assert_eq!(PolicyOption::RampDuration.field(), "ramp_duration_ms");
    let _: fn(&EffectivePolicy) -> Policy = EffectivePolicy::to_policy;
    let _: fn(&EffectivePolicy) -> Vec<String> = EffectivePolicy::warnings;
    let _: fn(Registered) -> Option<(Policy, bool)> = |registered| {
        registered
            .kept
            .map(|Kept { options, opening, .. }| (options, opening))
    };
    let _: fn(CircuitStatus) -> u64 = |status| status.slow_failures;
}

#[test]
fn events_and_reports() {
    let _: [fn(&Event) -> bool; 4] = [
        Event::changes_all_policies,
        Event::is_administrative,
        Event::is_audited,
        Event::is_report,
    ];
    let details = EventDetails::default();
    let _: (Option<Box<PolicyChange>>, Option<Box<Incident>>, bool) =
        (details.policy_change, details.incident, details.by_registration);
    let _: fn(PolicyChange) -> ([Policy; 2], [GlobalOptions; 2]) = |change| {
        (
            [change.before, change.after],
            [change.global_before, change.global_after],
        )
    };
    let report = ReportDetails::default();
    let _: (&Order, &Option<Box<CallResults>>, Option<Summary>, bool) = (
        &report.order,
        &report.results,
        report.consecutive,
        report.shares_events,
    );
    assert_eq!(report.boxed(), None);

    let failures = Sample {
        calls: 2,
        failures: 2,
        ..Sample::default()
    };
    let mut order = Order::default();
    assert!(order.is_empty());
    order.push(&failures);
    assert_eq!(order, Order::from_encoded(vec![9]));
    assert_eq!((order.encoded(), order.sample()), (&[9][..], failures));
    assert_eq!(order.runs().collect::<Vec<Sample>>(), [failures]);
    assert_eq!(order.runs().collect::<Order>(), order);
    let _: [bool; 2] = [order.follows_from_summary(), failures.is_run()];
    let _: Vec<Sample> = Summary::of_calls(&failures).parts().collect();
    let results = CallResults::default();
    let _: (Summary, Option<Sample>, &[(Name, u64)], &Order) =
        (results.summary, results.sample, &results.classes, &results.order);
    assert_eq!(Summary::of_failures(2).failures, 2);
}

#[tokio::test]
async fn incidents_and_replaced_modes() {
    let cluster = FakeCluster::start().await.unwrap();
    let client = cluster.client().unwrap();
    let circuit = client.circuit("bank");
    circuit.register(Policy::new()).await.unwrap();
    circuit.open(None, Some("why")).await.unwrap();
    let Incident {
        id,
        started_at,
        ended_at,
        trigger,
        reason,
        failures,
        rejected,
        ..
    } = *circuit.status().await.unwrap().incident.unwrap();
    let _: (u64, ClusterTime) = (id, started_at);
    assert_eq!(
        (ended_at, reason, failures, rejected),
        (None, Some(Arc::from("why")), 0_u64, 0_u64)
    );
    assert_eq!(
        (&trigger, trigger.name(), trigger.rule()),
        (&Trigger::Manual, "manual", None)
    );
    assert_eq!(Trigger::Unknown.name(), "unknown");
    let _: fn(DecidingRule) -> Trigger = Trigger::Rule;

    circuit
        .set_mode(CircuitMode::MetricsOnly, None, Some("trial"))
        .await
        .unwrap();
    let timed = circuit.set_mode(CircuitMode::ForcedOpen, Some(Duration::from_secs(60)), None);
    let replaced: Vec<ReplacedMode> = timed.await.unwrap().mode.unwrap().replaced;
    let ReplacedMode {
        mode,
        ends_at,
        reason,
        ..
    } = &replaced[0];
    assert_eq!(
        (*mode, *ends_at, reason.as_deref()),
        (CircuitMode::MetricsOnly, None, Some("trial"))
    );
}
