//! Checks profiles.

use super::text::check_at_most;
use crate::command::reply::Refusal;
use crate::command::{PutProfile, RemoveProfile};
use crate::layers::profile::Profile;
use crate::limits::MAX_BINDINGS;
use crate::validation::text::check_name;

impl PutProfile {
    pub(super) fn validate(&self) -> Result<(), Refusal> {
        check_name("profile.name", &self.name)?;
        self.caller.validate()?;
        self.profile.validate()
    }
}

impl RemoveProfile {
    pub(super) fn validate(&self) -> Result<(), Refusal> {
        check_name("name", &self.name)?;
        self.caller.validate()
    }
}

impl Profile {
    /// Checks each value.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] that names `policy.<option>` or `profile.<field>`.
    pub fn validate(&self) -> Result<(), Refusal> {
        self.policy.validate()?;
        if let Some(base) = &self.base {
            check_name("profile.base", base)?;
        }
        check_at_most("profile.bindings", self.bindings.len(), "selectors", MAX_BINDINGS)?;
        for (i, binding) in self.bindings.iter().enumerate() {
            let path = format!("profile.bindings[{i}]");
            binding
                .validate_standing()
                .map_err(|refusal| refusal.within(&path))?;
            if !binding.states.is_empty() || !binding.modes.is_empty() {
                let problem =
                    "has conditions for states or modes: the profile of a circuit does not depend on them";
                return Err(Refusal::invalid(path, problem));
            }
        }
        Ok(())
    }
}
