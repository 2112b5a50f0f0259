//! Shares equal policies between circuits.

use std::sync::Arc;

use crate::circuit::policy_source::PolicySource;
use crate::policy::Policy;

/// The number of policies that are shared. Circuits with other policies have their own copies.
const MAX_POLICIES: usize = 256;

/// The last [`PolicySource`]s of circuits. Derived from the state: sharing has no other
/// effect.
///
/// Usually many circuits are registered with the same few policies. Without sharing, 100,000
/// circuits take 15 MiB more, and every report reads another copy that is not in the processor's
/// caches.
#[derive(Debug, Default)]
pub(crate) struct PolicyInterner {
    known: Vec<Arc<PolicySource>>,
    /// The index of the policy that is replaced next.
    next: usize,
}

impl PolicyInterner {
    /// The shared source of circuits with these options, whose profile is not known yet.
    pub(crate) fn intern(&mut self, overrides: &Policy) -> Option<Arc<PolicySource>> {
        self.intern_with_profile(overrides, None, 0)
    }

    /// The shared source of circuits with these options and this profile. `None` if no option is
    /// set, and there are no profiles.
    pub(crate) fn intern_with_profile(
        &mut self,
        overrides: &Policy,
        profile: Option<usize>,
        profiles_version: u64,
    ) -> Option<Arc<PolicySource>> {
        if overrides.is_empty() && profiles_version == 0 {
            return None;
        }
        let is_equal = |known: &&Arc<PolicySource>| {
            (known.profile, known.profiles_version) == (profile, profiles_version)
                && known.overrides == *overrides
        };
        if let Some(known) = self.known.iter().find(is_equal) {
            return Some(known.clone());
        }
        let new = Arc::new(PolicySource {
            overrides: overrides.clone(),
            profile,
            profiles_version,
        });
        if self.known.len() < MAX_POLICIES {
            self.known.push(new.clone());
        } else {
            self.known[self.next] = new.clone();
            self.next = (self.next + 1) % MAX_POLICIES;
        }
        Some(new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(max_attempts: u32) -> Policy {
        Policy {
            max_attempts: Some(max_attempts),
            ..Policy::default()
        }
    }

    #[test]
    fn shares_equal_policies_and_remembers_a_limited_number() {
        let mut policies = PolicyInterner::default();
        assert_eq!(policies.intern(&Policy::default()), None);
        let first = policies.intern(&policy(1)).expect("it sets something");
        assert!(Arc::ptr_eq(
            &first,
            &policies.intern(&policy(1)).expect("the same")
        ));
        for n in 2..1000 {
            let source = policies.intern(&policy(n)).expect("it sets something");
            assert_eq!(source.overrides, policy(n));
        }
        assert!(policies.known.len() <= MAX_POLICIES);
    }
}
