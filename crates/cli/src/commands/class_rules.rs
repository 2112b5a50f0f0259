//! Keeps `--class` from dropping rules in a cluster below feature level 14, where each list of
//! rules replaces all others.

use brama_core::FeatureLevel;
use brama_core::policy::ClassRules;
use brama_core::policy::spec::{Kind, Value};
use brama_proto::{convert, v1};

use crate::args::require_field;
use crate::connection::Connection;
use crate::exit::{CommandError, CommandResult};
use crate::unicode;

/// Checks the change of a circuit or of the cluster.
pub(super) async fn check_configure(
    connection: &Connection,
    request: &v1::ConfigureRequest,
) -> CommandResult {
    match misread(connection, request.policy.as_ref()).await? {
        Some(given) => check(&given, &effective(connection, request.name.clone()).await?),
        None => Ok(()),
    }
}

/// Checks the change of selected circuits. Each can have other rules, so no list keeps them all.
pub(super) async fn check_selected(connection: &Connection, policy: &v1::Policy) -> CommandResult {
    match misread(connection, Some(policy)).await? {
        Some(given) => Err(refusal("all other rules of these circuits", given)),
        None => Ok(()),
    }
}

/// Checks a profile that gets its first rules, which hide those of its bases or of the cluster.
pub(super) async fn check_profile(connection: &Connection, profile: &v1::Profile) -> CommandResult {
    let Some(given) = misread(connection, profile.policy.as_ref()).await? else {
        return Ok(());
    };
    let profiles = connection
        .call(v1::ListProfilesRequest::default())
        .await?
        .profiles;
    let base_of = |profile: &v1::Profile| {
        let mut others = profiles.iter();
        others.find(|other| Some(&other.name) == profile.base.as_ref())
    };
    let mut bases = std::iter::successors(base_of(profile), |base| base_of(base)).take(profiles.len());
    match bases.find_map(|base| rules_of(base.policy.as_ref())) {
        Some(inherited) => check(&given, &inherited),
        None => check(&given, &effective(connection, None).await?),
    }
}

/// The rules of a request, if they are meant to merge and the cluster cannot merge them.
async fn misread(
    connection: &Connection,
    policy: Option<&v1::Policy>,
) -> Result<Option<ClassRules>, CommandError> {
    let Some(given) = rules_of(policy).filter(|given| !given.replaces()) else {
        return Ok(None);
    };
    let status = connection.call(v1::ClusterStatusRequest {}).await?;
    let merges = FeatureLevel::from_number(status.feature_level).merges_class_rules();
    Ok((!merges).then_some(given))
}

/// The node explains an invalid policy.
fn rules_of(policy: Option<&v1::Policy>) -> Option<ClassRules> {
    convert::policy(policy.cloned()).ok()?.classes
}

async fn effective(
    connection: &Connection,
    name: Option<v1::CircuitName>,
) -> Result<ClassRules, CommandError> {
    let request = v1::GetConfigRequest {
        name,
        consistency: None,
    };
    let response = connection.call(request).await?;
    let policy = convert::effective_policy(require_field(response.policy.as_ref(), "policy")?.clone());
    let policy = policy.map_err(CommandError::invalid)?;
    Ok(policy.classes)
}

fn check(given: &ClassRules, current: &ClassRules) -> CommandResult {
    let wanted = ClassRules::from_iter(given.over(current));
    let dropped = wanted.clone().into_iter();
    let dropped = ClassRules::from_iter(dropped.filter(|(class, _)| !given.contains_key(class)));
    match (dropped.is_empty(), given.removed().next()) {
        (true, None) => Ok(()),
        (true, Some(_)) => Err(refusal("rules only as a whole", wanted)),
        (false, _) => Err(refusal(&text(&dropped), wanted)),
    }
}

fn refusal(dropped: &str, wanted: ClassRules) -> CommandError {
    let level = FeatureLevel::FOURTEENTH;
    CommandError::usage(format!("below feature level {level}, --class removes {dropped}")).with_hint(format!(
        "run `brama cluster upgrade` when all nodes run {}, or state all rules: --class {}",
        level.release(),
        text(&wanted.replacing())
    ))
}

fn text(rules: &ClassRules) -> String {
    let text = convert::option_text(Kind::Classes, Value::Classes(rules), |ms| ms.to_string());
    unicode::escape_text(&text).to_string()
}
