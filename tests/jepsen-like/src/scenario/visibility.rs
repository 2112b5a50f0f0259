//! Tests G2: after a node acknowledges the failure that opens a circuit, a linearizable read on
//! another node shows the open circuit at once. Local reads follow shortly afterwards.

use crate::toolkit::*;

/// The limit for local reads, p99.
const LOCAL_BOUND: Micros = 50_000;

/// Open circuits: the other nodes show it at once
#[derive(Args, Debug)]
pub struct Arguments {
    #[arg(long, default_value_t = 100)]
    times: usize,
}

pub(super) async fn run(Arguments { times }: Arguments) -> Result<Findings> {
    let mut findings = Findings::default();
    let setup = Setup::default().circuits(times, 1, Duration::from_secs(600));
    let cluster = setup.stable_leader().start().await?;
    let (calls, open) = (&cluster.calls, i32::from(v1::State::Open));
    let mut delays = Vec::new();
    for circuit in 0..times {
        let [second, third] = others(circuit % 3);
        calls.write(circuit % 3, &[circuit], "F").await?;
        let acknowledged = Instant::now();
        let local = async {
            // `wait` polls too rarely for this measurement.
            while retry(|| calls.read_local_once(third, circuit)).await?.state != open
                && acknowledged.elapsed() < TIMEOUT
            {
                sleep(Duration::from_millis(1)).await;
            }
            Ok(acknowledged.elapsed())
        };
        let (shown, delay) = tokio::try_join!(calls.read(second, circuit), local)?;
        findings.require(shown.state == open && delay < TIMEOUT, "G2", || {
            format!("after its opening, circuit {circuit} was {shown:?}; local reads took {delay:?}")
        });
        delays.push(micros(delay));
    }
    findings.limit_p99("G2", "local read on another node after", delays, LOCAL_BOUND);
    findings.checked("G2", format!("other nodes showed {times} openings at once"));
    cluster.finish(findings).await
}
