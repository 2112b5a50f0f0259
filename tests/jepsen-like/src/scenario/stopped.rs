//! Tests G11: all nodes are paused (SIGSTOP) while clients make calls. Decisions continue without
//! long waits, memory does not grow, and the totals are correct after SIGCONT.

use brama_client::Mode;

use crate::toolkit::*;

/// The possible delay on a busy machine.
const MACHINE_DELAY: Duration = Duration::from_millis(100);
const CALLERS: usize = 8;
/// The allowed growth of memory from the first to the last third of the pause.
const MAX_GROWTH_MIB: f64 = 8.0;

/// Pause every node (SIGSTOP) while clients make calls
#[derive(Args, Debug)]
pub struct Arguments {
    #[arg(long, default_value_t = 30)]
    seconds: u64,
}

pub(super) async fn run(Arguments { seconds }: Arguments) -> Result<Findings> {
    let mut findings = Findings::default();
    let cluster = Setup::default().start_nodes().await?;
    let calls = GuardedCalls::start(&cluster, 1, CALLERS).await?;
    cluster.nodes().iter().try_for_each(Node::pause)?;
    let mut memory = Vec::new();
    for _ in 0..4 * seconds {
        memory.push(memory_mib(std::process::id()));
        sleep(Duration::from_millis(250)).await;
    }
    calls.expect(Mode::Degraded, &mut findings).await;
    cluster.revive(&ALL)?;
    calls.expect(Mode::Connected, &mut findings).await;
    findings.merge(check_growth("G11", "the client", thirds(&memory), MAX_GROWTH_MIB));
    let missing = calls.finish(micros(MACHINE_DELAY), &mut findings).await?;
    findings.require(missing == 0, "G3", || format!("{missing} outcomes are missing"));
    Ok(findings)
}
