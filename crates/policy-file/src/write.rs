//! Writes an export as a file. Reading it gives the same entries.

use std::collections::{BTreeSet, HashMap};

use brama_core::Refusal;
use brama_core::policy::ClassRule;
use brama_core::policy::spec::{Kind, OPTIONS, Value};
use brama_proto::convert::{self, NO_CLASSES, OFF, option_text, parse_rate, rate_text};
use brama_proto::v1;

use crate::binding;
use crate::text::is_bare_key_character;
use crate::value::GLOBAL_OPTIONS;

/// The owner of a file whose entries suggest no other.
const DEFAULT_OWNER: &str = "default";
/// A smaller share is written as a number with an exponent.
const MIN_PERCENT: f64 = 1e-6;

/// The file for all pages of an export. It has no time in it, so equal policies give equal files.
///
/// The file's owner is that of the request, or else the one that all entries have, or else the
/// scope of the request, or else `default`. Entries of others name their owner.
///
/// # Errors
/// [`Refusal::InvalidArgument`] if a value is of a newer version.
pub fn write(
    request: &v1::ExportPoliciesRequest,
    export: &v1::ExportPoliciesResponse,
) -> Result<String, Refusal> {
    let hidden = export.hidden.iter();
    let mut file = File {
        text: String::new(),
        owner: owner(request, export),
        hidden: hidden
            .map(|entry| ((entry.circuit.as_ref(), entry.profile.as_deref()), &*entry.hidden))
            .collect(),
    };
    file.line("owner", &quoted(file.owner), &[]);
    if let Some(defaults) = &export.defaults {
        let hidden = file.begin("[defaults]", (None, None));
        file.own_owner(defaults.owner.as_deref());
        file.options(defaults.policy.as_ref(), hidden)?;
        let mut global = convert::global_options(defaults.global.unwrap_or_default());
        for option in &GLOBAL_OPTIONS {
            if let Some(ms) = *(option.field)(&mut global) {
                file.line(option.name, &quoted(&duration(ms)), hidden);
            }
        }
    }
    for profile in &export.profiles {
        let hidden = file.begin(
            &format!("[profile.{}]", key(&profile.name)),
            (None, Some(&profile.name)),
        );
        file.own_owner(profile.owner.as_deref());
        if !profile.bindings.is_empty() {
            file.line("bind", &binding::write(&profile.bindings), hidden);
        }
        if let Some(base) = &profile.base {
            file.line("base", &quoted(base), hidden);
        }
        if profile.priority > 0 {
            file.line("priority", &profile.priority.to_string(), hidden);
        }
        file.options(profile.policy.as_ref(), hidden)?;
    }
    for circuit in &export.circuits {
        let name = circuit
            .name
            .as_ref()
            .ok_or_else(|| Refusal::invalid("name", "is missing"))?;
        let hidden = file.begin("[[circuit]]", (Some(name), None));
        if let Some(scope) = &name.scope {
            file.line("scope", &quoted(scope), &[]);
        }
        file.line("name", &quoted(&name.identifier), &[]);
        file.own_owner(circuit.owner.as_deref());
        file.options(circuit.policy.as_ref(), hidden)?;
    }
    Ok(file.text)
}

fn owner<'a>(request: &'a v1::ExportPoliciesRequest, export: &'a v1::ExportPoliciesResponse) -> &'a str {
    let circuits = export.circuits.iter().map(|entry| entry.owner.as_deref());
    let profiles = export.profiles.iter().map(|entry| entry.owner.as_deref());
    let defaults = export.defaults.iter().map(|entry| entry.owner.as_deref());
    let owners: BTreeSet<_> = circuits.chain(profiles).chain(defaults).collect();
    let of_all = owners.first().copied().flatten().filter(|_| owners.len() == 1);
    let scope = request.scope.as_deref().filter(|scope| !scope.is_empty());
    request
        .owner
        .as_deref()
        .or(of_all)
        .or(scope)
        .unwrap_or(DEFAULT_OWNER)
}

/// A circuit, a profile, or with neither the defaults.
type Subject<'a> = (Option<&'a v1::CircuitName>, Option<&'a str>);

struct File<'a> {
    text: String,
    owner: &'a str,
    hidden: HashMap<Subject<'a>, &'a [v1::HiddenValue]>,
}

