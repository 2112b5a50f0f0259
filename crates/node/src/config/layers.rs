//! Merges the layers of a configuration, and records the origin of each value.

use std::path::{Path, PathBuf};

use figment::value::{Dict, Map, Value};
use figment::{Figment, Metadata, Profile, Provider};
use serde::de::Error as _;

use brama_policy_file::misleading_character;
use brama_proto::convert::has_months;

use super::Config;
use super::error::ConfigError;
use super::keys::{self, Kind};
use super::raw::Raw;
use super::settings::{Setting, settings};
use super::validate::validate;
use super::webhooks::without_credentials;

/// The layers of a configuration. The caller passes the environment, so nothing here depends on the
/// process.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// The file, if there is one.
    pub file: Option<PathBuf>,
    /// Names and values of environment variables. Variables that are not settings are ignored.
    pub environment: Vec<(String, String)>,
    /// Flags; later ones override earlier ones.
    pub flags: Vec<Override>,
}

/// A setting from a flag.
#[derive(Clone, Debug)]
pub struct Override {
    /// The key as in the file, such as `node.id`.
    pub key: String,
    /// The value, in the format of an environment variable.
    pub value: String,
    /// The flag, for error messages, such as `--id`.
    pub flag: String,
}

/// A valid configuration, and the origin of its values.
#[derive(Debug)]
pub struct Loaded {
    /// The configuration.
    pub config: Config,
    /// All keys with their values and origins, in the order of the documentation.
    pub settings: Vec<Setting>,
}

impl Sources {
    /// The given file and flags, and the environment of this process.
    pub fn of_process(file: Option<PathBuf>, flags: Vec<Override>) -> Self {
        // Variables that are not Unicode cannot be settings.
        let text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
            Some((name.into_string().ok()?, value.to_string_lossy().into_owned()))
        };
        let environment = std::env::vars_os().filter_map(text).collect();
        Self {
            file,
            environment,
            flags,
        }
    }
}

/// Reads and merges all layers, and validates the result.
///
/// # Errors
/// The first [`ConfigError`], in the order file, environment, flags, merged configuration.
pub fn load(sources: &Sources) -> Result<Loaded, ConfigError> {
    let mut figment = Figment::new();
    if let Some(path) = &sources.file {
        figment = figment.merge(file_layer(path)?);
    }
    for layer in environment_layers(&sources.environment)? {
        figment = figment.merge(layer);
    }
    for flag in &sources.flags {
        figment = figment.merge(flag_layer(flag)?);
    }
    let origins = Origins { figment: &figment };
    // Each layer was parsed on its own before, so this is not expected to fail.
    let raw: Raw = figment.extract().map_err(|error| origins.blame(&error))?;
    refuse_likely_mistakes(&origins)?;
    let config = validate(raw, &origins)?;
    let settings = settings(&config, &origins);
    Ok(Loaded { config, settings })
}

pub(super) struct Origins<'a> {
    figment: &'a Figment,
}

impl Origins<'_> {
    /// The origin of a key's value, for display; `default` if no layer sets it.
    pub(super) fn of(&self, key: &str) -> String {
        self.figment
            .find_metadata(key)
            .map_or_else(|| "default".to_owned(), |metadata| metadata.name.to_string())
    }

    fn blame(&self, error: &figment::Error) -> ConfigError {
        let key = error.path.join(".");
        ConfigError::Invalid {
            origin: self.of(&key),
            key,
            problem: format!("is not allowed: {}", error.kind),
        }
    }
}

/// A layer, or a single key of one.
struct Layer {
    /// Returned by [`Origins::of`].
    origin: String,
    values: Dict,
}

impl Layer {
    /// A layer that sets one key.
    fn of(key: &str, value: Value, origin: String) -> Self {
        let values = figment::util::nest(key, value).into_dict().unwrap_or_default();
        Self { origin, values }
    }
}

impl Provider for Layer {
    fn metadata(&self) -> Metadata {
        Metadata::named(self.origin.clone())
    }

    fn data(&self) -> Result<Map<Profile, Dict>, figment::Error> {
        Ok(Profile::Default.collect(self.values.clone()))
    }
}

fn file_layer(path: &Path) -> Result<Layer, ConfigError> {
    let text = brama_text::read(path).map_err(|source| ConfigError::Read {
        path: path.to_owned(),
        source,
    })?;
    let in_file = |source| ConfigError::File {
        path: path.to_owned(),
        source: Box::new(source),
        advice: syntax_advice(&text),
    };
    // Parse strictly first, because only this error shows the line.
    toml::from_str::<Raw>(&text).map_err(|error| {
        let hidden = toml::from_str::<Raw>(&without_credentials(&text)).err();
        // If the stars have hidden the mistake, only its message is left.
        in_file(hidden.unwrap_or_else(|| {
            toml::de::Error::custom(format!("in the credentials of a URL: {}", error.message()))
        }))
    })?;
    let values = toml::from_str(&text).map_err(in_file)?;
    Ok(Layer {
        origin: format!("file {}", path.display()),
        values,
    })
}

/// Names the character that causes a syntax error, if the quoted line does not show it.
fn syntax_advice(text: &str) -> Option<String> {
    let at = text.parse::<toml::Table>().err()?.span()?.start;
    let line_start = text.get(..at)?.rfind('\n').map_or(0, |end| end + 1);
    misleading_character(text[line_start..].lines().next()?)
}

