//! Writes an HTML page about a run: operations and faults over time, latencies and delays, the
//! results of all checks, and the command to repeat the run.
//!
//! The page is a single HTML file without scripts or external resources. Histories and logs can be
//! in the same folder ([`Folder`]).
//!
//! ```text
//!   Evidence, Findings, options  ->  Report  ->  page          the sections
//!                                                 figures      numbers and tables
//!                                                 timeline     operations over time, faults below
//!                                                 delays       of answers, events and openings
//!                                                   bins       values in each interval
//!                                                   chart      axes and marks, as SVG
//! ```

mod bins;
mod chart;
mod delays;
mod faults;
mod figures;
mod folder;
mod page;
#[cfg(test)]
mod tests;
mod timeline;

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context;

pub use faults::FaultBar;
pub(crate) use folder::began;
pub use folder::{Folder, Keeps};

use crate::check::Evidence;
pub use crate::findings::Drawing;
use crate::findings::Findings;
use crate::time::Micros;

/// The content of the page.
#[derive(Debug)]
pub struct Report<'a> {
    /// A short description of the run.
    pub title: String,
    /// When the run began, in RFC 3339 format.
    pub began: String,
    /// The seed of the run.
    pub seed: u64,
    /// The command that repeats the run.
    pub command: String,
    /// The name and the value of each option.
    pub options: Vec<(String, String)>,
    /// The recorded data of the run.
    pub evidence: &'a Evidence,
    /// By revision, when the last subscriber received the event. May be empty.
    pub last_arrivals: BTreeMap<u64, Micros>,
    /// The faults of the run.
    pub faults: Vec<FaultBar>,
    /// The results of all checks.
    pub findings: &'a Findings,
    /// Drawings of broken guarantees.
    pub drawings: Vec<Drawing>,
    /// The files in the folder of the page: description and relative path.
    pub files: Vec<(String, String)>,
}

/// Writes the page.
///
/// # Errors
/// If the file cannot be written.
pub fn write(path: &Path, report: &Report<'_>) -> anyhow::Result<()> {
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
    }
    let page = page::page(report).into_string();
    std::fs::write(path, page).with_context(|| format!("cannot write {}", path.display()))
}
