//! The section `[defaults]`: the initial policy of a cluster. Its keys are the table of options.

use std::fmt;
use std::ops::RangeInclusive;
use std::sync::LazyLock;

use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, Visitor};

use brama_core::command::Bootstrap;
use brama_core::limits::{MAX_EXPIRY_MS, MAX_INACTIVE_THRESHOLD_MS, MIN_CLEANUP_INTERVAL_MS, WINDOW_MS};
use brama_core::policy::spec::{Kind, OPTIONS, Value};
use brama_core::policy::{Expiry, Window};
use brama_core::{Command, Machine, Refusal};
use brama_policy_file::{GLOBAL_OPTIONS, Source, Written};

use super::DefaultsConfig;
use super::error::ConfigError;
use super::validate::Validator;

/// The keys of the section.
static NAMES: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let of_circuits = OPTIONS.iter().map(|option| option.name);
    of_circuits
        .chain(GLOBAL_OPTIONS.iter().map(|option| option.name))
        .collect()
});

/// The values of the section. Their ranges are not checked yet, because a later layer can replace
/// them.
#[derive(Debug, Default)]
pub(super) struct RawDefaults(DefaultsConfig);

impl<'de> Deserialize<'de> for RawDefaults {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for RawDefaults {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a table of options")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut entries: A) -> Result<Self, A::Error> {
        while let Some(Key(name)) = entries.next_key()? {
            entries.next_value_seed(Entry(name, &mut self.0))?;
        }
        Ok(self)
    }
}

/// One of [`NAMES`]. A key and an [`Entry`] fail while they are read, so their errors have a line.
struct Key(&'static str);

impl<'de> Deserialize<'de> for Key {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let key = String::deserialize(deserializer)?;
        let known = NAMES.iter().find(|name| **name == key);
        known
            .map(|name| Self(name))
            .ok_or_else(|| D::Error::unknown_field(&key, &NAMES))
    }
}

/// Reads the value of the option with this name into the defaults.
struct Entry<'a>(&'static str, &'a mut DefaultsConfig);

impl<'de> DeserializeSeed<'de> for Entry<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        let Self(name, defaults) = self;
        let invalid = |problem: String| D::Error::custom(format!("the value {problem}"));
        let value = toml::Value::deserialize(deserializer)?.to_string();
        let written = Written::toml(&value).ok_or_else(|| invalid(format!("is {value}")))?;
        if let Some(option) = OPTIONS.iter().find(|option| option.name == name) {
            let alone = written.policy(option, Source::Configuration).map_err(invalid)?;
            defaults.policy = defaults.policy.overlaid(&alone);
        } else if let Some(option) = GLOBAL_OPTIONS.iter().find(|option| option.name == name) {
            let ms = written.milliseconds(Source::Configuration).map_err(invalid)?;
            *(option.field)(&mut defaults.global) = Some(ms);
        }
        Ok(())
    }
}

impl Validator<'_> {
    pub(super) fn defaults(&self, raw: &RawDefaults) -> Result<DefaultsConfig, ConfigError> {
        self.check_durations(&raw.0)?;
        let DefaultsConfig { policy, global } = raw.0.clone();
        // Applies the validation of the state machine, which also validates the first command of a
        // cluster. Its field names differ: `policy.max_expiry_ms` is `defaults.max_expiry` here.
        let first = Bootstrap {
            defaults: policy.clone(),
            global_defaults: global,
            ..Bootstrap::default()
        };
        Machine::new()
            .precheck(&Command::Bootstrap(Box::new(first)))
            .map_err(|refusal| match refusal {
                Refusal::InvalidArgument { field, problem } => {
                    let option = field.rsplit('.').find(|part| *part != "ms").unwrap_or_default();
                    self.invalid(&format!("defaults.{}", option.trim_end_matches("_ms")), problem)
                }
                other => self.invalid("defaults", other.to_string()),
            })?;
        Ok(DefaultsConfig { policy, global })
    }

    /// Checks the durations first, because the state machine would name milliseconds.
    fn check_durations(&self, DefaultsConfig { policy, global }: &DefaultsConfig) -> Result<(), ConfigError> {
        let check = |name: &str, ms: Option<u64>, range: RangeInclusive<u64>, allowed: &str| match ms {
            Some(ms) if !range.contains(&ms) => Err(self.invalid(
                &format!("defaults.{name}"),
                format!("must be whole milliseconds, between {allowed}"),
            )),
            _ => Ok(()),
        };
        for option in OPTIONS {
            let (ms, range, allowed) = match option.value(policy) {
                Some(Value::Ms(ms)) if option.kind == Kind::DurationOrOff => {
                    (ms, 0..=MAX_EXPIRY_MS, "1ms and 30days, or \"off\"")
                }
                Some(Value::Ms(ms)) => (ms, 1..=MAX_EXPIRY_MS, "1ms and 30days"),
                Some(Value::Expiry(Expiry::Ms(ms))) => {
                    (ms, 1..=MAX_EXPIRY_MS, "1ms and 30days, or \"never\"")
                }
                Some(Value::Window(Window::Ms(ms))) => (ms, WINDOW_MS, "1s and 1h, or 2 to 100000 calls"),
                _ => continue,
            };
            check(option.name, Some(*ms), range, allowed)?;
        }
        for (name, ms) in [
            ("inactive_threshold", global.inactive_threshold_ms),
            (
                "configured_inactive_threshold",
                global.configured_inactive_threshold_ms,
            ),
        ] {
            check(name, ms, 1..=MAX_INACTIVE_THRESHOLD_MS, "1ms and 365days")?;
        }
        let range = MIN_CLEANUP_INTERVAL_MS..=MAX_EXPIRY_MS;
        check(
            "cleanup_interval",
            global.cleanup_interval_ms,
            range,
            "10ms and 30days",
        )
    }
}
