//! What the rules of a policy count and remember.

pub(crate) mod classes;
pub(crate) mod fleet;
pub(crate) mod jitter;
pub(crate) mod reporters;
pub(crate) mod rule_set;
pub(crate) mod rule_state;
pub(crate) mod shares;
pub(crate) mod suspended;
pub(crate) mod window;
