//! `brama cert`: creates the certificates of a cluster.

use std::fs::Permissions;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use brama_tls::Identity;
use brama_tls::issue::{self, Authority, IssueError, Issued, Names};
use clap::{Args, Subcommand};

use crate::exit::{CommandError, CommandResult, ExitCode, warn};
use crate::output::outln;

/// Keys can be read only by their owner.
const SECRET: u32 = 0o600;
const PUBLIC: u32 = 0o644;
/// macOS and iOS refuse the certificate of a server that is valid for longer.
const MAX_DAYS_OF_APPLE: u32 = 825;
const DEFAULT_CLUSTER: &str = "brama";

#[derive(Subcommand, Debug)]
pub(crate) enum CertCommand {
    /// Create a CA, whose key signs the certificates of a cluster: ca.crt and ca.key
    Ca(CaArgs),
    /// Create the certificate of a node: node1.crt and node1.key
    Node(NodeArgs),
    /// Create the certificate of a client, which can take the place of a token
    Client(ClientArgs),
}

#[derive(Args, Debug)]
pub(crate) struct CaArgs {
    /// Days until it expires
    #[arg(long, value_name = "N", default_value_t = 3650)]
    days: u32,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Args, Debug)]
pub(crate) struct NodeArgs {
    /// node.id of the node
    #[arg(value_name = "NODE", value_parser = clap::value_parser!(u64).range(1..))]
    id: u64,
    /// Names and IP addresses by which browsers and other clients reach the node; may be repeated.
    /// Without it, --replace keeps those of the old certificate
    #[arg(long = "host", value_name = "HOST,..", value_delimiter = ',')]
    hosts: Vec<String>,
    #[command(flatten)]
    signing: SigningArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Args, Debug)]
pub(crate) struct ClientArgs {
    /// Name of the client, which events show
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    signing: SigningArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Args, Debug)]
struct SigningArgs {
    /// cluster.name of the nodes; --replace keeps that of the old certificate [default: brama]
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Key of the CA
    #[arg(long, value_name = "FILE", default_value = "ca.key")]
    ca_key: PathBuf,
    /// Certificate of the CA, and those above it; by default, the .crt file beside its key
    #[arg(long, value_name = "FILE")]
    ca_cert: Option<PathBuf>,
    /// Days until it expires
    #[arg(long, value_name = "N", default_value_t = 365)]
    days: u32,
}

#[derive(Args, Debug)]
struct OutputArgs {
    /// Directory for the files; created if it does not exist
    #[arg(long, value_name = "DIR", default_value = ".")]
    out: PathBuf,
    /// Replace existing files
    #[arg(long)]
    replace: bool,
}

pub(crate) fn run(command: CertCommand) -> CommandResult {
    let (name, issued, output) = match command {
        CertCommand::Ca(args) => (
            "ca".to_owned(),
            issue::ca(args.days).map_err(CommandError::invalid)?,
            args.output,
        ),
        CertCommand::Node(args) => {
            let name = format!("node{}", args.id);
            let old = args.output.replaced(&name);
            let identity = identity(args.signing.cluster(&old), |cluster| {
                Some(Identity::node(cluster, args.id))
            })?;
            let hosts = if args.hosts.is_empty() {
                &old.hosts
            } else {
                &args.hosts
            };
            let issued = args.signing.issue(&identity, hosts, &args.output.out)?;
            warn_of_browsers(hosts, &old.hosts, args.signing.days);
            (name, issued, args.output)
        }
        CertCommand::Client(args) => {
            let key = args.output.out.join(format!("{}.key", args.name));
            if key
                .canonicalize()
                .is_ok_and(|key| args.signing.ca_key.canonicalize().ok() == Some(key))
            {
                let text = format!("{} is the key of the CA", key.display());
                return Err(CommandError::usage(text).with_hint("give the client another name, or use --out"));
            }
            let old = args.output.replaced(&args.name);
            let identity = identity(args.signing.cluster(&old), |cluster| {
                Identity::client(cluster, &args.name)
            })?;
            let issued = args.signing.issue(&identity, &[], &args.output.out)?;
            (args.name, issued, args.output)
        }
    };
    create_folder(&output.out)?;
    let [certificate, _] = write(&output.out, &name, &issued, output.replace)?;
    let key = certificate.with_extension("key");
    let text = format!(
        "wrote {} and {}, which is secret",
        certificate.display(),
        key.display()
    );
    outln!("{text}")
}

/// The names of clusters and clients are parts of a URI.
fn identity(cluster: &str, make: impl Fn(&str) -> Option<Identity>) -> Result<Identity, CommandError> {
    let made = make(cluster).filter(|identity| identity.to_string().parse() == Ok(identity.clone()));
    made.ok_or_else(|| {
        let text = "names have 1 to 64 letters, digits, dots, dashes and underscores";
        CommandError::usage(text)
    })
}

/// Warns of a certificate that nodes accept, and other programs do not.
fn warn_of_browsers(hosts: &[String], old_hosts: &[String], days: u32) {
    if hosts.is_empty() {
        warn("the certificate names no host, so browsers, curl and Prometheus refuse it; --host adds names");
    }
    for dropped in old_hosts.iter().filter(|host| !hosts.contains(host)) {
        warn(&format!(
            "the old certificate names the host {dropped:?}, and the new one does not"
        ));
    }
    // A certificate begins a day before it is created.
    if days >= MAX_DAYS_OF_APPLE {
        warn(&format!(
            "macOS and iOS refuse certificates that are valid for more than {MAX_DAYS_OF_APPLE} days"
        ));
    }
}

