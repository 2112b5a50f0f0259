//! The options of a run.

use crate::nemesis::Family;
use crate::report::Folder;
use crate::workload::Mix;

/// The options of a run.
#[derive(Clone, Debug)]
pub struct RunOptions {
    /// How long faults happen, in seconds.
    pub seconds: u64,
    /// Determines the operations and the faults.
    pub seed: u64,
    /// The number of clients.
    pub clients: u32,
    /// The number of nodes, from three to five.
    pub nodes: u64,
    /// The kinds of faults; `None`: all that this machine supports.
    pub faults: Option<Vec<Family>>,
    /// The operations of the clients.
    pub mix: Mix,
    /// Whether the cluster has a short log, so that the run includes snapshots and compacted
    /// events.
    pub small_log: bool,
    /// Whether connections are encrypted, and callers need a certificate.
    pub secure: bool,
    /// Whether the folder with history, events and logs is kept even if all guarantees held.
    pub keep: bool,
    /// The folder of the report; `None`: no report.
    pub report: Option<Folder>,
}

impl RunOptions {
    /// The command that repeats the run.
    pub fn command(&self) -> String {
        let mut command = format!(
            "scripts/faults --seconds {} --seed {} --clients {} --nodes {}",
            self.seconds, self.seed, self.clients, self.nodes
        );
        if self.faults.is_some() {
            command += &format!(" --faults {}", self.kinds());
        }
        if self.mix != Mix::Everything {
            command += &format!(" --workload {}", self.mix);
        }
        if self.small_log {
            command += " --small-log";
        }
        if self.secure {
            command += " --secure";
        }
        command
    }

    /// The name and the value of each option.
    pub(super) fn shown(&self) -> Vec<(String, String)> {
        [
            ("seconds", self.seconds.to_string()),
            ("seed", self.seed.to_string()),
            ("clients", self.clients.to_string()),
            ("nodes", self.nodes.to_string()),
            ("faults", self.kinds()),
            ("workload", self.mix.to_string()),
            ("small log", yes_or_no(self.small_log)),
            ("secure", yes_or_no(self.secure)),
        ]
        .map(|(name, value)| (name.to_owned(), value))
        .into()
    }

    fn kinds(&self) -> String {
        match &self.faults {
            Some(families) => {
                let names: Vec<_> = families.iter().map(|family| family.name()).collect();
                names.join(",")
            }
            None => "all".into(),
        }
    }
}

fn yes_or_no(value: bool) -> String {
    if value { "yes" } else { "no" }.to_owned()
}
