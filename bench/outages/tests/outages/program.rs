//! The program, as a person runs it.

use std::process::{Command, Output, Stdio};

fn ordinary(output: impl Into<Stdio>) -> Output {
    Command::new(env!("CARGO_BIN_EXE_brama-outages"))
        .args(["ordinary", "--scenarios", "small-nested", "--seeds", "1"])
        .stdout(output)
        .output()
        .unwrap()
}

#[test]
fn ordinary_prints_a_row_for_a_scenario() {
    let output = ordinary(Stdio::piped());
    let table = String::from_utf8(output.stdout).unwrap();
    let row = table.lines().find(|line| line.starts_with("| small-nested"));
    assert_eq!(row.map(|row| row.matches(" / ").count()), Some(3), "{table}");
}

#[test]
fn a_closed_pipe_ends_the_program_without_a_message() {
    let (_, writer) = std::io::pipe().unwrap();
    let output = ordinary(writer);
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    assert_eq!(output.status.code(), Some(141));
}
