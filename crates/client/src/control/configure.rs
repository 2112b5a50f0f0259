//! Reads and changes the policy of a circuit, or that of the cluster.

use brama_core::CircuitName;
use brama_core::policy::{EffectivePolicy, GlobalOptions, PolicyOption};
use brama_proto::convert::option_names;
use brama_proto::v1;

use crate::base::wire::from_proto;
use crate::client::Client;
use crate::client::circuit::Circuit;
use crate::session::policy_notes;
use crate::types::error::Error;
use crate::types::origins;
use crate::types::requests::{Config, Configure};

impl Circuit {
    /// Makes the circuit inherit these options again. Returns the policy in effect, and whether
    /// anything changed.
    ///
    /// # Errors
    /// As [`Circuit::configure`].
    pub async fn inherit(
        &self,
        options: impl IntoIterator<Item = PolicyOption>,
    ) -> Result<(EffectivePolicy, bool), Error> {
        self.configure(clearing(options)).await
    }

    /// As [`Circuit::configure`], if nobody has changed the policy of the circuit since it had this
    /// [`revision`](EffectivePolicy::revision). So two operators do not overwrite each other's
    /// changes.
    ///
    /// # Errors
    /// As [`Circuit::configure`], and [`Error::PolicyChanged`].
    pub async fn configure_if_revision(
        &self,
        revision: u64,
        options: Configure,
    ) -> Result<(EffectivePolicy, bool), Error> {
        let (client, name) = (self.client(), Some(self.name()));
        client.set_config(name, options, None, Some(revision)).await
    }
}

impl Client {
    /// Removes these options from the cluster's default policy: the values in the configuration
    /// file apply again, or the built-in ones.
    ///
    /// # Errors
    /// As [`Client::configure`].
    pub async fn inherit(
        &self,
        options: impl IntoIterator<Item = PolicyOption>,
    ) -> Result<(EffectivePolicy, bool), Error> {
        self.set_config(None, clearing(options), None, None).await
    }

    /// As [`Client::configure`], if nobody has changed the cluster's default policy since it had
    /// this [`revision`](EffectivePolicy::revision).
    ///
    /// # Errors
    /// As [`Client::configure`], and [`Error::PolicyChanged`].
    pub async fn configure_if_revision(
        &self,
        revision: u64,
        options: Configure,
        global: GlobalOptions,
    ) -> Result<(EffectivePolicy, bool), Error> {
        self.set_config(None, options, Some(global), Some(revision)).await
    }

    /// The policy of a circuit, or the cluster's defaults.
    pub(crate) async fn get_config(&self, name: Option<&CircuitName>) -> Result<Config, Error> {
        let request = v1::GetConfigRequest {
            name: name.map(Into::into),
            consistency: None,
        };
        let response = self.call(request).await?;
        Ok(Config {
            own: from_proto::policy(response.own)?,
            policy: from_proto::effective(response.policy)?,
            global: brama_proto::convert::global_options(response.global.unwrap_or_default()),
            origins: response.origins.into_iter().map(origins::from_proto).collect(),
            service: response.service,
            owner: response.owner,
        })
    }

    /// Changes the policy of a circuit, or the cluster's defaults.
    pub(crate) async fn set_config(
        &self,
        name: Option<&CircuitName>,
        options: Configure,
        global: Option<GlobalOptions>,
        if_revision: Option<u64>,
    ) -> Result<(EffectivePolicy, bool), Error> {
        let (actor, origin) = self.caller();
        let request = v1::ConfigureRequest {
            name: name.map(Into::into),
            policy: Some((&options.set).into()),
            clear: option_names(&options.clear),
            global: global.map(Into::into),
            actor,
            origin,
            if_revision,
            ..Default::default()
        };
        let response = self.call(request).await?;
        policy_notes::warn_of_hidden(&response.hidden);
        Ok((from_proto::effective(response.policy)?, response.changed))
    }
}

fn clearing(options: impl IntoIterator<Item = PolicyOption>) -> Configure {
    Configure {
        clear: options.into_iter().collect(),
        ..Configure::default()
    }
}
