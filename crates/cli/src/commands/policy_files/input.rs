//! Reads the policy files that a command names.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use brama_policy_file::PolicyFiles;

use super::folders::{Folder, skipped_files};
use crate::exit::{CommandError, CommandResult, ExitCode, eprint_line};
use crate::output::format::count;

/// All files of a command together. An export of 100,000 circuits with ten options each fits.
const MAX_BYTES: u64 = 32 * 1024 * 1024;
/// The characters of a file with which a key, a value or a table can begin or end. Each can cost
/// a kilobyte in the parser. The largest file that `apply` takes has about 70,000.
const MAX_SEPARATORS: usize = 400_000;
/// What an entry with all options adds to that, in a file that is only compared.
const SEPARATORS_PER_CIRCUIT: usize = 80;
const CIRCUIT: &str = "[[circuit]]";
const STANDARD_INPUT: &str = "-";

/// How many circuits a command takes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Size {
    OneRequest,
    /// All that a cluster can have.
    Export,
}

/// Reads files, folders and standard input. Prints all errors in the files. Also returns the files
/// in the subfolders that it skips.
pub(super) fn read(arguments: &[PathBuf], size: Size) -> Result<(PolicyFiles, Vec<PathBuf>), CommandError> {
    let (paths, subfolders) = files_of(arguments)?;
    let skipped = skipped_files(&subfolders, &paths);
    let (mut contents, mut room) = (Vec::new(), MAX_BYTES);
    for path in paths {
        let (name, bytes) = match path.as_os_str() == STANDARD_INPUT {
            true => ("stdin".to_owned(), read_up_to(io::stdin(), room)),
            false => (
                path.display().to_string(),
                File::open(&path).and_then(|file| read_up_to(file, room)),
            ),
        };
        let bytes = bytes.map_err(|error| unreadable(&path, &error))?;
        room = room.checked_sub(bytes.len() as u64).ok_or_else(|| {
            CommandError::usage(format!(
                "{name}: the files have more than {} MiB",
                MAX_BYTES >> 20
            ))
            .with_hint("give the parts different owners, and apply them separately")
        })?;
        check_separators(&name, &bytes, size)?;
        contents.push((name, bytes));
    }
    let files = contents
        .iter()
        .map(|(name, bytes)| (name.as_str(), bytes.as_slice()));
    PolicyFiles::read(files)
        .map(|files| (files, skipped))
        .map_err(|found| {
            for error in &found.errors {
                eprint_line(&format!("error: {error}"));
            }
            let more = if found.has_more { "more than " } else { "" };
            CommandError::silent(ExitCode::Usage).with_hint(format!(
                "{more}{}; nothing was changed. docs/operate/circuits.md describes the format",
                count(found.errors.len() as u64, "error")
            ))
        })
}

/// The content of a skipped file. `None`: the command could not read it either.
pub(super) fn read_skipped(path: &Path) -> Option<Vec<u8>> {
    // Opening a named pipe would wait for its writer.
    let file = path.is_file().then(|| File::open(path))?.ok()?;
    let bytes = read_up_to(file, MAX_BYTES).ok()?;
    check_separators("", &bytes, Size::Export)
        .is_ok()
        .then_some(bytes)
}

/// The files that the arguments name: the path itself, or the policy files directly in a folder.
/// Also returns the subfolders of those folders.
fn files_of(arguments: &[PathBuf]) -> Result<(Vec<PathBuf>, Vec<PathBuf>), CommandError> {
    let (mut files, mut subfolders) = (Vec::new(), Vec::new());
    for path in arguments {
        if path.as_os_str() == STANDARD_INPUT || !path.is_dir() {
            files.push(path.clone());
            continue;
        }
        let folder = Folder::read(path).map_err(|error| unreadable(path, &error))?;
        if folder.files.is_empty() {
            let error = CommandError::usage(format!("the folder {} has no file *.toml", path.display()));
            return Err(match folder.subfolders.is_empty() {
                true => error,
                false => error.with_hint("subfolders are not read, so name them instead"),
            });
        }
        files.extend(folder.files);
        subfolders.extend(folder.subfolders);
    }
    Ok((files, subfolders))
}

/// Refuses a file for which the parser would need too much memory.
fn check_separators(name: &str, bytes: &[u8], size: Size) -> CommandResult {
    let (mut separators, mut allowed) = (0, MAX_SEPARATORS);
    // A file that is no text is never parsed.
    for line in brama_text::decode(bytes).unwrap_or_default().lines() {
        let text = || line.bytes().filter(|byte| !b" \t".contains(byte));
        if text().next() != Some(b'#') {
            separators += text().filter(|byte| b"=[{,.".contains(byte)).count();
        }
        if size == Size::Export && text().take(CIRCUIT.len()).eq(CIRCUIT.bytes()) {
            allowed += SEPARATORS_PER_CIRCUIT;
        }
    }
    if separators > allowed {
        let error = CommandError::usage(format!("{name}: the file has too many keys and values"));
        return Err(error.with_hint("split it into files with different owners, and apply them separately"));
    }
    Ok(())
}

/// Reads one byte more than `max` if there is one.
fn read_up_to(source: impl Read, max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source.take(max + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn unreadable(path: &Path, error: &io::Error) -> CommandError {
    CommandError::usage(format!("cannot read {}: {error}", path.display()))
}
