//! Keeps a node from ignoring a part of a request.
//!
//! A node refuses what the feature level of its cluster lacks, but only if it knows the field. An
//! older node drops it without a word. So each request is compared with the levels that its node
//! supports.

use std::any::Any;

use brama_core::FeatureLevel;
use brama_proto::{convert, v1};

use crate::exit::{CommandError, CommandResult, eprint_line};

/// A part of a request that nodes know from some feature level on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Feature {
    name: &'static str,
    level: FeatureLevel,
}

/// The request works without it, as it does in a cluster below its level.
const FOLLOW_DEPLOYMENT: Feature = eighth("--follow-deployment");

const SELECT_UNUSED: Feature = Feature {
    name: "a selector with condition or idle",
    level: FeatureLevel::ELEVENTH,
};

const SELECT_REMOVABLE: Feature = twelfth("a selector with removable");

const fn twelfth(name: &'static str) -> Feature {
    Feature {
        name,
        level: FeatureLevel::TWELFTH,
    }
}

const fn eighth(name: &'static str) -> Feature {
    Feature {
        name,
        level: FeatureLevel::EIGHTH,
    }
}

const fn ninth(name: &'static str) -> Feature {
    Feature {
        name,
        level: FeatureLevel::NINTH,
    }
}

impl Feature {
    /// Whether the node with this status knows the feature. The level of its cluster does not
    /// decide, because a node can learn of an upgrade late.
    pub(super) fn is_known_to(self, node: &v1::ClusterStatusResponse) -> bool {
        self.level <= FeatureLevel::from_number(node.newest_feature_level)
    }
}

/// The features that a request uses.
pub(super) fn of(request: &dyn Any) -> Vec<Feature> {
    let mut features = Vec::new();
    let mut add = |is_used: bool, feature| features.extend(is_used.then_some(feature));
    let (mut policy, mut selector) = (None, None);
    let previewed = request.downcast_ref::<v1::PreviewBulkRequest>();
    let previewed = previewed.and_then(|preview| preview.command.as_ref());
    if let Some(register) = request.downcast_ref::<v1::RegisterRequest>() {
        policy = register.policy.as_ref();
        add(register.deployment.is_some(), FOLLOW_DEPLOYMENT);
    } else if let Some(configure) = request.downcast_ref::<v1::ConfigureRequest>() {
        policy = configure.policy.as_ref();
        add(configure.release, eighth("--release"));
        add(configure.manual_only, ninth("--clear-manual"));
    } else if let Some(bulk) = request.downcast_ref::<v1::BulkRequest>().or(previewed) {
        if let Some(v1::bulk_request::Action::Configure(configure)) = &bulk.action {
            policy = configure.policy.as_ref();
            add(configure.manual_only, ninth("--clear-manual"));
        }
        add(bulk.unregister.is_some(), eighth("unregister --select"));
        selector = bulk.selector.as_ref();
    } else if let Some(list) = request.downcast_ref::<v1::ListRequest>() {
        selector = list.selector.as_ref();
    } else if let Some(put) = request.downcast_ref::<v1::PutProfileRequest>() {
        policy = put.profile.as_ref().and_then(|profile| profile.policy.as_ref());
    } else if let Some(trial) = request.downcast_ref::<v1::TryPolicyRequest>() {
        policy = trial.policy.as_ref();
    } else if let Some(token) = request.downcast_ref::<v1::CreateTokenRequest>() {
        add(token.max_circuits.is_some(), eighth("--max-circuits"));
        add(token.max_streams.is_some(), eighth("--max-streams"));
    } else if let Some(webhook) = request.downcast_ref::<v1::AddWebhookRequest>() {
        add(webhook.min_duration_ms > Some(0), eighth("--min-duration"));
        add(webhook.routing_key.is_some(), eighth("--routing-key"));
        add(webhook.resolve_after_ms.is_some(), ninth("--resolve-after"));
    } else {
        add(request.is::<v1::SetLimitsRequest>(), eighth("a change of limits"));
        add(request.is::<v1::ExportPoliciesRequest>(), eighth("export"));
        add(request.is::<v1::ListKeptRequest>(), twelfth("--kept"));
        add(request.is::<v1::DiffPoliciesRequest>(), eighth("diff"));
        add(request.is::<v1::ApplyPoliciesRequest>(), eighth("apply"));
    }
    add(
        selector.is_some_and(|selector| !selector.conditions.is_empty() || selector.idle_ms > 0),
        SELECT_UNUSED,
    );
    add(
        selector.is_some_and(|selector| selector.removable),
        SELECT_REMOVABLE,
    );
    // The node explains an invalid policy.
    let policy = convert::policy(policy.cloned()).unwrap_or_default();
    let option = convert::newest_option(&policy).filter(|option| option.level > FeatureLevel::FIRST);
    features.extend(option.map(|option| Feature {
        name: option.name,
        level: option.level,
    }));
    features
}

/// Fails if the node with this status does not know one of the features.
pub(super) fn check(features: &[Feature], node: &v1::ClusterStatusResponse) -> CommandResult {
    for feature in features.iter().filter(|feature| !feature.is_known_to(node)) {
        let (name, needed) = (feature.name, feature.level);
        let found = FeatureLevel::from_number(node.feature_level);
        let problem = format!("{name} needs feature level {needed}, and the cluster has {found}");
        let advice = format!(
            "run `brama cluster upgrade` when all nodes run {}",
            needed.release()
        );
        if *feature != FOLLOW_DEPLOYMENT {
            return Err(CommandError::usage(problem).with_hint(advice));
        }
        eprint_line(&format!("warning: {problem}, so it has no effect: {advice}"));
    }
    Ok(())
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
        ($name:ident { $($field:ident: $value:expr),* }) => {
            v1::$name { $($field: $value,)* ..Default::default() }
        };
    }

    #[test]
    fn no_selector_goes_to_a_node_that_would_select_too_much() {
        for (text, is_known) in [
            ("idle=1h", false),
            ("condition=down", false),
            ("state=open", true),
        ] {
            let bulk = message!(BulkRequest {
                selector: convert::parse_selector(text).ok()
            });
            assert_eq!((passes(&bulk, 10), passes(&bulk, 11)), (is_known, true), "{text}");
        }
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
        let requests: [&dyn Any; 10] = [
            &message!(RegisterRequest {
                policy: adaptive(true)
            }),
            &message!(ConfigureRequest {
                policy: adaptive(true)
            }),
            &message!(ConfigureRequest { release: true }),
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
            &message!(CreateTokenRequest {
                max_circuits: Some(5)
            }),
            &message!(AddWebhookRequest {
                min_duration_ms: Some(1000)
            }),
            &v1::ApplyPoliciesRequest::default(),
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
    fn a_request_that_works_without_its_newer_part_passes() {
        let follows = Some(v1::Deployment::default());
        assert!(passes(&message!(RegisterRequest { deployment: follows }), 7));
        assert!(passes(
            &message!(RegisterRequest {
                policy: adaptive(false)
            }),
            7
        ));
        assert!(passes(
            &message!(AddWebhookRequest {
                min_duration_ms: Some(0)
            }),
            7
        ));
    }
}
