//! Finds the policy files in folders, and the subfolders whose files a command does not read.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::exit::{CommandError, CommandResult, eprint_line};

/// What is directly in a folder, by name.
pub(super) struct Folder {
    pub(super) files: Vec<PathBuf>,
    pub(super) subfolders: Vec<PathBuf>,
}

impl Folder {
    /// Leaves out names with a dot at the start. Editors and tools keep their own files there, and
    /// a mounted ConfigMap has a second path to each of its files.
    pub(super) fn read(path: &Path) -> io::Result<Self> {
        let mut paths = Vec::new();
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            if !entry.file_name().as_encoded_bytes().starts_with(b".") {
                paths.push(entry.path());
            }
        }
        paths.sort_unstable();
        let is_toml = |path: &PathBuf| {
            path.extension()
                .is_some_and(|end| end.eq_ignore_ascii_case("toml"))
        };
        let (files, mut subfolders): (_, Vec<_>) = paths.into_iter().partition(is_toml);
        subfolders.retain(|path| path.is_dir());
        Ok(Self { files, subfolders })
    }
}

/// Names each subfolder that is skipped. `files`: those that the command reads.
///
/// # Errors
/// With `prune`, if one can have policy files: their entries would be removed.
pub(super) fn check_skipped(subfolders: &[PathBuf], files: &[PathBuf], prune: bool) -> CommandResult {
    let read = files.iter().filter_map(|file| file.canonicalize().ok()).collect();
    let mut lacks_files = false;
    for folder in subfolders {
        let skipped = format!("the folder {} is skipped", folder.display());
        let problem = match search(folder, &read) {
            Ok(Found::OnlyRead) => continue,
            Ok(Found::Nothing) => {
                eprint_line(&format!("note: {skipped}; it has no file *.toml"));
                continue;
            }
            Ok(Found::Unread(file)) => format!("name {} to read its files", parent(&file)),
            Err(error) => format!("cannot look into it: {error}"),
        };
        eprint_line(&format!("warning: {skipped}; {problem}"));
        lacks_files = true;
    }
    if lacks_files && prune {
        let error =
            CommandError::usage("--prune would remove the entries of skipped files; nothing was changed");
        return Err(
            error.with_hint("name those folders, too. To leave them out, name only files: FOLDER/*.toml")
        );
    }
    Ok(())
}

/// The policy files in a folder and below it.
enum Found {
    Nothing,
    /// The command reads all of them, because other arguments name them.
    OnlyRead,
    Unread(PathBuf),
}

fn search(folder: &Path, read: &BTreeSet<PathBuf>) -> io::Result<Found> {
    let (mut pending, mut seen, mut found) = (vec![folder.to_owned()], BTreeSet::new(), Found::Nothing);
    while let Some(path) = pending.pop() {
        // Symbolic links can form a cycle.
        if !seen.insert(path.canonicalize()?) {
            continue;
        }
        let Folder { files, subfolders } = Folder::read(&path)?;
        for file in files {
            if !read.contains(&file.canonicalize()?) {
                return Ok(Found::Unread(file));
            }
            found = Found::OnlyRead;
        }
        pending.extend(subfolders);
    }
    Ok(found)
}

fn parent(file: &Path) -> std::path::Display<'_> {
    file.parent().unwrap_or(file).display()
}
