//! Reads the policy files that a command names.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use brama_node::policy_file::PolicyFiles;

use crate::client::format::count;
use crate::exit::{CommandError, ExitCode, eprint_line};

/// All files of a command together. An export of 100,000 circuits with ten options each fits.
const MAX_BYTES: u64 = 32 * 1024 * 1024;
const STANDARD_INPUT: &str = "-";

/// Reads files, folders and standard input. Prints all errors in the files.
pub(super) fn read(arguments: &[PathBuf]) -> Result<PolicyFiles, CommandError> {
    let (mut contents, mut room) = (Vec::new(), MAX_BYTES);
    for argument in arguments {
        for path in files_of(argument)? {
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
            contents.push((name, bytes));
        }
    }
    let files = contents
        .iter()
        .map(|(name, bytes)| (name.as_str(), bytes.as_slice()));
    PolicyFiles::read(files).map_err(|found| {
        for error in &found.errors {
            eprint_line(&format!("error: {error}"));
        }
        let more = if found.has_more { "more than " } else { "" };
        CommandError::silent(ExitCode::Usage).with_hint(format!(
            "{more}{}; nothing was changed. docs/operate/policy-files.md describes the format",
            count(found.errors.len() as u64, "error")
        ))
    })
}

/// The path itself, or the policy files directly in a folder, by name.
fn files_of(path: &Path) -> Result<Vec<PathBuf>, CommandError> {
    if path.as_os_str() == STANDARD_INPUT || !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let entries = fs::read_dir(path).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut files: Vec<PathBuf> = entries.map_err(|error| unreadable(path, &error))?;
    // Editors and tools keep their own files under names with a dot.
    let is_hidden = |file: &Path| {
        file.file_name()
            .is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
    };
    files.retain(|file| {
        file.extension()
            .is_some_and(|end| end.eq_ignore_ascii_case("toml"))
            && !is_hidden(file)
    });
    files.sort_unstable();
    if files.is_empty() {
        return Err(CommandError::usage(format!(
            "the folder {} has no file *.toml",
            path.display()
        )));
    }
    Ok(files)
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
