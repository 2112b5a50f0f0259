//! Checks that all members support a feature level before the cluster begins to use it.
//!
//! The cluster's level is part of the replicated state, and every node follows it (see
//! `brama_core::feature_level`). A node that does not support the level can neither join nor stay.
//! So the leader asks all members, including learners, before it raises the level. Other changes of
//! the membership wait meanwhile.

use std::time::Duration;

use futures::future::join_all;

use brama_core::FeatureLevel;

use crate::context::NodeContext;
use crate::errors::AdminError;
use crate::network::handshake::handshake;
use crate::types::Member;

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The newest feature level of any member, if all members support it.
///
/// # Errors
/// [`AdminError::Refused`] with a member that does not support it, or does not respond.
pub(crate) async fn supported_by_all(node: &NodeContext) -> Result<FeatureLevel, AdminError> {
    let members = of_members(node).await;
    let known = members.iter().filter_map(|(_, level)| level.as_ref().ok());
    let newest = known.copied().max().unwrap_or(FeatureLevel::NEWEST);
    for (id, level) in &members {
        match level {
            Ok(level) if *level == newest => {}
            Ok(level) => {
                return Err(AdminError::Refused(format!(
                    "node {id} supports feature levels up to {level}, but the new level is {newest}: \
                     start {} on it first",
                    newest.release()
                )));
            }
            Err(problem) => {
                return Err(AdminError::Refused(format!(
                    "the feature level of node {id} is unknown ({problem}): start it, or remove it first"
                )));
            }
        }
    }
    Ok(newest)
}

/// The newest level that all members of a new cluster support. Waits until each has responded:
/// a higher guess can lock a member out, and nothing raises a lower one.
pub(crate) async fn for_new_cluster(node: &NodeContext) -> FeatureLevel {
    let mut logged = None;
    loop {
        let members = of_members(node).await.into_iter();
        let levels: Result<Vec<_>, _> = members
            .map(|(id, level)| level.map_err(|problem| (id, problem)))
            .collect();
        match levels {
            Ok(levels) => return levels.into_iter().min().unwrap_or(FeatureLevel::NEWEST),
            Err((id, problem)) if logged.replace(id) != Some(id) => tracing::info!(
                "the new cluster waits for the feature level of member {id}: {problem}. If that member has lost \
                 its data directory, empty those of all members, which have no state yet"
            ),
            Err(_) => {}
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// The newest level that each member supports, or why it is unknown. Includes learners and this
/// node.
async fn of_members(node: &NodeContext) -> Vec<(u64, Result<FeatureLevel, String>)> {
    let membership = node.state.membership();
    let requests = membership
        .membership()
        .nodes()
        .map(|(id, member)| async move { (*id, of_member(node, *id, member).await) });
    join_all(requests).await
}

async fn of_member(node: &NodeContext, id: u64, member: &Member) -> Result<FeatureLevel, String> {
    if id == node.id() {
        return Ok(node.options.newest_feature_level);
    }
    let peer = handshake(&node.peers, &member.peer_address).await?;
    if peer.is(id, member) {
        Ok(peer.newest_feature_level)
    } else {
        Err(format!("another node responds at {}", member.peer_address))
    }
}
