//! Refuses commands that the feature level of the cluster does not have.

use crate::command::Command;
use crate::feature_level::FeatureLevel;
use crate::policy::Policy;
use crate::reply::Refusal;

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
        if needed == FeatureLevel::SEVENTH {
            return match self.policy().is_some_and(|policy| policy.needs() == needed) {
                true => "policy.window".to_owned(),
                false => "global.configured_inactive_threshold_ms".to_owned(),
            };
        }
        let of_policy = |policy: &Policy| match policy.added_options().first() {
            Some(option) => format!("policy.{}", option.field()),
            None => "policy".to_owned(),
        };
        match self {
            Self::Bootstrap(first) if first.first_token.is_some() => "first_token".to_owned(),
            Self::Bootstrap(first) => of_policy(&first.defaults),
            Self::Register(register) => of_policy(&register.policy),
            Self::Configure(configure) if configure.if_revision.is_some() => "if_revision".to_owned(),
            Self::Configure(configure) => of_policy(&configure.set),
            Self::SetMode(_) => "mode".to_owned(),
            Self::Bulk(_) => "selector".to_owned(),
            Self::PutProfile(_) | Self::RemoveProfile(_) => "profile".to_owned(),
            Self::CreateToken(_) | Self::RevokeToken(_) => "token".to_owned(),
            Self::Report(batch) => {
                let slow = batch.items.iter().position(|item| item.summary.slow > 0);
                format!("items[{}].summary.slow", slow.unwrap_or_default())
            }
            _ => "due".to_owned(),
        }
    }
}
