//! Refuses commands that the feature level of the cluster does not have.

use crate::command::Command;
use crate::command::bulk::BulkAction;
use crate::command::reply::Refusal;
use crate::feature_level::FeatureLevel;

impl Command {
    /// Checks that a cluster of this feature level has everything that the command needs. The
    /// defaults of a new cluster are compared with the level that the cluster starts with.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] that names the option and says what to do.
    pub fn check_level(&self, level: FeatureLevel) -> Result<(), Refusal> {
        let level = match self {
            Self::RaiseFeatureLevel { .. } => return Ok(()),
            Self::Bootstrap(first) => first.feature_level,
            _ => level,
        };
        let needed = match self {
            Self::Bootstrap(first) => first.needs(),
            _ => self.needs(),
        };
        // Leaders propose what the second level added only at that level.
        if needed <= level.max(FeatureLevel::SECOND) {
            return Ok(());
        }
        Err(Refusal::invalid(
            self.newest_field(needed),
            format!(
                "needs feature level {needed}, and the cluster has {level}: run `brama cluster upgrade` when all \
                 nodes run {}",
                needed.release()
            ),
        ))
    }

    /// The path of the first field that needs this level.
    fn newest_field(&self, needed: FeatureLevel) -> String {
        let mut options = self.policies().flat_map(|policy| policy.levels());
        if let Some((option, _)) = options.find(|(_, level)| *level == needed) {
            return option.path.to_owned();
        }
        match self {
            _ if self.needs_to_clear() == needed => "clear".to_owned(),
            Self::Bootstrap(first) if first.global_defaults.needs() < needed => "first_token".to_owned(),
            Self::Configure(configure) if configure.manual_only => "manual_only".to_owned(),
            Self::Bulk(bulk) if bulk.selector.has_condition_or_idle_time() => "selector".to_owned(),
            Self::Bulk(bulk) if bulk.manual_only => "configure.manual_only".to_owned(),
            Self::Configure(configure) if configure.release => "release".to_owned(),
            Self::Declare(_) => "deployment".to_owned(),
            Self::Apply(_) => "apply".to_owned(),
            Self::Configure(configure) if configure.global.needs() < needed => "if_revision".to_owned(),
            Self::Bootstrap(_) | Self::Configure(_) => "global.configured_inactive_threshold_ms".to_owned(),
            Self::Decide { .. } => "decisions".to_owned(),
            Self::SetMode(_) => "mode".to_owned(),
            Self::Bulk(bulk) if matches!(bulk.action, BulkAction::Unregister { .. }) => {
                "unregister".to_owned()
            }
            Self::Bulk(_) => "selector".to_owned(),
            Self::PutProfile(_) | Self::RemoveProfile(_) => "profile".to_owned(),
            Self::CreateToken(create) => create.rights.first_limit().unwrap_or("token").to_owned(),
            Self::RevokeToken(_) => "token".to_owned(),
            Self::SetLimits(_) => "limits".to_owned(),
            Self::Webhook(webhook) => webhook.action.newer_field().unwrap_or("webhook").to_owned(),
            Self::Report(batch) => {
                let slow = batch.items.iter().position(|item| item.summary.slow > 0);
                format!("items[{}].summary.slow", slow.unwrap_or_default())
            }
            _ => "due".to_owned(),
        }
    }
}
