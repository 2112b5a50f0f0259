//! What the rules of a policy count and remember.

pub(crate) mod classes;
pub(crate) mod jitter;
pub(crate) mod reporters;
pub(crate) mod rule_set;
pub(crate) mod rule_state;
pub(crate) mod window;
