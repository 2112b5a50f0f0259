//! Rejects filters that could run too long, by the syntax tree of the expression.
//!
//! Each node of the tree costs one. A node in the body of a macro costs one for each element that
//! the macro iterates over. So macros may only iterate over a known number of elements, which are
//! `event.metadata`, `event.classes` or a list literal, and macros cannot be nested. `matches` has
//! its own cost. The limit on the total cost also limits the run time.

use std::collections::HashMap;

use cel::common::ast::{
    CallExpr, ComprehensionExpr, EntryExpr, Expr, IdedExpr, LiteralValue, SelectExpr, operators,
};
use regex_lite::Regex;

use brama_core::limits::{MAX_CLASSES, MAX_METADATA_ENTRIES};

use crate::fields::{self, Field};

/// The highest total cost of a filter.
const MAX_COST: usize = 3000;
/// The number of nodes outside of macros, and in the body of one macro.
const MAX_NODES: usize = 300;
const MAX_MACRO_NODES: usize = 100;
/// The deepest nesting of brackets, conditions and negations.
const MAX_NESTING: usize = 24;
/// The cost of `matches`: a fixed part, and a part for each byte of the pattern.
const MATCHES_COST: usize = 50;
const PATTERN_BYTE_COST: usize = 16;
const MAX_PATTERN_BYTES: usize = 128;

/// The functions that filters may call, in addition to operators and macros.
const FUNCTIONS: [&str; 22] = [
    "size",
    "contains",
    "startsWith",
    "endsWith",
    "matches",
    "int",
    "uint",
    "double",
    "string",
    "bool",
    "timestamp",
    "duration",
    "getFullYear",
    "getMonth",
    "getDayOfYear",
    "getDayOfMonth",
    "getDate",
    "getDayOfWeek",
    "getHours",
    "getMinutes",
    "getSeconds",
    "getMilliseconds",
];
/// The functions and operators that return a boolean.
const PREDICATES: [&str; 15] = [
    "contains",
    "startsWith",
    "endsWith",
    "matches",
    "bool",
    operators::LOGICAL_AND,
    operators::LOGICAL_OR,
    operators::LOGICAL_NOT,
    operators::EQUALS,
    operators::NOT_EQUALS,
    operators::GREATER,
    operators::GREATER_EQUALS,
    operators::LESS,
    operators::LESS_EQUALS,
    operators::IN,
];

/// Checks the nesting of an expression. Runs before the parser, which is recursive.
///
/// # Errors
/// The problem, as the continuation of "filter ".
pub(crate) fn nesting(source: &str) -> Result<(), String> {
    let (mut depth, mut deepest, mut conditions, mut signs, mut most_signs) = (0_usize, 0, 0, 0_usize, 0);
    for c in source.chars() {
        match c {
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => depth = depth.saturating_sub(1),
            '?' => conditions += 1,
            _ => {}
        }
        signs = match c {
            '!' | '-' => signs + 1,
            c if c.is_whitespace() => signs,
            _ => 0,
        };
        deepest = deepest.max(depth);
        most_signs = most_signs.max(signs);
    }
    if deepest.max(conditions).max(most_signs) > MAX_NESTING {
        return Err(format!(
            "is nested too deeply, at most {MAX_NESTING} levels are allowed"
        ));
    }
    Ok(())
}

/// What a valid expression needs to run.
pub(crate) struct Needs {
    /// The compiled patterns of its `matches` calls, by their text.
    pub(crate) patterns: HashMap<String, Regex>,
    /// The fields of `event` on which its result can depend.
    pub(crate) fields: Vec<Field>,
}

/// Validates an expression.
///
/// # Errors
/// The problem, as the continuation of "filter ".
pub(crate) fn expression(expression: &IdedExpr) -> Result<Needs, String> {
    let mut validator = Validator::default();
    validator.visit(expression)?;
    if !is_predicate(&expression.expr) {
        return Err("must be true or false, such as a comparison".to_owned());
    }
    // Without the name of a field, as in `size(event)` or `event[key]`, it can read each one.
    let reads_all = validator.uses_of_event > validator.named_fields.len();
    let is_read = |(name, _): &Field| reads_all || validator.named_fields.contains(name);
    Ok(Needs {
        fields: fields::ALL.into_iter().filter(is_read).collect(),
        patterns: validator.patterns,
    })
}

