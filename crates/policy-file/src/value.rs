//! Reads the value of an option by its [`Kind`], so a new row in the table of options needs no code
//! here. Policy files, flags and the configuration of a node all use this reader. An error
//! continues a sentence that begins with the key.

use brama_core::circuit::StateName;
use brama_core::policy::spec::{Kind, OptionSpec, Value};
use brama_core::policy::{
    ClassRule, ClassRules, Expiry, ExpiryStrategy, GlobalOptions, Policy, Services, Window,
};
use brama_core::{Name, Refusal};
use brama_proto::convert::{
    NO_CLASSES, NO_SERVICES, OFF, has_months, parse_calls, parse_class_rule, parse_rate,
};
use toml_edit::Item;

use crate::text::excerpt;
use crate::{nearest, write};

/// Where a value stands. All sources take the same spellings, except for some that can mislead: a
/// source takes those only if a release did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// A policy file takes no such spelling.
    PolicyFile,
    /// A flag also takes `1` for 100 %, and several rules for one class, of which the last applies.
    Flag,
    /// `[defaults]` takes what a flag takes, and also `3.0` for 3, `M` for months, and an empty
    /// text for no classes.
    Configuration,
}

/// A value as somebody has written it.
#[derive(Clone, Debug)]
pub struct Written(Item);

impl Written {
    /// The text of a flag or of an environment variable.
    pub fn text(text: &str) -> Self {
        Self(Item::Value(text.into()))
    }

    /// A value in the syntax of TOML. `None`: it is not one.
    pub fn toml(value: &str) -> Option<Self> {
        value.parse().ok().map(|value| Self(Item::Value(value)))
    }

    /// A policy that sets only this option. Its range is not checked.
    ///
    /// # Errors
    /// What is wrong, as in "is 5, which has no unit".
    pub fn policy(&self, option: &OptionSpec, source: Source) -> Result<Policy, String> {
        parse(option, &self.0, source)
    }

    /// A duration, in whole milliseconds.
    pub fn milliseconds(&self, source: Source) -> Result<u64, String> {
        duration(&self.0, "", source)
    }
}

/// A duration that only the whole cluster has.
pub struct GlobalOption {
    /// The key of the option.
    pub name: &'static str,
    /// The value of the option, in milliseconds.
    pub field: fn(&mut GlobalOptions) -> &mut Option<u64>,
}

/// All such durations.
pub const GLOBAL_OPTIONS: [GlobalOption; 3] = [
    GlobalOption {
        name: "inactive_threshold",
        field: |global| &mut global.inactive_threshold_ms,
    },
    GlobalOption {
        name: GlobalOptions::CONFIGURED_INACTIVE_THRESHOLD,
        field: |global| &mut global.configured_inactive_threshold_ms,
    },
    GlobalOption {
        name: "cleanup_interval",
        field: |global| &mut global.cleanup_interval_ms,
    },
];

impl GlobalOption {
    /// Sets the option if the value is valid.
    pub(crate) fn read(&self, item: &Item, global: &mut GlobalOptions) -> Result<(), String> {
        let mut alone = GlobalOptions::default();
        *(self.field)(&mut alone) = Some(duration(item, "", Source::PolicyFile)?);
        alone.validate().map_err(out_of_range)?;
        *global = global.overlaid(&alone);
        Ok(())
    }
}

/// Sets an option if the value is valid.
pub(crate) fn read(option: &OptionSpec, item: &Item, policy: &mut Policy) -> Result<(), String> {
    let alone = parse(option, item, Source::PolicyFile)?;
    alone.validate().map_err(|refusal| match option.kind {
        Kind::CountOrOff { .. } => format!("{}, or \"off\"", problem(refusal)),
        Kind::Classes | Kind::Services => problem(refusal),
        _ => out_of_range(refusal),
    })?;
    *policy = policy.overlaid(&alone);
    Ok(())
}

