//! The totals of all rounds with power cuts.

use super::DiskKind;
use crate::lossy::Lost;
use crate::toolkit::*;

#[derive(Debug, Default)]
pub(super) struct Sum {
    pub(super) cuts: u32,
    /// How often the power was cut at each kind of moment.
    pub(super) moments: std::collections::BTreeMap<&'static str, u32>,
    pub(super) in_flight: usize,
    pub(super) acknowledged: usize,
    pub(super) events: usize,
    /// The times from the start of the processes until all nodes are ready.
    pub(super) back: Vec<Micros>,
    /// The data that lossy disks lost. Other disks do not report it.
    pub(super) lost: Lost,
}

impl Sum {
    pub(super) fn report(mut self, findings: &mut Findings, planned: u32) {
        let moments: Vec<_> = self
            .moments
            .iter()
            .map(|(name, times)| format!("{times} {name}"))
            .collect();
        findings.figure(
            "power cuts",
            format!("{} of {planned}: {}", self.cuts, moments.join(", ")),
        );
        findings.figure(
            "reports on their way",
            format!("{} when the power went", self.in_flight),
        );
        findings.figure("power back to cluster back", distribution(&mut self.back));
        findings.checked(
            "G8",
            format!(
                "{} acknowledged operations are there, and no vote went back",
                self.acknowledged
            ),
        );
        findings.checked("G7", format!("{} events, without gap or duplicate", self.events));
        findings.checked("G1", "equal states at equal log positions");
        if self.in_flight == 0 && findings.verdict() == Verdict::Holds {
            findings.missed("no report was on its way when the power went");
        }
    }

    /// Reports what lossy disks lost.
    pub(super) fn report_lost_data(&self, disk_kind: DiskKind, findings: &mut Findings) {
        if disk_kind == DiskKind::Ext4 {
            return;
        }
        let Lost {
            pages,
            kept,
            torn,
            names,
            ..
        } = self.lost;
        findings.figure(
            "not synced when the power went",
            format!("{pages} pages were lost, {torn} torn, {kept} kept; {names} changes of names were lost"),
        );
        if pages == 0 || torn + kept == 0 {
            findings.missed("no cut took pages that were not synced, and left others");
        }
    }
}
