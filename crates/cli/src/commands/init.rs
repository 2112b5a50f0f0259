//! `brama init`: writes everything that a new cluster needs.

use std::io::Write as _;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use brama_node::security::token;
use brama_tls::{Identity, issue};
use clap::Args;

use crate::commands::cert::{create_folder, write, write_file};
use crate::exit::{CommandError, CommandResult};
use crate::output::outln;

/// The distance from the port for clients to the port for nodes.
const PEER_OFFSET: u16 = 10;
const LOOPBACK: &str = "127.0.0.1";
const CA_DAYS: u32 = 3650;
const NODE_DAYS: u32 = 365;
/// The name of the token that a new cluster has.
const FIRST_TOKEN: &str = "first";
const TOKEN_FILE: &str = "admin.token";
const BACKUP_FOLDER: &str = "backups";
// The templates are links to `config/prometheus`. Cargo copies them into the published crate.
const PROMETHEUS: &str = include_str!("../../templates/prometheus.yml");
/// The nodes in [`PROMETHEUS`]: those of `brama init` without options.
const PROMETHEUS_TARGETS: &str = r#"["127.0.0.1:7401", "127.0.0.1:7402", "127.0.0.1:7403"]"#;
const ALERTS: &str = include_str!("../../templates/alerts.yml");

#[derive(Args, Debug)]
pub(crate) struct InitArgs {
    /// Directory for the files; it must be empty or not exist
    #[arg(value_name = "DIR", default_value = "brama")]
    folder: PathBuf,
    /// Host name or IP address of each node; by default, three nodes on this machine
    #[arg(long = "host", value_name = "HOST,..", value_delimiter = ',')]
    hosts: Vec<String>,
    /// Name of the cluster
    #[arg(long, value_name = "NAME", default_value = "brama")]
    cluster: String,
    /// Port of the first node for clients. Others on the same host use the next ones, and the ports
    /// for nodes are ten higher
    #[arg(long, value_name = "PORT", default_value_t = 7401, value_parser = clap::value_parser!(u16).range(1..=65_000))]
    port: u16,
    /// Directory in which the files will be on the hosts of the nodes; by default, DIR
    #[arg(long, value_name = "PATH")]
    install_dir: Option<PathBuf>,
}

/// A node of the new cluster.
struct Member {
    id: u64,
    host: String,
    /// For clients and for nodes.
    ports: (u16, u16),
}

impl Member {
    fn is_local(&self) -> bool {
        self.host == LOOPBACK
    }

    /// `host:port`, with brackets around IPv6 addresses.
    fn address(&self, port: u16) -> String {
        match self.host.parse() {
            Ok(IpAddr::V6(address)) => format!("[{address}]:{port}"),
            _ => format!("{}:{port}", self.host),
        }
    }

    fn listen(&self, port: u16) -> String {
        match self.host.parse() {
            _ if self.is_local() => format!("{LOOPBACK}:{port}"),
            Ok(IpAddr::V6(_)) => format!("[::]:{port}"),
            _ => format!("0.0.0.0:{port}"),
        }
    }
}

pub(crate) fn run(args: &InitArgs) -> CommandResult {
    let folder = &args.folder;
    let is_used = std::fs::read_dir(folder).is_ok_and(|mut files| files.next().is_some());
    if is_used {
        let text = format!("{} is not empty: give another directory", folder.display());
        return Err(CommandError::usage(text));
    }
    let members = members(&args.hosts, args.port);
    let identity = Identity::node(&args.cluster, 1).to_string();
    if identity.parse::<Identity>().is_err() {
        let text = "the name of a cluster has 1 to 64 letters, digits, dots, dashes and underscores";
        return Err(CommandError::usage(text));
    }
    create_folder(folder)?;
    let installed = args.install_dir.as_ref().unwrap_or(folder);
    let installed = std::path::absolute(installed)?;
    let ca = issue::ca(CA_DAYS).map_err(CommandError::invalid)?;
    write(folder, "ca", &ca, false)?;
    let token = token::generate(FIRST_TOKEN);
    write_file(&folder.join(TOKEN_FILE), &format!("{token}\n"), true, false)?;
    let token_hash = hex::encode(token::hash(&token));
    for member in &members {
        let mut hosts = vec![member.host.clone()];
        if member.is_local() {
            hosts.push("localhost".to_owned());
        }
        let identity = Identity::node(&args.cluster, member.id);
        let issued =
            issue::certificate(&ca.key, &identity, &hosts, NODE_DAYS).map_err(CommandError::invalid)?;
        let name = format!("node{}", member.id);
        write(folder, &name, &issued, false)?;
        let config = configuration(&args.cluster, member, &members, &installed, &token_hash);
        write_file(&folder.join(format!("{name}.toml")), &config, false, false)?;
    }
    write_file(
        &folder.join("prometheus.yml"),
        &prometheus(&members),
        false,
        false,
    )?;
    write_file(&folder.join("alerts.yml"), ALERTS, false, false)?;
    explain(folder, &installed, &members)
}

