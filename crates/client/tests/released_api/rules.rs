//! The public items for rules, modes, profiles and bulk commands.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use brama_client::testing::{FakeCluster, with_client, with_client_blocking};
use brama_client::{
    Bulk, BulkAction, BulkResult, CallError, Caller, CircuitMode, CircuitStatus, ClassRule, ClassRules,
    Classified, Client, ClientBuilder, ClusterTime, Configure, DecidingRule, EffectivePolicy, Elapsed, Error,
    EventDetails, EventSubkind, Failure, GlobalOptions, HttpStatus, HttpStatusAndHeaders, HttpStatusBy,
    InheritedOptions, Item, ModeChange, ModeStatus, Name, NotMade, Origin, Outcome, OwnedPermit, Pattern,
    Permit, Policy, PolicyOption, Preview, Profile, ProfileStatus, Rejection, ReportDetails, RuleKind,
    Sample, Selector, ShadowStates, StateName, Subscription, Summary, UnderlyingState, Watch, Window,
    WindowFigures, WithinError, blocking, installed,
};

const MINUTE: Duration = Duration::from_secs(60);

fn policy() -> Policy {
    Policy::new()
        .window(MINUTE)
        .minimum_calls(10)
        .failure_rate_threshold(0.5)
        .failure_count_threshold(30)
        .slow_call_duration(MINUTE)
        .slow_call_rate_threshold(0.8)
        .slow_as_failure(true)
        .min_reporters(1)
        .class("404", ClassRule::Ignored)
        .half_open_failures(2)
        .half_open_timeout(MINUTE)
        .half_open_timeout_to(StateName::Closed)
        .ramp_duration(MINUTE)
        .ramp_min(0.2)
        .expiry_jitter(0.1)
        .honor_retry_after(true)
}

