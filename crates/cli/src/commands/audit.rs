//! The command `audit`: who changed what.

use std::time::Instant;

use brama_proto::v1;
use clap::Args;

use crate::args::period::PeriodArgs;
use crate::connection::Connection;
use crate::exit::{CommandError, CommandResult, eprint_line};
use crate::output::format::event_time;
use crate::output::json::print_json_lines;
use crate::output::{event_line, print_lines};

const PAGE_EVENTS: u32 = 10_000;
const MAX_SINCE_MS: u64 = 366 * 24 * 3600 * 1000;

#[derive(Args, Debug)]
pub(crate) struct Audit {
    #[command(flatten)]
    period: PeriodArgs,
    /// Only changes of tokens, members, profiles, and the policy of all circuits
    #[arg(long)]
    cluster_only: bool,
    #[command(flatten)]
    connection: Connection,
}

pub(crate) async fn audit(args: Audit) -> CommandResult {
    let pages = read_pages(&args).await?;
    let mut gaps: Vec<_> = pages.iter().flat_map(|page| &page.gaps).collect();
    gaps.sort_by_key(|gap| gap.from.map(|from| from.seconds));
    // Each page names the gaps of the whole period.
    gaps.dedup_by(|a, b| a.from == b.from || a.to == b.to);
    for gap in gaps {
        let [from, to] = [&gap.from, &gap.to].map(|time| time.as_ref().map(event_time).unwrap_or_default());
        eprint_line(&format!(
            "warning: the history from {from} to {to} is incomplete: changes may be missing"
        ));
    }
    let mut events = pages.iter().rev().flat_map(|page| &page.events).peekable();
    if args.connection.json {
        return print_json_lines(events);
    }
    if events.peek().is_none() {
        eprint_line("no changes in this period");
    }
    print_lines(events.map(event_line::event))
}

/// All pages, the newest first.
async fn read_pages(args: &Audit) -> Result<Vec<v1::AuditResponse>, CommandError> {
    let (since_ms, length_ms) = args.period.to_ms()?;
    let began = Instant::now();
    let (mut pages, mut before_revision) = (Vec::new(), 0);
    loop {
        // Each page has the same start, as far as a request can reach back.
        let same_start = since_ms.saturating_add(began.elapsed().as_millis() as u64);
        let request = v1::AuditRequest {
            since_ms: same_start.min(MAX_SINCE_MS).max(since_ms),
            length_ms,
            max_events: PAGE_EVENTS,
            before_revision,
            cluster_only: args.cluster_only,
        };
        let page = args.connection.call(request).await?;
        before_revision = page.next_before_revision;
        pages.push(page);
        if before_revision == 0 {
            return Ok(pages);
        }
    }
}
