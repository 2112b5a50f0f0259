//! Finds the policy files in folders, and the subfolders whose files a command does not read.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::exit::eprint_line;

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

/// Names each subfolder that is skipped, and returns the files `*.toml` that the command does not
/// read. `files`: those that it reads.
pub(super) fn skipped_files(subfolders: &[PathBuf], files: &[PathBuf]) -> Vec<PathBuf> {
    let read: BTreeSet<_> = files.iter().filter_map(|file| file.canonicalize().ok()).collect();
    let mut unread = Vec::new();
    for folder in subfolders {
        let skipped = format!("the folder {} is skipped", folder.display());
        let mut found = Vec::new();
        let searched = search(folder, &mut found);
        let is_empty = found.is_empty();
        found.retain(|file| !file.canonicalize().is_ok_and(|file| read.contains(&file)));
        match (searched, found.first()) {
            (Err(error), _) => eprint_line(&format!("warning: {skipped}; cannot look into it: {error}")),
            (Ok(()), Some(file)) => {
                eprint_line(&format!(
                    "warning: {skipped}; name {} to read its files",
                    parent(file)
                ));
            }
            (Ok(()), None) if is_empty => eprint_line(&format!("note: {skipped}; it has no file *.toml")),
            (Ok(()), None) => {}
        }
        unread.append(&mut found);
    }
    unread
}

/// Adds the files `*.toml` in a folder and below it.
fn search(folder: &Path, found: &mut Vec<PathBuf>) -> io::Result<()> {
    let (mut pending, mut seen) = (vec![folder.to_owned()], BTreeSet::new());
    while let Some(path) = pending.pop() {
        // Symbolic links can form a cycle.
        if seen.insert(path.canonicalize()?) {
            let Folder { files, subfolders } = Folder::read(&path)?;
            found.extend(files);
            pending.extend(subfolders);
        }
    }
    Ok(())
}

fn parent(file: &Path) -> std::path::Display<'_> {
    file.parent().unwrap_or(file).display()
}