impl<'a> File<'a> {
    /// Begins an entry. Returns its hidden values.
    fn begin(&mut self, header: &str, subject: Subject<'a>) -> &'a [v1::HiddenValue] {
        self.text += &format!("\n{header}\n");
        self.hidden.get(&subject).copied().unwrap_or_default()
    }

    fn own_owner(&mut self, owner: Option<&str>) {
        if let Some(owner) = owner.filter(|owner| *owner != self.owner) {
            self.line("owner", &quoted(owner), &[]);
        }
    }

    fn options(&mut self, policy: Option<&v1::Policy>, hidden: &[v1::HiddenValue]) -> Result<(), Refusal> {
        let policy = convert::policy(policy.cloned())?;
        for option in OPTIONS {
            if let Some(value) = option.value(&policy) {
                self.line(option.name, &self::value(option.kind, value), hidden);
            }
        }
        Ok(())
    }

    fn line(&mut self, key: &str, value: &str, hidden: &[v1::HiddenValue]) {
        self.text += &format!("{key} = {value}");
        let option = if key == "bind" { "bindings" } else { key };
        let found = hidden
            .iter()
            .find(|hidden| hidden.option == option && hidden.circuits == 0);
        if let Some(by) = found.and_then(|hidden| hidden.by.as_ref()) {
            self.text += &visible(&format!(" # hidden: {} is set {}", by.value, by.source), |_| {
                false
            });
        }
        self.text.push('\n');
    }
}

pub(crate) fn value(kind: Kind, value: Value<'_>) -> String {
    let text = option_text(kind, value, duration);
    match value {
        _ if text == OFF => quoted(OFF),
        Value::Count(_) | Value::Switch(_) => text,
        Value::Fraction(factor) if matches!(kind, Kind::Factor { .. }) => format!("{factor:?}"),
        // With all 17 digits, a share in percent can be the neighbouring number.
        Value::Fraction(&rate) if rate < MIN_PERCENT || parse_rate(&rate_text(rate)) != Some(rate) => {
            format!("{rate:?}")
        }
        Value::Classes(rules) if !rules.is_empty() || !rules.replaces() => {
            let set = rules.iter().map(|(class, rule)| match rule {
                ClassRule::MaxAttempts(u32::MAX) => format!("{} = \"{OFF}\"", key(class)),
                ClassRule::MaxAttempts(max) => format!("{} = {max}", key(class)),
                _ => format!("{} = \"ignored\"", key(class)),
            });
            let removed = (rules.removed()).map(|class| format!("{} = \"{NO_CLASSES}\"", key(class)));
            let table = format!("{{ {} }}", Vec::from_iter(set.chain(removed)).join(", "));
            match rules.replaces() {
                true => format!("{{ only = {table} }}"),
                false => table,
            }
        }
        Value::Services(services) => format!(
            "[{}]",
            Vec::from_iter(services.iter().map(|name| quoted(name))).join(", ")
        ),
        _ => quoted(&text),
    }
}

/// In the largest unit that divides it: `90s`, `1500ms`, `365d`.
pub(crate) fn duration(ms: u64) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1000, "s")];
    let unit = units
        .into_iter()
        .find(|(length, _)| ms > 0 && ms.is_multiple_of(*length));
    let (length, unit) = unit.unwrap_or((1, "ms"));
    format!("{}{unit}", ms / length)
}

/// A key, in quotes if it needs them.
pub(crate) fn key(name: &str) -> String {
    match !name.is_empty() && name.chars().all(is_bare_key_character) {
        true => name.to_owned(),
        false => quoted(name),
    }
}

/// A string of TOML.
pub(crate) fn quoted(text: &str) -> String {
    format!("\"{}\"", visible(text, |c| matches!(c, '"' | '\\')))
}

/// Escapes invisible and combining characters: a reviewer must see them, and an editor must not
/// change them.
fn visible(text: &str, needs_backslash: fn(char) -> bool) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match u32::from(c) {
            _ if needs_backslash(c) => escaped.extend(['\\', c]),
            _ if c.is_ascii_graphic() || c.escape_debug().len() == 1 => escaped.push(c),
            code @ ..=0xffff => escaped += &format!("\\u{code:04X}"),
            code => escaped += &format!("\\U{code:08X}"),
        }
    }
    escaped
}
