//! Keeps a permit that arrived after its caller had stopped waiting, and gives it to the next call.
//!
//! Without this, a program whose calls cannot wait for a round trip would never make a probe.

use brama_core::command::PermitId;

use super::CachedCircuit;
use super::admitted_call::{AdmittedCall, HeldPermit};
use super::lost_time::Timing;
use crate::stalls::Tick;

impl CachedCircuit {
    /// Keeps the permit of `call`. One that was kept before goes back to the cluster.
    pub(crate) fn keep_spare_permit(&self, call: AdmittedCall) {
        let before = self.locked.lock().admission.spare_permit.replace(call);
        if let Some(before) = before {
            self.ignored(before);
        }
    }

    /// Admits a probe if a permit of this generation is kept.
    pub(crate) fn take_spare_permit(&self, generation: u64) -> Option<AdmittedCall> {
        let is_current = |call: &mut AdmittedCall| call.state.generation() == generation;
        let call = self.locked.lock().admission.spare_permit.take_if(is_current)?;
        let timing = Timing::at(Tick::last());
        Some(self.timed(AdmittedCall { timing, ..call }))
    }

    /// Returns the kept permit to the cluster, if `is_meant` accepts it.
    pub(crate) fn return_spare_permit(&self, is_meant: impl FnOnce(PermitId) -> bool) {
        let is_meant = |call: &mut AdmittedCall| match call.permit {
            HeldPermit::Cluster(permit) => is_meant(permit),
            _ => false,
        };
        let call = self.locked.lock().admission.spare_permit.take_if(is_meant);
        if let Some(call) = call {
            self.ignored(call);
        }
    }
}
