//! The client commands, and what they share. A module imports only those before it.

// Turns responses into text and JSON.
mod output;

// The arguments that several commands share.
mod args;

// Sends requests, and explains their errors.
mod connection;

// Asks the cluster for the names of circuits and hosts.
mod lookup;

mod commands;

pub(crate) use self::commands::{ClientCommand, run};