fn environment_layers(environment: &[(String, String)]) -> Result<Vec<Layer>, ConfigError> {
    let mut ours: Vec<_> = environment
        .iter()
        .filter(|(name, _)| !keys::OTHER_VARIABLES.contains(&name.as_str()))
        .filter(|(name, _)| {
            name.strip_prefix(keys::PREFIX)
                .is_some_and(keys::is_meant_as_setting)
        })
        .collect();
    // Sorted, so that the first error does not depend on the order of the environment.
    ours.sort();
    ours.into_iter()
        .map(|(name, text)| {
            let Some((key, kind)) = keys::of_variable(name) else {
                let suggestion = keys::similar(&name[keys::PREFIX.len()..]).map(keys::variable);
                return Err(ConfigError::UnknownVariable {
                    variable: name.clone(),
                    suggestion,
                });
            };
            layer_of(key, kind, text, format!("environment {name}"))
        })
        .collect()
}

fn flag_layer(flag: &Override) -> Result<Layer, ConfigError> {
    let origin = format!("flag {}", flag.flag);
    let Some((key, kind)) = keys::find(&flag.key) else {
        let suggestion = keys::similar(&flag.key).map(str::to_owned);
        return Err(ConfigError::UnknownKey {
            key: flag.key.clone(),
            origin,
            suggestion,
        });
    };
    layer_of(key, kind, &flag.value, origin)
}

/// A layer that sets one key. The value is validated here, where its origin is known.
fn layer_of(key: &'static str, kind: Kind, text: &str, origin: String) -> Result<Layer, ConfigError> {
    let invalid = |problem: String| ConfigError::Invalid {
        key: key.to_owned(),
        origin: origin.clone(),
        problem,
    };
    let value = parse(kind, text).map_err(|expected| invalid(format!("is {text:?}, not {expected}")))?;
    let layer = Layer::of(key, value, origin.clone());
    let alone = Figment::from(&layer).extract::<Raw>();
    alone.map_err(|error| invalid(format!("is not allowed: {}", error.kind)))?;
    Ok(layer)
}

/// A value that is valid, but probably a mistake.
fn likely_mistake(key: &str, text: &str) -> Option<&'static str> {
    if matches!(key, "node.data_dir" | "backup.dir") && text.starts_with('~') {
        return Some(
            "begins with `~`, which no shell has replaced: write the whole path. If a node has used this \
             setting, its files are in `./~` of its working directory",
        );
    }
    (has_months(text) && is_duration(key, text))
        .then_some("has the unit `M`, which is months: write `m` for minutes, or `month`")
}

/// Whether this value of a key is a duration: the key accepts it, but not a text that is no
/// duration.
fn is_duration(key: &str, text: &str) -> bool {
    let takes = |text: &str| {
        let layer = Layer::of(key, Value::from(text), String::new());
        Figment::from(&layer).extract::<Raw>().is_ok()
    };
    humantime::parse_duration(text).is_ok() && takes(text) && !takes("no duration")
}

fn refuse_likely_mistakes(origins: &Origins<'_>) -> Result<(), ConfigError> {
    let mistake = |key: &str| {
        let value = origins.figment.find_value(key).ok()?;
        Some(ConfigError::Invalid {
            problem: likely_mistake(key, value.as_str()?)?.to_owned(),
            key: key.to_owned(),
            origin: origins.of(key),
        })
    };
    let first = keys::KEYS.iter().find_map(|(key, _)| mistake(key));
    first.map_or(Ok(()), Err)
}

/// Parses a text. The error says what was expected.
fn parse(kind: Kind, text: &str) -> Result<Value, &'static str> {
    match kind {
        Kind::Text => Ok(Value::from(text)),
        Kind::Number => text
            .trim()
            .parse::<u64>()
            .map(Value::from)
            .map_err(|_| "a whole number"),
        Kind::Switch => text
            .trim()
            .parse::<bool>()
            .map(Value::from)
            .map_err(|_| "true or false"),
        Kind::List => Ok(Value::from(parts(text).map(Value::from).collect::<Vec<_>>())),
        Kind::Members => {
            let expected = "a list like 1=host:port,2=host:port,3=host:port";
            let member = |part: &str| {
                let (id, peer) = part.split_once('=').ok_or(expected)?;
                let id: u64 = id.trim().parse().map_err(|_| expected)?;
                let peer = Value::from(peer.trim());
                Ok(Value::from(Dict::from([
                    ("id".to_owned(), Value::from(id)),
                    ("peer".to_owned(), peer),
                ])))
            };
            parts(text)
                .map(member)
                .collect::<Result<Vec<_>, _>>()
                .map(Value::from)
        }
    }
}

fn parts(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|part| !part.is_empty())
}

#[cfg(test)]
mod tests {
    use super::super::keys::{KEYS, Kind};
    use super::*;

    #[test]
    fn months_in_durations_are_a_likely_mistake() {
        let suspicious = |text| {
            let suspicious = KEYS.iter().filter(|(key, _)| likely_mistake(key, text).is_some());
            suspicious.map(|(key, _)| *key).collect::<Vec<_>>()
        };
        let durations = suspicious("5M");
        assert!(durations.contains(&"raft.heartbeat_interval"), "{durations:?}");
        assert!(durations.contains(&"defaults.expiry"), "{durations:?}");
        for (key, kind) in KEYS.iter().filter(|(key, _)| durations.contains(key)) {
            assert_eq!(*kind, Kind::Text, "{key}");
        }
        for text in [
            "cluster.name",
            "node.data_dir",
            "log.level",
            "log.format",
            "node.id",
        ] {
            assert!(!durations.contains(&text), "{text}");
        }
        assert_eq!(suspicious("5m"), [""; 0]);
        assert_eq!(suspicious("~/data"), ["node.data_dir", "backup.dir"]);
    }
}
