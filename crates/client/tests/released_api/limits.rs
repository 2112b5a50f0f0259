//! The public items for limits and the causes of rejections.

use std::sync::Arc;

use brama_client::{
    CircuitStatus, ClientName, EffectivePolicy, EventDetails, Load, Policy, PolicyOption, Rejection,
    RejectionCause, ReportDetails, RunningLimit,
};

#[test]
fn a_window_for_each_client() {
    let policy = Policy {
        window_per_client: Some(true),
        ..Policy::default()
    };
    assert_eq!(Policy::new().window_per_client(true), policy);
    assert_eq!(PolicyOption::WindowPerClient.field(), "window_per_client");
    let _: bool = EffectivePolicy::default().window_per_client;
    let _: Policy = EffectivePolicy::default().all_values();
    let _: bool = policy.sets_open_periods();
}

#[test]
fn causes_of_rejections() {
    let _: fn(Rejection) -> RejectionCause = |rejection| rejection.cause;
    let causes = [
        RejectionCause::Open,
        RejectionCause::HalfOpen,
        RejectionCause::Forced,
        RejectionCause::Suspended,
        RejectionCause::Shedding,
        RejectionCause::Ramp,
        RejectionCause::Hold,
        RejectionCause::Offline,
    ];
    assert_ne!(causes[0], causes[1]);
}

#[test]
fn limits_of_running_calls() {
    let _: fn(CircuitStatus) -> Option<RunningLimit> = |status| status.limit;
    let _: fn(RunningLimit) -> [f64; 4] = |limit| [limit.running, limit.rate, limit.share, limit.total];
    let _: fn(RunningLimit) -> u64 = |limit| limit.max_call_ms;
    let _: Option<Load> = ReportDetails::default().load;
    let _: fn(Load) -> (u32, u64, u64) = |load| (load.running, load.success_us, load.timeout_ms);
}

#[test]
fn details_of_events() {
    let details = EventDetails::default();
    let _: (bool, Vec<(u128, Arc<ClientName>)>) = (details.audited, details.suspect_clients);
    let _: fn(ClientName) -> [Box<str>; 2] = |name| [name.service, name.host];
}

#[test]
fn background_services() {
    let policy = Policy {
        background_services: Some(["reindex".into()].into()),
        ..Policy::default()
    };
    assert_eq!(Policy::new().background_services(["reindex"]), policy);
    assert_eq!(PolicyOption::BackgroundServices.field(), "background_services");
    assert!(EffectivePolicy::default().background_services.is_empty());
}
