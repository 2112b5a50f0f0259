//! The commands of `brama token`: who may do what.

use std::io::Write as _;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use brama_node::config::{self, Sources};
use brama_node::security::token::{OWNER_FILE, expiry_warning};
use brama_proto::convert::system_time;
use brama_proto::v1;
use clap::{Args, Subcommand, ValueEnum};

use crate::args::caller::{self, CallerArgs};
use crate::args::parse_duration;
use crate::commands::cert::write_file;
use crate::connection::Connection;
use crate::exit::{CommandError, CommandResult, ExitCode, eprint_line};
use crate::output::json::print_json;
use crate::output::{format, outln, print_lines};
use crate::unicode;

#[derive(Subcommand, Debug)]
pub(crate) enum Token {
    /// Create a token, and print its secret text, which is stored nowhere
    Create(Create),
    /// List all tokens with their rights
    List(Connection),
    /// Revoke a token: no later write with it takes effect, and its streams end
    Revoke(Revoke),
}

#[derive(Args, Debug)]
pub(crate) struct Create {
    /// Name of the token, which events show: a person, or a service
    #[arg(value_name = "NAME", required_unless_present = "first")]
    name: Option<String>,
    /// What its owner may do; each role includes the ones before it
    #[arg(long, value_name = "ROLE", required_unless_present = "first")]
    role: Option<Role>,
    /// Only for circuits with this scope, or with a prefix such as shop-*; may be repeated
    #[arg(long = "scope", value_name = "SCOPE")]
    scopes: Vec<String>,
    /// How long the token is valid, e.g. 90d; by default, until it is revoked
    #[arg(long, value_name = "TIME", value_parser = parse_lifetime)]
    expires: Option<Duration>,
    /// Limit of calls per second on each node
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
    max_calls_per_second: u32,
    /// Register no circuit while the token's scopes have this many; not for the role admin
    #[arg(long, value_name = "N")]
    max_circuits: Option<u64>,
    /// Limit of subscriptions and watches on each node; not for the role admin
    #[arg(long, value_name = "N")]
    max_streams: Option<u32>,
    /// Give the rights to the client certificate with this name instead (`brama cert client`)
    #[arg(long)]
    certificate: bool,
    /// Create the first token, as the owner of a node's data directory; needs --config
    #[arg(long, requires = "config")]
    first: bool,
    /// Configuration file of a node on this machine, for --first
    #[arg(long, value_name = "FILE", env = "BRAMA_CONFIG")]
    config: Option<PathBuf>,
    /// Write the secret text to this file, which only you can read
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    caller: CallerArgs,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args, Debug)]
pub(crate) struct Revoke {
    /// Name of the token
    #[arg(value_name = "NAME")]
    name: String,
    /// Exit with 3 if there is no such token, which is the default
    #[arg(long = "must-exist")]
    _must_exist: bool,
    #[command(flatten)]
    caller: CallerArgs,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Role {
    /// Read circuits, policies, events and metrics
    Observe,
    /// Also register circuits, report outcomes, and get permits
    Report,
    /// Also open, close and configure circuits
    Operate,
    /// Also change members of the cluster and access rights
    Admin,
}

impl From<Role> for v1::AccessRole {
    fn from(role: Role) -> Self {
        match role {
            Role::Observe => Self::Observe,
            Role::Report => Self::Report,
            Role::Operate => Self::Operate,
            Role::Admin => Self::Admin,
        }
    }
}

pub(crate) async fn run(command: Token) -> CommandResult {
    match command {
        Token::Create(args) => create(args).await,
        Token::List(connection) => list(&connection).await,
        Token::Revoke(args) => revoke(args).await,
    }
}

async fn create(args: Create) -> CommandResult {
    let mut connection = args.connection;
    if args.first {
        use_owner_token(&mut connection, args.config)?;
    }
    if let Some(path) = &args.out {
        check_writable(path)?;
    }
    let name = args.name.unwrap_or_else(|| "admin".to_owned());
    let request = v1::CreateTokenRequest {
        name: name.clone(),
        role: v1::AccessRole::from(args.role.unwrap_or(Role::Admin)).into(),
        scopes: args.scopes,
        max_calls_per_second: args.max_calls_per_second,
        max_circuits: args.max_circuits,
        max_streams: args.max_streams,
        expires_in_ms: args
            .expires
            .map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX)),
        certificate: args.certificate,
        actor: args.caller.actor(),
        origin: caller::origin(),
    };
    let response = connection.call(request).await?;
    if let Some(path) = &args.out {
        let hint = format!("the token exists, but its secret is lost: `brama token revoke {name}`");
        return write_file(path, &format!("{}\n", response.secret), true, true)
            .map_err(|error| error.with_hint(hint));
    }
    if connection.json {
        return print_json(&response);
    }
    if !response.secret.is_empty() {
        outln!("{}", response.secret)?;
    }
    Ok(())
}