/// The configuration of a Prometheus that scrapes these nodes.
fn prometheus(members: &[Member]) -> String {
    // YAML has the escapes of JSON, too.
    let targets: Vec<_> = members
        .iter()
        .map(|member| toml_text(&member.address(member.ports.0)))
        .collect();
    PROMETHEUS.replace(PROMETHEUS_TARGETS, &format!("[{}]", targets.join(", ")))
}

fn members(hosts: &[String], port: u16) -> Vec<Member> {
    let local = vec![LOOPBACK.to_owned(); 3];
    let hosts = if hosts.is_empty() { &local } else { hosts };
    let mut members: Vec<Member> = Vec::new();
    for (id, host) in (1..).zip(hosts) {
        let before = members.iter().filter(|member| member.host == *host).count() as u16;
        members.push(Member {
            id,
            host: host.clone(),
            ports: (port + before, port + PEER_OFFSET + before),
        });
    }
    members
}

fn configuration(
    cluster: &str,
    member: &Member,
    members: &[Member],
    installed: &Path,
    token_hash: &str,
) -> String {
    let id = member.id;
    let path = |name: String| toml_text(&installed.join(name).display().to_string());
    let list: String = members
        .iter()
        .map(|member| {
            let peer = toml_text(&member.address(member.ports.1));
            format!("    {{ id = {}, peer = {peer} }},\n", member.id)
        })
        .collect();
    format!(
        "# Node {id} of the cluster {cluster}. docs/reference/configuration.md explains every key.\n\n\
         [node]\n\
         id = {id}\n\
         data_dir = {data}\n\
         client_listen = {client_listen}\n\
         peer_listen = {peer_listen}\n\
         client_address = {client_address}\n\n\
         [cluster]\n\
         name = {name}\n\
         # With whom this node creates the cluster, once. The same list in each node's file.\n\
         members = [\n{list}]\n\n\
         [backup]\n\
         # One backup an hour. Put this directory on another disk than the data.\n\
         dir = {backups}\n\n\
         [security]\n\
         mode = \"required\"\n\
         ca_file = {ca}\n\
         cert_file = {certificate}\n\
         key_file = {key}\n\
         # The hash of the token in admin.token. Only a new cluster reads it.\n\
         first_token_hash = \"{token_hash}\"\n",
        data = path(format!("data/node{id}")),
        backups = path(BACKUP_FOLDER.to_owned()),
        client_listen = toml_text(&member.listen(member.ports.0)),
        peer_listen = toml_text(&member.listen(member.ports.1)),
        client_address = toml_text(&member.address(member.ports.0)),
        name = toml_text(cluster),
        ca = path("ca.crt".to_owned()),
        certificate = path(format!("node{id}.crt")),
        key = path(format!("node{id}.key")),
    )
}

/// A string of TOML. JSON has the same escapes.
fn toml_text(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

fn explain(folder: &Path, installed: &Path, members: &[Member]) -> CommandResult {
    let shown = folder.display();
    outln!(
        "Wrote the configuration, the certificates and the first token of {} nodes to {shown}.\n",
        members.len()
    )?;
    if members.iter().all(Member::is_local) {
        outln!("Start each node in a terminal of its own:\n")?;
        for member in members {
            outln!("  brama serve --config {shown}/node{}.toml", member.id)?;
        }
    } else {
        outln!(
            "Copy these files to {} on the host of each node, and start it there:\n",
            installed.display()
        )?;
        for Member { id, host, .. } in members {
            outln!("  {host}: ca.crt node{id}.crt node{id}.key node{id}.toml")?;
            outln!("    brama serve --config {}/node{id}.toml", installed.display())?;
        }
        outln!("\nKeep ca.key and admin.token in a safe place. Nodes do not need them.")?;
    }
    outln!(
        "\nEach node writes a backup every hour to {}.\nThat directory belongs on another disk than the data: mount one there, or change backup.dir.",
        installed.join(BACKUP_FOLDER).display()
    )?;
    let endpoints: Vec<_> = members
        .iter()
        .map(|member| member.address(member.ports.0))
        .collect();
    outln!("\nThen, for all commands:\n")?;
    outln!("  export BRAMA_ENDPOINTS={}", endpoints.join(","))?;
    outln!(
        "  export BRAMA_CA={}",
        std::path::absolute(folder.join("ca.crt"))?.display()
    )?;
    let token = std::path::absolute(folder.join(TOKEN_FILE))?;
    outln!("  export BRAMA_TOKEN_FILE={}", token.display())?;
    outln!("  brama cluster status")?;
    outln!("\nFor metrics and alerts:\n")?;
    outln!("  brama token create prometheus --role observe --out {shown}/prometheus.token")?;
    outln!("  prometheus --config.file={shown}/prometheus.yml")?;
    Ok(std::io::stdout().flush()?)
}
