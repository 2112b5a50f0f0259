//! `export`, `diff` and `apply` with a cluster. The text output is in `golden/files`, and
//! tokens and the pipeline of the docs are in `security/policy_files.rs`.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use brama_harness::size::size;
use brama_proto::authorization::Authorized;
use brama_proto::rpc::Rpc;
use brama_proto::transport::Proxied;
use brama_proto::v1;
use serde_json::Value;
use tempfile::NamedTempFile;

use crate::control::generated_policies::Generator;
use crate::support::{CommandOutput, OneNode, eventually};

pub(super) const DIFFERENCES: i32 = 12;

/// Runs a command with these texts as its files.
pub(super) fn run(cluster: &OneNode, command: &[&str], texts: &[&str]) -> CommandOutput {
    let files: Vec<_> = texts.iter().map(|_| NamedTempFile::new().unwrap()).collect();
    for (file, text) in files.iter().zip(texts) {
        std::fs::write(file, text).unwrap();
    }
    let paths = files.iter().map(|file| file.path().to_str().unwrap());
    cluster.run(&command.iter().copied().chain(paths).collect::<Vec<_>>())
}

/// Sends requests that may be repeated.
pub(super) fn call<Q: Rpc>(cluster: &OneNode, requests: impl IntoIterator<Item = Q>) -> Vec<Q::Response> {
    try_call(cluster, requests)
        .into_iter()
        .map(Result::unwrap)
        .collect()
}

/// As [`call`], but returns the refusals of invalid requests.
pub(super) fn try_call<Q: Rpc>(
    cluster: &OneNode,
    requests: impl IntoIterator<Item = Q>,
) -> Vec<tonic::Result<Q::Response>> {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{}", cluster.endpoints[0]));
    let channel = runtime.block_on(endpoint.unwrap().connect()).unwrap();
    let channel = Authorized::new(Proxied(channel), None);
    let send = |request: &Q| {
        let sent = Q::send(channel.clone(), tonic::Request::new(request.clone()), 64 << 20);
        match runtime.block_on(sent).inspect_err(|status| println!("{status}")) {
            Err(status) if status.code() != tonic::Code::InvalidArgument => None,
            result => Some(result.map(tonic::Response::into_inner)),
        }
    };
    requests
        .into_iter()
        .map(|request| eventually(|| send(&request)))
        .collect()
}

fn stored(cluster: &OneNode, owner: &str) -> v1::ExportPoliciesResponse {
    let request = v1::ExportPoliciesRequest {
        owner: Some(owner.to_owned()),
        ..Default::default()
    };
    call(cluster, [request]).remove(0)
}

