//! Modes: operators decide about the calls through a circuit.

use std::time::Duration;

use brama_core::command::query::CircuitStatus;
use brama_core::status::mode::Mode;
use brama_proto::v1;

use crate::client::circuit::Circuit;
use crate::types::error::Error;

impl Circuit {
    /// Sets the mode of the circuit, for `duration` or until another command. Returns the circuit's
    /// new status.
    ///
    /// All clients obey the mode. The circuit keeps counting the outcomes of calls, and changes
    /// its state by its policy. When the mode ends, clients obey this state again.
    ///
    /// | mode | calls |
    /// | --- | --- |
    /// | [`Normal`](Mode::Normal) | as the state of the circuit says |
    /// | [`ForcedOpen`](Mode::ForcedOpen) | are rejected with this reason |
    /// | [`ForcedClosed`](Mode::ForcedClosed), [`MetricsOnly`](Mode::MetricsOnly) | pass |
    ///
    /// # Errors
    /// [`Error::NotFound`], [`Error::InvalidArgument`] if the duration is not from 1 ms to 365
    /// days, [`Error::OutcomeUnknown`], or the cluster did not respond.
    pub async fn set_mode(
        &self,
        mode: Mode,
        duration: Option<Duration>,
        reason: Option<&str>,
    ) -> Result<CircuitStatus, Error> {
        let (actor, origin) = self.client().caller();
        let request = v1::SetModeRequest {
            name: Some(self.name().into()),
            mode: v1::Mode::from(mode).into(),
            duration_ms: duration.map(|duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)),
            reason: reason.map(str::to_owned),
            actor,
            origin,
        };
        let client = self.client();
        let response = client.call(request).await?;
        self.circuit_in(response.circuit)
    }
}
