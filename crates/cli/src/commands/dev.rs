//! `brama dev`: a cluster of three nodes in one process, with temporary data.

mod demo;

use std::io::Write;
use std::net::{SocketAddr, TcpListener};
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use brama_node::Node;
use brama_node::config::{self, Config, Override, Sources, logging};
use clap::Args;
use futures::future::{join_all, select_all};

use self::demo::Demo;
use crate::commands::serve::Signals;
use crate::exit::{self, CommandError, CommandResult, with_causes};
use crate::unicode;

const NODES: u16 = 3;
/// The first port that client commands use by default.
const DEFAULT_PORT: u16 = 7401;
/// The distance from the client port of a node to its peer port.
const PEER_OFFSET: u16 = 10;
/// How long running tasks have to end when the cluster stops.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(500);
/// Free ports are among these. Systems use higher ones for outgoing connections, which could take a
/// port before the node listens there.
const FREE_PORTS: Range<u16> = 10_000..32_000;
/// Random ports that are tried before the system chooses one.
const MAX_TRIES: usize = 100;
/// A cluster is normally ready after one or two seconds.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Args, Debug)]
pub(crate) struct DevArgs {
    /// Client port of the first node. The other nodes use the next two ports, and the peer ports
    /// are ten higher. If one of them is in use, all nodes use free ports instead
    #[arg(long, value_name = "PORT", default_value_t = DEFAULT_PORT, value_parser = clap::value_parser!(u16).range(1..=65_500))]
    port: u16,
    /// Always use free ports
    #[arg(long, conflicts_with = "port")]
    free_ports: bool,
    /// Also run a few simulated services, whose dependencies fail in different ways
    #[arg(long)]
    demo: bool,
    /// Log level of the nodes, which log to standard error
    #[arg(long, value_name = "LEVEL", default_value = "warn")]
    log_level: String,
    /// Set a configuration key of all nodes, e.g. --set defaults.expiry=5s; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Print the addresses of the nodes as one line of JSON
    #[arg(long)]
    json: bool,
}

/// Runs the cluster until Ctrl-C.
pub(crate) fn run(args: &DevArgs) -> CommandResult {
    crate::process::create_private_files();
    let general_error = |error: &dyn std::fmt::Display| CommandError::general(error.to_string());
    let data = tempfile::Builder::new()
        .prefix("brama-dev-")
        .tempdir()
        .map_err(|error| CommandError::general(format!("cannot create a temporary directory: {error}")))?;
    let ports = choose_ports(args)?;
    let mut configs = (1..=NODES)
        .map(|id| node_config(id, &ports, data.path(), args))
        .collect::<Result<Vec<_>, _>>()?;
    let _log = logging::init(&configs[0].log).map_err(|error| general_error(&error))?;
    let share = crate::process::raise_descriptors().map(|all| all / configs.len() as u64);
    for config in &mut configs {
        config.limits.descriptors = share;
    }
    let runtime = tokio::runtime::Runtime::new().map_err(|error| general_error(&error))?;
    let result = runtime.block_on(run_cluster(configs, args, &ports));
    // All nodes end and their data is deleted, so they need not hand over leadership or flush.
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    let path = data.path().to_owned();
    if let Err(error) = data.close() {
        exit::eprint_line(&format!(
            "warning: cannot delete the temporary data in {}: {error}",
            path.display()
        ));
    }
    result
}

async fn run_cluster(configs: Vec<Config>, args: &DevArgs, ports: &NodePorts) -> CommandResult {
    let mut signals = Signals::new()?;
    let mut nodes = Vec::new();
    let mut result = Ok(());
    let start = |config| Node::start_with(config, unicode::visible_form);
    for started in join_all(configs.into_iter().map(start)).await {
        match started {
            Ok(node) => nodes.push(node),
            Err(error) => result = Err(CommandError::general(with_causes(&error))),
        }
    }
    if result.is_ok() {
        result = tokio::select! {
            result = run_until_failure(&nodes, args, ports) => result,
            // A closed terminal ends the cluster too, so that its data is deleted.
            _ = signals.next() => Ok(()),
        };
    }
    join_all(nodes.iter().map(Node::close_history)).await;
    result
}

async fn run_until_failure(nodes: &[Node], args: &DevArgs, ports: &NodePorts) -> CommandResult {
    let ready = join_all(nodes.iter().map(Node::ready));
    if tokio::time::timeout(READY_TIMEOUT, ready).await.is_err() {
        let text = format!(
            "the cluster was not ready after {}",
            humantime::format_duration(READY_TIMEOUT)
        );
        return Err(CommandError::general(text).with_hint("--log-level info shows what the nodes are doing"));
    }
    let demo = match args.demo {
        true => Some(start_demo(ports).await?),
        false => None,
    };
    if args.json {
        print_ready_json(ports)?
    } else {
        print_ready(ports, args.demo)?
    }
    let calls = async {
        match &demo {
            Some(demo) => demo.run().await,
            None => std::future::pending().await,
        }
    };
    let message = tokio::select! {
        (message, ..) = select_all(nodes.iter().map(|node| Box::pin(node.failed()))) => message,
        never = calls => match never {},
    };
    Err(CommandError::general(format!("a node failed: {message}")))
}

async fn start_demo(ports: &NodePorts) -> Result<Demo, CommandError> {
    Demo::start(&ports.addresses()).await.map_err(|error| {
        let text = format!("the simulated services cannot start: {}", with_causes(&error));
        CommandError::general(text)
    })
}

