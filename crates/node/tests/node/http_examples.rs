//! Runs the `curl` commands of `docs/reference/http.md`, in order.

use std::process::Stdio;

use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

use crate::common::scrape::Scrape;
use crate::common::{TestCluster, within};

#[tokio::test(flavor = "multi_thread")]
async fn the_examples_work_and_call_every_method() {
    if Command::new("curl").arg("--version").output().await.is_err() {
        brama_harness::skip("there is no curl (Debian: apt-get install curl)");
        return;
    }
    let mut cluster = TestCluster::three(&[]).await;
    let address = cluster.address(0);
    let fourth = cluster.join().await;
    within("node 4 has joined", cluster.node(fourth).ready()).await;
    let peer_address = cluster.config(fourth).node.peer_listen.to_string();
    let client_address = cluster.address(fourth).to_string();
    let document = include_str!("../../../../docs/reference/http.md");
    let examples: Vec<_> = document
        .lines()
        .filter(|line| line.starts_with("curl "))
        .collect();
    assert!(examples.len() > 20, "the examples were found");
    for example in examples {
        let command = example
            .replace("localhost:7401", &address.to_string())
            // The tests of the command line check the content of a backup.
            .replace("-o brama.backup", "-o /dev/null -w '{%{size_download}}'")
            .replace("@policies.toml", "@../../config/policies.toml")
            // The receiver of a webhook.
            .replace("localhost:9000", &address.to_string())
            .replace("10.0.0.4:7411", &peer_address)
            .replace("10.0.0.4:7401", &client_address);
        assert!(
            !command.contains("10.0.0."),
            "only this cluster gets requests: {command}"
        );
        let output = run(&command).await;
        assert!(
            output.starts_with(['{', 'd', 'i', 'e', 'o']),
            "{example}\n{output}"
        );
    }
    let scrape = Scrape::of(address).await;
    for method in brama_proto::json::POOL
        .services()
        .flat_map(|service| service.methods().collect::<Vec<_>>())
    {
        // Only nodes call `NodeClients`, so it has no route.
        if method.is_client_streaming() || method.name() == "NodeClients" {
            continue;
        }
        let labels = format!(
            r#"service="{}",method="{}""#,
            method.parent_service().full_name(),
            method.name()
        );
        let calls = |code| scrape.or_zero(&format!("brama_grpc_requests_total{{{labels},code=\"{code}\"}}"));
        assert!(
            calls("OK") + calls("CANCELLED") > 0.0,
            "no example calls {}",
            method.full_name()
        );
    }
    cluster.stop().await;
}

/// Runs a command with an exit code of 0, and returns its output. Of a stream, returns the first
/// event.
async fn run(command: &str) -> String {
    let command = command.replacen("curl ", "curl --silent --show-error --fail-with-body ", 1);
    let mut process = Command::new("sh")
        .args(["-c", &format!("exec {command}")])
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
    let mut output = String::new();
    within(command.as_str(), async {
        while let Some(line) = lines.next_line().await.unwrap() {
            output += &line;
            output.push('\n');
            if line.starts_with("data:") {
                process.kill().await.unwrap();
                return;
            }
        }
        let status = process.wait().await.unwrap();
        assert!(status.success(), "{command}\n{status}\n{output}");
    })
    .await;
    output
}
