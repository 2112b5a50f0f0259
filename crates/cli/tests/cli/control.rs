//! Modes, profiles and bulk commands: JSON, many circuits, and unknown outcomes. The text output is
//! in `golden/control.trycmd` and `golden/profile.trycmd`.

mod background_services;
mod class_rules;
mod generated_policies;
mod policy_effects;
mod policy_files;
mod policy_folders;

use crate::support::{CommandOutput, OneNode, eventually, run, try_run};
use brama_harness::size::size;
use brama_proto::v1;
use brama_proto::v1::circuits_client::CircuitsClient;
use futures::StreamExt as _;
use serde_json::{Value, json};

/// Registers circuits `c0000`, `c0001` and so on.
fn register_many(endpoint: &str, many: usize) {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let client = CircuitsClient::connect(format!("http://{endpoint}"))
            .await
            .expect("a connection");
        let registrations = (0..many).map(|number| {
            let mut client = client.clone();
            async move {
                let request = v1::RegisterRequest {
                    name: Some(v1::CircuitName {
                        scope: Some("many".into()),
                        identifier: format!("c{number:04}"),
                    }),
                    ..Default::default()
                };
                client.register(request).await.expect("registered");
            }
        });
        // All at once would keep a debug build from its heartbeats and deadlines.
        futures::stream::iter(registrations)
            .for_each_concurrent(16, |registration| registration)
            .await;
    });
}

fn identifiers<'a>(circuits: impl IntoIterator<Item = &'a Value>) -> Vec<Value> {
    let circuits = circuits.into_iter();
    circuits
        .map(|circuit| circuit["name"]["identifier"].clone())
        .collect()
}

#[test]
fn a_bulk_command_changes_what_its_dry_run_lists() {
    let cluster = OneNode::start("");
    // More than one step of a bulk command changes, and more than one page of a dry run has.
    let many = size(510, 1200);
    register_many(&cluster.endpoints[0], many);
    cluster.run(&["register", "other"]).expect(0);
    cluster.run(&["open", "c0007", "--scope", "many"]).expect(0);

    let open = [
        "mode",
        "--select",
        "scope=many,name=c*,state=closed",
        "forced_open",
        "--reason",
        "moved",
        "--json",
    ];
    let dry_run = cluster.run(&[&open[..], &["--dry-run"]].concat()).expect(0);
    let pages = dry_run.json_lines();
    assert!(pages.len() > 1, "{} pages", pages.len());
    let listed = pages
        .iter()
        .flat_map(|page| identifiers(page["circuits"].as_array().expect("a list")));
    let listed: Vec<_> = listed.collect();
    assert_eq!(listed.len(), many - 1);
    let modes = |text: &str| {
        let list = ["list", "--json", "--select", text];
        identifiers(&cluster.run(&list).json_lines())
    };
    assert_eq!(
        modes("mode=forced_open"),
        [] as [Value; 0],
        "a dry run changes nothing"
    );

    let result = cluster.run(&open).expect(0).json();
    let figures = ["matched", "changed", "refused"].map(|field| result[field].clone());
    assert_eq!(figures, [json!(many - 1), json!(many - 1), json!(0)]);
    assert_eq!(modes("mode=forced_open"), listed);
    assert_eq!(modes("mode=normal"), [json!("other"), json!("c0007")]);
    let last = format!("c{:04}", many - 1);
    cluster.run(&["available", &last, "--scope", "many"]).expect(5);

    // `top` shows circuits with a mode, also if they are closed.
    cluster.run(&["mode", "other", "metrics_only"]).expect(0);
    let close = ["mode", "--select", "scope=many", "normal"];
    let closed = cluster.run(&close).expect(0);
    assert_eq!(
        closed.out,
        format!(
            "{many} circuits matched, {} changed, 1 already as requested\n",
            many - 1
        )
    );
    let top = cluster.run(&["top"]).expect(0).out;
    assert!(top.contains("closed (metrics_only, no end set)"), "{top}");
}

