//! The command line of the demo.
//!
//! `scripts/demo` builds this test too. With a test among the targets, cargo gives dependencies the
//! same features as `scripts/test` does, so neither script compiles them again.

use std::process::{Command, Output};

fn demo(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_brama-demo"))
        .args(args)
        .output()
        .expect("the demo runs")
}

#[test]
fn a_missing_binary_exits_with_2_and_is_named() {
    let output = demo(&["--brama", "not/built/brama"]);
    let message = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{message}");
    assert!(message.contains("not/built/brama does not exist"), "{message}");
}

#[test]
fn help_names_the_flags() {
    let help = demo(&["--help"]);
    let text = String::from_utf8_lossy(&help.stdout);
    assert!(help.status.success(), "{text}");
    for flag in [
        "--brama",
        "--config",
        "--scenario",
        "open-circuit",
        "--replicas",
        "--brief",
        "--time-limit",
    ] {
        assert!(text.contains(flag), "{text}");
    }
}