fn print_ready(ports: &NodePorts, is_demo: bool) -> std::io::Result<()> {
    let mut out = std::io::stdout().lock();
    writeln!(
        out,
        "Brama is ready: a cluster of three nodes. Its data is deleted when it stops.\n"
    )?;
    for (id, (client, _)) in (1..).zip(&ports.pairs) {
        writeln!(out, "  node {id}   {}", loopback(*client))?;
    }
    if is_demo {
        writeln!(out, "\n{}", demo::DESCRIPTION)?;
    }
    let (first, _) = ports.pairs[0];
    writeln!(
        out,
        "\nOpen http://{} in a browser, or try this in another terminal:\n",
        loopback(first)
    )?;
    if !ports.are_default {
        writeln!(out, "  export BRAMA_ENDPOINTS={}", ports.endpoints())?;
    }
    let commands = match is_demo {
        true => ["top", "incidents", "clients"],
        false => [
            "register payment_api --max-attempts 3 --expiry 10s",
            "watch payment_api",
            "report payment_api --failure 3",
        ],
    };
    for command in commands {
        writeln!(out, "  brama {command}")?;
    }
    writeln!(out, "\nPress Ctrl-C to stop.")?;
    out.flush()
}

fn print_ready_json(ports: &NodePorts) -> std::io::Result<()> {
    let nodes: Vec<_> = (1_u64..)
        .zip(&ports.pairs)
        .map(|(id, (client, peer))| {
            serde_json::json!({ "node_id": id, "client_address": loopback(*client).to_string(), "peer_address": loopback(*peer).to_string() })
        })
        .collect();
    let mut out = std::io::stdout().lock();
    writeln!(
        out,
        "{}",
        serde_json::json!({ "ready": true, "endpoints": ports.endpoints(), "nodes": nodes })
    )?;
    out.flush()
}

struct NodePorts {
    /// The client port and the peer port of each node.
    pairs: Vec<(u16, u16)>,
    /// Whether client commands use these ports by default.
    are_default: bool,
}

impl NodePorts {
    /// The address of each node for clients.
    fn addresses(&self) -> Vec<String> {
        let ports = self.pairs.iter();
        ports.map(|(client, _)| loopback(*client).to_string()).collect()
    }

    fn endpoints(&self) -> String {
        self.addresses().join(",")
    }
}

fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

fn choose_ports(args: &DevArgs) -> Result<NodePorts, CommandError> {
    let wanted: Vec<_> = (args.port..)
        .zip(args.port + PEER_OFFSET..)
        .take(usize::from(NODES))
        .collect();
    let taken = wanted
        .iter()
        .flat_map(|(client, peer)| [*client, *peer])
        .find(|port| TcpListener::bind(loopback(*port)).is_err());
    if !args.free_ports {
        match taken {
            None => {
                return Ok(NodePorts {
                    pairs: wanted,
                    are_default: args.port == DEFAULT_PORT,
                });
            }
            Some(port) => exit::eprint_line(&format!(
                "note: port {port} is in use, so the nodes use free ports"
            )),
        }
    }
    let listen = |port| {
        let listener = TcpListener::bind(loopback(port))?;
        std::io::Result::Ok((listener.local_addr()?.port(), listener))
    };
    let free_port = || {
        let mut tried = (0..MAX_TRIES).map(|_| listen(rand::random_range(FREE_PORTS)));
        tried.find(Result::is_ok).unwrap_or_else(|| listen(0))
    };
    // The listeners stay open until all ports are known, so that no port is chosen twice.
    let listeners = (0..2 * NODES).map(|_| free_port()).collect::<Result<Vec<_>, _>>();
    let listeners =
        listeners.map_err(|error| CommandError::general(format!("cannot find free ports: {error}")))?;
    let pairs = listeners.chunks(2).map(|pair| (pair[0].0, pair[1].0)).collect();
    Ok(NodePorts {
        pairs,
        are_default: false,
    })
}

fn node_config(id: u16, ports: &NodePorts, data: &Path, args: &DevArgs) -> Result<Config, CommandError> {
    let (client, peer) = ports.pairs[usize::from(id) - 1];
    let members: Vec<String> = (1..)
        .zip(&ports.pairs)
        .map(|(id, (_, peer))| format!("{id}={}", loopback(*peer)))
        .collect();
    let setting = |key: &str, value: String| Override {
        key: key.to_owned(),
        value,
        flag: "of brama dev".to_owned(),
    };
    let log_level = match args.log_level.as_str() {
        // Each simulated replica would warn about each opening.
        "warn" if args.demo => "warn,brama_client=error",
        level => level,
    };
    let mut flags = vec![
        setting("cluster.name", "dev".to_owned()),
        setting("log.level", log_level.to_owned()),
    ];
    for pair in &args.set {
        let Some((key, value)) = pair.split_once('=') else {
            return Err(CommandError::usage(format!(
                "--set {pair}: expected KEY=VALUE, such as defaults.expiry=5s"
            )));
        };
        flags.push(Override {
            key: key.to_owned(),
            value: value.to_owned(),
            flag: format!("--set {key}"),
        });
    }
    flags.extend([
        setting("node.id", id.to_string()),
        setting(
            "node.data_dir",
            data.join(format!("node{id}")).display().to_string(),
        ),
        setting("node.client_listen", loopback(client).to_string()),
        setting("node.peer_listen", loopback(peer).to_string()),
        setting("cluster.members", members.join(",")),
    ]);
    // A file or variables for a real node must not change this cluster, so only flags are read.
    let sources = Sources {
        flags,
        ..Default::default()
    };
    config::load(&sources)
        .map(|loaded| loaded.config)
        .map_err(CommandError::invalid)
}
