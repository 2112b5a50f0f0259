//! Policy files: the policies of circuits, profiles and defaults in TOML. The command line and HTTP
//! both read and write them here. `docs/operate/circuits.md` describes the format.
//!
//! ```text
//! bytes  ->  TOML  ->  entries, and their lines  ->  request       export  ->  TOML
//!       [text]   [read], [value], [binding]    [PolicyFiles]             [write]
//! ```

mod binding;
mod nearest;
mod place;
mod read;
mod schema;
mod tables;
mod text;
mod value;
mod write;

use std::collections::BTreeSet;

use brama_core::limits::MAX_APPLIED;
use brama_proto::{convert, v1};

use self::place::Places;
pub use self::place::{FileError, FileErrors};
pub use self::schema::schema;
pub use self::tables::has_too_many_tables;
pub use self::text::misleading_character;
pub use self::value::{GLOBAL_OPTIONS, GlobalOption, Source, Written};
pub use self::write::write;

/// The entries of one or more files, and where each one stands.
#[derive(Debug, Default)]
pub struct PolicyFiles {
    /// Each entry has its owner.
    circuits: Vec<v1::CircuitEntry>,
    profiles: Vec<v1::ProfileEntry>,
    defaults: Option<v1::DefaultsEntry>,
    /// The owners of the files.
    owners: BTreeSet<String>,
    places: Places,
}

impl PolicyFiles {
    /// Reads files, each with its name for errors. Checks each value, and that no entry is there
    /// twice. The time is proportional to their size.
    ///
    /// # Errors
    /// The errors of all files, by file and line.
    pub fn read<'a>(files: impl IntoIterator<Item = (&'a str, &'a [u8])>) -> Result<Self, FileErrors> {
        read::files(files)
    }

    /// The request that applies the files, without flags and caller.
    pub fn request(&self) -> v1::ApplyPoliciesRequest {
        let mut owners = self.owners.iter().cloned();
        v1::ApplyPoliciesRequest {
            owner: owners.next().unwrap_or_default(),
            other_owners: owners.collect(),
            circuits: self.circuits.clone(),
            profiles: self.profiles.clone(),
            defaults: self.defaults.clone(),
            ..Default::default()
        }
    }

    /// Checks that one request can have all circuits.
    ///
    /// # Errors
    /// The place of the first circuit that is too much, with advice.
    pub fn check_size(&self) -> Result<(), FileError> {
        let Some(place) = self.places.circuits.get(MAX_APPLIED) else {
            return Ok(());
        };
        Err(place.error(
            None,
            format!(
                "there are {} circuits, and one apply takes at most {MAX_APPLIED}: give similar circuits a \
                 profile, or move those from here on to a file with another owner, and apply it separately",
                self.circuits.len()
            ),
        ))
    }

    /// Checks all that does not depend on the state of a cluster.
    ///
    /// # Errors
    /// The first error, with its place if it is about one entry.
    pub fn check(&self) -> Result<(), FileError> {
        self.check_size()?;
        let checked = convert::apply_policies(self.request()).and_then(|command| command.check_values());
        checked.map_err(|refusal| {
            let message = match refusal {
                brama_core::Refusal::InvalidArgument { field, problem } => format!("{field} {problem}"),
                other => other.to_string(),
            };
            let located = self.locate(&message, 0, &[]);
            located.unwrap_or_else(|| FileError::without_place(message))
        })?;
        self.check_bases()
    }

    /// Finds a profile that inherits from itself. A base that the files lack can be in the cluster.
    fn check_bases(&self) -> Result<(), FileError> {
        let base = |profile: &&v1::ProfileEntry| {
            let mut profiles = self.profiles.iter();
            profiles.find(|other| Some(&other.name) == profile.base.as_ref())
        };
        for (profile, place) in self.profiles.iter().zip(&self.places.profiles) {
            let mut bases = std::iter::successors(base(&profile), base).take(self.profiles.len());
            if bases.any(|base| base.name == profile.name) {
                let text = format!(
                    "{}: base leads back to this profile: remove one of the bases",
                    place.entry
                );
                return Err(place.error(Some("base"), text));
            }
        }
        Ok(())
    }

    /// The place of a refusal whose message begins with a field of the request, such as
    /// `circuits[3].policy.expiry`. `None`: it is about no entry.
    ///
    /// `skipped`: the circuits of the files before the first one of the request. `stored_profiles`:
    /// the names of the cluster's profiles, of which a wrong base may mean one.
    pub fn locate(&self, message: &str, skipped: usize, stored_profiles: &[String]) -> Option<FileError> {
        let (field, problem) = message.split_once(' ')?;
        let (place, key) = self.places.of_field(field, skipped)?;
        let mut text = match key {
            Some(key) => format!("{}: {key} {problem}", place.entry),
            None => format!("{} {problem}", place.entry),
        };
        let mut profiles = self.profiles.iter().zip(&self.places.profiles);
        let profile = profiles.find(|(_, of_profile)| key == Some("base") && of_profile.entry == place.entry);
        if let Some((
            v1::ProfileEntry {
                name,
                base: Some(base),
                ..
            },
            _,
        )) = profile
        {
            let names = self
                .profiles
                .iter()
                .map(|profile| &profile.name)
                .chain(stored_profiles);
            if names.clone().all(|other| other != base) {
                text += &nearest::advice(base, names.filter(|other| *other != name).map(String::as_str));
            }
        }
        Some(place.error(key, text))
    }
}

/// The request that asks what this one would change.
pub fn diff_request(request: v1::ApplyPoliciesRequest) -> v1::DiffPoliciesRequest {
    v1::DiffPoliciesRequest {
        owner: request.owner,
        circuits: request.circuits,
        profiles: request.profiles,
        defaults: request.defaults,
        prune: request.prune,
        other_owners: request.other_owners,
        adopt: request.adopt,
    }
}

/// Adds the next page to an export.
pub fn add_page(export: &mut v1::ExportPoliciesResponse, page: v1::ExportPoliciesResponse) {
    export.circuits.extend(page.circuits);
    export.hidden.extend(page.hidden);
    export.next_page_token = page.next_page_token;
}
