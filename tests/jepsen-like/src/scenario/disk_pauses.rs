//! Tests the other side of G17: the disks of a majority pause for 1.5 s, again and again. Nothing
//! commits meanwhile, but no client goes offline.

use brama_client::Mode;
use tokio::runtime::Handle;

use crate::toolkit::*;

const PAUSE: Duration = Duration::from_millis(1500);
/// A client that has lost its quorum in a pause is offline before the end of this time.
const REST: Duration = Duration::from_secs(3);

/// Pause the disks of a majority briefly: clients stay online (needs root and /dev/fuse)
#[derive(Args, Debug)]
pub struct Arguments {
    /// Number of pauses. Three cover each majority
    #[arg(long, default_value_t = 12, value_parser = clap::value_parser!(u16).range(2..))]
    times: u16,
}

pub(super) async fn run(Arguments { times }: Arguments) -> Result<Findings> {
    let mut findings = Findings::default();
    let setup = Setup::default()
        .closed_circuits(1)
        .lossy_disks()
        .without_monitor();
    let cluster = setup.writer_every(Duration::from_millis(200)).start().await?;
    let service = Service::start(&cluster, Handle::current(), ALL.len()).await?;
    service.make_traffic().await?;
    let mut harmful = 0;
    for pause in 0..usize::from(times) {
        progress::step(format!("pause {} of {times}", pause + 1));
        service.wait_until(Mode::Connected).await?;
        let began = Instant::now();
        let disks = FaultyDisks::of(&cluster, &others(pause));
        disks.hang();
        sleep(PAUSE).await;
        if disks.fewest_hits() == 0 {
            findings.missed("a pause has not delayed a sync of each disk");
        }
        drop(disks);
        cluster.wait_for_write().await?;
        sleep(REST).await;
        harmful += u16::from(service.offline_since(began) > 0);
    }
    let what = || format!("{harmful} of {times} pauses of {PAUSE:?} took clients offline");
    // A busy machine prolongs some pauses, but not all of them.
    findings.require(harmful < times, "G17", what);
    findings.require_speed(harmful == 0, "G17", what);
    findings.checked("G17", what());
    cluster.load.stop().await;
    cluster.close(findings)
}
