//! Reads the file of `brama proxy --config`. Its keys are the names of the flags.

mod own_headers;

use std::marker::PhantomData;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, io};

use brama_client::CircuitName;
use http::HeaderName;
use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer};
use toml::Spanned;

use crate::message::origin::Origin;
use crate::settings::{Config, Fallback, RouteSettings, Settings, StartError, check_prefix, check_timeout};
use crate::upstream::tls::{SystemRoots, Tls};

/// Why a file does not give a [`Config`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FileError {
    /// It cannot be read, or is no text.
    #[error("cannot read {}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The error of the system, or the line that is no text.
        source: io::Error,
    },
    /// It has a mistake.
    #[error("{}, line {line}: {problem}", path.display())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// Counted from 1.
        line: usize,
        /// What is wrong.
        problem: String,
    },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    admin_listen: Option<Spanned<Text<SocketAddr>>>,
    drain_timeout: Option<Text<Duration>>,
    #[serde(default, deserialize_with = "tables")]
    dependency: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table [[dependency]]")]
struct Entry {
    name: Spanned<String>,
    scope: Option<Spanned<String>>,
    listen: Spanned<Text<SocketAddr>>,
    upstream: Spanned<Text<Origin>>,
    timeout: Spanned<Text<Duration>>,
    stream_timeout: Option<Spanned<Text<Duration>>>,
    idle_timeout: Option<Spanned<Text<Duration>>>,
    max_calls: Option<NonZeroU32>,
    max_connections: Option<NonZeroU32>,
    upstream_ca: Option<Spanned<PathBuf>>,
    client_cert: Option<Spanned<PathBuf>>,
    client_key: Option<Spanned<PathBuf>>,
    #[serde(default)]
    direct: bool,
    #[serde(default)]
    keep_redirects: bool,
    #[serde(default)]
    allow_remote: bool,
    #[serde(default)]
    allow_web_pages: bool,
    #[serde(default)]
    allow_host: Vec<Spanned<String>>,
    headers: Option<Spanned<toml::Value>>,
    fallback: Option<Spanned<String>>,
    #[serde(default)]
    fallback_headers: Vec<Text<HeaderName>>,
    #[serde(default)]
    fallback_query: bool,
    #[serde(default, deserialize_with = "tables")]
    route: Vec<RouteEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table [[dependency.route]]")]
struct RouteEntry {
    prefix: Spanned<String>,
    name: Spanned<String>,
    timeout: Option<Spanned<Text<Duration>>>,
    stream_timeout: Option<Spanned<Text<Duration>>>,
}

/// The bytes of the file that are wrong, and why.
struct Mistake(Range<usize>, String);

fn at<T>(value: &Spanned<T>, problem: impl ToString) -> Mistake {
    Mistake(value.span(), problem.to_string())
}

impl Config {
    /// Reads a file in TOML, and checks the files that it names. Their paths start at its folder.
    /// It blocks.
    ///
    /// # Errors
    /// [`FileError`] with the first mistake.
    pub fn read(path: &Path) -> Result<Self, FileError> {
        let text = brama_text::read(path).map_err(|source| FileError::Read {
            path: path.to_owned(),
            source,
        })?;
        parse(&text, path.parent().unwrap_or(path)).map_err(|Mistake(place, problem)| FileError::Invalid {
            path: path.to_owned(),
            line: text
                .bytes()
                .take(place.start)
                .filter(|byte| *byte == b'\n')
                .count()
                + 1,
            problem,
        })
    }
}

fn parse(text: &str, folder: &Path) -> Result<Config, Mistake> {
    let file: File = toml::from_str(text).map_err(|error| {
        Mistake(
            error.span().unwrap_or_default(),
            error.message().replace('\n', ": "),
        )
    })?;
    if file.dependency.is_empty() {
        return Err(Mistake(
            0..0,
            "the file needs at least one table [[dependency]]".to_owned(),
        ));
    }
    let (mut dependencies, mut roots) = (Vec::<Settings>::new(), SystemRoots::default());
    let check_free = |listen: &Spanned<Text<SocketAddr>>, others: &[Settings]| {
        let address = listen.get_ref().0;
        match others
            .iter()
            .find(|other| other.listen == address && address.port() != 0)
        {
            Some(other) => Err(at(
                listen,
                format!("{} listens on {address} already", other.circuit),
            )),
            None => Ok(()),
        }
    };
    for entry in &file.dependency {
        let settings = entry.settings(folder, &file.dependency)?;
        let checked = settings.check().and_then(|()| Tls::load(&settings, &mut roots));
        checked.map_err(|error| entry.locate(&error, folder))?;
        check_free(&entry.listen, &dependencies)?;
        if dependencies.iter().any(|other| other.circuit == settings.circuit) {
            return Err(at(
                &entry.name,
                format!("another dependency has the name {}", settings.circuit),
            ));
        }
        dependencies.push(settings);
    }
    for (entry, settings) in file.dependency.iter().zip(&dependencies) {
        (settings.check_fallback(&dependencies)).map_err(|error| entry.locate(&error, folder))?;
    }
    if let Some(listen) = &file.admin_listen {
        check_free(listen, &dependencies)?;
    }
    Ok(Config {
        dependencies,
        admin_listen: file.admin_listen.map(|listen| listen.into_inner().0),
        drain_timeout: file.drain_timeout.map_or(Config::DRAIN_TIMEOUT, |time| time.0),
    })
}

impl Entry {
    fn settings(&self, folder: &Path, all: &[Self]) -> Result<Settings, Mistake> {
        let path = |path: &Spanned<PathBuf>| folder.join(path.get_ref());
        let (listen, upstream) = (self.listen.get_ref().0, self.upstream.get_ref().0.clone());
        let usual = Settings::new(
            self.circuit(&self.name)?,
            listen,
            upstream,
            timeout(&self.timeout)?,
        );
        Ok(Settings {
            allows_remote: self.allow_remote,
            allows_web_pages: self.allow_web_pages,
            allowed_hosts: (self
                .allow_host
                .iter()
                .map(|host| host.get_ref().to_ascii_lowercase()))
            .collect(),
            upstream_ca: self.upstream_ca.as_ref().map(path),
            client_certificate: match (&self.client_cert, &self.client_key) {
                (Some(certificate), key) => {
                    Some((path(certificate), path(key.as_ref().unwrap_or(certificate))))
                }
                (None, Some(key)) => return Err(at(key, "client_key needs client_cert")),
                (None, None) => None,
            },
            is_direct: self.direct,
            rewrites_redirects: !self.keep_redirects,
            idle_timeout: self
                .idle_timeout
                .as_ref()
                .map_or(Ok(usual.idle_timeout), timeout)?,
            max_connections: self
                .max_connections
                .map_or(usual.max_connections, |most| most.get() as usize),
            max_calls: self.max_calls.map(|most| most.get() as usize),
            stream_timeout: self.stream_timeout.as_ref().map(timeout).transpose()?,
            routes: self.routes()?,
            headers: match &self.headers {
                Some(table) => {
                    own_headers::read(table.get_ref(), folder).map_err(|error| at(table, error))?
                }
                None => Vec::new(),
            },
            fallback: self.fallback(all)?,
            ..usual
        })
    }

