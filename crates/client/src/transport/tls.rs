//! How the client proves who it is, and encrypts its connections.

use std::path::PathBuf;
use std::sync::Arc;

use brama_proto::authorization::{Authorized, BearerToken, may_send_token};
pub(crate) use brama_proto::rpc::Channel;
use brama_proto::transport::Proxied;
#[cfg(feature = "tls")]
use brama_tls::{ClientFiles, ClientTls};
use http::Uri;
use tonic::transport::Endpoint;

#[cfg(feature = "testing")]
use crate::transport::in_memory::InMemory;
use crate::types::error::Error;

pub(super) type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Where token and certificates come from.
#[derive(Clone, Debug, Default)]
pub(crate) struct CredentialSources {
    pub(crate) token: Option<TokenSource>,
    /// Without a CA, connections are not encrypted.
    #[cfg(feature = "tls")]
    pub(crate) files: ClientFiles,
    /// Trust the CAs of the operating system in place of `files.ca`.
    #[cfg(feature = "tls")]
    pub(crate) system_roots: bool,
    #[cfg(feature = "testing")]
    pub(crate) fake_cluster: Option<InMemory>,
}

#[derive(Clone)]
pub(crate) enum TokenSource {
    Text(Arc<str>),
    File(PathBuf),
}

impl std::fmt::Debug for TokenSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Text(_) => f.write_str("Text(..)"),
            Self::File(path) => path.fmt(f),
        }
    }
}

/// The token and the TLS settings for the connections of a client. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Credentials {
    token: Option<TokenSource>,
    #[cfg(feature = "tls")]
    tls: Option<ClientTls>,
    #[cfg(feature = "testing")]
    fake_cluster: Option<InMemory>,
}

impl CredentialSources {
    /// Reads the files, so that a wrong path is an error at the start.
    pub(crate) fn read(&self) -> Result<Credentials, Error> {
        if let Some(token) = &self.token {
            let read = token.read();
            read.map_err(|error| Error::invalid("token", format!("the token cannot be used: {error}")))?;
        }
        Ok(Credentials {
            token: self.token.clone(),
            #[cfg(feature = "testing")]
            fake_cluster: self.fake_cluster.clone(),
            #[cfg(feature = "tls")]
            tls: if self.system_roots {
                let loaded = ClientTls::with_system_roots(self.files.certificate.clone());
                Some(loaded.map_err(|error| Error::invalid("system_roots", error.to_string()))?)
            } else if self.files == ClientFiles::default() {
                None
            } else {
                let loaded = ClientTls::load(self.files.clone());
                Some(loaded.map_err(|error| Error::invalid("ca_file", error.to_string()))?)
            },
        })
    }
}

impl TokenSource {
    fn read(&self) -> Result<BearerToken, BoxError> {
        match self {
            Self::Text(text) => BearerToken::new(text).ok_or_else(|| "it is empty or not one word".into()),
            Self::File(path) => {
                BearerToken::read(path).map_err(|error| format!("{}: {error}", path.display()).into())
            }
        }
    }
}

impl Credentials {
    pub(crate) fn encrypts(&self) -> bool {
        #[cfg(feature = "tls")]
        return self.tls.is_some();
        #[cfg(not(feature = "tls"))]
        return false;
    }

    /// Refuses to send a token over a network without encryption.
    pub(crate) fn check(&self, address: &Uri) -> Result<(), Error> {
        if self.token.is_none() || may_send_token(address, self.encrypts()) {
            return Ok(());
        }
        let message = format!(
            "the token would be sent to {address} without encryption: enable the feature `tls`, and set \
                 `ClientBuilder::ca_file`"
        );
        Err(Error::invalid("token", message))
    }

    /// Whether the token file no longer has the token `used`. A file that is being written has
    /// none, and new connections fail until it is complete.
    pub(crate) async fn has_replaced(&self, used: Option<&BearerToken>) -> bool {
        let Some(source @ TokenSource::File(_)) = self.token.clone() else {
            return false;
        };
        let read = tokio::task::spawn_blocking(move || source.read().ok()).await;
        read.is_ok_and(|token| token.as_ref() != used)
    }

    /// Why the server at `address` refuses the certificate of this program, if it does.
    #[cfg_attr(
        not(feature = "tls"),
        expect(unused_variables, reason = "there are no certificates")
    )]
    pub(crate) async fn refusal(&self, address: &Uri) -> Option<String> {
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            return tls.refusal(address.clone()).await;
        }
        None
    }

    /// Connects to the node `name` at its IP address `address`. `endpoint` has the other settings.
    #[cfg_attr(
        not(any(feature = "tls", feature = "testing")),
        expect(unused_variables, reason = "only a certificate is checked against the name")
    )]
    pub(crate) async fn connect(
        &self,
        name: &Uri,
        address: Uri,
        endpoint: impl FnOnce(Uri) -> Endpoint,
    ) -> Result<Channel, BoxError> {
        let token = match self.token.clone() {
            Some(source) => Some(tokio::task::spawn_blocking(move || source.read()).await??),
            None => None,
        };
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            let connector = tls.connector_over(ToAddress(brama_tls::tcp_connector(), address));
            let channel = endpoint(name.clone()).connect_with_connector(connector).await?;
            return Ok(Authorized::new(Proxied(channel), token));
        }
        #[cfg(feature = "testing")]
        if let Some(fake) = self.fake_cluster.clone().filter(|fake| fake.serves(name)) {
            let channel = endpoint(address).connect_with_connector(fake).await?;
            return Ok(Authorized::new(Proxied(channel), token));
        }
        Ok(Authorized::new(
            Proxied(endpoint(address).connect().await?),
            token,
        ))
    }
}

/// A connector that always connects to one address, whatever name it is given.
#[cfg(feature = "tls")]
#[derive(Clone)]
struct ToAddress<C>(C, Uri);

#[cfg(feature = "tls")]
impl<C: tower_service::Service<Uri>> tower_service::Service<Uri> for ToAddress<C> {
    type Response = C::Response;
    type Error = C::Error;
    type Future = C::Future;

    fn poll_ready(&mut self, context: &mut std::task::Context<'_>) -> std::task::Poll<Result<(), C::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, _: Uri) -> C::Future {
        self.0.call(self.1.clone())
    }
}
