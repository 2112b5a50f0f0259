//! The numbers and tables of the page.

use std::collections::BTreeMap;

use maud::{Html, html};

use super::Report;
use super::bins::EndedOps;
use super::delays::refusals;
use crate::findings::{Findings, Verdict};

/// How many findings are shown for each guarantee; the rest is only counted.
const SHOWN: usize = 50;

/// The guarantees, as in docs/concepts/guarantees.md.
const GUARANTEES: [(&str, &str); 12] = [
    (
        "G1",
        "Nodes that applied the same log have equal states, and the same event at each revision",
    ),
    ("G2", "Writes and linearizable reads are linearizable"),
    ("G3", "An acknowledged batch is applied exactly once"),
    ("G4", "No opening ends early"),
    ("G5", "Openings end on time"),
    ("G6", "A circuit never has more probes at once than allowed"),
    ("G7", "Subscribers receive every event once, in order"),
    ("G8", "Acknowledged writes survive"),
    ("G9", "Every effect has a cause"),
    ("G10", "No input crashes a node or makes it grow without limit"),
    (
        "G11",
        "Clients continue to decide without the cluster, and recover",
    ),
    ("G12", "With a majority, writes continue"),
];

/// The verdict: CSS class, title, and explanation.
pub(super) fn verdict(findings: &Findings) -> (&'static str, &'static str, String) {
    let broken = findings.all_broken().map(|(_, what)| what.len()).sum::<usize>();
    let inconclusive = findings.all_inconclusive().len();
    match findings.verdict() {
        Verdict::Holds => ("holds", "All checks passed", "No check found a problem.".into()),
        Verdict::Broken => (
            "broken",
            "Broken",
            format!(
                "{broken} findings against {} guarantees.",
                findings.all_broken().count()
            ),
        ),
        Verdict::Unknown => (
            "inconclusive",
            "Unknown",
            format!("No guarantee is known to be broken, but {inconclusive} checks were inconclusive."),
        ),
    }
}

/// The most important numbers of the run.
pub(super) fn cards(report: &Report<'_>, lasted: f64) -> Html {
    let mut ended = EndedOps::default();
    for op in report.evidence.ops.iter() {
        ended.add(&op.outcome);
    }
    let unproven = report.faults.iter().filter(|fault| fault.proof.is_none()).count();
    let cards = [
        (ended.acknowledged.to_string(), "operations acknowledged"),
        (ended.refused.to_string(), "refused"),
        (ended.unknown.to_string(), "unknown"),
        (report.evidence.events.len().to_string(), "events"),
        (report.faults.len().to_string(), "faults"),
        (unproven.to_string(), "of them without visible effect"),
        (format!("{lasted:.0} s"), "duration"),
    ];
    html! {
        ul class="cards" { @for (number, what) in &cards { li { b { (number) } span { (what) } } } }
    }
}

/// All broken guarantees and inconclusive checks.
pub(super) fn problems(findings: &Findings) -> Html {
    html! {
        @for (guarantee, all) in findings.all_broken() {
            section class="problem broken" {
                h3 { "Broken: " (guarantee) @if let Some(title) = title(guarantee) { " – " (title) } }
                ul {
                    @for what in all.iter().take(SHOWN) { li { pre { (what) } } }
                    @if all.len() > SHOWN { li { "and " (all.len() - SHOWN) " more" } }
                }
            }
        }
        @if !findings.all_inconclusive().is_empty() {
            section class="problem inconclusive" {
                h3 { "Inconclusive" }
                ul { @for what in findings.all_inconclusive() { li { (what) } } }
            }
        }
    }
}

/// A table of the guarantees, with the checks, the amount of evidence and the result.
pub(super) fn guarantees(findings: &Findings) -> Html {
    let mut checked: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (guarantee, what) in findings.all_checked() {
        checked.entry(guarantee).or_default().push(what);
    }
    let broken: BTreeMap<_, _> = findings.all_broken().collect();
    let known = GUARANTEES.iter().map(|(guarantee, _)| *guarantee);
    let others = checked.keys().chain(broken.keys()).copied();
    let others: std::collections::BTreeSet<_> = others.filter(|other| title(other).is_none()).collect();
    html! {
        div class="wide" { table {
            thead { tr { th scope="col" { "guarantee" } th scope="col" { "what was checked" } th scope="col" { "result" } } }
            tbody { @for guarantee in known.chain(others) { tr {
                th scope="row" { (guarantee) @if let Some(title) = title(guarantee) { small { (title) } } }
                td { @if let Some(all) = checked.get(guarantee) { ul { @for what in all { li { (what) } } } } }
                td class="result" {
                    @if let Some(all) = broken.get(guarantee) { strong class="broken" { "✗ broken, " (all.len()) " findings" } }
                    @else if checked.contains_key(guarantee) { span class="holds" { "✓ holds" } }
                    @else { span class="none" { "– not checked here" } }
                }
            } } }
        } }
    }
}

/// The measurements of the run, and the reasons of refusals.
pub(super) fn figures(report: &Report<'_>) -> Html {
    let refusals = refusals(report.evidence);
    html! {
        (pairs(report.findings.all_figures().iter().map(|(name, value)| (name.as_str(), value.as_str()))))
        @if !refusals.is_empty() {
            h3 { "Why operations were refused" }
            div class="wide" { table {
                thead { tr { th scope="col" { "reason" } th scope="col" class="n" { "times" } } }
                tbody { @for (reason, times) in &refusals { tr { td { (reason) } td class="n" { (times) } } } }
            } }
        }
    }
}

/// A table of names and values.
pub(super) fn pairs<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Html {
    html! {
        div class="wide" { table { tbody {
            @for (name, value) in pairs { tr { th scope="row" { (name) } td { (value) } } }
        } } }
    }
}

fn title(guarantee: &str) -> Option<&'static str> {
    let found = GUARANTEES.iter().find(|(known, _)| *known == guarantee);
    found.map(|(_, title)| *title)
}
