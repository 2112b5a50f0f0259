//! The stored form of [`Configure`], whose list of options is split across three fields. See
//! [`crate::policy::encoding`] for the reason.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Caller, Configure};
use crate::policy::encoding::{FLAGGED, join, split};
use crate::policy::{GlobalOptions, Policy};
use crate::types::ids::CircuitName;

#[derive(Serialize, Deserialize)]
pub(super) struct StoredConfigure {
    name: Option<CircuitName>,
    set: Policy,
    first: Vec<u32>,
    global: GlobalOptions,
    #[serde(with = "crate::feature_level::since_3_or_left_out")]
    later: Vec<u32>,
    #[serde(with = "crate::feature_level::since_3_or_left_out")]
    caller: Caller,
    #[serde(with = "crate::feature_level::since_4")]
    if_revision: Option<u64>,
    #[serde(with = "crate::feature_level::since_7_or_left_out")]
    clears_flagged: bool,
    #[serde(with = "crate::feature_level::since_8")]
    release: bool,
    #[serde(with = "crate::feature_level::since_9")]
    manual_only: bool,
    #[serde(with = "crate::feature_level::since_15_or_left_out")]
    reason: Option<Arc<str>>,
}

impl From<Configure> for StoredConfigure {
    fn from(configure: Configure) -> Self {
        let [first, later] = split(&configure.clear);
        Self {
            name: configure.name,
            set: configure.set,
            first,
            global: configure.global,
            later,
            caller: configure.caller,
            if_revision: configure.if_revision,
            clears_flagged: configure.clear.contains(&FLAGGED),
            release: configure.release,
            manual_only: configure.manual_only,
            reason: configure.reason,
        }
    }
}

impl TryFrom<StoredConfigure> for Configure {
    type Error = &'static str;

    fn try_from(stored: StoredConfigure) -> Result<Self, Self::Error> {
        let mut clear = join([stored.first, stored.later])?;
        clear.extend(stored.clears_flagged.then_some(FLAGGED));
        Ok(Self {
            name: stored.name,
            set: stored.set,
            clear,
            global: stored.global,
            caller: stored.caller,
            if_revision: stored.if_revision,
            release: stored.release,
            manual_only: stored.manual_only,
            reason: stored.reason,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::feature_level::{FeatureLevel, decode, encode};
    use crate::policy::PolicyOption;
    use crate::policy::encoding::in_stored_order;

    #[test]
    fn a_command_can_clear_every_option() {
        let configure = Configure {
            clear: in_stored_order(&PolicyOption::ALL),
            ..Configure::default()
        };
        assert_eq!(configure.clear.len(), PolicyOption::ALL.len());
        let bytes = encode(FeatureLevel::NEWEST, &configure, Vec::new());
        assert_eq!(
            decode::<Configure>(FeatureLevel::NEWEST, &bytes).unwrap().0,
            configure
        );
    }
}
