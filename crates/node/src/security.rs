//! Encrypted connections of a node, and warnings about what is not protected.

mod changed_ca;
pub(crate) mod expiring_tokens;
pub mod token;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::{JoinError, spawn_blocking};
use tokio_util::sync::CancellationToken;
use tonic::transport::{Channel, Endpoint};

use brama_raft::environment::{Environment, LimitedSystem, SecureSystem};
use brama_tls::{NodeTls, TlsError, tcp_connector};

use crate::config::{Config, SecurityMode, expiry_warnings};

/// The time between two looks at the files with certificates, and at the ends of tokens.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

/// The certificates of this node, if it has `[security]`. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Security {
    tls: Option<NodeTls>,
    /// About the configuration. They never change.
    warnings: Arc<[String]>,
    /// Why the last reload has failed. The next start would use these files.
    refused_files: Arc<Mutex<Option<String>>>,
    /// The warnings that the log has.
    logged: Arc<Mutex<Vec<String>>>,
    /// The file descriptors for the port for nodes.
    peer_descriptors: usize,
    /// Limits the connections of [`Security::connect`], which clients can cause.
    questions: Arc<Semaphore>,
}

impl Security {
    /// Reads the certificates, and logs the warnings.
    pub(crate) async fn new(config: &Config) -> Result<Self, SecurityError> {
        let tls = match config.security.clone() {
            None => None,
            Some(security) => {
                let (cluster, node) = (config.cluster.name.clone(), config.node.id);
                Some(spawn_blocking(move || security.load(&cluster, node)).await??)
            }
        };
        let warnings = warnings(config).into();
        let budget = config.limits.budget();
        let security = Self {
            tls,
            warnings,
            refused_files: Arc::default(),
            logged: Arc::default(),
            peer_descriptors: budget.peers,
            questions: Arc::new(Semaphore::new(budget.questions)),
        };
        security.log_new_warnings();
        Ok(security)
    }

    /// `None`: connections are not encrypted.
    pub(crate) fn tls(&self) -> Option<&NodeTls> {
        self.tls.as_ref()
    }

    /// How this node connects to the others.
    pub(crate) fn environment(&self) -> Arc<dyn Environment> {
        match &self.tls {
            Some(tls) => Arc::new(SecureSystem::new(tls.clone()).limited_to(self.peer_descriptors)),
            None => Arc::new(LimitedSystem(self.peer_descriptors)),
        }
    }

    /// What is not protected, or will stop working, for people. Most nodes have no warnings.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = self.warnings.to_vec();
        if let Some(tls) = &self.tls {
            warnings.extend(tls.check().err().map(|error| error.to_string()));
            warnings.extend(expiry_warnings(tls));
            warnings.extend(tls.refuses_previous().then(|| changed_ca::WARNING.to_owned()));
        }
        warnings.extend(self.refused_files.lock().clone());
        warnings
    }

    /// Logs the warnings that have appeared since the last call.
    fn log_new_warnings(&self) {
        let warnings = self.warnings();
        let logged = std::mem::replace(&mut *self.logged.lock(), warnings.clone());
        for warning in warnings.iter().filter(|warning| !logged.contains(warning)) {
            tracing::warn!("{warning}");
        }
    }

    /// Connects to the port for clients of another node. The caller limits the time, and keeps the
    /// permit for as long as the channel.
    pub(crate) async fn connect(
        &self,
        node: u64,
        address: &str,
    ) -> Result<(Channel, SemaphorePermit<'_>), String> {
        let permit = self
            .questions
            .acquire()
            .await
            .map_err(|error| error.to_string())?;
        let endpoint = Endpoint::from_shared(format!("http://{address}"));
        let endpoint = endpoint.map_err(|error| format!("{address:?} is not an address: {error}"))?;
        let connected = match &self.tls {
            None => endpoint.connect().await,
            Some(tls) => {
                let connector = tls.connector(tcp_connector(), Some(node));
                endpoint.connect_with_connector(connector).await
            }
        };
        Ok((connected.map_err(|_| "the node cannot be reached")?, permit))
    }

    /// Reads the certificates again, and uses them for new connections. If they cannot be used, the
    /// node goes on with those that it has.
    pub(crate) async fn reload(&self) {
        let Some(tls) = self.tls.clone() else { return };
        let refused = match spawn_blocking(move || tls.reload()).await {
            Ok(Ok(true)) => {
                tracing::info!("new connections use the new certificates");
                None
            }
            Ok(Ok(false)) => None,
            Ok(Err(error)) => Some(format!("the old certificates stay in use: {error}")),
            Err(panic) => Some(format!("cannot read the certificates: {panic}")),
        };
        if let Some(text) = &refused {
            tracing::error!("{text}");
            self.logged.lock().push(text.clone());
        }
        *self.refused_files.lock() = refused;
        self.log_new_warnings();
    }

    /// Reads the certificates again when their files change, until `stop` is cancelled.
    pub(crate) async fn follow_files(self, stop: CancellationToken) {
        let follow = async {
            loop {
                tokio::time::sleep(RELOAD_INTERVAL).await;
                self.reload().await;
            }
        };
        stop.run_until_cancelled(follow).await;
    }
}

/// Why a node cannot use its certificates.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SecurityError {
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("cannot read the certificates: {0}")]
    Panic(#[from] JoinError),
}

fn warnings(config: &Config) -> Vec<String> {
    match &config.security {
        Some(security) if security.mode == SecurityMode::Migrate => vec![
            "security.mode is \"migrate\": connections without encryption, and calls without a token, are accepted; set \
             it to \"required\" when all nodes and clients use TLS and tokens"
                .to_owned(),
        ],
        _ => Vec::new(),
    }
}
