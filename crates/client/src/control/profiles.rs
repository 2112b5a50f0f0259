//! Profiles: policies for all circuits that match.

use brama_core::Name;
use brama_core::layers::profile::{Profile, ProfileStatus};
use brama_proto::v1;

use crate::base::wire::{from_proto, selection};
use crate::client::Client;
use crate::session::policy_notes;
use crate::types::error::Error;

impl Client {
    /// All profiles, sorted by name.
    ///
    /// # Errors
    /// The cluster did not respond.
    pub async fn profiles(&self) -> Result<Vec<ProfileStatus>, Error> {
        let request = v1::ListProfilesRequest { consistency: None };
        let response = self.call(request).await?;
        response.profiles.into_iter().map(from_proto::profile).collect()
    }

    /// Creates a profile, or replaces it as a whole. It applies at once to all circuits that match
    /// one of its bindings, and their states stay. Returns its revision, and whether anything
    /// changed.
    ///
    /// `if_revision`: only if the profile has this revision. 0: only if it does not exist.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`], [`Error::LimitReached`] if there are too many profiles,
    /// [`Error::PolicyChanged`] if it has another revision, [`Error::OutcomeUnknown`], or the
    /// cluster did not respond.
    pub async fn put_profile(
        &self,
        name: impl Into<Name>,
        profile: Profile,
        if_revision: Option<u64>,
    ) -> Result<(u64, bool), Error> {
        profile.validate()?;
        let (actor, origin) = self.caller();
        let request = v1::PutProfileRequest {
            profile: Some(to_proto(&name.into(), &profile)?),
            if_revision,
            actor,
            origin,
        };
        let response = self.call(request).await?;
        policy_notes::warn_of_hidden(&response.hidden);
        Ok((response.revision, response.changed))
    }

    /// Removes a profile. Its circuits have other profiles then, or none. Returns whether it
    /// existed.
    ///
    /// `if_revision`: only if the profile has this revision.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if it is the base of another one, [`Error::PolicyChanged`] if it
    /// has another revision, [`Error::OutcomeUnknown`], or the cluster did not respond.
    pub async fn remove_profile(
        &self,
        name: impl Into<Name>,
        if_revision: Option<u64>,
    ) -> Result<bool, Error> {
        let (actor, origin) = self.caller();
        let request = v1::RemoveProfileRequest {
            name: name.into().to_string(),
            if_revision,
            actor,
            origin,
        };
        let response = self.call(request).await?;
        Ok(response.existed)
    }
}

fn to_proto(name: &Name, profile: &Profile) -> Result<v1::Profile, Error> {
    let bindings = profile.bindings.iter().map(selection::to_lasting_proto);
    Ok(v1::Profile {
        name: name.to_string(),
        base: profile.base.as_deref().map(str::to_owned),
        policy: Some((&profile.policy).into()),
        bindings: bindings.collect::<Result<_, _>>()?,
        priority: profile.priority,
        ..v1::Profile::default()
    })
}