    /// The name is sought in its own scope, unless only one dependency has it.
    fn fallback(&self, all: &[Self]) -> Result<Option<Fallback>, Mistake> {
        let Some(name) = &self.fallback else {
            return match self.fallback_query || !self.fallback_headers.is_empty() {
                true => Err(at(
                    &self.name,
                    "fallback_headers and fallback_query need fallback",
                )),
                false => Ok(None),
            };
        };
        let named: Vec<_> = all.iter().filter(|other| other.name == *name).collect();
        Ok(Some(Fallback {
            dependency: if let [only] = named[..] { only } else { self }.circuit(name)?,
            allowed_headers: self.fallback_headers.iter().map(|it| it.0.clone()).collect(),
            allows_query: self.fallback_query,
        }))
    }

    fn routes(&self) -> Result<Vec<RouteSettings>, Mistake> {
        let mut routes = Vec::<RouteSettings>::new();
        for route in &self.route {
            let prefix = route.prefix.get_ref();
            check_prefix(prefix).map_err(|error| at(&route.prefix, error))?;
            if (routes.iter()).any(|other| other.prefix.trim_end_matches('/') == prefix.trim_end_matches('/'))
            {
                return Err(at(
                    &route.prefix,
                    format!("another route has the prefix {prefix}"),
                ));
            }
            let stream_timeout = route.stream_timeout.as_ref().or(self.stream_timeout.as_ref());
            routes.push(RouteSettings {
                prefix: prefix.clone(),
                circuit: self.circuit(&route.name)?,
                timeout: timeout(route.timeout.as_ref().unwrap_or(&self.timeout))?,
                stream_timeout: stream_timeout.map(timeout).transpose()?,
            });
        }
        Ok(routes)
    }