/// A policy that sets only this option.
fn parse(option: &OptionSpec, item: &Item, source: Source) -> Result<Policy, String> {
    let mut alone = Policy::new();
    let mut set = |value: Value<'_>| option.set(&mut alone, value);
    let is = |word: &str| item.as_str().is_some_and(|text| plain(text) == word);
    // Zero is the same in every unit.
    let is_off = is(OFF) || number(item) == Some(0.0);
    let count = |item: &Item, or| match item.as_float() {
        Some(number) if source == Source::Configuration && f64::from(number as u32) == number => {
            Ok(number as u32)
        }
        _ => count(item, or),
    };
    match option.kind {
        Kind::CountOrOff { off } if is(OFF) => set(Value::Count(&off)),
        Kind::CountOrOff { .. } => set(Value::Count(&count(item, ", or \"off\"")?)),
        Kind::Count { .. } => set(Value::Count(&count(item, "")?)),
        Kind::DurationOrOff if is_off => set(Value::Ms(&0)),
        Kind::DurationOrOff => set(Value::Ms(&duration(item, ", or \"off\"", source)?)),
        Kind::Duration => set(Value::Ms(&duration(item, "", source)?)),
        Kind::RateOrOff if is_off => set(Value::Fraction(&0.0)),
        Kind::RateOrOff => set(Value::Fraction(&rate(item, ", or \"off\"", source)?)),
        Kind::Rate => set(Value::Fraction(&rate(item, "", source)?)),
        Kind::Factor { .. } => {
            let factor = number(item).ok_or_else(|| expected(item, "a number such as 1.5"))?;
            set(Value::Fraction(&factor));
        }
        Kind::Switch => set(Value::Switch(&switch(item)?)),
        Kind::Expiry if is("never") => set(Value::Expiry(&Expiry::Never)),
        Kind::Expiry => set(Value::Expiry(&Expiry::Ms(duration(
            item,
            ", or \"never\"",
            source,
        )?))),
        Kind::Strategy => {
            let words = [
                ("fixed", ExpiryStrategy::Fixed),
                ("progressive", ExpiryStrategy::Progressive),
            ];
            set(Value::Strategy(&choice(item, words)?));
        }
        Kind::OpenOrClosed => {
            let words = [("open", StateName::Open), ("closed", StateName::Closed)];
            set(Value::State(&choice(item, words)?));
        }
        Kind::Window => set(Value::Window(&window(item, source)?)),
        Kind::Classes if is(NO_CLASSES) => set(Value::Classes(&ClassRules::new())),
        Kind::Classes => set(Value::Classes(&classes(item, source)?)),
        Kind::Services if is(NO_SERVICES) => set(Value::Services(&Services::new())),
        Kind::Services => set(Value::Services(&services(item)?)),
    }
    Ok(alone)
}

/// A refusal without the field of the protocol.
pub(crate) fn problem(refusal: Refusal) -> String {
    match refusal {
        Refusal::InvalidArgument { problem, .. } => problem,
        other => format!("is refused: {other}"),
    }
}

/// A refusal of a number, with durations as files have them: "is 31d, must be 1ms to 30d".
pub(crate) fn out_of_range(refusal: Refusal) -> String {
    let text = problem(refusal).replace("..=", "to");
    let shorter = |part: &str| {
        let (start, ms) = part.strip_suffix(" ms")?.rsplit_once(' ')?;
        Some(format!("{start} {}", write::duration(ms.parse().ok()?)))
    };
    let parts = text.split_inclusive(" ms");
    parts
        .map(|part| shorter(part).unwrap_or_else(|| part.to_owned()))
        .collect()
}

/// "is 5, must be `allowed`".
pub(crate) fn expected(item: &Item, allowed: &str) -> String {
    format!("is {}, must be {allowed}", found(item))
}

fn found(item: &Item) -> String {
    match item.as_value() {
        Some(toml_edit::Value::String(text)) => format!("\"{}\"", excerpt(text.value())),
        Some(toml_edit::Value::Integer(number)) => number.value().to_string(),
        Some(toml_edit::Value::Float(number)) => format!("{:?}", number.value()),
        Some(toml_edit::Value::Boolean(switch)) => switch.value().to_string(),
        Some(toml_edit::Value::Datetime(time)) => time.value().to_string(),
        _ if item.is_table_like() => "a table".to_owned(),
        _ => "a list".to_owned(),
    }
}

