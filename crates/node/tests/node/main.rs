//! Nodes as their clients see them.
//!
//! The files are one program: linking a program for each of them takes minutes.

mod audit;
mod clients;
mod common;
mod control;
mod deployments;
mod elixir_defects;
mod errors;
mod fleet;
mod http;
mod http_clients;
mod http_examples;
mod lifecycle;
mod membership;
mod operations;
mod policy_entries;
mod quorum_loss;
mod reports;
mod rules;
mod security;
mod sick_clients;
mod states;
mod subscriptions;
mod sync_warnings;
