//! The public items for deployments, hooks, shedding and the standalone client.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use brama_client::testing::FakeCluster;
use brama_client::{
    BulkAction, CallOutcome, Circuit, CircuitName, CircuitStatus, Client, ClientBuilder, ClusterTime, Config,
    EffectivePolicy, EventDetails, EventSubkind, Failure, LayerValue, Mode, Name, NotMade, OptionOrigin,
    Policy, PolicyChange, PolicyOption, Reasons, ReportDetails, Shedding, SheddingCause, Trigger, blocking,
    circuit_breaker,
};

#[test]
fn options_and_settings() {
    let _: ClientBuilder = Client::builder()
        .stream(false)
        .reasons(Reasons::Text)
        .reasons(Reasons::Type)
        .on_connectivity(|_is_connected: bool| {});
    let _: fn(&Circuit) -> Circuit = Circuit::keep_policy;
    let _: fn(&blocking::Circuit) -> blocking::Circuit = blocking::Circuit::keep_policy;
    let adaptive = Policy {
        adaptive: Some(true),
        ..Policy::default()
    };
    assert_eq!(Policy::new().adaptive(true), adaptive);
    assert_eq!(PolicyOption::Adaptive.field(), "adaptive");
    let _: fn(EffectivePolicy) -> (bool, Option<u64>) = |policy| (policy.adaptive, policy.own_pause_ms());
    let _: BulkAction = BulkAction::Unregister { force: true };
    let _: fn(&Client) -> Option<Arc<str>> = Client::last_error;
    let _: fn(&blocking::Client) -> Option<Arc<str>> = blocking::Client::last_error;
    let _: fn(&Circuit) -> Circuit = Circuit::follow_deployment;
    let _: fn(&blocking::Circuit) -> blocking::Circuit = blocking::Circuit::follow_deployment;
}

#[test]
fn shedding() {
    let shedding = Shedding {
        share_ppm: 250_000_u32,
        cause: SheddingCause::Overload,
        since: ClusterTime::default(),
        capacity: Some(100_u64),
    };
    assert_eq!((shedding.share(), shedding.rejects_calls()), (0.25_f64, true));
    let causes = [SheddingCause::Outage, SheddingCause::Overload];
    assert_eq!(causes.map(|cause| cause.name()), ["outage", "overload"]);
    let _: [&'static str; 2] = causes.map(SheddingCause::reason);
    assert_eq!(Trigger::Shedding(shedding).name(), "adaptive");
    let _: fn(CircuitStatus) -> [Option<Shedding>; 2] = |status| [status.shedding, status.obeyed_shedding()];
}

#[test]
fn events_and_reports() {
    let subkinds = [
        EventSubkind::SheddingStarted,
        EventSubkind::SheddingChanged,
        EventSubkind::SheddingEnded,
        EventSubkind::EntryChanged,
    ];
    assert_eq!(
        subkinds.map(|subkind| subkind.name()),
        [
            "shedding_started",
            "shedding_changed",
            "shedding_ended",
            "entry_changed"
        ]
    );
    let details = EventDetails::default();
    let _: Option<Box<Shedding>> = details.shedding;
    // The client does not export the type of this field.
    if let Some(layer) = details.layer_change {
        let _ = layer.kind;
        let _: (Name, Option<Name>, PolicyChange, bool) =
            (layer.owner, layer.previous_owner, layer.change, layer.removed);
    }
    let _: u32 = ReportDetails::default().calls_per_pick;
}

#[test]
fn origins_of_values() {
    let _: fn(Config) -> Vec<OptionOrigin> = |config| config.origins;
    let _: fn(Config) -> [Option<String>; 2] = |config| [config.service, config.owner];
    let _: fn(OptionOrigin) -> (String, LayerValue) = |origin| (origin.option, origin.applies);
    let _: fn(OptionOrigin) -> Vec<LayerValue> = |origin| origin.hides;
    let _: fn(LayerValue) -> [String; 4] = |of| [of.value, of.layer, of.level, of.source];
    let _: fn(LayerValue) -> [Option<String>; 2] = |of| [of.profile, of.owner];
}

#[tokio::test]
async fn a_standalone_client_with_hooks() {
    let outcomes = Arc::new(Mutex::new(HashSet::new()));
    let seen = outcomes.clone();
    let client = Client::builder()
        .standalone(true)
        .describe_failure(|_: &CircuitName, failure: Failure| failure.class("own"))
        .on_call(move |_: &CircuitName, outcome: CallOutcome, _: Duration| {
            seen.lock().unwrap().insert(outcome);
        })
        .connect_lazy()
        .unwrap();
    assert_eq!(client.health().mode, Mode::Standalone);
    let circuit = client.circuit("bank");
    circuit.register(Policy::new()).await.unwrap();
    circuit.call(async { Ok::<_, String>(()) }).await.unwrap();
    assert_eq!(*outcomes.lock().unwrap(), HashSet::from([CallOutcome::Success]));
    let all = [
        CallOutcome::Success,
        CallOutcome::Failure,
        CallOutcome::Ignored,
        CallOutcome::Rejected,
    ];
    assert_eq!(
        all.map(CallOutcome::name),
        ["success", "failure", "ignored", "rejected"]
    );
}

#[circuit_breaker("pay", client = client, policy = Policy::new().max_attempts(7), follow_deployment = true)]
async fn pay(client: &Client) -> Result<(), NotMade> {
    Ok(())
}

#[tokio::test]
async fn a_function_that_follows_its_deployment() {
    let cluster = FakeCluster::start().await.unwrap();
    pay(&cluster.client().unwrap()).await.unwrap();
}
