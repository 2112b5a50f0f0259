//! `[security]`: encryption and access control.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use brama_tls::{CertificateFiles, Expiry, NodeTls, TlsError};
use ipnet::IpNet;
use serde::Deserialize;

use super::error::{ConfigError, missing};
use super::keys::{TRUSTED_NETWORK_KEY, TRUSTED_NETWORK_VARIABLE};
use super::validate::Validator;
use super::{ClusterConfig, NodeConfig};

/// A certificate or a token that expires within this time is a reason for a warning.
const EXPIRES_SOON: Duration = Duration::from_secs(14 * 24 * 3600);
/// It warns for at most one of so many parts of its life, because it may be meant to be short.
/// cert-manager renews a certificate when a third is left.
const PARTS_OF_LIFE: u32 = 4;

/// `[security]`: encryption and access control.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecurityConfig {
    /// Whether connections without encryption are accepted.
    pub mode: SecurityMode,
    /// The files with the certificate of this node, its key, and the CAs that it trusts.
    pub files: CertificateFiles,
    /// The hash of the token with which the cluster is created. `None`: it begins without tokens.
    pub first_token: Option<[u8; 32]>,
    /// The addresses of the proxies whose header `X-Forwarded-For` names the client.
    pub trusted_proxies: Vec<IpNet>,
}

/// `security.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SecurityMode {
    /// Connections with and without encryption are accepted, to switch a running cluster node after
    /// node.
    Migrate,
    /// Only encrypted connections are accepted.
    Required,
}

impl SecurityMode {
    /// The name in the configuration.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Migrate => "migrate",
            Self::Required => "required",
        }
    }
}

impl SecurityConfig {
    /// Reads the certificate for the connections of a node.
    ///
    /// # Errors
    /// [`TlsError`] if it cannot be used, or belongs to another node.
    pub fn load(&self, cluster: &str, node: u64) -> Result<NodeTls, TlsError> {
        NodeTls::load(&self.files, cluster, node, self.mode == SecurityMode::Migrate)
    }