/// Whether an expression can only return a boolean.
fn is_predicate(expression: &Expr) -> bool {
    match expression {
        Expr::Literal(literal) => matches!(literal, LiteralValue::Boolean(_)),
        Expr::Select(select) => select.test || (is_event(&select.operand) && select.field == fields::BOOLEAN),
        Expr::Call(call) if call.func_name == operators::CONDITIONAL => {
            call.args.iter().skip(1).all(|arg| is_predicate(&arg.expr))
        }
        Expr::Call(call) => PREDICATES.contains(&&*call.func_name),
        Expr::Comprehension(comprehension) => match &comprehension.result.expr {
            Expr::Ident(_) => is_predicate(&comprehension.accu_init.expr),
            result => is_predicate(result),
        },
        _ => false,
    }
}

#[derive(Default)]
struct Validator {
    /// The nodes outside of macros so far, or those in the body of the current macro.
    nodes: usize,
    cost: usize,
    /// The variables of the current macro.
    variables: Vec<String>,
    in_macro: bool,
    patterns: HashMap<String, Regex>,
    /// The field of each `event.name` and `event['name']`.
    named_fields: Vec<&'static str>,
    /// How often `event` occurs, with or without a field.
    uses_of_event: usize,
}

impl Validator {
    fn visit(&mut self, expression: &IdedExpr) -> Result<(), String> {
        self.nodes += 1;
        let most = if self.in_macro { MAX_MACRO_NODES } else { MAX_NODES };
        if self.nodes > most {
            return Err(format!("would run too long: it has more than {most} parts"));
        }
        match &expression.expr {
            Expr::Unspecified | Expr::Literal(_) => Ok(()),
            Expr::Ident(name) if name == "event" => {
                self.uses_of_event += 1;
                Ok(())
            }
            Expr::Ident(name) if self.variables.contains(name) => Ok(()),
            Expr::Ident(name) => Err(format!("names `{name}`, but there is only `event`")),
            Expr::Select(select) => self.select(select),
            Expr::List(list) => list.elements.iter().try_for_each(|element| self.visit(element)),
            Expr::Map(map) => map.entries.iter().try_for_each(|entry| match &entry.expr {
                EntryExpr::MapEntry(entry) => {
                    self.visit(&entry.key)?;
                    self.visit(&entry.value)
                }
                EntryExpr::StructField(field) => self.visit(&field.value),
            }),
            Expr::Struct(_) => Err("must not construct messages".to_owned()),
            Expr::Call(call) => self.call(call),
            Expr::Comprehension(comprehension) => self.comprehension(comprehension),
        }?;
        if self.in_macro { Ok(()) } else { self.charge(1) }
    }

    fn charge(&mut self, cost: usize) -> Result<(), String> {
        self.cost += cost;
        if self.cost > MAX_COST {
            return Err(
                "would run too long: make it smaller, or let macros iterate over fewer elements".to_owned(),
            );
        }
        Ok(())
    }

    fn select(&mut self, select: &SelectExpr) -> Result<(), String> {
        if is_event(&select.operand) {
            self.named_fields.push(check_field(&select.field)?);
        } else if let Expr::Select(outer) = &select.operand.expr
            && is_event(&outer.operand)
        {
            check_inner_field(&outer.field, &select.field)?;
        }
        self.visit(&select.operand)
    }

    fn call(&mut self, call: &CallExpr) -> Result<(), String> {
        let is_operator = !call.func_name.starts_with(|c: char| c.is_ascii_alphabetic());
        if !is_operator && !FUNCTIONS.contains(&&*call.func_name) {
            return Err(format!(
                "calls `{}`, which is not available in filters",
                call.func_name
            ));
        }
        match (&*call.func_name, call.args.as_slice()) {
            ("matches", args) => self.pattern(args.last())?,
            (operators::EQUALS | operators::NOT_EQUALS, args) => check_compared(args)?,
            (operators::IN, [element, _]) => check_compared(std::slice::from_ref(element))?,
            (operators::INDEX, [map, key]) if is_event(map) => {
                if let Some(field) = literal(key) {
                    self.named_fields.push(check_field(field)?);
                }
            }
            _ => {}
        }
        let target = call.target.as_deref();
        target.map_or(Ok(()), |target| self.visit(target))?;
        call.args.iter().try_for_each(|arg| self.visit(arg))
    }

