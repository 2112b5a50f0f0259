//! The sections of the page.

use maud::{DOCTYPE, Html, html};

use super::bins::Bins;
use super::{Report, delays, figures, timeline};

const STYLE: &str = include_str!("style.css");

pub(super) fn page(report: &Report<'_>) -> Html {
    let faults_end = report.faults.iter().map(|fault| fault.until).max().unwrap_or(0);
    let bins = Bins::of(report.evidence, faults_end);
    let (class, word, means) = figures::verdict(report.findings);
    let sections = [
        (
            "timeline",
            "Operations and faults",
            html! { (timeline::timeline(report, bins)) (timeline::table(report)) },
        ),
        ("latency", "Latency", delays::latency(report, bins)),
        ("lag", "Delay of events", delays::lag(report, bins)),
        (
            "lateness",
            "Openings that ended late",
            delays::lateness(report, bins),
        ),
        (
            "guarantees",
            "What was checked",
            figures::guarantees(report.findings),
        ),
        ("figures", "Figures", figures::figures(report)),
        ("again", "How to repeat the run", again(report)),
        ("files", "Files", files(report)),
    ];
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (word) ": " (report.title) ", seed " (report.seed) }
                style { (Html::from_already_escaped_const(STYLE)) }
            }
            body {
                header {
                    p class={ "verdict " (class) } { (word) }
                    h1 { (report.title) ", seed " (report.seed) }
                    p { (means) " Started " (report.began) "." }
                    (figures::cards(report, bins.seconds()))
                    nav aria-label="Sections" {
                        @for (id, title, _) in &sections { a href={ "#" (id) } { (title) } " " }
                    }
                }
                main {
                    (figures::problems(report.findings))
                    @for drawing in &report.drawings {
                        section class="drawing" { h2 { (drawing.title) } div class="chart" { (Html::from_already_escaped(drawing.fragment.clone())) } }
                    }
                    @for (id, title, content) in &sections {
                        section id=(id) { h2 { (title) } (content) }
                    }
                }
            }
        }
    }
}

fn again(report: &Report<'_>) -> Html {
    let options = report
        .options
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str()));
    html! {
        pre class="command" { code { (report.command) } }
        p class="note" {
            "Seed " (report.seed) " determines the operations and the faults, but not the scheduling of processes."
        }
        (figures::pairs(options))
    }
}

fn files(report: &Report<'_>) -> Html {
    html! {
        @if report.files.is_empty() {
            p class="none" { "Histories, events and logs of this run were not kept." }
        } @else {
            ul { @for (what, path) in &report.files { li { a href=(path) { (path) } ": " (what) } } }
        }
    }
}
