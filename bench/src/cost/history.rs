//! How fast the history of a busy cluster is recorded and read. The times are real ones, because
//! the database has its own threads.

use std::path::Path;
use std::time::Instant;

use anyhow::ensure;
use brama_core::command::ClusterId;
use brama_core::event::{Event, EventKind};
use brama_core::status::state::StateName;
use brama_core::{CircuitName, ClusterTime};
use brama_harness::process_stats;
use brama_history::{History, MINUTE_MS, Timeline, minute_of};

const CLUSTER: ClusterId = ClusterId(7);
/// 2026-12-17, 23:50.
const START: ClusterTime = ClusterTime::from_micros(1_797_551_400_000_000);

pub(super) fn measure(names: &[CircuitName], days: u64, data: &Path) -> anyhow::Result<()> {
    let folder = tempfile::tempdir_in(data)?;
    let history = History::open(folder.path(), CLUSTER)?;
    let (circuits, minutes) = (names.len() as u64, days * 24 * 60);
    let began = Instant::now();
    for minute in 0..minutes {
        let event = |(n, name): (u64, &CircuitName)| Event {
            revision: minute * circuits + n + 1,
            time: START.plus_ms(minute * MINUTE_MS + n * 50_000 / circuits),
            name: Some(name.clone()),
            kind: EventKind::Success,
            new_state: Some(StateName::Closed),
            count: 200 + n % 100,
            generation: 1,
            ..Event::default()
        };
        history.record(&(0..).zip(names).map(event).collect::<Vec<_>>())?;
    }
    let (events, end) = (minutes * circuits, START.plus_ms(minutes * MINUTE_MS));
    println!(
        "recorded {events} events in {:.2?}, {:?}",
        began.elapsed(),
        history.usage()
    );
    history.close();

    let began = Instant::now();
    let history = History::open(folder.path(), CLUSTER)?;
    println!("opened in {:.2?}", began.elapsed());
    // One circuit twice, then its neighbour, and then a distant one.
    for n in [7, 7, 8, names.len() - 1] {
        let name = &names[n % names.len()];
        let began = Instant::now();
        let stored = history.read(name, minute_of(START), minute_of(end))?;
        let found = Timeline::new(&stored, name, (START, end), events).minutes.len();
        let took = began.elapsed();
        ensure!(found > 0, "the history has no minute of {name}");
        println!("read {found} minutes of {name} in {took:.2?}; {}", memory());
    }
    let began = Instant::now();
    while history.check_next() {}
    println!("checked all days in {:.2?}; {}", began.elapsed(), memory());
    history.close();
    Ok(())
}

fn memory() -> String {
    let bytes: u64 = process_stats::resident_bytes(&[std::process::id()]).iter().sum();
    format!("{} MiB resident", bytes >> 20)
}
