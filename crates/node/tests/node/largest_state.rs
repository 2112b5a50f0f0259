//! No state that the machine accepts is too large to store or to send.

use std::sync::Arc;
use std::time::Duration;

use brama_core::command::reply::Reply;
use brama_core::command::{
    Caller, ClientName, Declare, IfExists, Register, ReportBatch, ReportItem, SessionStamp, SetMode,
};
use brama_core::controller::decision::{Action, Decision, MAX_CLIENTS};
use brama_core::event::{DecidingRule, RuleKind};
use brama_core::layers::deployment::{MAX_RELEASES, Process};
use brama_core::limits::*;
use brama_core::policy::{ClassRule, Policy, Window};
use brama_core::report::{CallResults, Order, Outcome, ReportDetails};
use brama_core::status::mode::Mode;
use brama_core::webhook::{self, Format, MAX_URL_BYTES, Receiver, Settings, WebhookCommand};
use brama_core::{CircuitName, ClusterTime, Command, Machine, Metadata, Summary};
use brama_harness::TIMEOUT;
use brama_harness::size::size;
use brama_node::backup::Backup;
use brama_proto::v1;
use brama_raft::Replica;
use tokio::time::{Instant, sleep};

use crate::common::{TestCluster, channel, within};

/// A text of this length, which differs for each `n`.
fn text(n: usize, bytes: usize) -> String {
    format!("{n:x>bytes$}")
}

fn name(n: usize) -> CircuitName {
    CircuitName::new(Some(&text(0, MAX_NAME_BYTES)), &text(n, MAX_NAME_BYTES)).unwrap()
}

fn register(circuit: usize, max_attempts: u32) -> Register {
    let mut metadata = Metadata::new();
    for n in 0..MAX_METADATA_ENTRIES {
        metadata.insert(text(n, MAX_METADATA_KEY_BYTES), text(n, MAX_METADATA_VALUE_BYTES));
    }
    let policy = Policy::new()
        .max_attempts(max_attempts)
        .failure_rate_threshold(1.0)
        .window(Window::Calls(*WINDOW_CALLS.end()));
    let with_class = |policy: Policy, n| policy.class(&text(n, MAX_CLASS_BYTES), ClassRule::MaxAttempts(9));
    Register {
        registrant: Default::default(),
        name: name(circuit),
        policy: (0..MAX_CLASSES).fold(policy, with_class),
        metadata,
        if_exists: IfExists::Keep,
        knows_added_options: true,
        caller: Caller::default(),
        is_restricted: false,
    }
}

fn report(session: u128, sequence: u64, items: Vec<ReportItem>) -> Command {
    Command::Report(ReportBatch {
        session: Some(SessionStamp {
            id: session,
            sequence,
        }),
        items,
        is_deciding: true,
        client: Some(Arc::new(ClientName {
            instance: Some(u64::MAX),
            service: text(0, MAX_CALLER_BYTES).into(),
            host: text(0, MAX_CALLER_BYTES).into(),
        })),
    })
}

/// Failures and successes in turn, which a window cannot merge.
fn item(calls: usize) -> ReportItem {
    let outcomes = [Outcome::Failure, Outcome::Success].into_iter().cycle();
    let summary = Summary::of_all(outcomes.take(calls));
    let order = Order::from_encoded([5, 4].repeat(calls / 2));
    let results = CallResults {
        summary,
        order: order.clone(),
        ..Default::default()
    };
    ReportItem {
        name: name(0),
        generation: None,
        permit: None,
        summary,
        reason: Some(text(0, MAX_REASON_BYTES).into()),
        metadata: Metadata::new(),
        details: Some(Box::new(ReportDetails {
            order,
            results: Some(Box::new(results)),
            ..Default::default()
        })),
    }
}

fn webhook_command(action: webhook::Action) -> Command {
    Command::Webhook(Box::new(WebhookCommand {
        name: text(0, 64).into(),
        action,
        caller: Caller::default(),
    }))
}

async fn apply(replica: &Replica, commands: impl IntoIterator<Item = Command>) -> Vec<Reply> {
    let mut replies = Vec::new();
    for part in Vec::from_iter(commands).chunks(20) {
        let results = replica.propose_all(part.to_vec(), Instant::now() + TIMEOUT).await;
        replies.extend(results.into_iter().map(|result| result.unwrap().0));
    }
    replies
}

