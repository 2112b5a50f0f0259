//! The configuration of a node, as far as the runner needs it.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use serde::Deserialize;

use crate::processes::brama_command;

pub(crate) struct NodeConfig {
    /// An absolute path.
    pub(crate) file: PathBuf,
    /// Where the node listens for clients.
    pub(crate) client: SocketAddr,
    /// Where the node listens for the other nodes.
    pub(crate) peer: SocketAddr,
}

/// A line of `brama config show --json`.
#[derive(Deserialize)]
struct Setting {
    key: String,
    value: Option<String>,
}

impl NodeConfig {
    /// Lets `brama` read the file, because only that program knows the defaults.
    ///
    /// # Errors
    /// The file is missing or invalid, or `brama` does not run.
    pub(crate) async fn read(brama: &Path, file: &Path) -> anyhow::Result<Self> {
        if !file.is_file() {
            bail!(
                "{} does not exist; run the demo in the directory of the project",
                file.display()
            );
        }
        let mut command = brama_command(brama);
        command.args(["config", "show", "--json", "--config"]).arg(file);
        let output = command.output().await;
        let output = output.with_context(|| format!("cannot run {}", brama.display()))?;
        if !output.status.success() {
            let message = String::from_utf8_lossy(&output.stderr);
            bail!("cannot use {}: {}", file.display(), message.trim());
        }
        let settings = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
        let settings: Vec<Setting> = settings.collect::<Result<_, _>>()?;
        let address = |key: &str| {
            let setting = settings.iter().find(|setting| setting.key == key);
            let address = setting.and_then(|setting| setting.value.as_ref()?.parse().ok());
            address.with_context(|| format!("{key} in {} is no IP address with a port", file.display()))
        };
        Ok(Self {
            file: file.canonicalize()?,
            client: address("node.client_listen")?,
            peer: address("node.peer_listen")?,
        })
    }
}