    fn circuit(&self, name: &Spanned<String>) -> Result<CircuitName, Mistake> {
        let plain = CircuitName::new(None, name.get_ref()).map_err(|error| at(name, error))?;
        self.scope.as_ref().map_or(Ok(plain), |scope| {
            CircuitName::new(Some(scope.get_ref()), name.get_ref()).map_err(|error| at(scope, error))
        })
    }

    /// Finds the value that has caused an error.
    fn locate(&self, error: &StartError, folder: &Path) -> Mistake {
        let place = match error {
            StartError::NotLoopback(_) => {
                return at(
                    &self.listen,
                    format!("{error}; add allow_remote = true if only trusted callers reach it"),
                );
            }
            StartError::CaWithoutTls => self.upstream_ca.as_ref().map(Spanned::span),
            StartError::CertificateWithoutTls => self.client_cert.as_ref().map(Spanned::span),
            StartError::UnknownFallback(_) | StartError::FallbackCycle(_) => {
                self.fallback.as_ref().map(Spanned::span)
            }
            StartError::AllowedHost(host) => {
                let mut hosts = self.allow_host.iter();
                hosts
                    .find(|own| own.get_ref().eq_ignore_ascii_case(host))
                    .map(Spanned::span)
            }
            StartError::File(error) => {
                let mut paths = [&self.upstream_ca, &self.client_cert, &self.client_key]
                    .into_iter()
                    .flatten();
                paths
                    .find(|path| folder.join(path.get_ref()) == error.path())
                    .map(Spanned::span)
            }
            _ => None,
        };
        Mistake(place.unwrap_or(self.upstream.span()), error.to_string())
    }
}

fn timeout(value: &Spanned<Text<Duration>>) -> Result<Duration, Mistake> {
    let time = value.get_ref().0;
    check_timeout(time)
        .map(|()| time)
        .map_err(|error| at(value, error))
}

/// A value that the file has as a string, in the spelling of its flag.
struct Text<T>(T);

trait FromText: Sized {
    const EXPECTED: &str;

    fn from_text(text: &str) -> Result<Self, String>;
}

impl FromText for Duration {
    const EXPECTED: &str = "a time with its unit, such as \"9s\" or \"500ms\"";

    fn from_text(text: &str) -> Result<Self, String> {
        humantime::parse_duration(text).map_err(|_| format!("{text:?} is not {}", Self::EXPECTED))
    }
}

impl FromText for SocketAddr {
    const EXPECTED: &str = "an IP address with a port, such as \"127.0.0.1:8401\"";

    fn from_text(text: &str) -> Result<Self, String> {
        text.parse()
            .map_err(|_| format!("{text:?} is not {}", Self::EXPECTED))
    }
}

impl FromText for HeaderName {
    const EXPECTED: &str = "the name of a header, without a value or a wildcard";

    /// The message leaves out the text, which can have a key.
    fn from_text(text: &str) -> Result<Self, String> {
        let name = text.parse().ok().filter(|_| !text.contains('*'));
        name.ok_or_else(|| format!("expected {}", Self::EXPECTED))
    }
}

impl FromText for Origin {
    const EXPECTED: &str = "a URL such as \"https://api.bank.example\"";

    /// The message leaves out the text, which can have a password.
    fn from_text(text: &str) -> Result<Self, String> {
        text.parse::<Self>().map_err(|error| error.to_string())
    }
}

impl<'de, T: FromText> Deserialize<'de> for Text<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Parser<T>(PhantomData<T>);

        impl<T: FromText> Visitor<'_> for Parser<T> {
            type Value = T;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(T::EXPECTED)
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<T, E> {
                T::from_text(text).map_err(E::custom)
            }
        }

        deserializer.deserialize_str(Parser(PhantomData)).map(Self)
    }
}

/// A list, whose error for a table in single brackets says what to write.
fn tables<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    struct Tables<T>(PhantomData<T>);

    impl<'de, T: Deserialize<'de>> Visitor<'de> for Tables<T> {
        type Value = Vec<T>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("tables in double brackets: [[dependency]] or [[dependency.route]]")
        }

        fn visit_seq<A: de::SeqAccess<'de>>(self, tables: A) -> Result<Vec<T>, A::Error> {
            Vec::deserialize(de::value::SeqAccessDeserializer::new(tables))
        }
    }

    deserializer.deserialize_seq(Tables(PhantomData))
}
