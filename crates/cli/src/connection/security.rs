//! How client commands prove who they are, and encrypt their connections.

use std::cell::{Cell, OnceCell};
use std::error::Error;
use std::path::PathBuf;

use brama_proto::authorization::{Authorized, BearerToken, may_send_token};
use brama_proto::rpc::Channel;
use brama_proto::transport::Proxied;
use brama_tls::{ClientFiles, ClientTls, ConnectError};
use clap::Args;
use tonic::transport::Endpoint;

use crate::exit::{CommandError, CommandResult, ExitCode, eprint_line};

/// The variable with a token. There is no option for it, because other users of the machine can
/// see the arguments of a process.
const TOKEN_VARIABLE: &str = "BRAMA_TOKEN";

#[derive(Args, Clone, Debug, Default)]
pub(crate) struct SecurityArgs {
    /// Certificate of the cluster's CA, for encrypted connections
    #[arg(long, env = "BRAMA_CA", value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Own certificate, which can take the place of a token
    #[arg(long, env = "BRAMA_CERT", value_name = "FILE", requires_all = ["ca", "key"])]
    cert: Option<PathBuf>,
    /// Private key of the certificate
    #[arg(long, env = "BRAMA_KEY", value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// File with a token; BRAMA_TOKEN can have the token itself
    #[arg(long, env = "BRAMA_TOKEN_FILE", value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// What was read from the files.
    #[arg(skip)]
    credentials: OnceCell<Result<Credentials, String>>,
    /// For `https://` without `--ca`.
    #[arg(skip)]
    system_roots: OnceCell<Result<ClientTls, String>>,
    /// Whether a server had a certificate that this command does not accept.
    #[arg(skip)]
    met_foreign_certificate: Cell<bool>,
}

#[derive(Clone, Debug)]
struct Credentials {
    tls: Option<ClientTls>,
    token: Option<BearerToken>,
}

impl SecurityArgs {
    /// Uses this CA and this token, and no certificate.
    pub(crate) fn replace(&mut self, ca: PathBuf, token_file: PathBuf) {
        *self = Self {
            ca: Some(ca),
            token_file: Some(token_file),
            ..Self::default()
        };
    }

    /// Reads the files, so that a problem with them is not taken for one of a node.
    pub(super) fn check_files(&self) -> CommandResult {
        self.credentials().map(drop).map_err(CommandError::usage)
    }

    /// The error of the command if this node refuses the certificate of the user.
    pub(super) async fn refusal(&self, endpoint: &Endpoint) -> Option<CommandError> {
        let tls = self.credentials().ok()?.tls.as_ref()?;
        let error = CommandError::new(ExitCode::Denied, tls.refusal(endpoint.uri().clone()).await?);
        Some(error.with_hint("`brama cert client NAME --replace` creates a new one with the cluster's CA"))
    }

    /// Gives the error that no node is reachable a better hint, if a certificate is the cause.
    pub(super) fn explain(&self, unreachable: CommandError) -> CommandError {
        match self.met_foreign_certificate.get() {
            true => {
                unreachable.with_hint("--ca or BRAMA_CA names the current certificate of the cluster's CA")
            }
            false => unreachable,
        }
    }

    fn credentials(&self) -> Result<&Credentials, String> {
        self.credentials
            .get_or_init(|| self.read())
            .as_ref()
            .map_err(Clone::clone)
    }

    /// How to encrypt a connection, if at all. `needs_tls`: the user has asked for encryption.
    pub(super) fn tls(&self, needs_tls: bool) -> Result<Option<ClientTls>, String> {
        let load =
            || ClientTls::with_system_roots(None).map_err(|error| format!("--ca is missing, and {error}"));
        match &self.credentials()?.tls {
            None if needs_tls => self.system_roots.get_or_init(load).clone().map(Some),
            tls => Ok(tls.clone()),
        }
    }

    pub(super) async fn connect(
        &self,
        endpoint: &Endpoint,
        tls: Option<ClientTls>,
    ) -> Result<Channel, String> {
        let token = &self.credentials()?.token;
        let connected = match tls {
            Some(tls) => endpoint.connect_with_connector(tls.connector()).await,
            None if token.is_some() && !may_send_token(endpoint.uri(), false) => {
                let text = "a token is only sent over an encrypted connection: --ca is missing, the certificate of the \
                            cluster's CA";
                return Err(text.to_owned());
            }
            None => endpoint.connect().await,
        };
        match connected {
            Ok(channel) => Ok(Authorized::new(Proxied(channel), token.clone())),
            Err(error) => {
                let mut causes = std::iter::successors(error.source(), |cause| (*cause).source());
                if causes.any(|cause| {
                    cause
                        .downcast_ref()
                        .is_some_and(ConnectError::is_about_certificate)
                }) {
                    self.met_foreign_certificate.set(true);
                }
                Err(root_cause(&error))
            }
        }
    }

    fn read(&self) -> Result<Credentials, String> {
        let tls = match &self.ca {
            None => None,
            Some(ca) => {
                let files = ClientFiles {
                    ca: ca.clone(),
                    certificate: self.cert.clone().zip(self.key.clone()),
                };
                Some(ClientTls::load(files).map_err(|error| error.to_string())?)
            }
        };
        let token = match &self.token_file {
            Some(path) => {
                let read = BearerToken::read(path);
                let path = path.display();
                let token = read.map_err(|error| format!("the token file {path} cannot be used: {error}"))?;
                let other = std::env::var(TOKEN_VARIABLE)
                    .ok()
                    .and_then(|text| BearerToken::new(&text));
                if other.is_some_and(|other| other != token) {
                    eprint_line(&format!(
                        "warning: {TOKEN_VARIABLE} is ignored: the command uses the token in {path}"
                    ));
                }
                Some(token)
            }
            None => match std::env::var(TOKEN_VARIABLE) {
                Err(_) => None,
                Ok(text) => {
                    let token = BearerToken::new(&text);
                    Some(token.ok_or_else(|| format!("{TOKEN_VARIABLE} does not contain a token"))?)
                }
            },
        };
        Ok(Credentials { tls, token })
    }
}

/// The innermost error: "connection refused" says more than "transport error".
fn root_cause(error: &(dyn Error + 'static)) -> String {
    let mut cause = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    match cause.downcast_ref::<std::io::Error>().map(std::io::Error::kind) {
        Some(std::io::ErrorKind::ConnectionRefused) => "connection refused".to_owned(),
        _ => cause.to_string(),
    }
}
