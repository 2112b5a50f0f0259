//! What a circuit shows: its state, its mode, its shedding and ramp, and the condition that sums
//! them up.

pub mod condition;
pub mod division;
pub mod mode;
pub mod ramp;
pub mod shedding;
pub mod state;