#[test]
fn a_bulk_command_with_an_unknown_outcome_prints_what_a_retry_needs() {
    let cluster = OneNode::start("");
    for name in ["doomed-a", "doomed-b"] {
        cluster.run(&["register", name]).expect(0);
    }
    let open = ["open", "--select", "name=doomed*", "--expiry", "never"];
    let link = cluster.link_that_loses("doomed");
    let lossy = [link.address().to_string()];
    let unknown = std::thread::scope(|threads| {
        let command = threads.spawn(|| try_run(&lossy, &open));
        // The command repeats the request for as long as it reaches a node.
        eventually(|| (link.lost_requests() > 1).then_some(()));
        drop(link);
        command.join().expect("an output").expect(7)
    });
    let id = unknown.err.split_once("--command-id ");
    let id = id
        .and_then(|(_, rest)| rest.get(..32))
        .unwrap_or_else(|| panic!("no id: {}", unknown.err));

    let retry = [&open[..], &["--command-id", id]].concat();
    let result = "2 circuits matched, 2 changed\n";
    assert_eq!(cluster.run(&retry).expect(0).out, result);
    let generations = || -> Vec<Value> {
        let list = cluster.run(&["list", "--json"]).expect(0).json_lines();
        list.iter().map(|circuit| circuit["generation"].clone()).collect()
    };
    let before = generations();
    assert_eq!(cluster.run(&retry).expect(0).out, result, "the same result");
    assert_eq!(generations(), before, "no circuit opens twice");
    // With a node that responds, the command succeeds at the first attempt.
    let link = cluster.link_that_loses("doomed");
    let both = [link.address().to_string(), cluster.endpoints[0].clone()];
    assert_eq!(run(&both, &open).out, result);
}

#[test]
fn modes_and_profiles_print_json() {
    let cluster = OneNode::start("");
    let run = |args: &[&str], code: i32| -> CommandOutput {
        cluster.run(&[args, &["--json"]].concat()).expect(code)
    };
    run(&["register", "a", "--max-attempts", "1"], 0);
    let set = run(
        &[
            "mode",
            "a",
            "forced_closed",
            "--for",
            "1h",
            "--reason",
            "wrong",
            "--actor",
            "bob",
        ],
        0,
    );
    let circuit = &set.json()["circuit"];
    let mode = &circuit["mode"];
    assert_eq!(
        [
            &mode["mode"],
            &mode["reason"],
            &mode["actor"],
            &mode["underlying_state"]
        ],
        ["forced_closed", "wrong", "bob", "closed"]
    );
    assert!(mode["ends_at"].is_string(), "{mode}");
    run(&["failure", "a"], 0);
    let status = run(&["status", "a"], 0).json()["circuit"].clone();
    assert_eq!(
        [&status["state"], &status["mode"]["underlying_state"]],
        ["closed", "open"]
    );
    run(&["available", "a"], 0);
    // The mode ends by itself, and clients obey the state underneath.
    run(&["mode", "a", "normal"], 0);
    run(&["mode", "a", "forced_closed", "--for", "100ms"], 0);
    let ended = eventually(|| {
        let status = run(&["status", "a"], 0).json()["circuit"].clone();
        status.get("mode").is_none().then_some(status)
    });
    assert_eq!(ended["state"], json!("open"));

    let put = run(&["profile", "set", "p", "--expiry", "2s", "--bind", "all"], 0).json();
    assert_eq!(put["changed"], json!(true));
    let shown = run(&["profile", "show", "p"], 0).json();
    assert_eq!(shown["revision"], put["revision"]);
    assert_eq!(shown["policy"], json!({ "expiry": { "ms": 2000 } }));
    assert_eq!(run(&["profile", "list"], 0).json(), shown);
    let policy = run(&["policy", "a"], 0).json()["policy"].clone();
    assert_eq!(
        [&policy["profile"], &policy["inherited"][0]["profile"]],
        ["p", "p"]
    );
    assert_eq!(policy["inherited"][0]["options"], json!(["expiry"]));
    let configured = run(
        &["configure", "a", "--max-attempts", "2", "--if-revision", "0"],
        0,
    );
    let revision = configured.json()["policy"]["revision"].to_string();
    run(
        &["configure", "a", "--max-attempts", "3", "--if-revision", "0"],
        9,
    );
    run(
        &[
            "configure",
            "a",
            "--max-attempts",
            "3",
            "--if-revision",
            &revision,
        ],
        0,
    );
    assert_eq!(run(&["profile", "remove", "p"], 0).json()["existed"], json!(true));
    run(&["profile", "show", "p"], 3);

    let none = run(&["reset", "--select", "name=nothing*"], 3);
    assert_eq!(none.json()["matched"], json!(0));
    assert!(
        none.err.contains("no circuit matches name=nothing*"),
        "{}",
        none.err
    );
}

