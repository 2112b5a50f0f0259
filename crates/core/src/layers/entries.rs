//! The contents of policy files, as the cluster stores them: one *entry* for each circuit or
//! profile that a file names, and one for the defaults of the cluster.
//!
//! An entry is the [layer](crate::layers) of the file for one [`Target`]. It has an owner.
//! That of a circuit does not depend on whether the circuit is registered.

use serde::{Deserialize, Serialize};

use super::{Field, Layers, Settings, Target};
use crate::selector::Pattern;
use crate::types::caller::Caller;
use crate::types::ids::{CircuitName, Name};

/// What a file sets for one target.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// What the values are for.
    pub target: Target,
    /// Who keeps the entry: 1 to 255 bytes without control characters.
    pub owner: Name,
    /// The values.
    pub settings: Settings,
}

/// See [`Command::Apply`](crate::Command::Apply).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Apply {
    /// Each target once. At most [`MAX_APPLIED`](crate::limits::MAX_APPLIED) are circuits.
    pub entries: Vec<Entry>,
    /// The other entries of these owners are removed.
    pub prune: Vec<Name>,
    /// Only those of circuits with these scopes are removed. Empty: all.
    pub scopes: Vec<Pattern>,
    /// Take over entries of other owners, and equal values that were set by hand.
    pub adopt: bool,
    /// Who sent the request.
    pub caller: Caller,
}

impl Apply {
    /// The entries with their paths in the request, such as `circuits[3]`.
    pub fn with_paths(&self) -> impl Iterator<Item = (String, &Entry)> {
        let (mut circuits, mut profiles) = (0.., 0..);
        self.entries.iter().map(move |entry| {
            let path = match entry.target {
                Target::Cluster => "defaults".to_owned(),
                Target::Profile(_) => format!("profiles[{}]", profiles.next().unwrap_or(0)),
                Target::Circuit(_) => format!("circuits[{}]", circuits.next().unwrap_or(0)),
            };
            (path, entry)
        })
    }
}

/// What happens to an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// It is new.
    Add,
    /// It gets other values or another owner, or adopts values.
    Change,
    /// It is pruned.
    Remove,
    /// It stays as it is.
    Keep,
}

/// What [`Apply`] does with an entry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct EntryChange {
    /// What the entry is for.
    pub target: Target,
    /// What happens to it.
    pub action: Action,
    /// The owner of the entry afterwards, or its last owner.
    pub owner: Name,
    /// Set if it passes from another owner.
    pub previous_owner: Option<Name>,
    /// Whether the circuit or the profile existed before.
    pub exists: bool,
    /// The layers of the target before.
    pub before: Layers,
    /// The values of the entry afterwards.
    pub file: Settings,
    /// The values that are set by hand afterwards.
    pub hand: Settings,
}

impl EntryChange {
    /// The layers of the target afterwards.
    pub fn after(&self) -> Layers {
        Layers {
            hand: self.hand.clone(),
            file: self.file.clone(),
            code: self.before.code.clone(),
        }
    }

    /// The fields that change in the entry, each with whether that is a difference. It is none if
    /// the entry only takes over the value that another layer has.
    pub fn fields(&self) -> Vec<(Field, bool)> {
        let current = self.before.merged();
        let differs = |field| {
            let earlier = &self.before.file;
            match [&self.file, earlier, &current].map(|settings| settings.class_rules(field)) {
                [Some(rules), Some(earlier), _] => !rules.means_the_same(earlier),
                [Some(rules), None, Some(current)] => !rules.over(current).means_the_same(current),
                _ => earlier.value(field).is_some() || current.value(field) != self.file.value(field),
            }
        };
        let changed = Field::of(self.before.file.differing(&self.file));
        changed.map(|field| (field, differs(field))).collect()
    }

    /// Whether the cluster is not yet as the file says.
    pub fn differs(&self) -> bool {
        self.action == Action::Remove
            || self.previous_owner.is_some()
            || (!self.exists && matches!(self.target, Target::Profile(_)))
            || self.fields().iter().any(|(_, differs)| *differs)
    }

    /// The fields of the entry for which another value is set by hand.
    pub fn hidden(&self) -> impl Iterator<Item = Field> {
        Field::all().filter(|field| self.file.is_hidden_by(*field, &self.hand))
    }
}

/// What to export.
#[derive(Clone, Debug, Default)]
pub struct ExportQuery {
    /// Only the stored entries of this owner.
    pub owner: Option<Name>,
    /// Only circuits of this scope. Empty: circuits without a scope.
    pub scope: Option<Name>,
    /// Only circuits with these scopes. Empty: all, and profiles and the cluster.
    pub scopes: Vec<Pattern>,
    /// Whether to include registered values. `None`: unless they follow a deployment.
    pub with_code: Option<bool>,
    /// Whether to include removed circuits that have kept settings, but no entry.
    pub with_kept: bool,
    /// Only circuits after this one.
    pub after: Option<CircuitName>,
    /// The largest number of circuits.
    pub limit: usize,
}

/// What is set for a target, as an entry would say it.
#[derive(Clone, Debug, PartialEq)]
pub struct Exported {
    /// What the values are for.
    pub target: Target,
    /// `None`: the cluster has no such entry yet.
    pub owner: Option<Name>,
    /// The values of the entry, and for other fields those that apply.
    pub settings: Settings,
    /// What is set by hand.
    pub hand: Settings,
}