/// Checks that a file can be written, before the only copy of a secret depends on it. An existing
/// file stays as it is.
fn check_writable(path: &Path) -> CommandResult {
    let try_beside = || {
        if path.is_dir() || path.as_os_str().as_encoded_bytes().ends_with(b"/") {
            return Err(std::io::ErrorKind::IsADirectory.into());
        }
        let trial = path.with_extension(format!("{}.new", std::process::id()));
        let written = std::fs::File::create_new(&trial)?.write_all(b"\n");
        std::fs::remove_file(&trial).and(written)
    };
    try_beside().map_err(|error| {
        CommandError::usage(format!("cannot write {}: {error}", path.display()))
            .with_hint("no token was created")
    })
}

/// Connects to the node with this configuration, as the owner of its data directory.
fn use_owner_token(connection: &mut Connection, file: Option<PathBuf>) -> CommandResult {
    let loaded = config::load(&Sources::of_process(file, Vec::new()));
    let config = loaded.map_err(CommandError::invalid)?.config;
    let security = config.security.ok_or_else(|| {
        let text = "the configuration has no [security], so the node does not check tokens";
        CommandError::usage(text).with_hint("docs/operate/security.md says how to switch a cluster to tokens")
    })?;
    let listen = config.node.client_listen;
    let address = match listen.ip() {
        IpAddr::V4(address) if address.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(address) if address.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        address => address,
    };
    connection.endpoints = vec![SocketAddr::new(address, listen.port()).to_string()];
    connection
        .security
        .replace(security.files.ca, config.node.data_dir.join(OWNER_FILE));
    Ok(())
}

async fn list(connection: &Connection) -> CommandResult {
    let request = v1::ListTokensRequest::default();
    let response = connection.call(request).await?;
    if connection.json {
        print_json(&response)?;
    } else {
        print_table(&response.tokens)?;
    }
    let now = response.header.and_then(|header| header.cluster_time);
    let now = now.as_ref().map_or_else(SystemTime::now, system_time);
    for warning in response
        .tokens
        .iter()
        .filter_map(|token| expiry_warning(token, now))
    {
        eprint_line(&format!("warning: {warning}"));
    }
    Ok(())
}

pub(super) fn print_table(tokens: &[v1::Token]) -> CommandResult {
    let has_limits = |token: &v1::Token| token.max_circuits.is_some() || token.max_streams.is_some();
    let columns = if tokens.iter().any(has_limits) { 8 } else { 6 };
    let header = [
        "TOKEN", "ROLE", "SCOPES", "CALLS/S", "EXPIRES", "CREATED", "CIRCUITS", "STREAMS",
    ];
    let mut table = format::table(header.into_iter().take(columns));
    for token in tokens {
        let time = |time: &Option<_>| {
            let time = time.as_ref().map(system_time);
            time.map_or("-".to_owned(), |time| {
                humantime::format_rfc3339_seconds(time).to_string()
            })
        };
        let scope = |scope: &String| match scope.as_str() {
            "" => "(none)".to_owned(),
            scope => unicode::escape_text(scope).into_owned(),
        };
        let scopes: Vec<_> = token.scopes.iter().map(scope).collect();
        let row = [
            match token.certificate {
                true => format!("{} (certificate)", token.name),
                false => token.name.clone(),
            },
            format::role(token),
            if scopes.is_empty() {
                "all".to_owned()
            } else {
                scopes.join(", ")
            },
            match token.max_calls_per_second {
                0 => "-".to_owned(),
                max => max.to_string(),
            },
            time(&token.expires_at),
            time(&token.created_at),
            match (token.circuits, token.max_circuits) {
                (_, None) => "-".to_owned(),
                (None, Some(max)) => max.to_string(),
                (Some(circuits), Some(max)) => format!("{circuits} of {max}"),
            },
            token.max_streams.map_or("-".to_owned(), |max| max.to_string()),
        ];
        table.add_row(&row[..columns]);
    }
    print_lines(format::table_lines(&table))
}

async fn revoke(args: Revoke) -> CommandResult {
    let request = v1::RevokeTokenRequest {
        name: args.name.clone(),
        actor: args.caller.actor(),
        origin: caller::origin(),
    };
    let response = args.connection.call(request).await?;
    // After a mistyped name, the token that was meant is still valid.
    if !response.existed {
        let text = format!("there is no token {:?}", args.name);
        return Err(CommandError::new(ExitCode::NotFound, text)
            .with_hint("`brama token list` shows the tokens that are still valid"));
    }
    args.connection.print(&response, "revoked")
}

/// Parses how long a token is valid.
fn parse_lifetime(text: &str) -> Result<Duration, String> {
    let lifetime = parse_duration(text).filter(|time| time.as_millis() > 0);
    lifetime.ok_or_else(|| "expected a duration such as 12h or 90d".to_owned())
}
