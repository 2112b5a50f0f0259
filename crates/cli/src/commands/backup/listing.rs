//! `inspect` for a folder: its backups, and the data directories directly in it.

use std::path::{Path, PathBuf};

use brama_node::backup::{Backup, StoppedNode, backups_in, is_data_dir};
use serde_json::json;

use super::messages::{failed, progress_bar};
use super::summary::Summary;
use crate::exit::{CommandError, eprint_line, with_causes};
use crate::output::print_table;
use crate::unicode;

const HEADER: [&str; 7] = [
    "NAME",
    "CLUSTER",
    "TIME (UTC)",
    "REVISION",
    "CIRCUITS",
    "MAJORITY",
    "STATUS",
];

/// Verifies and lists the content, the newest state last. Returns false if there is none.
pub(super) fn print(folder: &Path, as_json: bool) -> Result<bool, CommandError> {
    let files = backups_in(folder).map_err(failed)?;
    let mut progress = progress_bar("verifying");
    let mut entries: Vec<(PathBuf, Summary)> = Vec::new();
    for (done, path) in files.iter().enumerate() {
        let read = Backup::read(path, &mut |share| {
            progress((done as f64 + share) / files.len() as f64)
        });
        let read = read.map(|backup| Summary::of_backup(path, &backup));
        entries.push((path.clone(), with_problem("backup", path, read)));
    }
    drop(progress);
    let inside = std::fs::read_dir(folder).into_iter().flatten().flatten();
    for path in inside.map(|entry| entry.path()).filter(|path| is_data_dir(path)) {
        let read = StoppedNode::read(&path).map(|node| Summary::of_node(&path, &node));
        let summary = with_problem("data_dir", &path, read);
        entries.push((path, summary));
    }
    entries.sort_by_cached_key(|(path, summary)| (summary.text("time"), path.clone()));
    if as_json {
        entries.iter().try_for_each(|(_, summary)| summary.print(true))?;
    } else if !entries.is_empty() {
        print_table(HEADER, entries.iter().map(|(path, summary)| row(path, summary)))?;
        let problems = entries.iter().map(|(_, summary)| summary.text("problem"));
        for problem in problems.filter(|problem| problem != "-") {
            eprint_line(&format!("warning: {problem}"));
        }
    }
    Ok(!entries.is_empty())
}

/// The summary with the field `problem`. `kind`: the field for the path.
fn with_problem(kind: &'static str, path: &Path, read: Result<Summary, impl std::error::Error>) -> Summary {
    let problem = read.as_ref().err().map(|error| with_causes(error));
    let mut summary = read.unwrap_or_else(|_| Summary::empty());
    summary.set(kind, json!(path.display().to_string()));
    summary.set("problem", json!(problem));
    summary
}

fn row(path: &Path, summary: &Summary) -> [String; 7] {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let slash = if path.is_dir() { "/" } else { "" };
    let majority = match summary.text("had_majority").as_str() {
        "true" => "yes",
        "false" => "no",
        _ => "-",
    };
    [
        format!("{}{slash}", unicode::escape_text(&name)),
        format!("{:.8}", summary.text("cluster_id")),
        summary.text("time"),
        summary.text("revision"),
        summary.text("circuits"),
        majority.to_owned(),
        if summary.text("problem") == "-" {
            "sound"
        } else {
            "unusable"
        }
        .to_owned(),
    ]
}