/// The status and the body of the response to a request that sends and accepts TOML.
fn http(cluster: &OneNode, method_and_path: &str, body: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(&cluster.endpoints[0]).unwrap();
    let head = format!(
        "{method_and_path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nAccept: application/toml\r\n\
         Content-Type: application/toml; charset=utf-8\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all((head + body).as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head[9..12].parse().unwrap(), body.to_owned())
}

#[track_caller]
fn assert_is_applied(cluster: &OneNode, file: &str) {
    assert_eq!(run(cluster, &["diff", "--prune"], &[file]).expect(0).out, "");
    let revision = || {
        cluster.run(&["policy", "--json"]).expect(0).json()["header"]["revision"]
            .as_u64()
            .unwrap()
    };
    let before = revision();
    let again = run(cluster, &["apply", "--prune", "--json"], &[file])
        .expect(0)
        .json();
    assert_eq!(
        (&again["changed"], revision()),
        (&false.into(), before),
        "{again}"
    );
}

/// Registers circuits, and sets options of circuits, profiles and the cluster by hand.
fn fill(cluster: &OneNode, generator: &mut Generator) {
    let names: Vec<_> = (0..40).map(|number| generator.circuit_name(number)).collect();
    call(
        cluster,
        names
            .iter()
            .enumerate()
            .map(|(number, name)| v1::RegisterRequest {
                name: Some(name.clone()),
                policy: Some(generator.policy([1.0, 0.3, 0.0][number % 3])),
                if_exists: v1::IfExists::Keep.into(),
                vocabulary: brama_proto::VOCABULARY,
                ..Default::default()
            }),
    );
    let global = v1::GlobalOptions {
        inactive_threshold_ms: Some(365 * 86_400_000),
        cleanup_interval_ms: Some(61_001),
        configured_inactive_threshold_ms: Some(45 * 86_400_000),
    };
    let configured = names.into_iter().step_by(2).map(Some).chain([None]);
    call(
        cluster,
        configured.map(|name| v1::ConfigureRequest {
            global: name.is_none().then_some(global),
            policy: Some(generator.policy(if name.is_none() { 1.0 } else { 0.3 })),
            name,
            ..Default::default()
        }),
    );
    let names: Vec<_> = (0..12).map(|number| generator.name(number)).collect();
    call(
        cluster,
        names
            .iter()
            .enumerate()
            .map(|(number, name)| v1::PutProfileRequest {
                profile: Some(v1::Profile {
                    name: name.clone(),
                    base: (number > 0).then(|| names[number / 2].clone()),
                    policy: Some(generator.policy([1.0, 0.3, 0.0][number % 3])),
                    bindings: (0..number % 4).map(|_| generator.selector()).collect(),
                    priority: number as u32 % 3,
                    ..Default::default()
                }),
                ..Default::default()
            }),
    );
}

#[test]
fn diff_is_empty_after_export_and_after_apply() {
    let (cluster, other) = (OneNode::start(""), OneNode::start(""));
    fill(&cluster, &mut Generator::new(1));
    let file = cluster.run(&["export"]).expect(0).out;
    assert_eq!(run(&cluster, &["diff", "--prune"], &[&file]).expect(0).out, "");
    assert_eq!(http(&cluster, "GET /v1/policies", ""), (200, file.clone()));

    run(&other, &["diff"], &[&file]).expect(DIFFERENCES);
    for (cluster, flag) in [(&cluster, "--adopt"), (&other, "--prune")] {
        run(cluster, &["apply", flag], &[&file]).expect(0);
        assert_is_applied(cluster, &file);
        assert_eq!(cluster.run(&["export"]).expect(0).out, file);
    }

    // Other values by hand and in the code, and entries of a second owner.
    fill(&cluster, &mut Generator::new(2));
    run(
        &cluster,
        &["apply"],
        &["owner = 'shop'\n[[circuit]]\nname = 'pay'"],
    )
    .expect(0);
    assert_is_applied(&cluster, &file);
    let file = cluster.run(&["export"]).expect(0).out;
    assert!(
        file.contains("# hidden: ") && file.contains("owner = \"shop\""),
        "{file}"
    );
    assert_eq!(run(&cluster, &["diff", "--prune"], &[&file]).expect(0).out, "");
}

#[test]
fn one_apply_takes_1000_circuits_and_refuses_1001() {
    let cluster = OneNode::start("");
    let mut generator = Generator::new(3);
    let circuits = (0..1000).map(|number| v1::CircuitEntry {
        name: Some(generator.circuit_name(number)),
        policy: Some(generator.policy(size(0.05, 1.0))),
        owner: Some("big".to_owned()),
    });
    let mut export = v1::ExportPoliciesResponse {
        circuits: circuits.collect(),
        ..Default::default()
    };
    let file = brama_policy_file::write(&Default::default(), &export).unwrap();
    let one_more = "[[circuit]]\nname = 'busy'\nmax_attempts = 2\n";
    let too_large = format!("{file}{one_more}");

    let refused = run(&cluster, &["apply", "--check"], &[&too_large]).expect(2).err;
    let place = format!(":{}: there are 1001 circuits", file.lines().count() + 1);
    assert!(
        refused.contains(&place) && refused.contains("apply it separately"),
        "{refused}"
    );
    let (status, problem) = http(&cluster, "POST /v1/policies/apply", &too_large);
    assert!(status == 400 && problem.contains(&place), "{problem}");
    assert_eq!(stored(&cluster, "big").circuits, []);

    cluster.run(&["register", "busy"]).expect(0);
    std::thread::scope(|threads| {
        let applying = threads.spawn(|| run(&cluster, &["apply"], &[&file]).expect(0));
        while !applying.is_finished() {
            cluster.run(&["success", "busy"]).expect(0);
        }
    });
    assert_is_applied(&cluster, &file);
    export
        .circuits
        .sort_by_key(|entry| entry.name.clone().map(|name| (name.scope, name.identifier)));
    assert!(stored(&cluster, "big").circuits == export.circuits);
    // The events of one log entry have the same time.
    let times = eventually(|| {
        let events = cluster.run(&["audit", "--json"]).expect(0).json_lines();
        let events = events
            .iter()
            .filter(|event| event["layer_change"]["owner"] == "big");
        let times: Vec<_> = events.map(|event| event["time"].to_string()).collect();
        (times.len() == 1000).then_some(times)
    });
    assert_eq!(BTreeSet::from_iter(times).len(), 1);

    // An export has all pages, and `diff` takes it.
    run(&cluster, &["apply"], &[&format!("owner = 'small'\n{one_more}")]).expect(0);
    let file = cluster.run(&["export"]).expect(0).out;
    assert_eq!(file.matches("\n[[circuit]]\n").count(), 1001);
    assert!(http(&cluster, "GET /v1/policies", "") == (200, file.clone()));
    assert_eq!(run(&cluster, &["diff"], &[&file]).expect(0).out, "");
}

#[test]
fn owners_that_apply_at_the_same_time_lose_nothing() {
    let cluster = OneNode::start("");
    // Each round adds, changes and removes entries.
    let file = |owner: &str, round: u32| {
        let circuits = (round..round + 20)
            .map(|number| format!("[[circuit]]\nname = '{owner}{number}'\nmax_attempts = {round}\n"));
        format!(
            "owner = '{owner}'\n[profile.{owner}]\npriority = {round}\n{}",
            circuits.collect::<String>()
        )
    };
    std::thread::scope(|threads| {
        for owner in ["a", "b"] {
            let cluster = &cluster;
            threads.spawn(move || {
                for round in 1..=6 {
                    run(cluster, &["apply", "--prune"], &[&file(owner, round)]).expect(0);
                    run(cluster, &["diff", "--prune"], &[&file(owner, round)]).expect(0);
                }
            });
        }
    });
    for owner in ["a", "b"] {
        assert_is_applied(&cluster, &file(owner, 6));
        assert_eq!(stored(&cluster, owner).circuits.len(), 20);
    }

    // An entry of another owner stops all files of a command.
    let foreign = "owner = 'c'\n\n[[circuit]]\nname = 'b7'\nmax_attempts = 9";
    let refused = run(&cluster, &["apply"], &[&file("a", 7), foreign]).expect(2).err;
    assert!(
        refused.contains(":3: circuit b7: owner ") && refused.contains("--adopt"),
        "{refused}"
    );
    assert_is_applied(&cluster, &file("a", 6));
    run(
        &cluster,
        &["apply", "--adopt", "--prune"],
        &["owner = 'a'", foreign],
    )
    .expect(0);
    let counts = ["a", "b", "c"].map(|owner| stored(&cluster, owner).circuits.len());
    assert_eq!(counts, [0, 19, 1]);
}

#[test]
fn http_takes_a_file_and_names_the_lines_of_errors() {
    let cluster = OneNode::start("");
    let post = |path: &str, body: &str| {
        let (status, body) = http(&cluster, &format!("POST /v1/policies/{path}"), body);
        (status, serde_json::from_str::<Value>(&body).unwrap())
    };
    let file = "\u{feff}owner = 'shop'\r\n[profile.http]\r\nexpiry = '30s'\r\n";
    assert_eq!(post("diff", file).1["differs"], true);
    assert_eq!(post("apply?actor=ci", file).1["changed"], true);
    assert_is_applied(&cluster, file);

    // The base that is meant is only in the cluster.
    let with_base = "owner = 'b'\n[profile.b]\nbase = 'htp'".to_owned();
    for (path, body, line, key, text) in [
        (
            "apply",
            &file.replace("'30s'", "30"),
            "3",
            "expiry",
            "write \"30s\"",
        ),
        ("diff", &with_base, "3", "base", "did you mean http?"),
    ] {
        let (status, problem) = post(path, body);
        let metadata = &problem["metadata"];
        assert_eq!(
            (status, &metadata["line"], &metadata["key"]),
            (400, &line.into(), &key.into()),
            "{problem}"
        );
        assert!(problem["detail"].as_str().unwrap().contains(text), "{problem}");
    }
    let refused = run(&cluster, &["apply"], &[&with_base]).expect(2).err;
    assert!(
        refused.contains(":3: profile b: base ") && refused.contains("did you mean http?"),
        "{refused}"
    );

    assert_eq!(post("apply?prnue=true", "owner = 'shop'").0, 400);
    assert_eq!(post("apply?prune=true", "").0, 400);
    assert_eq!(
        post("apply", &format!("a = [{}]", "1,".repeat(300_000))).1["metadata"]["line"],
        Value::Null
    );
    assert_eq!(
        post("apply?prune=true", "owner = 'shop'").1["entries"][0]["action"],
        "remove"
    );
}
