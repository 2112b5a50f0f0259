//! Where the values of a policy come from.

use brama_proto::v1;

/// Where the value of an option comes from, and what it hides.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OptionOrigin {
    /// The name of the option, e.g. `max_attempts`.
    pub option: String,
    /// The value in effect.
    pub applies: LayerValue,
    /// The values of later layers, in their order, without the built-in one.
    pub hides: Vec<LayerValue>,
}

/// A value of an option, and who has set it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LayerValue {
    /// The value as on the command line, e.g. `5`, `30s`, `50%` or `off`.
    pub value: String,
    /// `hand`, `file`, `code`, `configuration` or `built_in`.
    pub layer: String,
    /// What it is set for: `circuit`, `profile` or `cluster`.
    pub level: String,
    /// The name of that profile.
    pub profile: Option<String>,
    /// The owner of the file, or the service whose deployments the policy follows.
    pub owner: Option<String>,
    /// All but the value in words, e.g. `by hand`. The text can change.
    pub source: String,
}

pub(crate) fn from_proto(origin: v1::OptionOrigin) -> OptionOrigin {
    let value = |value: v1::LayerValue| LayerValue {
        value: value.value,
        layer: value.layer,
        level: value.level,
        profile: value.profile,
        owner: value.owner,
        source: value.source,
    };
    OptionOrigin {
        option: origin.option,
        applies: value(origin.applies.unwrap_or_default()),
        hides: origin.hides.into_iter().map(value).collect(),
    }
}
