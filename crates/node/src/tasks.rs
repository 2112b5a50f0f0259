//! The work that no request asks for. Each task runs for as long as the node does.
//!
//! The leader ends open periods ([`timers`]), proposes the decisions of its [`controller`], follows
//! `rollouts` and `departures`, keeps `room` for new circuits, and sends `webhooks`. Each node
//! makes its own `backups`.

pub(crate) mod backups;
pub mod controller;
pub(crate) mod departures;
pub(crate) mod eviction;
pub(crate) mod rollouts;
pub mod timers;
pub(crate) mod webhooks;