/// In lower case, with single plain spaces.
fn plain(text: &str) -> String {
    text.split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
        .to_lowercase()
}

/// A number, also in quotes, as templates write it.
fn number(item: &Item) -> Option<f64> {
    let quoted = || item.as_str()?.trim().parse().ok();
    let number = item.as_integer().map(|number| number as f64);
    number
        .or(item.as_float())
        .or_else(quoted)
        .filter(|number| number.is_finite())
}

/// A whole number. `or`: the other allowed values.
pub(crate) fn count(item: &Item, or: &str) -> Result<u32, String> {
    // `1.000` is a thousand in many countries, so a count has no decimal point.
    let whole = item.as_integer().or_else(|| item.as_str()?.trim().parse().ok());
    match whole.map(u32::try_from) {
        Some(Ok(count)) => Ok(count),
        Some(Err(_)) if whole > Some(0) => Err(expected(item, &format!("at most {}{or}", u32::MAX))),
        Some(Err(_)) => Err(expected(item, &format!("a positive number{or}"))),
        None => Err(expected(
            item,
            &format!("a whole number without a point, such as 5{or}"),
        )),
    }
}

/// In milliseconds.
fn duration(item: &Item, or: &str, source: Source) -> Result<u64, String> {
    if let Some(number) = number(item).filter(|number| (0.001..1e15).contains(number)) {
        let found = found(item);
        return Err(format!(
            "is {found}, which has no unit: write \"{number}s\" or \"{number}ms\""
        ));
    }
    let text = item.as_str().unwrap_or_default();
    if has_months(text) && source != Source::Configuration {
        let found = found(item);
        return Err(format!(
            "is {found}, and M can mean months: write m for minutes, or d for days"
        ));
    }
    let allowed = format!("a duration such as \"500ms\", \"30s\" or \"1h 30m\"{or}");
    let text = if has_months(text) {
        text.to_owned()
    } else {
        plain(text)
    };
    let duration = humantime::parse_duration(&text).map_err(|_| expected(item, &allowed))?;
    if !duration.subsec_nanos().is_multiple_of(1_000_000) {
        return Err(expected(item, "whole milliseconds"));
    }
    u64::try_from(duration.as_millis()).map_err(|_| expected(item, &allowed))
}

fn rate(item: &Item, or: &str, source: Source) -> Result<f64, String> {
    let has_point = item.is_float() || item.as_str().is_some_and(|text| text.contains('.'));
    let rate = match number(item) {
        Some(1.0) if !has_point && source == Source::PolicyFile => {
            return Err("is 1, which can mean 1% or 100%: write \"1%\" or \"100%\"".to_owned());
        }
        Some(percent) if percent > 1.0 && percent <= 100.0 => {
            let found = found(item);
            return Err(format!(
                "is {found}, but a share is at most 1.0: write \"{percent}%\" for percent"
            ));
        }
        Some(share) => Some(share),
        None => item.as_str().and_then(|text| parse_rate(&plain(text))),
    };
    // The other sources check the range later.
    let takes_zero = !or.is_empty() || source != Source::PolicyFile;
    let rate = rate.filter(|rate| (0.0..=1.0).contains(rate) && (*rate > 0.0 || takes_zero));
    rate.ok_or_else(|| {
        expected(
            item,
            &format!("a share above 0 and up to \"100%\", such as \"50%\" or 0.5{or}"),
        )
    })
}

fn switch(item: &Item) -> Result<bool, String> {
    match item.as_str().map(plain).as_deref() {
        Some("true" | "on" | "yes") => Ok(true),
        Some("false" | "off" | "no") => Ok(false),
        _ => item.as_bool().ok_or_else(|| expected(item, "true or false")),
    }
}

