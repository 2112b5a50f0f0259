//! The interface of the controller (`brama-controller`). The machine gives it an [`observation`] of
//! each report, and applies each [`decision`] that the leader proposes.

pub mod decision;
pub mod memory;
pub mod observation;
