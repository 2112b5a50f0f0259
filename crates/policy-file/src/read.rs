//! Reads the entries of files, and collects all their errors.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use brama_core::policy::spec::OPTIONS;
use brama_core::policy::{GlobalOptions, Policy};
use brama_core::{CircuitName, Refusal};
use brama_proto::v1;
use toml_edit::{Item, Key, TableLike};

use crate::place::{FileError, FileErrors, MAX_ERRORS, Place, key_of};
use crate::text::{SyntaxError, Text, excerpt};
use crate::value::{self, GLOBAL_OPTIONS};
use crate::{PolicyFiles, binding, nearest};

const TOP_KEYS: [&str; 4] = ["owner", "circuit", "profile", "defaults"];
const CIRCUIT_KEYS: [&str; 3] = ["name", "scope", "owner"];
const PROFILE_KEYS: [&str; 4] = ["bind", "base", "priority", "owner"];
const DEFAULTS_KEYS: [&str; 1] = ["owner"];

pub(crate) fn files<'a>(
    files: impl IntoIterator<Item = (&'a str, &'a [u8])>,
) -> Result<PolicyFiles, FileErrors> {
    let mut found = Found::default();
    for (name, bytes) in files {
        let first_error = found.errors.len();
        if let Err(SyntaxError { line, text }) = file(name, bytes, &mut found) {
            found.add_error(name, line, None, text);
        }
        found.errors[first_error..].sort_by_key(|error| error.line);
    }
    let Found {
        files, mut errors, ..
    } = found;
    if errors.is_empty() {
        return Ok(files);
    }
    let has_more = errors.len() > MAX_ERRORS;
    errors.truncate(MAX_ERRORS);
    Err(FileErrors { errors, has_more })
}

fn file(name: &str, bytes: &[u8], found: &mut Found) -> Result<(), SyntaxError> {
    let text = Text::decode(bytes)?;
    let document = text.parse()?;
    let mut reader = Reader {
        file: name.into(),
        text: &text,
        owner: None,
        found,
    };
    reader.top(document.as_table());
    Ok(())
}

/// What the files so far have.
#[derive(Default)]
struct Found {
    files: PolicyFiles,
    errors: Vec<FileError>,
    /// The file and the line of each entry.
    seen: HashMap<Subject, (Arc<str>, usize)>,
}

impl Found {
    fn add_error(&mut self, file: &str, line: usize, key: Option<&str>, text: String) {
        if self.errors.len() <= MAX_ERRORS {
            self.errors.push(FileError {
                file: file.to_owned(),
                line,
                key: key.map(str::to_owned),
                text,
            });
        }
    }
}

/// What an entry is for.
#[derive(PartialEq, Eq, Hash)]
enum Subject {
    Circuit(v1::CircuitName),
    Profile(String),
    Defaults,
}

/// Reads one file.
struct Reader<'a> {
    file: Arc<str>,
    text: &'a Text,
    owner: Option<String>,
    found: &'a mut Found,
}

/// A table, and where it stands.
struct Entry<'a> {
    table: &'a dyn TableLike,
    place: Place,
}

