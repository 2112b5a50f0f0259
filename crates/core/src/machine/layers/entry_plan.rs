//! Plans how policy files are applied: finds out what an [`Apply`] would change, and checks it
//! against the state. This module changes nothing, so a refused file has no effect at all.

use std::collections::{BTreeMap, BTreeSet};

use super::profiles::{check_bases, check_bindings};
use crate::command::reply::Refusal;
use crate::layers::entries::{Action, Apply, Entry, EntryChange};
use crate::layers::profile::ProfileStatus;
use crate::layers::{Settings, Target};
use crate::limits::{MAX_OWNED, MAX_PROFILES};
use crate::machine::Machine;
use crate::selector::Pattern;
use crate::tables::profile_table::Profiles;
use crate::types::ids::Name;

impl Machine {
    /// The entries that change or have values that are hidden by hand, ordered by target.
    pub(in crate::machine) fn plan_entries(&self, apply: &Apply) -> Result<Vec<EntryChange>, Refusal> {
        let mut changes = Vec::new();
        for (path, entry) in apply.with_paths() {
            let change = self.plan_entry(entry, apply.adopt);
            let change = change.map_err(|refusal| refusal.within(&path))?;
            if change.action != Action::Keep || change.hidden().next().is_some() {
                changes.push(change);
            }
        }
        changes.extend(self.plan_removals(apply)?);
        changes.sort_by(|a, b| a.target.cmp(&b.target));
        self.check_entry_limits(apply, &changes)?;
        self.check_profile_entries(apply, &changes)?;
        Ok(changes)
    }

    pub(in crate::machine) fn plan_entry(&self, entry: &Entry, adopt: bool) -> Result<EntryChange, Refusal> {
        let stored = self.state.entries.get(&entry.target);
        let previous_owner = stored
            .map(|stored| &stored.owner)
            .filter(|owner| **owner != entry.owner);
        if let Some(other) = previous_owner.filter(|_| !adopt) {
            let problem = format!(
                "is {:?}, but the entry belongs to {other:?}: remove it from the file of that owner, and take it \
                 over with --adopt",
                entry.owner
            );
            return Err(Refusal::invalid("owner", problem));
        }
        let before = self.layers_for_entry(&entry.target);
        let mut file = entry.settings.clone();
        if let Some(rules) = &mut file.policy.classes {
            // A file that says itself that its rules replace others can also take that back.
            let earlier = [Some(&before.file), adopt.then_some(&before.hand)].into_iter();
            let earlier = earlier.filter_map(|layer| layer?.policy.classes.as_ref());
            let earlier = earlier.filter(|_| rules.is_empty() || !rules.replaces());
            *rules = rules.stored(self.state.feature_level, earlier);
        }
        let hand = match adopt {
            true => not_adopted(&before.hand, &file),
            false => before.hand.clone(),
        };
        let is_same = previous_owner.is_none() && before.file == file && before.hand == hand;
        Ok(EntryChange {
            target: entry.target.clone(),
            action: match stored {
                None => Action::Add,
                Some(_) if is_same => Action::Keep,
                Some(_) => Action::Change,
            },
            owner: entry.owner.clone(),
            previous_owner: previous_owner.cloned(),
            exists: self.has_target(&entry.target),
            before,
            file,
            hand,
        })
    }

    fn has_target(&self, target: &Target) -> bool {
        match target {
            Target::Cluster => true,
            Target::Profile(name) => self.state.profiles.get(name).is_some(),
            Target::Circuit(name) => self.circuits.id(name).is_some(),
        }
    }

    fn plan_removals(&self, apply: &Apply) -> Result<Vec<EntryChange>, Refusal> {
        if apply.prune.is_empty() {
            return Ok(Vec::new());
        }
        let owners: BTreeSet<_> = apply.prune.iter().collect();
        let named: BTreeSet<_> = apply.entries.iter().map(|entry| &entry.target).collect();
        let removed = self.state.entries.iter().filter(|(target, stored)| {
            owners.contains(&stored.owner) && is_within(target, &apply.scopes) && !named.contains(target)
        });
        let removed: Vec<_> = removed.take(MAX_OWNED + 1).collect();
        if removed.len() > MAX_OWNED {
            let problem = format!("would remove more than {MAX_OWNED} entries: prune the owners one by one");
            return Err(Refusal::invalid("prune", problem));
        }
        let changes = removed.into_iter().map(|(target, stored)| {
            let before = self.layers_for_entry(target);
            EntryChange {
                target: target.clone(),
                action: Action::Remove,
                owner: stored.owner.clone(),
                previous_owner: None,
                exists: self.has_target(target),
                file: Settings::default(),
                hand: before.hand.clone(),
                before,
            }
        });
        Ok(changes.collect())
    }

