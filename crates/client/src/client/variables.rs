//! Reads the `BRAMA_*` variables that all clients know.

use std::ffi::OsString;

use crate::client::builder::ClientBuilder;
use crate::outcome::failure::Reasons;
use crate::transport::tls::{CredentialSources, TokenSource};
use crate::types::error::Error;

#[derive(Clone, Copy)]
pub(crate) struct Variables<'a>(pub(crate) &'a dyn Fn(&str) -> Option<OsString>);

impl Variables<'_> {
    pub(crate) const OF_PROCESS: Variables<'static> = Variables(&|name| std::env::var_os(name));

    /// An empty variable counts as not set.
    fn get(self, name: &str) -> Option<OsString> {
        (self.0)(name).filter(|value| !value.is_empty())
    }

    fn text(self, name: &str) -> Option<String> {
        self.get(name).map(|value| value.to_string_lossy().into_owned())
    }

    /// Sets `setting` unless the program has set it.
    fn parse<T>(
        self,
        setting: &mut Option<T>,
        (name, expected): (&str, &str),
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<(), Error> {
        if let Some(text) = self.text(name).filter(|_| setting.is_none()) {
            let value = parse(text.trim());
            *setting =
                Some(value.ok_or_else(|| invalid(name, &format!("must be {expected}, not `{text}`")))?);
        }
        Ok(())
    }

    /// Adds the settings that the program has left out.
    ///
    /// The credentials belong to `BRAMA_ENDPOINTS`: they are not sent to endpoints of the program.
    pub(crate) fn complete(self, settings: &mut ClientBuilder) -> Result<(), Error> {
        let flag = |setting, name| self.parse(setting, (name, "true or false"), boolean);
        flag(&mut settings.standalone, "BRAMA_STANDALONE")?;
        flag(&mut settings.warn_unseen, "BRAMA_WARN_UNSEEN")?;
        flag(&mut settings.stream, "BRAMA_STREAM")?;
        let variable = ("BRAMA_REASONS", "text or type");
        self.parse(&mut settings.reasons, variable, |text| match text {
            "text" => Some(Reasons::Text),
            "type" => Some(Reasons::Type),
            _ => None,
        })?;
        let variable = ("BRAMA_TIMEOUT", "a time such as 5s or 500ms");
        self.parse(&mut settings.timeout, variable, |text| {
            humantime::parse_duration(text)
                .ok()
                .filter(|time| !time.is_zero())
        })?;
        if settings.actor.is_none() {
            settings.actor = self.text("BRAMA_SERVICE").map(Into::into);
        }
        if settings.endpoints.is_empty() && !settings.is_standalone() {
            let list = self.text("BRAMA_ENDPOINTS").unwrap_or_default();
            let endpoints = list.split(',').map(str::trim).filter(|text| !text.is_empty());
            settings.endpoints = endpoints.map(str::to_owned).collect();
            settings.credentials.token = settings.credentials.token.take().or_else(|| self.token());
            let has_https = settings.endpoints.iter().any(|text| text.starts_with("https://"));
            self.complete_tls(&mut settings.credentials, has_https)?;
        }
        Ok(())
    }

    pub(crate) fn token(self) -> Option<TokenSource> {
        let file = self
            .get("BRAMA_TOKEN_FILE")
            .map(|path| TokenSource::File(path.into()));
        file.or_else(|| Some(TokenSource::Text(self.text("BRAMA_TOKEN")?.into())))
    }

    pub(crate) fn ca(self) -> Option<OsString> {
        self.get("BRAMA_CA")
    }

    pub(crate) fn certificate(self) -> (Option<OsString>, Option<OsString>) {
        (self.get("BRAMA_CERT"), self.get("BRAMA_KEY"))
    }

    #[cfg(feature = "tls")]
    fn complete_tls(self, credentials: &mut CredentialSources, has_https: bool) -> Result<(), Error> {
        if credentials.files.ca.as_os_str().is_empty() && !credentials.system_roots {
            match self.ca() {
                Some(path) => credentials.files.ca = path.into(),
                None => credentials.system_roots = has_https,
            }
        }
        if credentials.files.certificate.is_none() {
            credentials.files.certificate = match self.certificate() {
                (Some(certificate), Some(key)) => Some((certificate.into(), key.into())),
                (None, None) => None,
                _ => return Err(invalid("BRAMA_CERT", "and BRAMA_KEY must be set together")),
            };
        }
        Ok(())
    }

    #[cfg(not(feature = "tls"))]
    fn complete_tls(self, _: &mut CredentialSources, _has_https: bool) -> Result<(), Error> {
        let name = match (self.ca(), self.certificate()) {
            (None, (None, _)) => return Ok(()),
            (None, _) => "BRAMA_CERT",
            _ => "BRAMA_CA",
        };
        Err(invalid(name, "needs the feature `tls` of brama-client"))
    }
}

fn boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "1" | "true" => Some(true),
        "0" | "false" => Some(false),
        _ => None,
    }
}

fn invalid(name: &str, problem: &str) -> Error {
    Error::invalid(name, format!("{name} {problem}"))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn completed(mut settings: ClientBuilder, variables: &[(&str, &str)]) -> Result<ClientBuilder, Error> {
        let find = |name: &str| Some(variables.iter().find(|(it, _)| *it == name)?.1.into());
        Variables(&find).complete(&mut settings).map(|()| settings)
    }

    #[test]
    fn a_setting_of_the_program_wins_over_its_variable() {
        let variables = [
            ("BRAMA_ENDPOINTS", "a:1, b:2,"),
            ("BRAMA_TOKEN_FILE", "/token"),
            ("BRAMA_TOKEN", "secret"),
            ("BRAMA_SERVICE", "shop"),
            ("BRAMA_TIMEOUT", "1s 500ms"),
            ("BRAMA_REASONS", "type"),
            ("BRAMA_STREAM", "false"),
            ("BRAMA_STANDALONE", ""),
        ];
        let all = completed(ClientBuilder::new(), &variables).unwrap();
        assert_eq!(all.endpoints, ["a:1", "b:2"]);
        assert!(matches!(all.credentials.token, Some(TokenSource::File(_))));
        assert_eq!(
            (
                all.actor.as_deref(),
                all.timeout,
                all.reasons,
                all.stream,
                all.standalone
            ),
            (
                Some("shop"),
                Some(Duration::from_millis(1500)),
                Some(Reasons::Type),
                Some(false),
                None
            )
        );
        let own = completed(ClientBuilder::new().token("own").stream(true), &variables).unwrap();
        assert!(matches!(own.credentials.token, Some(TokenSource::Text(_))));
        assert_eq!(own.stream, Some(true));
        let elsewhere = completed(ClientBuilder::new().endpoints(["c:3"]), &variables).unwrap();
        assert!(elsewhere.endpoints == ["c:3"] && elsewhere.credentials.token.is_none());
    }

    #[test]
    fn an_invalid_variable_is_named() {
        for name in [
            "BRAMA_TIMEOUT",
            "BRAMA_REASONS",
            "BRAMA_STREAM",
            "BRAMA_STANDALONE",
            "BRAMA_CERT",
        ] {
            let error = completed(ClientBuilder::new(), &[(name, "typ")]).unwrap_err();
            assert!(error.to_string().starts_with(name), "{error}");
        }
    }
}
