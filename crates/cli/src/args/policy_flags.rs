//! The flags that set the options of a policy: one for each row in the table of options.

use std::ffi::OsStr;
use std::sync::LazyLock;

use brama_core::policy::Policy;
use brama_core::policy::spec::{Kind, OPTIONS, OptionSpec};
use brama_policy_file::{Source, Written};
use brama_proto::v1;
use clap::builder::{PossibleValue, TypedValueParser};
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};

use super::DURATION;

/// The name of each option, with hyphens.
static NAMES: LazyLock<Vec<String>> = LazyLock::new(|| {
    OPTIONS
        .iter()
        .map(|option| option.name.replace('_', "-"))
        .collect()
});

/// The options that the flags set. All others are inherited. The cluster checks the ranges.
#[derive(Clone, Debug, Default)]
pub(crate) struct PolicyArgs(Policy);

impl PolicyArgs {
    pub(crate) fn policy(self) -> v1::Policy {
        (&self.0).into()
    }
}

impl Args for PolicyArgs {
    fn augment_args(command: Command) -> Command {
        let flags = OPTIONS
            .iter()
            .zip(&*NAMES)
            .map(|(option, name)| flag(option, name));
        command.next_help_heading("Policy").args(flags)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for PolicyArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut args = Self::default();
        args.update_from_arg_matches(matches)?;
        Ok(args)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let given = OPTIONS
            .iter()
            .filter_map(|option| matches.get_many::<Policy>(option.name));
        for alone in given.flatten() {
            self.0 = self.0.overlaid(alone);
        }
        Ok(())
    }
}

fn flag(option: &'static OptionSpec, name: &'static str) -> Arg {
    let flag = Arg::new(option.name)
        .long(name)
        .help(option.help)
        .value_parser(Parser(option));
    match option.kind {
        Kind::Count { .. } | Kind::CountOrOff { .. } => flag.value_name("N"),
        Kind::Duration | Kind::DurationOrOff | Kind::Expiry => flag.value_name("TIME"),
        Kind::Rate | Kind::RateOrOff => flag.value_name("RATE"),
        Kind::Factor { .. } => flag.value_name("FACTOR"),
        Kind::Window => flag.value_name("WINDOW"),
        Kind::OpenOrClosed => flag.value_name("STATE"),
        Kind::Services => flag.value_name("SERVICES"),
        Kind::Switch => (flag.value_name("BOOL").num_args(0..=1))
            .require_equals(true)
            .default_missing_value("true"),
        // These two were released with shorter names.
        Kind::Strategy => flag.long("strategy").alias(name).value_name("STRATEGY"),
        Kind::Classes => (flag.long("class").alias(name).value_name("CLASS=N"))
            .value_delimiter(',')
            .action(ArgAction::Append),
    }
}

/// Reads the value of a flag as a policy with only its option.
#[derive(Clone)]
struct Parser(&'static OptionSpec);

impl TypedValueParser for Parser {
    type Value = Policy;

    fn parse_ref(&self, command: &Command, flag: Option<&Arg>, value: &OsStr) -> Result<Policy, clap::Error> {
        let option = self.0;
        let parse = move |text: &str| {
            let policy = Written::text(text).policy(option, Source::Flag);
            policy.map_err(|_| format!("expected {}", expected(option.kind)))
        };
        parse.parse_ref(command, flag, value)
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(words(self.0.kind)?.into_iter().map(PossibleValue::new)))
    }
}

/// The values of an option that has only two.
fn words(kind: Kind) -> Option<[&'static str; 2]> {
    match kind {
        Kind::Switch => Some(["true", "false"]),
        Kind::Strategy => Some(["fixed", "progressive"]),
        Kind::OpenOrClosed => Some(["open", "closed"]),
        _ => None,
    }
}

/// What a flag takes. The errors of the reader would advise the quotes of a file.
fn expected(kind: Kind) -> String {
    match kind {
        Kind::Count { .. } => "a whole number".to_owned(),
        Kind::CountOrOff { .. } => "a number, or off".to_owned(),
        Kind::Duration => DURATION.to_owned(),
        Kind::DurationOrOff => format!("{DURATION}, or off"),
        Kind::Expiry => format!("{DURATION}, or never"),
        Kind::Rate | Kind::RateOrOff => "a share such as 50% or 0.5, or off".to_owned(),
        Kind::Factor { .. } => "a number such as 1.5".to_owned(),
        Kind::Window => "a duration such as 10s or 5m, or a number of calls such as \"100 calls\"".to_owned(),
        Kind::Classes => {
            "CLASS=N, CLASS=off, CLASS=ignored or CLASS=none, such as timeout=3, or none".to_owned()
        }
        Kind::Services => "names of services such as reindex,export, or none".to_owned(),
        Kind::Switch | Kind::Strategy | Kind::OpenOrClosed => words(kind).unwrap_or_default().join(" or "),
    }
}
