//! Keeps `--prune` from removing an entry only because its file is in a skipped folder.

use std::path::PathBuf;

use brama_policy_file::PolicyFiles;
use brama_proto::v1;

use super::{changes, input};
use crate::exit::{CommandError, CommandResult};

/// Fails if one of these changes removes an entry that a skipped file has.
pub(super) fn check(changes: &[v1::EntryChange], skipped: &[PathBuf]) -> CommandResult {
    let removed: Vec<_> = changes.iter().filter(|entry| entry.action == "remove").collect();
    if removed.is_empty() {
        return Ok(());
    }
    for path in skipped {
        let Some(bytes) = input::read_skipped(path) else {
            continue;
        };
        let file = PolicyFiles::read([("", bytes.as_slice())]).map(|file| file.request());
        let text = String::from_utf8_lossy(&bytes);
        let kept = removed.iter().find(|entry| match &file {
            Ok(file) => has(file, entry),
            Err(_) => mentions(&text, entry),
        });
        if let Some(entry) = kept {
            let problem = format!(
                "--prune would remove the entry for {}, which the skipped file {} has; nothing was changed",
                changes::subject(entry),
                path.display()
            );
            return Err(CommandError::usage(problem)
                .with_hint("name its folder, too. To remove the entry, name only files: FOLDER/*.toml"));
        }
    }
    Ok(())
}

fn has(file: &v1::ApplyPoliciesRequest, entry: &v1::EntryChange) -> bool {
    file.owner == entry.owner
        && match (&entry.circuit, &entry.profile) {
            (Some(_), _) => file.circuits.iter().any(|circuit| circuit.name == entry.circuit),
            (None, Some(name)) => file.profiles.iter().any(|profile| profile.name == *name),
            (None, None) => file.defaults.is_some(),
        }
}

/// For a file that is no valid policy file: it can be one with a mistake.
fn mentions(text: &str, entry: &v1::EntryChange) -> bool {
    let name = entry.circuit.as_ref().map(|name| name.identifier.as_str());
    text.contains(&entry.owner) && text.contains(name.or(entry.profile.as_deref()).unwrap_or("defaults"))
}
