//! Nodes as their clients see them.
//!
//! The files are one program: linking a program for each of them takes minutes.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod audit;
mod clients;
mod common;
mod conditions;
mod control;
mod deployments;
mod elixir_defects;
mod errors;
mod fleet;
mod full_node;
mod full_table;
mod http;
mod http_clients;
mod http_examples;
mod largest_state;
mod lifecycle;
mod membership;
mod operations;
mod policy_entries;
mod quorum_loss;
mod reports;
mod rules;
mod security;
mod sick_clients;
mod slow_links;
mod states;
mod subscriptions;
mod sync_warnings;
mod task_failure;
