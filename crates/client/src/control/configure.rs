//! Reads and changes the policy of a circuit, or that of the cluster.

use brama_core::CircuitName;
use brama_core::policy::{AddedOption, EffectivePolicy, GlobalOptions, Policy};
use brama_proto::v1;

use crate::base::wire::from_proto;
use crate::client::Client;
use crate::client::circuit::Circuit;
use crate::session::policy_notes;
use crate::types::error::Error;
use crate::types::origins;
use crate::types::requests::{Config, Configure};

impl Circuit {
    /// Makes the circuit inherit these options again. For others use [`Circuit::configure`].
    /// Returns the policy in effect, and whether anything changed.
    ///
    /// # Errors
    /// As [`Circuit::configure`].
    pub async fn inherit(
        &self,
        options: impl IntoIterator<Item = AddedOption>,
    ) -> Result<(EffectivePolicy, bool), Error> {
        let names: Vec<_> = options.into_iter().map(AddedOption::name).collect();
        let (name, set) = (Some(self.name()), Policy::default());
        let config = self.client().send_config(name, &set, names.into_iter(), None);
        config.await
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
        let clear = options.clear.iter().map(|option| option.name());
        let request = self
            .client()
            .config_request(Some(self.name()), &options.set, clear, None);
        self.client().configure_if(revision, request).await
    }
}

impl Client {
    /// Removes these options from the cluster's default policy: the values in the configuration
    /// file apply again, or the built-in ones. For others use [`Client::configure`].
    ///
    /// # Errors
    /// As [`Client::configure`].
    pub async fn inherit(
        &self,
        options: impl IntoIterator<Item = AddedOption>,
    ) -> Result<(EffectivePolicy, bool), Error> {
        let names: Vec<_> = options.into_iter().map(AddedOption::name).collect();
        let set = Policy::default();
        self.send_config(None, &set, names.into_iter(), None).await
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
        let clear = options.clear.iter().map(|option| option.name());
        let request = self.config_request(None, &options.set, clear, Some(global.into()));
        self.configure_if(revision, request).await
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
        global: Option<v1::GlobalOptions>,
    ) -> Result<(EffectivePolicy, bool), Error> {
        let clear = options.clear.iter().map(|option| option.name());
        self.send_config(name, &options.set, clear, global).await
    }

    /// As [`Client::set_config`]. `clear`: the names of options to inherit again.
    async fn send_config(
        &self,
        name: Option<&CircuitName>,
        set: &Policy,
        clear: impl Iterator<Item = &'static str>,
        global: Option<v1::GlobalOptions>,
    ) -> Result<(EffectivePolicy, bool), Error> {
        let request = self.config_request(name, set, clear, global);
        let response = self.call(request).await?;
        policy_notes::warn_of_hidden(&response.hidden);
        Ok((from_proto::effective(response.policy)?, response.changed))
    }

    fn config_request(
        &self,
        name: Option<&CircuitName>,
        set: &Policy,
        clear: impl Iterator<Item = &'static str>,
        global: Option<v1::GlobalOptions>,
    ) -> v1::ConfigureRequest {
        let (actor, origin) = self.caller();
        v1::ConfigureRequest {
            name: name.map(Into::into),
            policy: Some(set.into()),
            clear: clear.map(str::to_owned).collect(),
            global,
            actor,
            origin,
            if_revision: None,
            release: false,
            manual_only: false,
            reason: None,
        }
    }

    async fn configure_if(
        &self,
        revision: u64,
        request: v1::ConfigureRequest,
    ) -> Result<(EffectivePolicy, bool), Error> {
        let request = v1::ConfigureRequest {
            if_revision: Some(revision),
            ..request
        };
        let response = self.call(request).await?;
        policy_notes::warn_of_hidden(&response.hidden);
        Ok((from_proto::effective(response.policy)?, response.changed))
    }
}
