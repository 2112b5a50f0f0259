//! Checks the entries of files, apart from the state.

use std::collections::BTreeMap;

use super::text::check_name;
use crate::command::reply::Refusal;
use crate::layers::entries::{Apply, Entry};
use crate::layers::profile::Profile;
use crate::layers::{Settings, Target};
use crate::limits::{MAX_APPLIED, MAX_PROFILES, MAX_TOKEN_SCOPES};

impl Apply {
    /// Checks the number of circuits and profiles in one request.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] that names `circuits` or `profiles`, and says what to do.
    pub fn check_counts(circuits: usize, profiles: usize) -> Result<(), Refusal> {
        if circuits > MAX_APPLIED {
            let problem = format!(
                "has {circuits} entries, at most {MAX_APPLIED} are allowed: {}",
                Self::SPLIT
            );
            return Err(Refusal::invalid("circuits", problem));
        }
        if profiles > MAX_PROFILES {
            let problem = format!("has {profiles} entries, a cluster has at most {MAX_PROFILES}");
            return Err(Refusal::invalid("profiles", problem));
        }
        Ok(())
    }

    /// The advice for a request that is too large.
    pub const SPLIT: &str = "give similar circuits a profile, or split the entries into files with different \
        owners, and apply these one by one";

    pub(super) fn validate(&self) -> Result<(), Refusal> {
        let count = |is: fn(&Target) -> bool| self.entries.iter().filter(|entry| is(&entry.target)).count();
        Self::check_counts(
            count(|target| matches!(target, Target::Circuit(_))),
            count(|target| matches!(target, Target::Profile(_))),
        )?;
        if self.prune.len() > MAX_APPLIED + 1 {
            let problem = format!("has more than {MAX_APPLIED} entries");
            return Err(Refusal::invalid("other_owners", problem));
        }
        if self.scopes.len() > MAX_TOKEN_SCOPES {
            return Err(Refusal::invalid("scopes", "has more entries than a token"));
        }
        self.prune
            .iter()
            .try_for_each(|owner| check_name("owner", owner))?;
        self.caller.validate()?;
        let mut seen = BTreeMap::new();
        for (path, entry) in self.with_paths() {
            entry.validate().map_err(|refusal| refusal.within(&path))?;
            if let Some(first) = seen.insert(&entry.target, path.clone()) {
                let problem = format!("is the same as that of {first}: keep one of the entries");
                return Err(Refusal::invalid(format!("{path}.name"), problem));
            }
        }
        Ok(())
    }
}

impl Entry {
    /// Checks the owner of entries.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] that names `field`.
    pub fn check_owner(field: &'static str, owner: &str) -> Result<(), Refusal> {
        check_name(field, owner)
    }

    fn validate(&self) -> Result<(), Refusal> {
        check_name("owner", &self.owner)?;
        let Settings { policy, global, .. } = &self.settings;
        policy.validate()?;
        let allowed = match &self.target {
            Target::Cluster => {
                global.validate()?;
                Settings::from((policy.clone(), *global))
            }
            Target::Profile(name) => {
                check_name("name", name)?;
                let profile = Profile::from(self.settings.clone());
                profile.validate().map_err(Refusal::of_profile_entry)?;
                profile.into()
            }
            Target::Circuit(name) => {
                name.validate().map_err(|refusal| refusal.within("name"))?;
                policy.clone().into()
            }
        };
        match allowed == self.settings {
            true => Ok(()),
            false => Err(Refusal::invalid("policy", "has fields of another kind of entry")),
        }
    }
}

impl Refusal {
    /// The entry of a profile has the fields that `PutProfile` has within `profile`.
    pub(crate) fn of_profile_entry(self) -> Self {
        match self {
            Self::InvalidArgument { field, problem } => {
                Self::invalid(field.strip_prefix("profile.").unwrap_or(&field), problem)
            }
            other => other,
        }
    }
}
