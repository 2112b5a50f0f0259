//! Converts the value of an option by its type, so a new row in the table of options needs no code
//! here.

use std::collections::BTreeMap;

use brama_core::circuit::StateName;
use brama_core::policy::{ClassRule, ClassRules, Expiry, ExpiryStrategy, Policy, Services, Window, built_in};
use brama_core::{Name, Refusal};

use crate::v1;

/// A value in a [`v1::Policy`], which a caller has set.
pub(super) trait SetValue: Sized {
    type Message;

    /// Rejects a value that this version does not know.
    fn from_message(message: Self::Message) -> Result<Self, Refusal>;
    fn to_message(&self) -> Self::Message;
}

/// A value in a [`v1::EffectivePolicy`], which a node has sent.
pub(super) trait EffectiveValue {
    type Message;

    /// A value that only a newer version knows becomes the built-in one.
    fn from_message(message: Self::Message) -> Self;
    fn to_message(&self) -> Self::Message;
}

/// Each row has a type, its type in a message, and the conversions from and to that.
macro_rules! conversions {
    ($trait:ident -> $result:ty { $($type:ty, $message:ty, $from:expr, $to:expr;)* }) => {
        $(impl $trait for $type {
            type Message = $message;

            fn from_message(message: $message) -> $result {
                let convert: fn($message) -> $result = $from;
                convert(message)
            }

            fn to_message(&self) -> $message {
                let convert: fn(&Self) -> $message = $to;
                convert(self)
            }
        })*
    };
}

conversions! {
    SetValue -> Result<Self, Refusal> {
        u32, u32, Ok, Clone::clone;
        u64, u64, Ok, Clone::clone;
        f64, f64, Ok, Clone::clone;
        bool, bool, Ok, Clone::clone;
        Expiry, v1::Expiry, |message| checked_expiry(message, "policy.expiry"), |expiry| (*expiry).into();
        ExpiryStrategy, i32, expiry_strategy, |strategy| v1::ExpiryStrategy::from(*strategy).into();
        Window, v1::Window, window, |window| (*window).into();
        ClassRules, v1::ClassRules, class_rules, layer_rules_message;
        StateName, i32, timeout_state, |state| v1::State::from(*state).into();
        Services, v1::Services, |message| Ok(services(message)), services_message;
    }
}

conversions! {
    EffectiveValue -> Self {
        u32, u32, Into::into, Clone::clone;
        u64, u64, Into::into, Clone::clone;
        f64, f64, Into::into, Clone::clone;
        bool, bool, Into::into, Clone::clone;
        Option<u64>, Option<u64>, Into::into, Clone::clone;
        Expiry, Option<v1::Expiry>,
            |message| expiry(message, "policy.expiry").ok().flatten().unwrap_or(built_in::EXPIRY),
            |expiry| Some((*expiry).into());
        ExpiryStrategy, i32,
            |number| expiry_strategy(number).unwrap_or(built_in::EXPIRY_STRATEGY),
            SetValue::to_message;
        Window, Option<v1::Window>,
            |message| message.and_then(|sent| window(sent).ok()).unwrap_or(built_in::WINDOW),
            |window| Some((*window).into());
        ClassRules, BTreeMap<String, v1::ClassRule>, known_class_rules, class_rules_message;
        StateName, i32,
            |number| timeout_state(number).unwrap_or(built_in::HALF_OPEN_TIMEOUT_TO),
            SetValue::to_message;
        Services, Option<v1::Services>,
            |message| message.map(services).unwrap_or_default(),
            |services| (!services.is_empty()).then(|| services_message(services));
    }
}

/// Converts and checks an expiry. `field` is its path.
pub fn expiry(message: Option<v1::Expiry>, field: &'static str) -> Result<Option<Expiry>, Refusal> {
    message.map(|message| checked_expiry(message, field)).transpose()
}

fn checked_expiry(message: v1::Expiry, field: &'static str) -> Result<Expiry, Refusal> {
    let expiry = match message.kind {
        Some(v1::expiry::Kind::Ms(ms)) => Expiry::Ms(ms),
        Some(v1::expiry::Kind::Never(true)) => Expiry::Never,
        Some(v1::expiry::Kind::Never(false)) => {
            return Err(Refusal::invalid(field, "`never` must be true, or left out"));
        }
        None => return Err(Refusal::invalid(field, "is empty: it must have `ms` or `never`")),
    };
    expiry.validate(field)?;
    Ok(expiry)
}

fn expiry_strategy(number: i32) -> Result<ExpiryStrategy, Refusal> {
    match v1::ExpiryStrategy::try_from(number) {
        Ok(v1::ExpiryStrategy::Fixed) => Ok(ExpiryStrategy::Fixed),
        Ok(v1::ExpiryStrategy::Progressive) => Ok(ExpiryStrategy::Progressive),
        Ok(v1::ExpiryStrategy::Unspecified) | Err(_) => {
            let problem = format!("is {number}, which is not a known strategy");
            Err(Refusal::invalid("policy.expiry_strategy", problem))
        }
    }
}

