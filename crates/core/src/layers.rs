//! Where a policy's values come from: an operator, a policy file, or the code of a service.
//!
//! Each of these sources is a layer, and they take precedence in that order. The layers are stored
//! separately, so that a change in one does not destroy the values of another. The rules never see
//! them: a circuit, a [profile] and the cluster each store their merged values, and the machine
//! merges them again when a layer changes.
//!
//! [`entries`] has what files set, [`effects`] previews what a file would change, and
//! [`deployment`] decides which version of a service supplies the code's layer.

pub mod deployment;
pub mod effects;
pub mod entries;
pub mod profile;
mod settings;

use serde::{Deserialize, Serialize};

pub use self::settings::{Field, FieldValue, Settings};
use crate::feature_level::FeatureLevel;
use crate::policy::{ClassRules, OptionSet, PolicyChange};
use crate::types::ids::{CircuitName, Name};
use crate::types::named_enum::named_enum;

/// What values are set for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Target {
    /// All circuits.
    Cluster,
    /// The circuits of a profile.
    Profile(Name),
    /// One circuit.
    Circuit(CircuitName),
}

named_enum! {
    /// Who has set values. For one [`Target`], the first that sets an option decides.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[non_exhaustive]
    pub enum LayerKind {
        /// `Configure` or `PutProfile`.
        Hand = "hand",
        /// An [entry](crate::layers::entries).
        File = "file",
        /// A registration. Only circuits have it.
        Code = "code",
        /// The defaults with which the cluster was created.
        Configuration = "configuration",
    }
}

/// The values of one layer.
#[derive(Clone, Debug, PartialEq)]
pub struct Layer {
    /// Who has set them.
    pub kind: LayerKind,
    /// What they are set for.
    pub target: Target,
    /// The owner of the entry, or the service whose deployments the code follows.
    pub owner: Option<Name>,
    /// The values.
    pub settings: Settings,
}

/// The layers of one [`Target`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Layers {
    /// See [`LayerKind::Hand`].
    pub hand: Settings,
    /// See [`LayerKind::File`].
    pub file: Settings,
    /// See [`LayerKind::Code`].
    pub code: Settings,
}

impl Layers {
    /// Each value from the first layer that sets it. That holds for each class of failures.
    pub(crate) fn overlaid(&self) -> Settings {
        let mut all = self.code.overlaid(&self.file).overlaid(&self.hand);
        let layers = [&self.hand, &self.file, &self.code].map(|layer| &layer.policy.classes);
        all.policy.classes = ClassRules::of_layers(layers.into_iter().flatten());
        all
    }

    /// The values that apply. If two layers set ends of the range of the expiry that do not fit,
    /// the end of the later layer adapts.
    pub fn merged(&self) -> Settings {
        let mut merged = self.overlaid();
        let policy = &mut merged.policy;
        if let (Some(initial), Some(max)) = (policy.initial_expiry_ms, policy.max_expiry_ms)
            && initial > max
        {
            let mut layers = [&self.hand.policy, &self.file.policy, &self.code.policy].into_iter();
            let first = layers.find_map(|layer| layer.initial_expiry_ms.or(layer.max_expiry_ms));
            (policy.initial_expiry_ms, policy.max_expiry_ms) = (first, first);
        }
        merged
    }

    /// The options that hide those of the code.
    pub(crate) fn above_code(&self) -> OptionSet {
        self.hand.fields().union(self.file.fields())
    }
}

/// What has changed in one layer, for an event.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LayerChange {
    /// The layer.
    pub kind: LayerKind,
    /// The owner of the entry, or the service. Empty: there is none.
    pub owner: Name,
    /// Set if the layer passes from another owner or service.
    pub previous_owner: Option<Name>,
    /// The old and new values in the layer.
    pub change: PolicyChange,
    /// The entry was removed, or the service was released.
    pub removed: bool,
}

impl LayerChange {
    pub(crate) fn new(kind: LayerKind, owner: Name, change: PolicyChange) -> Self {
        Self {
            kind,
            owner,
            previous_owner: None,
            change,
            removed: false,
        }
    }

    /// The change of a layer without an owner, if the merged values do not show all of it.
    pub(crate) fn hidden(
        kind: LayerKind,
        [before, after]: [&Layers; 2],
        level: FeatureLevel,
    ) -> Option<Box<Self>> {
        let [old, new] = [before, after].map(|layers| match kind {
            LayerKind::Code => &layers.code,
            _ => &layers.hand,
        });
        let hidden = old
            .differing(new)
            .without(before.merged().differing(&after.merged()));
        (level.audits_layers() && !hidden.is_empty())
            .then(|| Box::new(Self::new(kind, Name::default(), old.change_to(new))))
    }

    /// See [`Event::cost_bytes`](crate::event::Event::cost_bytes).
    pub(crate) fn cost_bytes(&self) -> usize {
        let previous = self.previous_owner.as_ref().map_or(0, Name::len);
        64 + self.owner.len() + previous + self.change.cost_bytes()
    }
}

/// A value of a profile or of the cluster that some circuits hide.
#[derive(Clone, Debug, PartialEq)]
pub struct Hiding {
    /// The profile or the cluster.
    pub target: Target,
    /// The option.
    pub field: Field,
    /// The number of circuits that have another value.
    pub circuits: u64,
    /// The oldest of them.
    pub example: CircuitName,
    /// Where that one has its value from.
    pub by: Layer,
}