    /// Reads the certificates, and checks that other nodes and clients accept them. Returns
    /// warnings about those that expire soon.
    pub fn check(&self, cluster: &str, node: u64) -> Result<Vec<String>, TlsError> {
        let tls = self.load(cluster, node)?;
        tls.check()?;
        match tls.expiries().into_iter().find(|expiry| expiry.left().is_none()) {
            Some(expired) => Err(TlsError::Unusable {
                problem: expired.to_string(),
                path: expired.path,
            }),
            None => Ok(expiry_warnings(&tls).collect()),
        }
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawSecurity {
    mode: Option<SecurityMode>,
    ca_file: Option<PathBuf>,
    cert_file: Option<PathBuf>,
    key_file: Option<PathBuf>,
    public_cert_file: Option<PathBuf>,
    public_key_file: Option<PathBuf>,
    first_token_hash: Option<String>,
    trusted_proxies: Vec<String>,
}

impl Validator<'_> {
    fn trusted_proxies(&self, texts: &[String]) -> Result<Vec<IpNet>, ConfigError> {
        let range = |text: &String| {
            let single = text
                .parse::<IpAddr>()
                .map(|address| IpNet::from(address.to_canonical()));
            single.or_else(|_| text.parse::<IpNet>()).map_err(|_| {
                let problem =
                    format!("has {text:?}, not an address or a range, such as 10.0.0.7 or 10.0.0.0/24");
                self.invalid("security.trusted_proxies", problem)
            })
        };
        texts.iter().map(range).collect()
    }

    /// Without `[security]`, either port gives the whole state to whoever reaches it.
    fn check_unsecured(&self, node: &NodeConfig) -> Result<(), ConfigError> {
        let ports = [
            ("node.client_listen", node.client_listen),
            ("node.peer_listen", node.peer_listen),
        ];
        match ports.into_iter().find(|(_, address)| !address.ip().is_loopback()) {
            Some((key, address)) if !node.trusted_network => Err(self.invalid(key, format!(
                "is {address}, but a node without [security] listens only on loopback: anyone who reaches the port \
                 could change every circuit and read the secrets of webhooks. `brama init` writes the files of a \
                 secured cluster. If you trust everything that reaches the port, set {TRUSTED_NETWORK_KEY} = true \
                 or {TRUSTED_NETWORK_VARIABLE}=true"
            ))),
            _ => Ok(()),
        }
    }

    /// Also reads the files: a node with `[security]` must never start without it.
    pub(super) fn security(
        &self,
        raw: Option<RawSecurity>,
        cluster: &ClusterConfig,
        node: &NodeConfig,
    ) -> Result<Option<SecurityConfig>, ConfigError> {
        let Some(raw) = raw else {
            return self.check_unsecured(node).map(|()| None);
        };
        let mode = raw.mode.ok_or_else(|| {
            let text = "with [security], it must be \"required\", or \"migrate\" to switch a running cluster";
            missing("security.mode", text)
        })?;
        let file = |key, given: Option<PathBuf>, purpose: &str| given.ok_or_else(|| missing(key, purpose));
        let files = CertificateFiles {
            ca: file(
                "security.ca_file",
                raw.ca_file,
                "the certificate of the CA that signs those of the cluster; `brama cert ca` creates one",
            )?,
            certificate: file(
                "security.cert_file",
                raw.cert_file,
                "the certificate of this node; `brama cert node` creates it",
            )?,
            key: file(
                "security.key_file",
                raw.key_file,
                "the private key of security.cert_file; `brama cert node` creates it",
            )?,
            public: match (raw.public_cert_file, raw.public_key_file) {
                (None, None) => None,
                (certificate, key) => Some((
                    file(
                        "security.public_cert_file",
                        certificate,
                        "the certificate of security.public_key_file",
                    )?,
                    file(
                        "security.public_key_file",
                        key,
                        "the private key of security.public_cert_file",
                    )?,
                )),
            },
        };
        let first_token = raw.first_token_hash.map(|text| {
            let mut hash = [0; 32];
            let decoded = hex::decode_to_slice(text.trim(), &mut hash);
            decoded.map(|()| hash).map_err(|_| {
                let problem = "must have 64 hexadecimal digits, as `brama init` writes them";
                self.invalid("security.first_token_hash", problem)
            })
        });
        let security = SecurityConfig {
            mode,
            files,
            first_token: first_token.transpose()?,
            trusted_proxies: self.trusted_proxies(&raw.trusted_proxies)?,
        };
        match security.load(&cluster.name, node.id) {
            Ok(_) => Ok(Some(security)),
            Err(error) => {
                let files = &security.files;
                let keys = [
                    ("security.ca_file", &files.ca),
                    ("security.cert_file", &files.certificate),
                    ("security.key_file", &files.key),
                ];
                let public = files
                    .public
                    .iter()
                    .map(|(certificate, _)| ("security.public_cert_file", certificate));
                let key = keys
                    .into_iter()
                    .chain(public)
                    .find(|(_, path)| *path == error.path());
                let key = key.map_or("security.public_key_file", |(key, _)| key);
                Err(self.invalid(key, format!("is refused: {error}")))
            }
        }
    }
}

/// How long before its end a certificate or a token with this life warns.
pub(crate) fn warning_period(life: Duration) -> Duration {
    EXPIRES_SOON.min(life / PARTS_OF_LIFE)
}

/// When a certificate begins to warn.
pub(crate) fn warning_time(expiry: &Expiry) -> SystemTime {
    expiry.at - warning_period(expiry.life)
}

/// Warnings about the certificates that have expired, or will soon.
pub(crate) fn expiry_warnings(tls: &NodeTls) -> impl Iterator<Item = String> {
    let soon = tls
        .expiries()
        .into_iter()
        .filter(|expiry| warning_time(expiry) <= SystemTime::now());
    soon.map(|expiry| {
        format!("{expiry}: replace the files in [security]; the node reads them again by itself")
    })
}
