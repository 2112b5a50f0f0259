//! Where entries and errors stand in their files.

use std::fmt;
use std::sync::Arc;

use brama_core::policy::spec::OPTIONS;

/// After this number of errors, the rest of the files is not checked.
pub(crate) const MAX_ERRORS: usize = 50;

/// What is wrong in a file. It is shown as `FILE:LINE: TEXT`, which editors and pipelines link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileError {
    /// The name of the file. Empty: the error is about all files.
    pub file: String,
    /// The first line is 1. Without a file: 0.
    pub line: usize,
    /// The key, if the error is about one.
    pub key: Option<String>,
    /// The entry, the key, the problem, and what to do.
    pub text: String,
}

impl FileError {
    pub(crate) fn without_place(text: String) -> Self {
        Self {
            file: String::new(),
            line: 0,
            key: None,
            text,
        }
    }
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => f.write_str(&self.text),
            line => write!(f, "{}:{line}: {}", self.file, self.text),
        }
    }
}

impl std::error::Error for FileError {}

/// The errors of some files. It is shown with one error in each line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileErrors {
    /// At least one.
    pub errors: Vec<FileError>,
    /// Whether there are further errors, which were too many.
    pub has_more: bool,
}

impl From<FileError> for FileErrors {
    fn from(error: FileError) -> Self {
        Self {
            errors: vec![error],
            has_more: false,
        }
    }
}

impl fmt::Display for FileErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines = self.errors.iter().map(ToString::to_string);
        let more = self.has_more.then(|| "there are more errors".to_owned());
        f.write_str(&lines.chain(more).collect::<Vec<_>>().join("\n"))
    }
}

impl std::error::Error for FileErrors {}

/// Where an entry stands.
#[derive(Debug)]
pub(crate) struct Place {
    pub(crate) file: Arc<str>,
    pub(crate) line: usize,
    /// Such as `circuit shop / payment_api`. Empty for the top of a file.
    pub(crate) entry: String,
    /// The valid keys that it has, and their lines.
    pub(crate) keys: Vec<(&'static str, usize)>,
}

impl Place {
    /// An error in the line of the key, or without one in the first line of the entry.
    pub(crate) fn error(&self, key: Option<&str>, text: String) -> FileError {
        let found = self.keys.iter().find(|(each, _)| Some(*each) == key);
        FileError {
            file: self.file.to_string(),
            line: found.map_or(self.line, |(_, line)| *line),
            key: key.map(str::to_owned),
            text,
        }
    }
}

/// The places of the entries, in the order of the request.
#[derive(Debug, Default)]
pub(crate) struct Places {
    pub(crate) circuits: Vec<Place>,
    pub(crate) profiles: Vec<Place>,
    pub(crate) defaults: Option<Place>,
}

impl Places {
    /// The entry and the key for a field of a request whose circuits begin after `skipped` others.
    pub(crate) fn of_field(&self, field: &str, skipped: usize) -> Option<(&Place, Option<&'static str>)> {
        let mut parts = field.split(['.', '[', ']']);
        let place = match parts.next()? {
            "circuits" => self
                .circuits
                .get(parts.next()?.parse::<usize>().ok()?.checked_add(skipped)?),
            "profiles" => self.profiles.get(parts.next()?.parse::<usize>().ok()?),
            "defaults" => self.defaults.as_ref(),
            _ => None,
        }?;
        let mut parts = parts.filter(|part| !matches!(*part, "" | "policy" | "global"));
        let key = match (parts.next(), parts.next()) {
            (Some("name"), Some("scope")) => Some("scope"),
            (Some("name"), Some(_)) => Some("name"),
            (Some("bindings"), _) => Some("bind"),
            (Some(field), _) => key_of(field),
            (None, _) => None,
        };
        Some((place, key))
    }
}

/// The key for a field of an entry or of its policy.
pub(crate) fn key_of(field: &str) -> Option<&'static str> {
    let options = OPTIONS.iter().map(|option| option.name);
    let global = crate::value::GLOBAL_OPTIONS.iter().map(|option| option.name);
    let mut keys = options.chain(global).chain(["owner", "base", "priority"]);
    keys.find(|key| *key == field.trim_end_matches("_ms"))
}