#[test]
fn options_and_settings() {
    let fields = Policy {
        window: Some(Window::Ms(60_000)),
        minimum_calls: Some(10),
        failure_rate_threshold: Some(0.5),
        failure_count_threshold: Some(30),
        slow_call_duration_ms: Some(60_000),
        slow_call_rate_threshold: Some(0.8),
        slow_as_failure: Some(true),
        min_reporters: Some(1),
        classes: Some(ClassRules::from([("404".into(), ClassRule::Ignored)])),
        half_open_failures: Some(2),
        half_open_timeout_ms: Some(60_000),
        half_open_timeout_to: Some(StateName::Closed),
        ramp_duration_ms: Some(60_000),
        ramp_min: Some(0.2),
        expiry_jitter: Some(0.1),
        honor_retry_after: Some(true),
        ..Policy::default()
    };
    assert_eq!(policy(), fields);
    assert_eq!(fields.options(), PolicyOption::ALL[9..25]);
    assert_eq!(
        PolicyOption::parse("window").map(PolicyOption::name),
        Some("window")
    );
    assert_eq!(
        CircuitMode::parse("forced_open").map(|mode| mode.shown_state(StateName::Closed)),
        Some(StateName::Open)
    );
    let _: ClientBuilder = Client::builder()
        .credentials_from_env()
        .ca_file("ca.crt")
        .certificate_files("job.crt", "job.key")
        .token("secret")
        .token_file("job.token")
        .drop_limit(MINUTE);
    let _: fn(Window) -> u64 = |window| match window {
        Window::Ms(ms) => ms,
        Window::Calls(calls) => calls.into(),
    };
    let _: fn(Subscription) -> Subscription = |all| all.selector(Selector::default()).follow_new_cluster();
    let _: fn(Permit<'static>, Failure) = Permit::failed;
    let _: fn(OwnedPermit, Failure) = OwnedPermit::failed;
    let _: fn(&blocking::Circuit, Option<Duration>) -> Result<(), Error> = blocking::Circuit::set_drop_limit;
    let _: fn(&Rejection) -> Option<u64> = Rejection::retry_after_secs;
    let _: fn(&NotMade) -> Option<u64> = NotMade::retry_after_secs;
    let failure = Failure::new("busy").class("503").retry_after(MINUTE);
    assert_eq!(
        (
            failure.reason.as_str(),
            failure.class.as_deref(),
            failure.retry_after
        ),
        ("busy", Some("503"), Some(MINUTE))
    );
    let error = || io::Error::other("refused");
    assert_eq!(
        Classified::from_result::<(), _>(&Err(error())),
        Classified::from_error(&error())
    );
    let _: HttpStatusBy<_> = HttpStatus::by(http::Response::<()>::status);
    let classify = HttpStatus::of_result::<_, io::Error>(http::Response::<()>::status);
    assert_eq!(classify(&Ok(http::Response::new(()))), Classified::Success);
}

#[tokio::test]
async fn calls_and_rules() {
    let cluster = FakeCluster::start().await.unwrap();
    let client = cluster.client().unwrap();
    let circuit = client.circuit("bank");
    circuit.register(policy()).await.unwrap();
    circuit.set_drop_limit(Some(MINUTE)).unwrap();
    let _: Item = Item::of(circuit.name().clone(), Outcome::Failure)
        .class("503")
        .retry_after(MINUTE);
    let limit = Duration::from_millis(1);
    let ended: Result<(), CallError<WithinError<io::Error>>> =
        circuit.call_within(limit, std::future::pending()).await;
    assert!(ended.is_err());
    let _: fn(WithinError<io::Error>) -> io::Error = WithinError::flatten;
    let _: fn(WithinError<()>) -> Option<Duration> = |error| match error {
        WithinError::Elapsed(Elapsed { limit, .. }) => Some(limit),
        WithinError::Inner(()) => None,
    };
    cluster.settle().await;
    let status: CircuitStatus = circuit.status().await.unwrap();
    assert_eq!(
        status.window,
        Some(WindowFigures {
            calls: 1,
            failures: 1,
            slow: 0,
            reported_failures: 1,
            ..WindowFigures::default()
        })
    );
    assert_eq!(status.last_classes, [(Name::new("timeout"), 1)]);
    let _: (u32, u32, u64, [Option<ClusterTime>; 2]) = (
        status.probe_failures,
        status.reporters,
        status.slow_calls,
        [status.half_open_until, status.ramp_ends_at],
    );

    let busy = http::Response::builder()
        .status(503)
        .header("retry-after", "7")
        .body(());
    let classifier: HttpStatusAndHeaders<_, _> =
        HttpStatus::with_headers(http::Response::<()>::status, http::Response::headers);
    circuit.call_classified(async { busy }, classifier).await.unwrap();
    cluster.settle().await;
    let details: Vec<EventDetails> = cluster
        .events()
        .iter()
        .filter_map(|event| event.details.as_deref().cloned())
        .collect();
    let rule: &DecidingRule = details
        .iter()
        .find_map(|details| details.rule.as_deref())
        .unwrap();
    assert_eq!(
        (rule.kind, rule.figure, rule.threshold, rule.calls, &rule.class),
        (RuleKind::RetryAfter, 7000.0, 600_000.0, 0, &None)
    );
    let report: &ReportDetails = details
        .iter()
        .rev()
        .find_map(|details| {
            details
                .report
                .as_deref()
                .filter(|report| report.retry_after_ms == Some(7000))
        })
        .unwrap();
    let _: (Option<Sample>, &[(Name, u64)]) = (report.sample, &report.classes);
    let first = &details[0];
    let _: (Option<Summary>, bool, u32, &[u128], Option<ShadowStates>) = (
        first.summary,
        first.late,
        first.reporters,
        &first.suspects,
        first.shadow,
    );

    assert!(with_client(client.clone(), async { installed().is_some() }).await);
    assert!(with_client_blocking(client, || installed().is_some()));
    cluster.replace().await;
}

#[tokio::test]
async fn modes_profiles_and_bulk_commands() {
    let cluster = FakeCluster::start().await.unwrap();
    let client = cluster
        .client_with(Client::builder().actor("alice").origin("deploy"))
        .unwrap();
    let circuit = client.circuit("bank");
    assert!(circuit.register(policy()).await.is_ok());
    let status = circuit
        .set_mode(CircuitMode::ForcedOpen, Some(MINUTE), Some("why"))
        .await
        .unwrap();
    assert_eq!(
        (status.mode(), status.underlying_state()),
        (CircuitMode::ForcedOpen, StateName::Closed)
    );
    let ModeStatus {
        set_at,
        ends_at,
        reason,
        caller: Caller {
            actor,
            origin,
            verified,
            ..
        },
        underlying: UnderlyingState {
            opened_at,
            expires_at,
            ..
        },
        ..
    } = *status.mode.clone().unwrap();
    assert_eq!(
        [reason, actor, origin],
        ["why", "alice", "deploy"].map(|text| Some(Arc::from(text)))
    );
    assert_eq!(
        (ends_at, verified, opened_at, expires_at),
        (Some(set_at.plus_ms(60_000)), false, None, None)
    );
    let event = cluster.events().pop().unwrap();
    let change: ModeChange = event.details.as_ref().unwrap().mode.unwrap();
    assert_eq!(
        (event.subkind, change.previous, change.ends_at),
        (Some(EventSubkind::ModeChanged), CircuitMode::Normal, ends_at)
    );
    cluster.set_mode(&circuit, CircuitMode::Normal).await.unwrap();

    let selector = Selector {
        scope: Some(Pattern::exact("")),
        identifier: Some(Pattern::new("b*")),
        metadata: vec![],
        states: vec![],
        modes: vec![],
        ..Selector::default()
    };
    assert!(
        selector.matches_name(&status.name)
            && selector.matches_metadata(&status.metadata)
            && selector.matches_state(status.state, status.mode())
            && selector.selects(&event)
    );
    let _: Watch = client.watch_matching(selector.clone()).await.unwrap();
    let bulk = Bulk::new(selector.clone(), BulkAction::Open { expiry: None }).because("moved");
    let Preview {
        circuits,
        matched,
        refused,
        next,
        ..
    } = client.preview(&bulk, None).await.unwrap();
    assert_eq!((circuits.len(), matched, refused, next), (1, 1, 0, None));
    let BulkResult {
        matched,
        changed,
        refused,
        ..
    } = client.bulk(&bulk).await.unwrap();
    assert_eq!((matched, changed, refused), (1, 1, 0));

    let profile = Profile {
        base: None,
        policy: Policy::new().minimum_calls(7),
        bindings: vec![selector],
        priority: 1,
        ..Profile::default()
    };
    let (revision, _): (u64, bool) = client
        .put_profile("banks", profile.clone(), Some(0))
        .await
        .unwrap();
    let found: Vec<ProfileStatus> = client.profiles().await.unwrap();
    assert_eq!(
        (found[0].name.as_str(), &found[0].profile, found[0].revision),
        ("banks", &profile, revision)
    );
    let (policy, changed): (EffectivePolicy, bool) =
        circuit.inherit([PolicyOption::MinimumCalls]).await.unwrap();
    assert_eq!(
        (policy.minimum_calls, policy.profile.as_deref(), changed),
        (7, Some("banks"), true)
    );
    let InheritedOptions { origin, options, .. } = &policy.inherited[0];
    assert_eq!(
        (origin, &options[..]),
        (
            &Origin::Profile("banks".into()),
            &[PolicyOption::MinimumCalls][..]
        )
    );
    assert!(
        circuit
            .configure_if_revision(policy.revision + 1, Configure::default())
            .await
            .is_err()
    );
    assert!(
        !client
            .configure_if_revision(0, Configure::default(), GlobalOptions::default())
            .await
            .unwrap()
            .1
    );
    assert!(!client.inherit([PolicyOption::Window]).await.unwrap().1);
    assert!(client.remove_profile("banks", Some(revision)).await.unwrap());
}
