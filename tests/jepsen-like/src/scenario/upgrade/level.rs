//! The feature level of the cluster, as operators read and raise it with the command line of the
//! new build.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use brama_harness::processes::{TRUSTED_NETWORK, command};
use serde_json::Value;
use tokio::process::Command;

use crate::scenario::damage::copy;
use crate::toolkit::*;

/// The level of a cluster whose nodes do not report one.
const FIRST_LEVEL: u32 = 1;
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// The advice of the old release for a log entry and for a snapshot.
const ADVICE: [&str; 2] = ["upgrade this node", "Start a newer one"];
/// The exit code of the command line for a command that was not applied.
const NOT_APPLIED: i32 = 1;

/// The result of a command.
#[derive(Debug)]
struct CommandResult {
    code: Option<i32>,
    output: String,
    errors: String,
}

/// The commands of the new build.
#[derive(Clone, Debug)]
pub(super) struct Operator {
    binary: PathBuf,
}

impl Operator {
    pub(super) fn new(binary: &Path) -> Self {
        Self {
            binary: binary.to_owned(),
        }
    }

    /// Whether this build can raise the feature level.
    pub(super) async fn can_upgrade(&self) -> Result<bool> {
        Ok(self.run(&["cluster", "upgrade", "--help"]).await?.code == Some(0))
    }

    /// Tries to raise the level while the nodes at the positions `old` run a build that does not
    /// support it.
    pub(super) async fn expect_rejection(
        &self,
        cluster: &TestCluster,
        through: usize,
        old: &[usize],
        findings: &mut Findings,
    ) -> Result<()> {
        let before = levels(cluster).await?;
        let result = self.upgrade(cluster, &[through]).await?;
        let ids: Vec<String> = old
            .iter()
            .map(|position| cluster.node(*position).spec.id.to_string())
            .collect();
        let names_one = result
            .errors
            .split(|letter: char| !letter.is_ascii_digit())
            .any(|number| ids.iter().any(|id| id == number));
        findings.require(result.code == Some(NOT_APPLIED) && names_one, "upgrade", || {
            format!(
                "nodes {ids:?} run the old release, but `cluster upgrade` did not exit with {NOT_APPLIED} and the id of one: {result:?}"
            )
        });
        let levels = levels(cluster).await?;
        findings.require(levels == before, "upgrade", || {
            format!("the rejected `cluster upgrade` changed the levels {before:?} of the nodes to {levels:?}")
        });
        Ok(())
    }

    /// Raises the level, and waits until all nodes have it.
    pub(super) async fn raise(&self, cluster: &TestCluster, findings: &mut Findings) -> Result<u32> {
        let before = levels(cluster).await?.into_iter().max().unwrap_or(FIRST_LEVEL);
        let all: Vec<usize> = (0..cluster.connections.len()).collect();
        let result = self.upgrade(cluster, &all).await?;
        let response: Value = serde_json::from_str(&result.output).unwrap_or_default();
        let level = response["feature_level"].as_u64().unwrap_or(0);
        let level = u32::try_from(level)?;
        if result.code != Some(0) || level <= before {
            findings.broken(
                "upgrade",
                format!("`cluster upgrade` did not raise the level: {result:?}"),
            );
            return Ok(before);
        }
        cluster
            .wait_for_all("has the new level", |status| status.feature_level == level)
            .await?;
        Ok(level)
    }

    async fn upgrade(&self, cluster: &TestCluster, through: &[usize]) -> Result<CommandResult> {
        self.run(&[
            "cluster",
            "upgrade",
            "--json",
            "--endpoints",
            &endpoints(cluster, through),
        ])
        .await
    }

    async fn run(&self, arguments: &[&str]) -> Result<CommandResult> {
        let running = Command::from(command(&self.binary))
            .args(arguments)
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output();
        let output = tokio::time::timeout(COMMAND_TIMEOUT, running)
            .await
            .with_context(|| format!("`brama {}` does not end", arguments.join(" ")))?
            .with_context(|| format!("cannot start {}", self.binary.display()))?;
        Ok(CommandResult {
            code: output.status.code(),
            output: String::from_utf8_lossy(&output.stdout).into_owned(),
            errors: String::from_utf8_lossy(&output.stderr).into_owned(),
        })
    }
}

/// Starts the old release on a copy of this node's data, while no node of the cluster runs. The old
/// release must reject the data, and advise to upgrade.
pub(super) async fn expect_old_release_rejects(
    old: &Path,
    node: &Node,
    findings: &mut Findings,
) -> Result<()> {
    let folder = node.spec.folder.join("copy");
    copy(&node.data_dir(), &folder.join("data"))?;
    let mut config: toml::Table = std::fs::read_to_string(node.config_path())?.parse()?;
    let Some(toml::Value::Table(section)) = config.get_mut("node") else {
        bail!("the configuration of node {} has no section `node`", node.spec.id);
    };
    let data_dir = folder.join("data").display().to_string();
    section.insert("data_dir".into(), data_dir.into());
    // Unknown to the first releases.
    config.remove("security");
    let path = folder.join("node.toml");
    std::fs::write(&path, toml::to_string(&config)?)?;
    let running = Command::from(command(old))
        .envs([TRUSTED_NETWORK])
        .arg("serve")
        .arg("--config")
        .arg(&path)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let what = format!(
        "the old release, with data of node {} at the new level,",
        node.spec.id
    );
    match tokio::time::timeout(TIMEOUT, running).await {
        Err(_) => findings.broken("upgrade", format!("{what} keeps running")),
        Ok(output) => {
            let output = output?;
            let errors = String::from_utf8_lossy(&output.stderr);
            let advises = ADVICE.iter().any(|advice| errors.contains(advice));
            let refused = !output.status.success() && advises;
            findings.require(refused, "upgrade", || {
                format!(
                    "{what} exited with {}, without advice to upgrade: {errors}",
                    output.status
                )
            });
        }
    }
    Ok(())
}

fn endpoints(cluster: &TestCluster, positions: &[usize]) -> String {
    let addresses = cluster.processes.addresses();
    let chosen = positions.iter().map(|position| addresses[*position].to_string());
    chosen.collect::<Vec<_>>().join(",")
}

/// The level of each node. Nodes of the first release report none.
async fn levels(cluster: &TestCluster) -> Result<Vec<u32>> {
    let level = async |node| Ok(cluster.status(node).await?.feature_level.max(FIRST_LEVEL));
    futures::future::try_join_all(ALL.map(level)).await
}