fn choice<T: Copy>(item: &Item, words: [(&str, T); 2]) -> Result<T, String> {
    let text = item.as_str().map(plain);
    if let Some((_, value)) = words.iter().find(|(word, _)| Some(*word) == text.as_deref()) {
        return Ok(*value);
    }
    let [first, second] = words.map(|(word, _)| word);
    let advice = text.map(|text| nearest::advice(&text, [first, second]));
    Err(expected(item, &format!("\"{first}\" or \"{second}\"")) + &advice.unwrap_or_default())
}

fn window(item: &Item, source: Source) -> Result<Window, String> {
    if let Some(number) = number(item).filter(|number| (1.0..1e15).contains(number)) {
        let found = found(item);
        return Err(format!(
            "is {found}, which has no unit: write \"{number} calls\" or \"{number}s\""
        ));
    }
    match item.as_str().and_then(|text| parse_calls(&plain(text))) {
        Some(calls) => Ok(Window::Calls(calls)),
        None => duration(item, ", or calls such as \"100 calls\"", source).map(Window::Ms),
    }
}

/// `["reindex", "export"]` or `"reindex,export"`. Only a list takes each name exactly as it is.
fn services(item: &Item) -> Result<Services, String> {
    let services = match item.as_str() {
        Some(text) => (text.split(',').map(str::trim))
            .map(|name| (!name.is_empty() && plain(name) != NO_SERVICES).then(|| Name::new(name)))
            .collect(),
        None => {
            (item.as_array()).and_then(|list| list.iter().map(|name| name.as_str().map(Name::new)).collect())
        }
    };
    services.ok_or_else(|| {
        expected(
            item,
            "names of services such as [\"reindex\", \"export\"], or \"none\"",
        )
    })
}

/// The key of the table whose rules replace those of lower layers. A rule is never a table, so a
/// class can have this name too.
pub(crate) const ONLY: &str = "only";

/// `{ timeout = 3, 404 = "ignored" }`, `["timeout=3"]`, `"timeout=3,404=ignored"`, or
/// `{ only = { timeout = 3 } }`.
fn classes(item: &Item, source: Source) -> Result<ClassRules, String> {
    const ALLOWED: &str = "rules such as { timeout = 3, 404 = \"ignored\" }, or \"none\"";
    let mut rules = ClassRules::new();
    if let Some(table) = item.as_table_like() {
        if let Some(only) = table.get(ONLY).filter(|only| only.is_table_like()) {
            if table.len() > 1 {
                return Err(format!("has rules beside `{ONLY}`: move them into it"));
            }
            return classes(only, source).map(ClassRules::replacing);
        }
        for (class, rule) in table.iter() {
            let rule = match rule.as_str().map(plain).as_deref() {
                Some(NO_CLASSES) => {
                    rules = rules.without(class);
                    continue;
                }
                Some("ignored") => Ok(ClassRule::Ignored),
                Some(OFF) => Ok(ClassRule::MaxAttempts(u32::MAX)),
                _ => count(rule, ", or \"off\", \"ignored\" or \"none\"").map(ClassRule::MaxAttempts),
            };
            let in_class = |problem| format!("has a rule for \"{}\" that {problem}", excerpt(class));
            rules.insert(Name::new(class), rule.map_err(in_class)?);
        }
        return Ok(rules);
    }
    let texts: Option<Vec<_>> = match item.as_str() {
        Some(list) => {
            let is_wanted = |text: &&str| source != Source::Configuration || !text.trim().is_empty();
            Some(list.split(',').filter(is_wanted).collect())
        }
        None => (item.as_array()).and_then(|list| list.iter().map(toml_edit::Value::as_str).collect()),
    };
    for text in texts.ok_or_else(|| expected(item, ALLOWED))? {
        let removed = text
            .rsplit_once('=')
            .filter(|(_, rule)| rule.trim() == NO_CLASSES);
        let removed = removed.map(|(class, _)| (Name::new(class.trim()), None));
        let rule = || parse_class_rule(text).map(|(class, rule)| (class, Some(rule)));
        let (class, rule) = removed.or_else(rule).ok_or_else(|| {
            format!(
                "has \"{}\": write CLASS=N, CLASS=off, CLASS=ignored or CLASS=none",
                excerpt(text)
            )
        })?;
        let is_repeated = rules.keys().chain(rules.removed()).any(|named| *named == class);
        if is_repeated && source == Source::PolicyFile {
            return Err(format!("has two rules for \"{}\"", excerpt(&class)));
        }
        match rule {
            Some(rule) => _ = rules.insert(class, rule),
            None => rules = rules.without(&class),
        }
    }
    Ok(rules)
}

