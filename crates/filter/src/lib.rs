//! Filters of subscriptions: CEL expressions over the fields of `event`.
//!
//! A filter runs for every event of its subscriber, so an expensive one would slow down the node.
//! CEL expressions always terminate, but nested macros over long lists can take arbitrarily long.
//! So [`validate`] rejects expensive expressions before they run. Regular expressions are compiled
//! once, and their run time is linear in the pattern and the text. If a filter is too slow
//! nevertheless, its subscription ends with the error [`TooSlow`].

mod fields;
#[cfg(test)]
mod tests;
mod validate;

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use cel::common::value::CowVal;
use cel::context::VariableResolver;
use cel::extractors::This;
use cel::{Context, Env, ExecutionError, Program, Value};
use regex_lite::Regex;

use brama_core::event::Event;

use self::fields::Field;
use self::validate::Needs;

/// The longest filter in bytes.
pub const MAX_FILTER_BYTES: usize = 1024;
/// The longest text for `matches` in bytes. No text of an event is longer.
const MAX_MATCHED_BYTES: usize = 1024;
/// The longest run time for one event.
const MAX_RUN_TIME: Duration = Duration::from_millis(20);
/// A filter is too slow if it exceeds the run time this many times in a row. A single slow run can
/// be the fault of a busy machine.
const ATTEMPTS: usize = 3;

/// The standard functions and macros of CEL, without optional values.
static ENV: LazyLock<Arc<Env>> = LazyLock::new(|| Arc::new(Env::stdlib().with_optional_support(false)));

/// A valid filter with a limited run time.
pub struct Filter {
    program: Program,
    /// The functions.
    context: Context<'static, 'static>,
    /// Only these are built: all fields of an event cost far more than a usual expression.
    fields: Vec<Field>,
}

impl fmt::Debug for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Filter").field(&self.program).finish()
    }
}

struct EventVariable<'a>(fields::Value<'a>);

impl VariableResolver for EventVariable<'_> {
    fn resolve<'b>(&'b self, variable: &str) -> Option<CowVal<'b, 'b>> {
        (variable == "event").then(|| CowVal::Borrowed(&*self.0))
    }
}

/// The filter took too long for one event.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("took {took:?} for one event, at most {MAX_RUN_TIME:?} are allowed")]
pub struct TooSlow {
    /// The run time.
    pub took: Duration,
}

impl Filter {
    /// Compiles a filter.
    ///
    /// # Errors
    /// The problem, as the continuation of "filter ".
    pub fn compile(source: &str) -> Result<Self, String> {
        if source.len() > MAX_FILTER_BYTES {
            return Err(format!(
                "has {} bytes, at most {MAX_FILTER_BYTES} are allowed",
                source.len()
            ));
        }
        // Before the parser runs, because it is recursive.
        validate::nesting(source)?;
        let program = ENV
            .compile(source)
            .map_err(|error| format!("is no CEL expression: {error}"))?;
        let Needs { patterns, fields } = validate::expression(program.expression())?;
        let filter = Self {
            program,
            context: functions(patterns)?,
            fields,
        };
        // A filter with a type error would never match. So it runs once with a sample event.
        match filter.run(&fields::sample()) {
            Err(
                error @ (ExecutionError::NoSuchOverload(_)
                | ExecutionError::UndeclaredReference(_)
                | ExecutionError::InvalidArgumentCount { .. }
                | ExecutionError::MissingArgumentOrTarget
                | ExecutionError::UnexpectedType { .. }
                | ExecutionError::NotSupportedAsMethod { .. }
                | ExecutionError::UnsupportedTargetType { .. }
                | ExecutionError::ValuesNotComparable(..)
                | ExecutionError::UnsupportedBinaryOperator(..)),
            ) => Err(format!("cannot be evaluated: {error}")),
            Ok(Value::Bool(_)) | Err(_) => Ok(filter),
            Ok(other) => Err(format!(
                "must be true or false, but is of type {}",
                other.type_of()
            )),
        }
    }

    /// Whether an event passes the filter. An event for which the filter cannot be evaluated does
    /// not pass, for example if its metadata lack a key.
    pub fn passes(&self, event: &Event) -> Result<bool, TooSlow> {
        let mut shortest = Duration::MAX;
        for _ in 0..ATTEMPTS {
            let started = Instant::now();
            let value = self.run(event);
            let took = started.elapsed();
            if took <= MAX_RUN_TIME {
                return Ok(matches!(value, Ok(Value::Bool(true))));
            }
            shortest = shortest.min(took);
        }
        Err(TooSlow { took: shortest })
    }

    fn run(&self, event: &Event) -> Result<Value, ExecutionError> {
        let variable = EventVariable(fields::of(event, &self.fields));
        let functions: &Context<'_, '_> = &self.context;
        let mut context = functions.new_inner_scope();
        context.set_variable_resolver(&variable);
        self.program.execute(&context)
    }
}

/// The functions of CEL, and a `matches` with these patterns.
fn functions(patterns: HashMap<String, Regex>) -> Result<Context<'static, 'static>, String> {
    let matches = move |This(text): This<Arc<String>>, pattern: Arc<String>| match patterns.get(&*pattern) {
        Some(pattern) if text.len() <= MAX_MATCHED_BYTES => Ok(pattern.is_match(&text)),
        _ => Err(ExecutionError::function_error("matches", "the text is too long")),
    };
    let mut context = Context::with_env(ENV.clone());
    let added = context.add_function("matches", matches);
    added.map_err(|error| format!("cannot be evaluated: {error}"))?;
    Ok(context)
}