impl Reader<'_> {
    fn top(&mut self, table: &dyn TableLike) {
        let mut top = self.entry(table, None, String::new());
        self.owner = self.name(&mut top, "owner");
        self.found.files.owners.extend(self.owner.clone());
        if !top.table.contains_key("owner") {
            let text = "owner is missing: begin the file with the team or repository that keeps it, such as \
                        owner = \"shop\"";
            self.error(1, Some("owner"), text.to_owned());
        }
        for (key, item) in top.table.iter() {
            match key {
                "owner" => {}
                "circuit" => self.circuits(&top, item),
                "profile" => self.profiles(&top, item),
                "defaults" => match item.as_table_like() {
                    Some(table) => self.defaults(table, span_of(top.table, key)),
                    None => self.invalid(&top, key, "must be a table: write [defaults]"),
                },
                _ if key_of(key).is_some() || CIRCUIT_KEYS.contains(&key) => {
                    self.invalid(
                        &top,
                        key,
                        "must stand below [[circuit]], [profile.NAME] or [defaults]",
                    );
                }
                _ => self.unknown(&top, key, &TOP_KEYS),
            }
        }
    }

    fn circuits(&mut self, top: &Entry, item: &Item) {
        const FORM: &str = "must be a list of tables: write [[circuit]], and below it name = \"payment_api\"";
        if let Some(tables) = item.as_array_of_tables() {
            return tables.iter().for_each(|table| self.circuit(table, table.span()));
        }
        match item
            .as_array()
            .filter(|list| list.iter().all(toml_edit::Value::is_inline_table))
        {
            Some(list) => {
                let tables = list.iter().filter_map(toml_edit::Value::as_inline_table);
                tables.for_each(|table| self.circuit(table, table.span()));
            }
            None => self.invalid(top, "circuit", FORM),
        }
    }

    fn circuit(&mut self, table: &dyn TableLike, span: Option<Range<usize>>) {
        let parts = ["scope", "name"].map(|key| table.get(key).and_then(Item::as_str).map(excerpt));
        let title = match parts {
            [Some(scope), Some(name)] => format!("circuit {scope} / {name}"),
            [None, Some(name)] => format!("circuit {name}"),
            [_, None] => "circuit".to_owned(),
        };
        let mut entry = self.entry(table, span, title);
        let (scope, identifier) = (self.name(&mut entry, "scope"), self.name(&mut entry, "name"));
        if !table.contains_key("name") {
            self.invalid(
                &entry,
                "name",
                "is missing: add a line such as name = \"payment_api\"",
            );
        }
        let owner = self.owner(&mut entry);
        let policy = self.options(&mut entry, &CIRCUIT_KEYS, None);
        let is_scope_valid = scope.is_some() == table.contains_key("scope");
        let Some(identifier) = identifier.filter(|_| is_scope_valid) else {
            return;
        };
        let name = v1::CircuitName { scope, identifier };
        self.check_unique(Subject::Circuit(name.clone()), &entry.place);
        self.found.files.places.circuits.push(entry.place);
        self.found.files.circuits.push(v1::CircuitEntry {
            name: Some(name),
            policy: Some(policy),
            owner,
        });
    }

    fn profiles(&mut self, top: &Entry, item: &Item) {
        const FORM: &str = "must have a table for each name: write [profile.NAME], such as [profile.http]";
        let profiles = item.as_table_like();
        let Some(profiles) = profiles.filter(|all| all.iter().all(|(_, item)| item.is_table_like())) else {
            return self.invalid(top, "profile", FORM);
        };
        for (name, item) in profiles.iter() {
            if let Some(table) = item.as_table_like() {
                self.profile(name, table, span_of(profiles, name));
            }
        }
    }

    fn profile(&mut self, name: &str, table: &dyn TableLike, span: Option<Range<usize>>) {
        let mut entry = self.entry(table, span, format!("profile {}", excerpt(name)));
        if let Err(problem) = check_name(name) {
            self.error(entry.place.line, None, format!("the name of a profile {problem}"));
        }
        let profile = v1::ProfileEntry {
            name: name.to_owned(),
            base: self.name(&mut entry, "base"),
            bindings: self.value(&mut entry, "bind", binding::read).unwrap_or_default(),
            priority: (self.value(&mut entry, "priority", |item| value::count(item, ""))).unwrap_or_default(),
            owner: self.owner(&mut entry),
            policy: Some(self.options(&mut entry, &PROFILE_KEYS, None)),
        };
        self.check_unique(Subject::Profile(profile.name.clone()), &entry.place);
        self.found.files.places.profiles.push(entry.place);
        self.found.files.profiles.push(profile);
    }

    fn defaults(&mut self, table: &dyn TableLike, span: Option<Range<usize>>) {
        let mut entry = self.entry(table, span, "defaults".to_owned());
        let mut global = GlobalOptions::default();
        let defaults = v1::DefaultsEntry {
            owner: self.owner(&mut entry),
            policy: Some(self.options(&mut entry, &DEFAULTS_KEYS, Some(&mut global))),
            global: Some(global.into()),
        };
        self.check_unique(Subject::Defaults, &entry.place);
        self.found.files.places.defaults = Some(entry.place);
        self.found.files.defaults = Some(defaults);
    }

    /// Reads all keys but the entry's `own`. Only the defaults have `global` options.
    fn options(
        &mut self,
        entry: &mut Entry,
        own: &[&'static str],
        mut global: Option<&mut GlobalOptions>,
    ) -> v1::Policy {
        let mut policy = Policy::new();
        let table = entry.table;
        for (key, _) in table.iter().filter(|(key, _)| !own.contains(key)) {
            let option = OPTIONS.iter().find(|option| option.name == key);
            let global_option = GLOBAL_OPTIONS.iter().find(|option| option.name == key);
            match (option, global_option, global.as_deref_mut()) {
                (Some(option), ..) => {
                    self.value(entry, option.name, |item| value::read(option, item, &mut policy));
                }
                (_, Some(option), Some(global)) => {
                    self.value(entry, option.name, |item| option.read(item, global));
                }
                (_, Some(_), None) => {
                    self.invalid(entry, key, "is for the whole cluster: move it to [defaults]")
                }
                (None, None, global) => {
                    let of_cluster = GLOBAL_OPTIONS.iter().filter(|_| global.is_some());
                    let mut keys: Vec<_> = OPTIONS.iter().map(|option| option.name).collect();
                    keys.extend(own.iter().copied().chain(of_cluster.map(|option| option.name)));
                    self.unknown(entry, key, &keys);
                }
            }
        }
        // Each value is valid, but they may not fit each other.
        if let Err(ref refusal @ Refusal::InvalidArgument { ref field, .. }) = policy.validate() {
            let key = key_of(field.trim_start_matches("policy."));
            self.invalid(entry, key.unwrap_or(field), &value::out_of_range(refusal.clone()));
        }
        (&policy).into()
    }

    fn entry<'t>(&self, table: &'t dyn TableLike, span: Option<Range<usize>>, title: String) -> Entry<'t> {
        let place = Place {
            file: self.file.clone(),
            line: self.text.line(span),
            entry: title,
            keys: Vec::new(),
        };
        Entry { table, place }
    }

    /// The value of a key. `None`: the entry lacks it, or it is invalid.
    fn value<T>(
        &mut self,
        entry: &mut Entry,
        key: &'static str,
        read: impl FnOnce(&Item) -> Result<T, String>,
    ) -> Option<T> {
        let item = entry.table.get(key)?;
        entry
            .place
            .keys
            .push((key, self.text.line(span_of(entry.table, key))));
        read(item)
            .map_err(|problem| self.invalid(entry, key, &problem))
            .ok()
    }

    fn name(&mut self, entry: &mut Entry, key: &'static str) -> Option<String> {
        self.value(entry, key, |item| match item.as_str() {
            None => Err(value::expected(item, "a text in quotes")),
            Some("") if key == "scope" => {
                Err("is empty: leave it out for a circuit without a scope".to_owned())
            }
            Some(name) => check_name(name).map(|()| name.to_owned()),
        })
    }

    /// The entry's own owner, or that of the file.
    fn owner(&mut self, entry: &mut Entry) -> Option<String> {
        self.name(entry, "owner").or_else(|| self.owner.clone())
    }

    fn check_unique(&mut self, subject: Subject, place: &Place) {
        match self.found.seen.get(&subject) {
            Some((file, line)) => {
                let text = format!(
                    "{} is also at {file}:{line}: keep one of the entries",
                    place.entry
                );
                self.error(place.line, None, text);
            }
            None => drop(self.found.seen.insert(subject, (self.file.clone(), place.line))),
        }
    }

    fn unknown(&mut self, entry: &Entry, key: &str, valid: &[&str]) {
        if self.found.errors.len() > MAX_ERRORS {
            return;
        }
        // What the protocol and the command line call these keys.
        let meant = match key {
            "identifier" | "id" => "name",
            "select" | "selector" => "bind",
            "policy" | "options" if !entry.place.entry.is_empty() => {
                return self.invalid(
                    entry,
                    key,
                    "is an unknown key: write its options directly in the entry",
                );
            }
            "timeout" | "call_timeout" => {
                return self.invalid(
                    entry,
                    key,
                    "is an unknown key: a call gets its timeout in the client",
                );
            }
            other => other,
        };
        let advice = nearest::advice(meant, valid.iter().copied());
        self.invalid(entry, key, &format!("is an unknown key{advice}"));
    }

    /// `problem` continues a sentence that begins with the key.
    fn invalid(&mut self, entry: &Entry, key: &str, problem: &str) {
        let line = match span_of(entry.table, key) {
            None => entry.place.line,
            span => self.text.line(span),
        };
        let key = excerpt(key);
        let text = match entry.place.entry.as_str() {
            "" => format!("{key} {problem}"),
            entry => format!("{entry}: {key} {problem}"),
        };
        self.error(line, Some(&key), text);
    }

    fn error(&mut self, line: usize, key: Option<&str>, text: String) {
        self.found.add_error(&self.file, line, key, text);
    }
}

fn span_of(table: &dyn TableLike, key: &str) -> Option<Range<usize>> {
    table.key(key).and_then(Key::span)
}

/// Owners and profiles have the same rules as the names of circuits.
fn check_name(name: &str) -> Result<(), String> {
    CircuitName::new(None, name).map(drop).map_err(value::problem)
}