    fn pattern(&mut self, pattern: Option<&IdedExpr>) -> Result<(), String> {
        if self.in_macro {
            return Err("would run too long: it has `matches` within a macro".to_owned());
        }
        // A literal pattern is compiled once. Counted repetition is rejected because it makes a
        // short pattern expensive.
        let text = pattern
            .and_then(literal)
            .filter(|pattern| pattern.len() <= MAX_PATTERN_BYTES && !pattern.contains('{'))
            .ok_or_else(|| {
                format!(
                    "would run too long: `matches` takes a pattern that is written out, of at most {MAX_PATTERN_BYTES} bytes, \
                     without counted repetition"
                )
            })?;
        self.charge(MATCHES_COST + PATTERN_BYTE_COST * text.len())?;
        let compiled =
            Regex::new(text).map_err(|error| format!("has an invalid pattern {text:?}: {error}"))?;
        self.patterns.insert(text.to_owned(), compiled);
        Ok(())
    }

    fn comprehension(&mut self, comprehension: &ComprehensionExpr) -> Result<(), String> {
        if self.in_macro {
            return Err("would run too long: it has a macro within a macro".to_owned());
        }
        let length = length(&comprehension.iter_range.expr)
            .ok_or("would run too long: a macro may only iterate over event.metadata, event.classes or a list literal")?;
        self.visit(&comprehension.iter_range)?;
        let names = [Some(&comprehension.iter_var), comprehension.iter_var2.as_ref()];
        let names = names.into_iter().flatten().chain([&comprehension.accu_var]);
        self.variables = names.cloned().collect();
        if self.variables.iter().any(|name| name == "event") {
            return Err("must not redefine `event`".to_owned());
        }
        let outside = std::mem::take(&mut self.nodes);
        self.in_macro = true;
        for part in [
            &comprehension.accu_init,
            &comprehension.loop_cond,
            &comprehension.loop_step,
            &comprehension.result,
        ] {
            self.visit(part)?;
        }
        self.in_macro = false;
        let body = std::mem::replace(&mut self.nodes, outside);
        self.variables.clear();
        self.charge(body * length)
    }
}

fn is_event(expression: &IdedExpr) -> bool {
    matches!(&expression.expr, Expr::Ident(name) if name == "event")
}

fn literal(expression: &IdedExpr) -> Option<&str> {
    match &expression.expr {
        Expr::Literal(LiteralValue::String(text)) => Some(text.inner()),
        _ => None,
    }
}

fn check_field(name: &str) -> Result<&'static str, String> {
    let names = fields::ALL.map(|(name, _)| name);
    let found = names.into_iter().find(|known| *known == name);
    found.ok_or_else(|| format!("names `event.{name}`, but an event has only {}", names.join(", ")))
}

/// Checks that no message is compared, except with null: `event.rule == "failure_rate"` would never
/// be true.
fn check_compared(args: &[IdedExpr]) -> Result<(), String> {
    let is_null = |arg: &IdedExpr| matches!(&arg.expr, Expr::Literal(LiteralValue::Null));
    if args.iter().any(is_null) {
        return Ok(());
    }
    for arg in args {
        if let Expr::Select(select) = &arg.expr
            && !select.test
            && is_event(&select.operand)
            && let Some(names) = fields::names_within(&select.field)
        {
            let (field, all) = (&select.field, names.join(", "));
            return Err(format!("compares `event.{field}`, which has the fields {all}"));
        }
    }
    Ok(())
}

fn check_inner_field(outer: &str, name: &str) -> Result<(), String> {
    match fields::names_within(outer) {
        Some(names) if !names.contains(&name) => {
            let all = names.join(", ");
            Err(format!(
                "names `event.{outer}.{name}`, but event.{outer} has only {all}"
            ))
        }
        _ => Ok(()),
    }
}

/// The number of elements that a macro iterates over; `None` if it is unknown before the filter
/// runs.
fn length(range: &Expr) -> Option<usize> {
    match range {
        Expr::List(list) => Some(list.elements.len()),
        Expr::Select(select) if is_event(&select.operand) => match select.field.as_str() {
            // The metadata of the circuit and of the report.
            "metadata" => Some(2 * MAX_METADATA_ENTRIES),
            "classes" => Some(MAX_CLASSES),
            _ => None,
        },
        _ => None,
    }
}