async fn fill_circuit(replica: &Replica) {
    apply(replica, [Command::Register(Box::new(register(0, 9)))]).await;
    let declare = |n: usize| {
        let register = Register {
            metadata: Metadata::new(),
            ..register(0, 10 + (n % MAX_RELEASES) as u32)
        };
        let process = Process {
            claim: Default::default(),
            service: text(0, MAX_CALLER_BYTES).into(),
            instance: text(n, MAX_CALLER_BYTES).into(),
            started_at: ClusterTime::from_micros(n as u64),
        };
        Command::Declare(Box::new(Declare { register, process }))
    };
    apply(replica, (0..MAX_RELEASES * size(32, 1024)).map(declare)).await;
    let items = *WINDOW_CALLS.end() as usize / MAX_LISTED_OUTCOMES;
    apply(replica, [report(1, 1, vec![item(MAX_LISTED_OUTCOMES); items])]).await;

    // The controller shortens most reasons, but a stored log can have them whole.
    let circuit = replica.read(|machine| machine.circuit_id(&name(0))).unwrap();
    let generation = replica
        .read(|machine| machine.status(&name(0)))
        .unwrap()
        .generation;
    let suspend = |client: usize| Decision {
        circuit,
        generation,
        action: Action::Suspend {
            with_service: false,
            client: u128::MAX - client as u128,
            pause_ms: MAX_EXPIRY_MS,
            rule: DecidingRule {
                kind: RuleKind::ClassAttempts,
                class: Some(text(0, MAX_CLASS_BYTES).into()),
                figure: 9.0,
                threshold: 9.0,
                calls: 0,
            },
            reason: Some(text(client, MAX_REASON_BYTES).into()),
        },
    };
    let term = replica.leadership().borrow().term.unwrap();
    for part in Vec::from_iter((0..MAX_CLIENTS).map(suspend)).chunks(MAX_FIRE) {
        replica.decide(term, part.to_vec()).await.unwrap();
    }
}

/// Its receiver takes no message, so one stays sealed while the backlog fills.
async fn fill_webhook(replica: &Replica, port: u16) {
    let url = format!("http://127.0.0.1:{port}/");
    let add = webhook_command(webhook::Action::Add(Settings {
        receiver: Receiver {
            url: format!("{url:x<MAX_URL_BYTES$}").into(),
            key: [1; 32],
            routing_key: None,
        },
        format: Format::Json,
        selector: Default::default(),
        min_duration_ms: 0,
        resolve_after_ms: None,
    }));
    let set_mode = |n: usize| {
        Command::SetMode(Box::new(SetMode {
            name: name(1),
            mode: [Mode::ForcedOpen, Mode::Normal][n % 2],
            duration_ms: None,
            reason: Some(text(n, MAX_REASON_BYTES).into()),
            caller: Caller::default(),
        }))
    };
    apply(replica, [Command::Register(Box::new(register(1, 9))), add]).await;
    apply(replica, (0..20).map(set_mode)).await;
    until("a message is sealed", || replica.read(parts).2.message.is_some()).await;
    apply(replica, (0..120).map(set_mode)).await;
    apply(replica, [webhook_command(webhook::Action::Pause)]).await;
}

/// What shows that a state has the circuit and the webhook.
fn parts(machine: &Machine) -> (usize, u64, webhook::Webhook) {
    let suspended = machine.suspended_clients(&name(0), machine.time());
    let window = machine.status(&name(0)).unwrap().window.unwrap();
    let mut webhook = machine.webhooks().iter().next().unwrap().clone();
    // An attempt to deliver can end at any time.
    webhook.failing = None;
    (suspended.len(), window.calls, webhook)
}

async fn until(what: &str, condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            sleep(Duration::from_millis(50)).await;
        }
    };
    within(what, wait).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_circuit_webhook_and_session_survive_a_restart_a_new_follower_and_a_backup() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let settings = [("raft.snapshot_every", "100"), ("raft.keep_entries", "10")];
    let mut cluster = TestCluster::start_with(&settings).await;
    let replica = cluster.node(0).replica().clone();
    fill_circuit(&replica).await;
    fill_webhook(&replica, silent.local_addr().unwrap().port()).await;
    let longest_batch = report(2, 1, vec![item(2); MAX_REPORT_ITEMS]);
    let reply = apply(&replica, [longest_batch.clone()]).await;
    let expected = replica.read(parts);
    assert_eq!(
        (expected.0, expected.1),
        (MAX_CLIENTS, u64::from(*WINDOW_CALLS.end()))
    );
    assert!(expected.2.missed > 0, "the backlog is full");

    let filled = replica.status().applied_index;
    within("the log is replaced by a snapshot", async {
        while replica.status().purged_index < filled {
            apply(&replica, [webhook_command(webhook::Action::Pause)]).await;
        }
    })
    .await;
    drop(replica);
    cluster.stop_node(0).await;
    cluster.start_node(0).await;
    cluster.ready().await;
    let joined = cluster.join().await;
    let follower = cluster.node(joined).replica();
    until("the follower has the snapshot", || {
        follower.status().applied_index > filled
    })
    .await;
    assert!(follower.read(parts) == expected);
    let totals = || follower.read(|machine| machine.status(&name(0))).unwrap().totals;
    let before = totals();
    let (repeated, applied) = follower
        .propose(longest_batch, Instant::now() + TIMEOUT)
        .await
        .unwrap();
    follower.catch_up(applied, TIMEOUT).await;
    assert!([repeated] == *reply && totals() == before);

    let mut backups = v1::backups_client::BackupsClient::new(channel(cluster.address(joined)));
    let chunks = backups.create(v1::BackupRequest::default()).await;
    let (mut chunks, mut bytes) = (chunks.unwrap().into_inner(), Vec::new());
    while let Some(chunk) = chunks.message().await.unwrap() {
        bytes.extend(chunk.data);
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, bytes).unwrap();
    let backup = Backup::read(file.path(), &mut |_| {}).unwrap();
    assert!(parts(&Machine::thaw(backup.state)) == expected);
    cluster.stop().await;
}