impl OutputArgs {
    /// The names in the certificate that the command replaces.
    fn replaced(&self, name: &str) -> Names {
        let text = brama_tls::read_pem(&self.out.join(format!("{name}.crt")));
        text.ok().and_then(|text| Names::of(&text)).unwrap_or_default()
    }
}

impl SigningArgs {
    fn cluster<'a>(&'a self, old: &'a Names) -> &'a str {
        let old = old.identity.as_ref().map(|identity| &identity.cluster);
        self.cluster
            .as_ref()
            .or(old)
            .map_or(DEFAULT_CLUSTER, String::as_str)
    }

    fn issue(&self, identity: &Identity, hosts: &[String], out: &Path) -> Result<Issued, CommandError> {
        let path = self.ca_key.display();
        let key = brama_tls::read_pem(&self.ca_key).map_err(|error| {
            let text = format!("cannot read the key of the CA, {path}: {error}");
            CommandError::usage(text).with_hint("`brama cert ca` creates a CA, and --ca-key names its key")
        })?;
        if let Some(ca) = self.authority(&key, out)? {
            match ca.valid_until().duration_since(SystemTime::now()) {
                Err(_) => warn("the CA has expired, so browsers, curl and Prometheus refuse the certificate"),
                Ok(left) if left < Duration::from_secs(86_400) * self.days => {
                    warn(&format!(
                        "the CA expires in {} days, before the certificate",
                        left.as_secs() / 86_400
                    ));
                }
                Ok(_) => {}
            }
            return issue::signed_by(&ca, identity, hosts, self.days).map_err(CommandError::invalid);
        }
        // The name of a CA of `brama cert ca` follows from its key.
        let missing = format!("found no certificate of the CA with the key {path}");
        let issued = issue::certificate(&key, identity, hosts, self.days).map_err(|error| match error {
            IssueError::CaKey | IssueError::OtherCa => {
                CommandError::usage(&missing).with_hint("--ca-cert names it")
            }
            other => CommandError::invalid(other),
        })?;
        warn(&format!(
            "{missing}: unless `brama` has created this CA, repeat the command with --ca-cert"
        ));
        Ok(issued)
    }

    /// The CA of `key`. `None`: its certificate is neither given nor in a usual place.
    fn authority(&self, key: &str, out: &Path) -> Result<Option<Authority>, CommandError> {
        let read = |path: &Path| {
            let (shown, key_path) = (path.display(), self.ca_key.display());
            let certificates = brama_tls::read_pem(path).map_err(|error| {
                CommandError::usage(format!("cannot read the certificate of the CA, {shown}: {error}"))
            })?;
            Authority::new(key, &certificates).map_err(|error| {
                CommandError::usage(format!("cannot sign with {key_path} and {shown}: {error}")).with_hint(
                    "--ca-key and --ca-cert name the key and the certificate of one CA; nothing was changed",
                )
            })
        };
        let beside = Some(self.ca_key.with_extension("crt")).filter(|path| path.exists());
        if let Some(path) = self.ca_cert.as_ref().or(beside.as_ref()) {
            return read(path).map(Some);
        }
        let others = [
            self.ca_key.with_extension("pem"),
            self.ca_key.with_file_name("ca.crt"),
            out.join("ca.crt"),
        ];
        Ok(others.iter().find_map(|path| read(path).ok()))
    }
}

/// Creates a directory and its parents.
pub(crate) fn create_folder(path: &Path) -> CommandResult {
    std::fs::create_dir_all(path).map_err(|error| failed(path, &error))
}

/// Writes `<name>.crt` and `<name>.key`, and returns their paths.
pub(crate) fn write(
    folder: &Path,
    name: &str,
    issued: &Issued,
    replace: bool,
) -> Result<[PathBuf; 2], CommandError> {
    let (certificate, key) = (
        folder.join(format!("{name}.crt")),
        folder.join(format!("{name}.key")),
    );
    // A certificate whose key is in a safe place must not get another key.
    check_free(&certificate, replace)?;
    write_file(&key, &issued.key, true, replace)?;
    write_file(&certificate, &issued.certificate, false, replace)?;
    Ok([certificate, key])
}

fn check_free(path: &Path, replace: bool) -> CommandResult {
    if replace || !path.exists() {
        return Ok(());
    }
    let text = format!("{} exists already", path.display());
    Err(CommandError::new(ExitCode::AlreadyExists, text)
        .with_hint("--replace writes it again; nothing was changed"))
}

/// Writes a file. A secret one can be read only by its owner.
pub(crate) fn write_file(path: &Path, text: &str, is_secret: bool, replace: bool) -> CommandResult {
    check_free(path, replace)?;
    // A node may read the file at any time, so the new one replaces it as a whole.
    let written = (|| {
        let mode = if is_secret { SECRET } else { PUBLIC };
        let mut new = tempfile::Builder::new()
            .permissions(Permissions::from_mode(mode))
            .tempfile_in(path.parent().unwrap_or(path))?;
        new.write_all(text.as_bytes())?;
        new.as_file().sync_all()?;
        new.persist(path).map(drop).map_err(|error| error.error)
    })();
    written.map_err(|error| failed(path, &error))
}

fn failed(path: &Path, error: &std::io::Error) -> CommandError {
    CommandError::general(format!("cannot write {}: {error}", path.display()))
}
