//! Parses the arguments of commands in scripts.

use std::error::Error;
use std::str::FromStr;
use std::sync::Arc;

use brama_core::circuit::StateName;
use brama_core::command::{Caller, PermitId};
use brama_core::policy::{
    ClassRule, ClassRules, Expiry, ExpiryStrategy, GlobalOptions, Policy, PolicyOption, Window,
};
use brama_core::report::meaning::{Facts, Group};
use brama_core::report::{OfflineCalls, ReportDetails, Sample, Streams};
use brama_core::{FeatureLevel, Metadata, Name, Summary};
use goldenscript::ArgumentConsumer;

use crate::support::outcomes;

pub(crate) type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The arguments of a command. Each can be taken once.
pub(crate) struct Arguments<'a>(pub(crate) ArgumentConsumer<'a>);

impl<'a> Arguments<'a> {
    /// The next argument without a key.
    pub(crate) fn next(&mut self) -> Option<&'a str> {
        self.0.next_pos()
    }

    pub(crate) fn required(&mut self, what: &str) -> Result<&'a str> {
        self.next().ok_or_else(|| format!("{what} is missing").into())
    }

    pub(crate) fn text(&mut self, key: &str) -> Option<&'a str> {
        self.0.take_key(key)
    }

    pub(crate) fn number<T: FromStr<Err: Error + 'static>>(&mut self, key: &str) -> Result<Option<T>> {
        Ok(self.text(key).map(str::parse).transpose()?)
    }

    pub(crate) fn duration(&mut self, key: &str) -> Result<Option<u64>> {
        self.text(key).map(duration).transpose()
    }

    pub(crate) fn expiry(&mut self, key: &str) -> Result<Option<Expiry>> {
        self.text(key)
            .map(|text| match text {
                "never" => Ok(Expiry::Never),
                text => Ok(Expiry::Ms(duration(text)?)),
            })
            .transpose()
    }

    pub(crate) fn permit(&mut self) -> Result<Option<PermitId>> {
        Ok(self.number("permit")?.map(PermitId))
    }

    pub(crate) fn reason(&mut self) -> Option<Arc<str>> {
        self.text("reason").map(Arc::from)
    }

    /// `metadata="key:value, key:value"`.
    pub(crate) fn metadata(&mut self) -> Result<Metadata> {
        let entries = self.pairs("metadata")?;
        Ok(entries.into_iter().flatten().collect())
    }

    /// `key="name:value, name:value"`.
    fn pairs(&mut self, key: &str) -> Result<Option<Vec<(&'a str, &'a str)>>> {
        let Some(text) = self.text(key) else {
            return Ok(None);
        };
        let entries = list(text).map(|entry| {
            let pair = entry.split_once(':');
            pair.ok_or_else(|| format!("{key} is name:value").into())
        });
        Ok(Some(entries.collect::<Result<_>>()?))
    }

    /// `classes="timeout:3, 404:ignored, 500:off, 410:none"`. `replace=true`: they are the only
    /// rules.
    fn class_rules(&mut self) -> Result<Option<ClassRules>> {
        let Some(pairs) = self.pairs("classes")? else {
            return Ok(None);
        };
        let mut rules = ClassRules::new();
        for (class, rule) in pairs {
            match rule {
                "none" => rules = rules.without(class),
                "ignored" => _ = rules.insert(class.into(), ClassRule::Ignored),
                max => _ = rules.insert(class.into(), ClassRule::MaxAttempts(count_or_off(max)?)),
            }
        }
        Ok(Some(match self.number("replace")? {
            Some(true) => rules.replacing(),
            _ => rules,
        }))
    }

    /// What a report says beyond its outcomes: `classes="timeout:2" retry_after=30s sample=10/2/0`
    /// (calls, failures, slow calls), and `picked=SF` or `picked=""` for its sampled calls.
    /// `status=402 code=card_error` are the facts of its first class.
    pub(crate) fn details(&mut self) -> Result<Option<Box<ReportDetails>>> {
        let classes = self.pairs("classes")?.unwrap_or_default();
        let classes = classes
            .into_iter()
            .map(|(class, n)| Ok((Name::from(class), n.parse()?)));
        let classes: Vec<(Name, u64)> = classes.collect::<Result<_>>()?;
        let facts = Facts {
            status: self.number("status")?.unwrap_or(0),
            codes: self.text("code").map(str::to_owned).into_iter().collect(),
            retry_after_ms: self.duration("stated")?,
            ..Facts::default()
        };
        let with_facts = classes.first().filter(|_| facts != Facts::default()).into_iter();
        let facts = with_facts
            .map(|(class, failures)| Group {
                class: Some(class.clone()),
                failures: *failures,
                shared: facts.clone(),
            })
            .collect();
        let offline = OfflineCalls {
            probe_age_ms: self.duration("probe_age")?,
            failure_age_ms: self.duration("failure_age")?,
            successes: self.number("offline_successes")?.unwrap_or(0),
        };
        let mut details = ReportDetails {
            unanswered: None,
            streams: Streams {
                first_items: self.number("first_items")?.unwrap_or(0),
                completed: self.number("completed")?.unwrap_or(0),
                broken: self.number("broken")?.unwrap_or(0),
            },
            classes,
            retry_after_ms: self.duration("retry_after")?,
            sample: self.text("sample").map(sample).transpose()?,
            order: Default::default(),
            results: None,
            consecutive: self.text("picked").map(|text| Summary::of_all(outcomes(text))),
            shares_events: false,
            calls_per_pick: 0,
            load: None,
            facts,
            offline: (offline != OfflineCalls::default()).then(|| Box::new(offline)),
            findings: Vec::new(),
            times: Default::default(),
            client_errors: Default::default(),
        };
        details.judge_facts();
        Ok((details != ReportDetails::default()).then(|| Box::new(details)))
    }

    /// `actor=alice origin=laptop`. `token=deploy`: an actor that a node has verified.
    pub(crate) fn caller(&mut self) -> Caller {
        let token = self.text("token");
        Caller {
            actor: token.or(self.text("actor")).map(Arc::from),
            origin: self.text("origin").map(Arc::from),
            verified: token.is_some(),
        }
    }

    pub(crate) fn policy(&mut self) -> Result<Policy> {
        let expiry_strategy = match self.text("expiry_strategy") {
            None => None,
            Some("fixed") => Some(ExpiryStrategy::Fixed),
            Some("progressive") => Some(ExpiryStrategy::Progressive),
            Some(other) => return Err(format!("unknown strategy {other}").into()),
        };
        let window = match self.text("window") {
            None => None,
            Some(text) => Some(match text.strip_suffix("calls") {
                Some(calls) => Window::Calls(calls.parse()?),
                None => Window::Ms(duration(text)?),
            }),
        };
        Ok(Policy {
            max_attempts: self.text("max_attempts").map(count_or_off).transpose()?,
            expiry: self.expiry("expiry")?,
            expiry_strategy,
            initial_expiry_ms: self.duration("initial_expiry")?,
            max_expiry_ms: self.duration("max_expiry")?,
            backoff_factor: self.number("backoff_factor")?,
            half_open_max_probes: self.number("half_open_max_probes")?,
            half_open_successes: self.number("half_open_successes")?,
            probe_timeout_ms: self.duration("probe_timeout")?,
            window,
            minimum_calls: self.number("minimum_calls")?,
            failure_rate_threshold: self.number("failure_rate_threshold")?,
            failure_count_threshold: self.number("failure_count_threshold")?,
            slow_call_duration_ms: self.duration("slow_call_duration")?,
            slow_call_rate_threshold: self.number("slow_call_rate_threshold")?,
            slow_as_failure: self.number("slow_as_failure")?,
            min_reporters: self.number("min_reporters")?,
            classes: self.class_rules()?,
            half_open_failures: self.number("half_open_failures")?,
            half_open_timeout_ms: self.duration("half_open_timeout")?,
            half_open_timeout_to: self.text("half_open_timeout_to").map(state).transpose()?,
            ramp_duration_ms: self.duration("ramp_duration")?,
            ramp_min: self.number("ramp_min")?,
            expiry_jitter: self.number("expiry_jitter")?,
            honor_retry_after: self.number("honor_retry_after")?,
            adaptive: self.number("adaptive")?,
            window_per_client: self.number("window_per_client")?,
            background_services: (self.text("background_services"))
                .map(|names| list(names).map(Name::new).collect()),
        })
    }

    pub(crate) fn global(&mut self) -> Result<GlobalOptions> {
        Ok(GlobalOptions {
            inactive_threshold_ms: self.duration("inactive_threshold")?,
            cleanup_interval_ms: self.duration("cleanup_interval")?,
            configured_inactive_threshold_ms: self.duration("configured_inactive_threshold")?,
        })
    }

    /// `feature_level=2`. The default is the first level.
    pub(crate) fn feature_level(&mut self) -> Result<FeatureLevel> {
        let number = self.number("feature_level")?;
        Ok(number.map_or(FeatureLevel::NEWEST, FeatureLevel::from_number))
    }

    /// `clear="max_attempts, window"`.
    pub(crate) fn clear(&mut self) -> Result<Vec<PolicyOption>> {
        let mut options = Vec::new();
        for name in list(self.text("clear").unwrap_or_default()) {
            options.push(PolicyOption::parse(name).ok_or_else(|| format!("unknown option {name}"))?);
        }
        Ok(options)
    }

    /// Fails if there are other arguments.
    pub(crate) fn end(&self) -> Result<()> {
        self.0.reject_next()
    }
}

fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

/// `off` is the largest number.
fn count_or_off(text: &str) -> Result<u32> {
    Ok(if text == "off" { u32::MAX } else { text.parse()? })
}

fn sample(text: &str) -> Result<Sample> {
    let numbers = text
        .split('/')
        .map(str::parse)
        .collect::<std::result::Result<Vec<_>, _>>()?;
    match numbers[..] {
        [calls, failures, slow] => Ok(Sample {
            calls,
            failures,
            slow,
        }),
        _ => Err("sample is calls/failures/slow".into()),
    }
}

pub(crate) fn state(name: &str) -> Result<StateName> {
    let states = [StateName::Closed, StateName::Open, StateName::HalfOpen];
    let found = states.into_iter().find(|state| state.name() == name);
    found.ok_or_else(|| format!("unknown state {name}").into())
}

/// Parses `0s`, `10s`, `500ms`, `5m`, `24h`, `30d`. Returns milliseconds.
pub(crate) fn duration(text: &str) -> Result<u64> {
    let digits = text.trim_end_matches(|c: char| !c.is_ascii_digit());
    let unit = match &text[digits.len()..] {
        "ms" => 1,
        "s" => 1000,
        "m" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        other => return Err(format!("unknown unit of time {other:?}").into()),
    };
    Ok(digits.parse::<u64>()? * unit)
}
