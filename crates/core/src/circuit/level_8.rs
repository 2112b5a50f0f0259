//! The rules for fleets, and the adaptive policy, of feature level 8. **This module is frozen.**
//!
//! Old logs and clusters at that level must get the same results for ever, so change no rule and no
//! number here. From level 9 on, the controller makes these judgements: see
//! [`crate::controller::decision`].
//!
//! The code keeps the terms of its release. A *stop* is a suspension, and a *pick* is a sampled
//! call.

mod adaptive;
mod adaptive_rules;
mod callers;
mod closed;
mod doubts;
mod fleet;
mod half_open;
mod own_runs;
mod stops;

pub(crate) use self::fleet::Fleet;
pub(super) use self::stops::Stop;