fn window(message: v1::Window) -> Result<Window, Refusal> {
    match message.kind {
        Some(v1::window::Kind::Ms(ms)) => Ok(Window::Ms(ms)),
        Some(v1::window::Kind::Calls(calls)) => Ok(Window::Calls(calls)),
        None => Err(Refusal::invalid(
            "policy.window",
            "is empty: it must have `ms` or `calls`",
        )),
    }
}

fn class_rules(message: v1::ClassRules) -> Result<ClassRules, Refusal> {
    let rules = message.rules.into_iter().map(|(class, rule)| {
        let rule = class_rule(rule).ok_or_else(|| {
            let problem =
                format!("has no rule for {class:?}: it must have `max_attempts`, or `ignored` = true");
            Refusal::invalid("policy.classes", problem)
        })?;
        Ok((Name::new(class), rule))
    });
    let rules: ClassRules = rules.collect::<Result<_, Refusal>>()?;
    if let Some(class) = message
        .remove
        .iter()
        .find(|class| rules.contains_key(class.as_str()))
    {
        let problem = format!("has {class:?} in `rules` and in `remove`");
        return Err(Refusal::invalid("policy.classes", problem));
    }
    let rules = (message.remove.iter()).fold(rules, |rules, class| rules.without(class));
    if !message.replace {
        return Ok(rules);
    }
    // `replacing` forgets the removed classes, so no later check sees their names.
    let policy = Policy {
        classes: Some(rules.clone()),
        ..Policy::default()
    };
    policy.validate().map(|()| rules.replacing())
}

fn layer_rules_message(rules: &ClassRules) -> v1::ClassRules {
    v1::ClassRules {
        rules: class_rules_message(rules),
        remove: rules.removed().map(Name::to_string).collect(),
        replace: rules.replaces() && !rules.is_empty(),
    }
}

fn class_rule(message: v1::ClassRule) -> Option<ClassRule> {
    match message.kind? {
        v1::class_rule::Kind::MaxAttempts(max) => Some(ClassRule::MaxAttempts(max)),
        v1::class_rule::Kind::Ignored(true) => Some(ClassRule::Ignored),
        v1::class_rule::Kind::Ignored(false) => None,
    }
}

fn services(message: v1::Services) -> Services {
    message.names.into_iter().map(Name::new).collect()
}

fn services_message(services: &Services) -> v1::Services {
    v1::Services {
        names: services.iter().map(Name::to_string).collect(),
    }
}

fn timeout_state(number: i32) -> Result<StateName, Refusal> {
    match v1::State::try_from(number) {
        Ok(v1::State::Open) => Ok(StateName::Open),
        Ok(v1::State::Closed) => Ok(StateName::Closed),
        Ok(v1::State::HalfOpen | v1::State::Unspecified) | Err(_) => {
            let problem = format!("is {number}, must be STATE_OPEN or STATE_CLOSED");
            Err(Refusal::invalid("policy.half_open_timeout_to", problem))
        }
    }
}

impl From<Expiry> for v1::Expiry {
    fn from(expiry: Expiry) -> Self {
        let kind = match expiry {
            Expiry::Ms(ms) => v1::expiry::Kind::Ms(ms),
            Expiry::Never => v1::expiry::Kind::Never(true),
        };
        Self { kind: Some(kind) }
    }
}

same_variants! { ExpiryStrategy => v1::ExpiryStrategy { Fixed, Progressive } }

impl From<Window> for v1::Window {
    fn from(window: Window) -> Self {
        let kind = match window {
            Window::Ms(ms) => v1::window::Kind::Ms(ms),
            Window::Calls(calls) => v1::window::Kind::Calls(calls),
        };
        Self { kind: Some(kind) }
    }
}

impl From<ClassRule> for v1::ClassRule {
    fn from(rule: ClassRule) -> Self {
        let kind = match rule {
            ClassRule::MaxAttempts(max) => Some(v1::class_rule::Kind::MaxAttempts(max)),
            ClassRule::Ignored => Some(v1::class_rule::Kind::Ignored(true)),
            // Rules that this protocol does not have yet.
            _ => None,
        };
        Self { kind }
    }
}

fn class_rules_message(rules: &ClassRules) -> BTreeMap<String, v1::ClassRule> {
    let rules = rules.iter();
    rules
        .map(|(class, rule)| (class.to_string(), (*rule).into()))
        .collect()
}

fn known_class_rules(rules: BTreeMap<String, v1::ClassRule>) -> ClassRules {
    let rules = rules.into_iter();
    rules
        .filter_map(|(class, rule)| Some((Name::new(class), class_rule(rule)?)))
        .collect()
}