#[test]
fn a_new_binding_takes_no_circuit_from_its_profile() {
    let cluster = OneNode::start("");
    let set = |more: &[&str]| {
        cluster
            .run(&[&["profile", "set", "http"], more].concat())
            .expect(0)
    };
    let bound = |name| {
        let status = cluster.run(&["register", name, "--if-exists", "keep", "--json"]);
        status.expect(0).json()["circuit"]["policy"]["profile"] == "http"
    };
    set(&["--bind", "name=a"]);
    set(&["--bind", "name=b"]);
    assert_eq!(["a", "b", "c"].map(bound), [true, true, false]);
    assert!(set(&["--bind", "name=a"]).out.starts_with("http, unchanged"));
    set(&["--clear", "bindings", "--bind", "name=c"]);
    assert_eq!(["a", "b", "c"].map(bound), [false, false, true]);
}

#[test]
fn a_bulk_request_needs_a_selector() {
    let cluster = OneNode::start("");
    cluster.run(&["register", "a"]).expect(0);
    let post = |path, body| crate::support::http::request(&cluster.endpoints[0], "POST", path, body);
    for (path, body) in [
        ("/v1/bulk", r#"{"unregister": {}}"#),
        ("/v1/bulk", r#"{"selector": null, "unregister": {}}"#),
        ("/v1/bulk/preview", r#"{"command": {"unregister": {}}}"#),
    ] {
        let (status, error) = post(path, body);
        assert_eq!(status, 400, "{body}");
        assert!(error.contains("selector") && !error.contains("leave"), "{error}");
    }
    let refused = tokio::runtime::Runtime::new().unwrap().block_on(async {
        let address = format!("http://{}", cluster.endpoints[0]);
        let mut client = v1::control_client::ControlClient::connect(address).await.unwrap();
        let request = v1::BulkRequest {
            unregister: Some(v1::BulkUnregister::default()),
            ..Default::default()
        };
        client.bulk(request).await.unwrap_err()
    });
    assert!(refused.message().starts_with("selector is missing"), "{refused}");
    cluster.run(&["status", "a"]).expect(0);

    cluster.run(&["reset", "--select", "all"]).expect(0);
    assert_eq!(post("/v1/bulk", r#"{"selector": {}, "unregister": {}}"#).0, 200);
    cluster.run(&["status", "a"]).expect(3);
}

#[test]
fn texts_of_users_are_printed_safely() {
    let cluster = OneNode::start("");
    let (name, reason) = ("a\u{202e}b", "\u{1b}[31mred");
    cluster.run(&["register", name, "--metadata", "k=a,b*"]).expect(0);
    let mode = ["mode", name, "forced_open", "--reason", reason, "--actor", name];
    cluster.run(&mode).expect(0);
    let bind = format!(r"name={name},metadata.k=a\,b\*");
    cluster.run(&["profile", "set", name, "--bind", &bind]).expect(0);
    for args in [
        &["status", name][..],
        &["list"],
        &["list", "--select", r"metadata.k=a\,b\*"],
        &["top"],
        &["mode", "--select", &bind, "metrics_only", "--dry-run"],
        &["policy", name],
        &["profile", "list"],
        &["profile", "show", name],
        &["events", "--from", "oldest", "--count", "3"],
        &["close", name],
        &["profile", "remove", name],
    ] {
        let output = cluster.run(args).expect(0);
        let shown = output.out + &output.err;
        assert!(shown.contains(r"a\u{202e}b"), "{args:?}: {shown}");
        assert!(!shown.contains(['\u{1b}', '\u{202e}']), "{args:?}: {shown}");
    }
    let missing = cluster.run(&["open", "--select", &format!("name={name}x")]);
    let error = missing.expect(3).err;
    assert!(error.contains(r"name=a\u{202e}bx"), "{error}");
}
