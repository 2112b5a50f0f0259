//! Refuses a request that an older node would silently execute only in part.
//!
//! A node refuses what the feature level of its cluster lacks, but only if it knows the field. An
//! older node drops it without a word. So each request is compared with the levels that its node
//! supports.

use std::any::Any;

use brama_core::FeatureLevel;
use brama_proto::{convert, v1};

use crate::exit::{CommandError, CommandResult};

/// A part of a request that nodes know from some feature level on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Feature {
    name: &'static str,
    level: FeatureLevel,
}

impl Feature {
    /// Whether the node with this status knows the feature. The level of its cluster does not
    /// decide, because a node can learn of an upgrade late.
    fn is_known_to(self, node: &v1::ClusterStatusResponse) -> bool {
        self.level <= FeatureLevel::from_number(node.newest_feature_level)
    }
}

pub(super) fn of(request: &dyn Any) -> Vec<Feature> {
    let policies = policy_of(request).into_iter().chain(policies_of_files(request));
    // The node explains an invalid policy.
    let valid = policies.filter_map(|policy| convert::policy(Some(policy.clone())).ok());
    let option = (valid.filter_map(|policy| convert::newest_option(&policy)))
        .max_by_key(|option| option.level)
        .filter(|option| option.level > FeatureLevel::FIRST);
    Vec::from_iter(option.map(|option| Feature {
        name: option.name,
        level: option.level,
    }))
}

/// The policy that a request sets or tries.
fn policy_of(request: &dyn Any) -> Option<&v1::Policy> {
    if let Some(register) = request.downcast_ref::<v1::RegisterRequest>() {
        register.policy.as_ref()
    } else if let Some(configure) = request.downcast_ref::<v1::ConfigureRequest>() {
        configure.policy.as_ref()
    } else if let Some(preview) = request.downcast_ref::<v1::PreviewBulkRequest>() {
        policy_of(preview.command.as_ref()?)
    } else if let Some(bulk) = request.downcast_ref::<v1::BulkRequest>() {
        match bulk.action.as_ref()? {
            v1::bulk_request::Action::Configure(configure) => configure.policy.as_ref(),
            _ => None,
        }
    } else if let Some(put) = request.downcast_ref::<v1::PutProfileRequest>() {
        put.profile.as_ref()?.policy.as_ref()
    } else {
        request.downcast_ref::<v1::TryPolicyRequest>()?.policy.as_ref()
    }
}

/// The policies in the entries of files that a request applies or compares.
fn policies_of_files(request: &dyn Any) -> Vec<&v1::Policy> {
    let (circuits, profiles, defaults) =
        if let Some(apply) = request.downcast_ref::<v1::ApplyPoliciesRequest>() {
            (&apply.circuits, &apply.profiles, &apply.defaults)
        } else if let Some(diff) = request.downcast_ref::<v1::DiffPoliciesRequest>() {
            (&diff.circuits, &diff.profiles, &diff.defaults)
        } else {
            return Vec::new();
        };
    (circuits.iter().map(|entry| &entry.policy))
        .chain(profiles.iter().map(|entry| &entry.policy))
        .chain(defaults.iter().map(|entry| &entry.policy))
        .flatten()
        .collect()
}

/// Fails if the node with this status does not know one of the features.
pub(super) fn check(features: &[Feature], node: &v1::ClusterStatusResponse) -> CommandResult {
    let Some(Feature { name, level }) = features.iter().find(|feature| !feature.is_known_to(node)) else {
        return Ok(());
    };
    let found = FeatureLevel::from_number(node.feature_level);
    let problem = format!("{name} needs feature level {level}, and the cluster has {found}");
    let advice = format!(
        "run `brama cluster upgrade` when all nodes run {}",
        level.release()
    );
    Err(CommandError::usage(problem).with_hint(advice))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a node that supports this level gets the request.
    fn passes(request: &dyn Any, newest_feature_level: u32) -> bool {
        let node = v1::ClusterStatusResponse {
            feature_level: 7,
            newest_feature_level,
            ..Default::default()
        };
        check(&of(request), &node).is_ok()
    }

    fn adaptive(adaptive: bool) -> Option<v1::Policy> {
        Some(v1::Policy {
            adaptive: Some(adaptive),
            ..Default::default()
        })
    }

    macro_rules! message {
        ($name:ident { $($field:ident $(: $value:expr)?),* }) => {
            v1::$name { $($field $(: $value)?,)* ..Default::default() }
        };
    }

    #[test]
    fn no_request_goes_to_a_node_that_would_ignore_a_part_of_it() {
        let configure = v1::bulk_request::Action::Configure(message!(BulkConfigure {
            policy: adaptive(true)
        }));
        let bulk = message!(BulkRequest {
            action: Some(configure)
        });
        let profile = message!(Profile {
            policy: adaptive(true)
        });
        let requests: [&dyn Any; 6] = [
            &message!(RegisterRequest {
                policy: adaptive(true)
            }),
            &message!(ConfigureRequest {
                policy: adaptive(true)
            }),
            &message!(TryPolicyRequest {
                policy: adaptive(true)
            }),
            &message!(PutProfileRequest {
                profile: Some(profile)
            }),
            &message!(PreviewBulkRequest {
                command: Some(bulk.clone())
            }),
            &bulk,
        ];
        for (n, request) in requests.into_iter().enumerate() {
            assert_eq!(
                [7, 8].map(|level| passes(request, level)),
                [false, true],
                "request {n}"
            );
        }
    }

    #[test]
    fn no_file_goes_to_a_node_that_would_ignore_one_of_its_options() {
        let policy = || Some((&brama_core::policy::Policy::new().background_services(["reindex"])).into());
        let of_circuits = vec![
            message!(CircuitEntry { policy: policy() }),
            message!(CircuitEntry {
                policy: adaptive(true)
            }),
        ];
        let of_profiles = vec![message!(ProfileEntry { policy: policy() })];
        let of_cluster = Some(message!(DefaultsEntry { policy: policy() }));
        let requests: [&dyn Any; 3] = [
            &message!(ApplyPoliciesRequest {
                circuits: of_circuits
            }),
            &message!(ApplyPoliciesRequest { defaults: of_cluster }),
            &message!(DiffPoliciesRequest {
                profiles: of_profiles
            }),
        ];
        for (n, request) in requests.into_iter().enumerate() {
            assert_eq!(
                [13, 14].map(|level| passes(request, level)),
                [false, true],
                "request {n}"
            );
        }
    }

    #[test]
    fn an_option_with_its_built_in_value_passes() {
        let register = message!(RegisterRequest {
            policy: adaptive(false)
        });
        assert!(passes(&register, 7));
    }
}
