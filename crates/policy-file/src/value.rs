//! Reads the value of an option by its [`Kind`], so a new row in the table of options needs no code
//! here. An error continues a sentence that begins with the key.

use brama_core::circuit::StateName;
use brama_core::policy::spec::{Kind, OptionSpec, Value};
use brama_core::policy::{ClassRule, ClassRules, Expiry, ExpiryStrategy, GlobalOptions, Policy, Window};
use brama_core::{Name, Refusal};
use brama_proto::convert::{NO_CLASSES, OFF, has_months, parse_calls, parse_class_rule, parse_rate};
use toml_edit::Item;

use crate::text::excerpt;
use crate::{nearest, write};

/// A duration that only the whole cluster has.
pub(crate) struct GlobalOption {
    pub(crate) name: &'static str,
    pub(crate) field: fn(&mut GlobalOptions) -> &mut Option<u64>,
}

pub(crate) const GLOBAL_OPTIONS: [GlobalOption; 3] = [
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
        *(self.field)(&mut alone) = Some(duration(item, "")?);
        alone.validate().map_err(out_of_range)?;
        *global = global.overlaid(&alone);
        Ok(())
    }
}

/// Sets an option if the value is valid.
pub(crate) fn read(option: &OptionSpec, item: &Item, policy: &mut Policy) -> Result<(), String> {
    let mut alone = Policy::new();
    let mut set = |value: Value<'_>| option.set(&mut alone, value);
    let is = |word: &str| item.as_str().is_some_and(|text| plain(text) == word);
    // Zero is the same in every unit.
    let is_off = is(OFF) || number(item) == Some(0.0);
    match option.kind {
        Kind::CountOrOff { off } if is(OFF) => set(Value::Count(&off)),
        Kind::CountOrOff { .. } => set(Value::Count(&count(item, ", or \"off\"")?)),
        Kind::Count { .. } => set(Value::Count(&count(item, "")?)),
        Kind::DurationOrOff if is_off => set(Value::Ms(&0)),
        Kind::DurationOrOff => set(Value::Ms(&duration(item, ", or \"off\"")?)),
        Kind::Duration => set(Value::Ms(&duration(item, "")?)),
        Kind::RateOrOff if is_off => set(Value::Fraction(&0.0)),
        Kind::RateOrOff => set(Value::Fraction(&rate(item, ", or \"off\"")?)),
        Kind::Rate => set(Value::Fraction(&rate(item, "")?)),
        Kind::Factor { .. } => {
            let factor = number(item).ok_or_else(|| expected(item, "a number such as 1.5"))?;
            set(Value::Fraction(&factor));
        }
        Kind::Switch => set(Value::Switch(&switch(item)?)),
        Kind::Expiry if is("never") => set(Value::Expiry(&Expiry::Never)),
        Kind::Expiry => set(Value::Expiry(&Expiry::Ms(duration(item, ", or \"never\"")?))),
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
        Kind::Window => set(Value::Window(&window(item)?)),
        Kind::Classes if is(NO_CLASSES) => set(Value::Classes(&ClassRules::new())),
        Kind::Classes => set(Value::Classes(&classes(item)?)),
    }
    alone.validate().map_err(|refusal| match option.kind {
        Kind::CountOrOff { .. } => format!("{}, or \"off\"", problem(refusal)),
        Kind::Classes => problem(refusal),
        _ => out_of_range(refusal),
    })?;
    *policy = policy.overlaid(&alone);
    Ok(())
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
fn duration(item: &Item, or: &str) -> Result<u64, String> {
    if let Some(number) = number(item).filter(|number| (0.001..1e15).contains(number)) {
        let found = found(item);
        return Err(format!(
            "is {found}, which has no unit: write \"{number}s\" or \"{number}ms\""
        ));
    }
    let text = item.as_str().unwrap_or_default();
    if has_months(text) {
        let found = found(item);
        return Err(format!(
            "is {found}, and M can mean months: write m for minutes, or d for days"
        ));
    }
    let allowed = format!("a duration such as \"500ms\", \"30s\" or \"1h 30m\"{or}");
    let duration = humantime::parse_duration(&plain(text)).map_err(|_| expected(item, &allowed))?;
    if !duration.subsec_nanos().is_multiple_of(1_000_000) {
        return Err(expected(item, "whole milliseconds"));
    }
    u64::try_from(duration.as_millis()).map_err(|_| expected(item, &allowed))
}

fn rate(item: &Item, or: &str) -> Result<f64, String> {
    let has_point = item.is_float() || item.as_str().is_some_and(|text| text.contains('.'));
    let rate = match number(item) {
        Some(1.0) if !has_point => {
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
    let rate = rate.filter(|rate| (0.0..=1.0).contains(rate) && (*rate > 0.0 || !or.is_empty()));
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

fn window(item: &Item) -> Result<Window, String> {
    if let Some(number) = number(item).filter(|number| (1.0..1e15).contains(number)) {
        let found = found(item);
        return Err(format!(
            "is {found}, which has no unit: write \"{number} calls\" or \"{number}s\""
        ));
    }
    match item.as_str().and_then(|text| parse_calls(&plain(text))) {
        Some(calls) => Ok(Window::Calls(calls)),
        None => duration(item, ", or calls such as \"100 calls\"").map(Window::Ms),
    }
}

/// `{ timeout = 3, 404 = "ignored" }`, or as in the configuration of a node: `["timeout=3"]`.
fn classes(item: &Item) -> Result<ClassRules, String> {
    const ALLOWED: &str = "rules such as { timeout = 3, 404 = \"ignored\" }, or \"none\"";
    let mut rules = ClassRules::new();
    if let Some(table) = item.as_table_like() {
        for (class, rule) in table.iter() {
            let rule = match rule.as_str().map(plain).as_deref() {
                Some("ignored") => Ok(ClassRule::Ignored),
                Some(OFF) => Ok(ClassRule::MaxAttempts(u32::MAX)),
                _ => count(rule, ", or \"off\" or \"ignored\"").map(ClassRule::MaxAttempts),
            };
            let in_class = |problem| format!("has a rule for \"{}\" that {problem}", excerpt(class));
            rules.insert(Name::new(class), rule.map_err(in_class)?);
        }
        return Ok(rules);
    }
    for rule in item.as_array().ok_or_else(|| expected(item, ALLOWED))? {
        let text = rule.as_str().ok_or_else(|| expected(item, ALLOWED))?;
        let (class, rule) = parse_class_rule(text).ok_or_else(|| {
            format!(
                "has \"{}\": write CLASS=N, CLASS=off or CLASS=ignored",
                excerpt(text)
            )
        })?;
        if rules.insert(class.clone(), rule).is_some() {
            return Err(format!("has two rules for \"{}\"", excerpt(&class)));
        }
    }
    Ok(rules)
}

/// Whether a text or a key in the value has U+FFFD.
pub(crate) fn has_replacement_character(item: &Item) -> bool {
    let has = |text: &str| text.contains(char::REPLACEMENT_CHARACTER);
    let mut entries = item.as_table_like().into_iter().flat_map(|table| table.iter());
    let mut list = item.as_array().into_iter().flatten();
    item.as_str().is_some_and(has)
        || entries.any(|(key, item)| has(key) || has_replacement_character(item))
        || list.any(|value| has_replacement_character(&Item::Value(value.clone())))
}
