//! The program `brama`, as its users run it.
//!
//! The files are one program: linking a program for each of them takes minutes.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod client_errors;
mod commands;
mod conditions;
mod consistency;
mod control;
#[cfg(target_os = "linux")]
mod descriptors;
mod division;
mod endpoints;
#[cfg(target_os = "linux")]
mod flood;
mod golden;
mod history_repair;
#[cfg(target_os = "linux")]
mod long_lists;
mod monitor;
mod names;
mod odd_names;
mod offline;
mod overview;
mod processes;
mod proxy;
mod released_data;
mod released_interfaces;
mod security;
mod support;
mod systemd;
mod unused;