#[cfg(test)]
mod tests {
    use brama_core::policy::spec::OPTIONS;

    use super::Source::{Configuration, Flag, PolicyFile};
    use super::*;

    fn read(name: &str, value: &str, source: Source) -> Result<Policy, String> {
        let option = OPTIONS.iter().find(|option| option.name == name).unwrap();
        Written::toml(value).unwrap().policy(option, source)
    }

    #[test]
    fn all_sources_take_the_spellings_that_cannot_mislead() {
        for (name, spellings) in [
            ("max_attempts", &["5", "'5'", "' 5'"][..]),
            ("max_attempts", &["'off'", "'OFF'"]),
            ("slow_call_duration", &["'off'", "0", "'0'", "'0s'"]),
            ("expiry", &["'90s'", "'1m 30s'", "'90S'"]),
            ("failure_rate_threshold", &["'50%'", "0.5", "'0.5'", "'50 %'"]),
            ("adaptive", &["true", "'true'", "'yes'", "'On'"]),
            ("expiry_strategy", &["'fixed'", "'Fixed'"]),
            (
                "classes",
                &[
                    "{ a = 3, b = 'ignored' }",
                    "['a=3', 'b=ignored']",
                    "'a=3, b=ignored'",
                ],
            ),
            ("classes", &["'none'", "[]", "{}"]),
            (
                "background_services",
                &["['a', 'B']", "['B', 'a', 'a']", "'a,B'", "' B, a'"],
            ),
            ("background_services", &["[]", "'none'", "'None'"]),
            ("classes", &["{ a = 3, b = 'none' }", "['a=3', 'b=none']"]),
        ] {
            let meant = read(name, spellings[0], PolicyFile).unwrap();
            for spelling in spellings {
                for source in [PolicyFile, Flag, Configuration] {
                    assert_eq!(
                        read(name, spelling, source).as_ref(),
                        Ok(&meant),
                        "{spelling} in {source:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn only_a_list_names_a_service_that_a_text_would_misread() {
        let read = |value| read("background_services", value, PolicyFile);
        let expected = Policy::new().background_services(["none", "a,b", " c"]);
        assert_eq!(read("['none', 'a,b', ' c']"), Ok(expected));
        for invalid in ["''", "'a,'", "'a,none'", "[1]", "true", "{ a = 1 }"] {
            assert!(
                read(invalid).unwrap_err().contains("must be names of services"),
                "{invalid}"
            );
        }
    }

    #[test]
    fn a_spelling_that_can_mislead_keeps_its_meaning_where_it_was_released() {
        for (name, spelling, meant, sources) in [
            (
                "failure_rate_threshold",
                "1",
                "'100%'",
                &[Flag, Configuration][..],
            ),
            ("classes", "['a=1', 'a=2']", "['a=2']", &[Flag, Configuration]),
            ("classes", "''", "[]", &[Configuration]),
            ("max_attempts", "3.0", "3", &[Configuration]),
            ("expiry", "'1M'", "'1month'", &[Configuration]),
        ] {
            for source in [PolicyFile, Flag, Configuration] {
                let expected = read(name, meant, source)
                    .ok()
                    .filter(|_| sources.contains(&source));
                assert_eq!(
                    read(name, spelling, source).ok(),
                    expected,
                    "{spelling} in {source:?}"
                );
            }
        }
    }
}
