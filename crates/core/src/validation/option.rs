//! Checks the value of one option of a policy.

use super::text::check_at_most;
use crate::command::reply::Refusal;
use crate::limits::{
    MAX_BACKGROUND_BYTES, MAX_BACKGROUND_SERVICES, MAX_CALLER_BYTES, MAX_CLASS_BYTES, MAX_CLASSES,
    MAX_EXPIRY_MS, WINDOW_CALLS, WINDOW_MS,
};
use crate::policy::spec::{Kind, OptionSpec, Value};
use crate::policy::{ClassRule, ClassRules, Services, Window};
use crate::status::state::StateName;

impl OptionSpec {
    pub(super) fn check(&self, value: Value<'_>) -> Result<(), Refusal> {
        let problem = match value {
            Value::Count(&count) => match self.kind {
                Kind::CountOrOff { off } if count == off => return Ok(()),
                Kind::Count { max } if max < u32::MAX && !(1..=max).contains(&count) => {
                    format!("is {count}, must be 1 ..= {max}")
                }
                _ if count == 0 => "is 0, must be at least 1".to_owned(),
                _ => return Ok(()),
            },
            Value::Fraction(&number) => match self.kind {
                Kind::Factor { max } if !(1.0..=f64::from(max)).contains(&number) => {
                    format!("is {number}, must be 1.0 ..= {max}.0")
                }
                Kind::RateOrOff if !(0.0..=1.0).contains(&number) => {
                    format!("is {number}, must be 0 (off) ..= 1")
                }
                Kind::Rate if !(0.0..=1.0).contains(&number) || number == 0.0 => {
                    format!("is {number}, must be more than 0, and at most 1")
                }
                _ => return Ok(()),
            },
            Value::Ms(&ms) => {
                let min = u64::from(self.kind != Kind::DurationOrOff);
                return check_duration(self.path, Some(ms), min, MAX_EXPIRY_MS);
            }
            Value::Expiry(expiry) => return expiry.validate(self.path),
            Value::Window(window) => return window.validate(),
            Value::Classes(classes) => return check_classes(classes),
            Value::Services(services) => return check_services(self.path, services),
            Value::State(StateName::HalfOpen) => "is half_open, must be open or closed".to_owned(),
            Value::State(_) | Value::Strategy(_) | Value::Switch(_) => return Ok(()),
        };
        Err(Refusal::invalid(self.path, problem))
    }
}

impl Window {
    /// Checks the length.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`] that names `policy.window`.
    pub fn validate(self) -> Result<(), Refusal> {
        let (is_valid, found, allowed) = match self {
            Self::Ms(ms) => (
                WINDOW_MS.contains(&ms),
                format!("{ms} ms"),
                format!("{} ms ..= {} ms", WINDOW_MS.start(), WINDOW_MS.end()),
            ),
            Self::Calls(calls) => (
                WINDOW_CALLS.contains(&calls),
                format!("{calls} calls"),
                format!("{} ..= {} calls", WINDOW_CALLS.start(), WINDOW_CALLS.end()),
            ),
        };
        if is_valid {
            return Ok(());
        }
        Err(Refusal::invalid(
            "policy.window",
            format!("is {found}, must be {allowed}"),
        ))
    }
}

pub(super) fn check_duration(
    field: &'static str,
    value: Option<u64>,
    min: u64,
    max: u64,
) -> Result<(), Refusal> {
    match value {
        Some(value) if value < min || value > max => Err(Refusal::invalid(
            field,
            format!("is {value} ms, must be {min} ms ..= {max} ms"),
        )),
        _ => Ok(()),
    }
}

fn check_services(field: &'static str, services: &Services) -> Result<(), Refusal> {
    let (count, lengths) = (services.len(), services.iter().map(|name| name.len()));
    let total: usize = lengths.clone().sum();
    let problem = if count > MAX_BACKGROUND_SERVICES {
        format!("has {count} services, at most {MAX_BACKGROUND_SERVICES} are allowed")
    } else if let Some(bytes) = lengths
        .clone()
        .find(|bytes| !(1..=MAX_CALLER_BYTES).contains(bytes))
    {
        format!("has a service of {bytes} bytes, 1 to {MAX_CALLER_BYTES} are allowed")
    } else if total > MAX_BACKGROUND_BYTES {
        format!("has names of {total} bytes together, at most {MAX_BACKGROUND_BYTES} are allowed")
    } else if services.iter().any(|name| name.chars().any(char::is_control)) {
        "has a service with control characters".to_owned()
    } else {
        return Ok(());
    };
    Err(Refusal::invalid(field, problem))
}

fn check_classes(classes: &ClassRules) -> Result<(), Refusal> {
    const FIELD: &str = "policy.classes";
    check_at_most(FIELD, classes.len(), "classes", MAX_CLASSES)?;
    let removed = classes.removed().count();
    if removed > MAX_CLASSES {
        let problem = format!(
            "removes the rules of {removed} classes, at most {MAX_CLASSES} are allowed: clear the option, and set \
             it again"
        );
        return Err(Refusal::invalid(FIELD, problem));
    }
    for class in classes.removed() {
        check_class(FIELD, class)?;
    }
    for (class, rule) in classes {
        check_class(FIELD, class)?;
        if *rule == ClassRule::MaxAttempts(0) {
            let problem = format!("has max_attempts 0 for {class:?}, must be at least 1");
            return Err(Refusal::invalid(FIELD, problem));
        }
    }
    Ok(())
}

pub(super) fn check_class(field: &'static str, class: &str) -> Result<(), Refusal> {
    let problem = if class.is_empty() || class.len() > MAX_CLASS_BYTES {
        let bytes = class.len();
        format!("has a class of {bytes} bytes, 1 ..= {MAX_CLASS_BYTES} are allowed")
    } else if class.chars().any(char::is_control) {
        "has a class with control characters".to_owned()
    } else {
        return Ok(());
    };
    Err(Refusal::invalid(field, problem))
}
