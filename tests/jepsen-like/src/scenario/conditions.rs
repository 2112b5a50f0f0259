//! Tests G7 for the changes of a condition that are no transitions: a ramp begins and ends, a mode
//! ends during a ramp, and a circuit is removed in each condition. A further subscriber begins
//! after each step, and all must have the condition of the status.

use brama_client::{Circuit, CircuitMode, Condition, Expiry, Policy, StateName};
use tokio::time::timeout;

use crate::conditions::{Compared, ConditionCopy};
use crate::toolkit::*;

/// Keep copies of a condition through ramps, modes and removals
#[derive(Args, Debug)]
pub struct Arguments;

#[derive(Clone, Copy, Debug)]
enum Step {
    /// With a ramp of this many milliseconds.
    Register(u64),
    /// The circuit opens, and a probe closes it.
    Recover,
    AwaitHealthy,
    Fail,
    Mode(CircuitMode),
    Reset,
    Unregister,
}

const STEPS: [Step; 15] = [
    Step::Register(600_000),
    Step::Fail,
    Step::Recover,
    Step::Mode(CircuitMode::ForcedOpen),
    Step::Mode(CircuitMode::Normal),
    Step::Reset,
    Step::Recover,
    Step::Unregister,
    Step::Register(1000),
    Step::Recover,
    Step::AwaitHealthy,
    Step::Mode(CircuitMode::MetricsOnly),
    Step::Unregister,
    Step::Register(1000),
    Step::Fail,
];

pub(super) async fn run(_: Arguments) -> Result<Findings> {
    let cluster = Setup::default().stable_leader().start_nodes().await?;
    let (nodes, settings) = (cluster.connect()?, cluster.client_settings());
    let operator = settings
        .endpoints(cluster.endpoints())
        .timeout(TIMEOUT)
        .connect()
        .await?;
    let (mut copies, mut compared) = (Vec::new(), Compared::default());
    for (step, node) in STEPS.into_iter().zip(ALL.into_iter().cycle()) {
        copies.push(timeout(TIMEOUT, ConditionCopy::begin(&nodes, node)).await??);
        step.play(&operator.circuit("payment_api"))
            .await
            .with_context(|| format!("{step:?}"))?;
        cluster.wait_until_ready(TIMEOUT).await?;
        for copy in &mut copies {
            timeout(TIMEOUT, copy.compare(&nodes, &mut compared)).await??;
        }
    }
    Ok(Compared::judge([compared], true))
}

impl Step {
    async fn play(self, circuit: &Circuit) -> Result<()> {
        match self {
            Self::Register(ms) => {
                let policy = Policy {
                    ramp_duration_ms: Some(ms),
                    ..Policy::default()
                };
                circuit.register(policy).await?;
            }
            Self::Recover => {
                circuit.open(Some(Expiry::Ms(1)), None).await?;
                let is_half_open = async || {
                    circuit
                        .status()
                        .await
                        .is_ok_and(|it| it.state == StateName::HalfOpen)
                };
                wait("the circuit is half-open", is_half_open).await?;
                circuit.success().await?;
            }
            Self::AwaitHealthy => {
                let has_ended = async || {
                    circuit
                        .status()
                        .await
                        .is_ok_and(|it| it.condition != Some(Condition::Limited))
                };
                wait("the ramp ends", has_ended).await?;
            }
            Self::Fail => _ = circuit.failure("boom").await?,
            Self::Mode(mode) => _ = circuit.set_mode(mode, None, None).await?,
            Self::Reset => _ = circuit.reset(None).await?,
            Self::Unregister => _ = circuit.unregister(None).await?,
        }
        Ok(())
    }
}