    /// Checks the limits of the cluster, of the token and of each owner. A lowered limit refuses
    /// only what adds to it.
    fn check_entry_limits(&self, apply: &Apply, changes: &[EntryChange]) -> Result<(), Refusal> {
        let mut by_owner = BTreeMap::<&Name, isize>::new();
        let mut added = 0;
        for change in changes {
            let more =
                isize::from(change.action == Action::Add) - isize::from(change.action == Action::Remove);
            added += if matches!(change.target, Target::Circuit(_)) {
                more
            } else {
                0
            };
            *by_owner.entry(&change.owner).or_default() += more;
            if let Some(previous) = &change.previous_owner {
                *by_owner.entry(&change.owner).or_default() += 1;
                *by_owner.entry(previous).or_default() -= 1;
            }
        }
        let too_many = |whose: String, limit: u64, advice: &str| {
            let problem =
                format!("would give {whose} more than {limit} entries: prune old ones, or {advice}");
            Err(Refusal::invalid("circuits", problem))
        };
        let exceeds = |limit: u64, scopes: &[Pattern]| {
            let stored = self.state.entries.keys();
            let stored =
                stored.filter(|target| matches!(target, Target::Circuit(_)) && is_within(target, scopes));
            added > 0 && (stored.count() + added.unsigned_abs()) as u64 > limit
        };
        let limit = self.state.limits().max_circuits;
        if exceeds(limit, &[]) {
            return too_many(
                "the cluster".into(),
                limit,
                "raise the limit with `brama cluster limits --max-circuits N`",
            );
        }
        if let Some(token) = apply.caller.token().and_then(|name| self.state.tokens.get(name))
            && let Some(limit) = token.rights.max_circuits
            && exceeds(limit, &token.rights.scopes)
        {
            let whose = format!("the scopes of the token {:?}", token.name);
            return too_many(
                whose,
                limit,
                "ask an administrator for a token with a higher --max-circuits",
            );
        }
        by_owner.retain(|_, more| *more > 0);
        if !by_owner.is_empty() {
            for stored in self.state.entries.values() {
                by_owner.entry(&stored.owner).and_modify(|count| *count += 1);
            }
        }
        match by_owner
            .iter()
            .find(|(_, count)| count.unsigned_abs() > MAX_OWNED)
        {
            Some((owner, _)) => too_many(
                format!("the owner {owner:?}"),
                MAX_OWNED as u64,
                "use more owners",
            ),
            None => Ok(()),
        }
    }

    /// Checks all profiles as they are afterwards, so the order of the entries does not matter.
    fn check_profile_entries(&self, apply: &Apply, changes: &[EntryChange]) -> Result<(), Refusal> {
        let mut changed = changes
            .iter()
            .filter(|change| matches!(change.target, Target::Profile(_)))
            .peekable();
        if changed.peek().is_none() {
            return Ok(());
        }
        let mut profiles = (*self.state.profiles).clone();
        changed.for_each(|change| self.change_profile(&mut profiles, change));
        if profiles.iter().len() > MAX_PROFILES {
            let limit = MAX_PROFILES as u64;
            return Err(Refusal::TooManyProfiles { limit });
        }
        let mut paths = BTreeMap::new();
        for (path, entry) in apply.with_paths() {
            if let Target::Profile(name) = &entry.target {
                paths.insert(name, path);
            }
        }
        // The error for a cycle names an entry that is a part of it, or that leads to it.
        let depth = |at: usize| std::cmp::Reverse(profiles.with_bases(Some(at)).count());
        let mut all: Vec<_> = profiles.iter().enumerate().collect();
        all.sort_by_key(|(at, status)| (!paths.contains_key(&status.name), depth(*at)));
        for (_, ProfileStatus { name, profile, .. }) in all {
            let checked = check_bases(&profiles, profile).and_then(|()| check_bindings(&profiles, profile));
            checked.map_err(|refusal| match paths.get(name) {
                Some(path) => refusal.of_profile_entry().within(path),
                None => {
                    let base = profile.base.as_deref().unwrap_or_default();
                    let problem = format!(
                        "would remove the profile {base:?}, which is the base of {name:?}: change that profile first"
                    );
                    Refusal::invalid("prune", problem)
                }
            })?;
        }
        Ok(())
    }

    /// A pruned profile stays with the values that were set by hand, if it has any.
    pub(in crate::machine) fn change_profile(&self, profiles: &mut Profiles, change: &EntryChange) {
        let Target::Profile(name) = &change.target else {
            return;
        };
        let revision = self.state.events.revision() + 1;
        if change.action == Action::Remove && change.hand.is_empty() {
            profiles.remove(name, revision);
        } else {
            profiles.put(ProfileStatus {
                name: name.clone(),
                profile: change.after().merged().into(),
                revision,
                changed_at: self.state.time,
            });
        }
    }
}

/// The values by hand that stay when a file adopts those that it has too.
fn not_adopted(hand: &Settings, file: &Settings) -> Settings {
    let mut left = hand.only(hand.differing(file));
    if let (Some(rules), Some(file)) = (&left.policy.classes, &file.policy.classes) {
        if rules.means_the_same(file) {
            left.policy.classes = None;
        } else if !rules.replaces() {
            left.policy.classes = rules.beyond(file, None);
        }
    }
    left
}

/// Whether a token with these scopes includes the target.
pub(in crate::machine) fn is_within(target: &Target, scopes: &[Pattern]) -> bool {
    match target {
        Target::Circuit(name) => crate::access::include_scope(scopes, name.scope.as_deref()),
        Target::Cluster | Target::Profile(_) => scopes.is_empty(),
    }
}
