//! The kinds of operations of a workload, and their frequency.

use std::str::FromStr;

use anyhow::bail;
use rand::RngExt;

/// A workload: the operations that a client chooses from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mix {
    /// All kinds of operations.
    Everything,
    /// Mostly registrations, unregistrations and configurations.
    Registers,
    /// Only reports with sessions.
    Reports,
    /// Only reports with sessions. This many of a thousand are nearly as long as a request may be.
    LongReports(u32),
    /// Mostly manual openings, closings and resets.
    Manual,
    /// Short openings, followed by probes.
    Probes,
    /// Openings by manual operations and by failures that end by their expiry.
    Timers,
    /// Mostly reads of every kind.
    Reads,
}

/// One kind of operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Reports a batch with a session.
    Report,
    /// Reports one outcome without a session.
    Single,
    /// Acquires a permit and reports the probe.
    Probe,
    /// Opens a circuit manually.
    Open,
    /// Closes a circuit manually.
    Close,
    /// Resets a circuit manually.
    Reset,
    /// Registers a circuit that mostly exists already.
    Register,
    /// Unregisters a circuit, and soon registers it again.
    Unregister,
    /// Sets options of a circuit.
    Configure,
    /// Sets the global options.
    ConfigureAll,
    /// Sets the mode of a circuit.
    SetMode,
    /// Changes several circuits with one command.
    Bulk,
    /// Creates or replaces a profile.
    PutProfile,
    /// Removes a profile.
    RemoveProfile,
    /// Lists all profiles.
    Profiles,
    /// A linearizable `Status`.
    Status,
    /// A `Status` that is local, or that contains at least a certain revision.
    StatusElsewhere,
    /// `Available`.
    Available,
    /// `List`.
    List,
}

impl Mix {
    /// All names that [`FromStr`] accepts.
    pub const NAMES: [&'static str; 7] = [
        "everything",
        "registers",
        "reports",
        "manual",
        "probes",
        "timers",
        "reads",
    ];

    /// Each kind with its weight.
    fn weights(self) -> &'static [(Kind, u32)] {
        match self {
            Self::Everything => &[
                (Kind::Report, 360),
                (Kind::Single, 60),
                (Kind::Probe, 190),
                (Kind::Open, 60),
                (Kind::Close, 40),
                (Kind::Reset, 40),
                (Kind::Register, 40),
                (Kind::Unregister, 20),
                (Kind::Configure, 40),
                (Kind::ConfigureAll, 10),
                // Rare, so that most circuits have no mode most of the time.
                (Kind::SetMode, 8),
                (Kind::Bulk, 3),
                (Kind::PutProfile, 4),
                (Kind::RemoveProfile, 2),
                (Kind::Profiles, 4),
                (Kind::Status, 100),
                (Kind::StatusElsewhere, 40),
                (Kind::Available, 30),
                (Kind::List, 20),
            ],
            Self::Registers => &[
                (Kind::Register, 25),
                (Kind::Unregister, 20),
                (Kind::Configure, 15),
                (Kind::ConfigureAll, 5),
                (Kind::Report, 10),
                (Kind::Open, 3),
                (Kind::Status, 15),
                (Kind::List, 7),
            ],
            Self::Reports | Self::LongReports(_) => &[(Kind::Report, 1)],
            Self::Manual => &[
                (Kind::Open, 25),
                (Kind::Close, 25),
                (Kind::Reset, 25),
                (Kind::Report, 10),
                (Kind::Status, 15),
            ],
            Self::Probes => &[
                (Kind::Probe, 60),
                (Kind::Open, 15),
                (Kind::Report, 5),
                (Kind::Available, 10),
                (Kind::Status, 10),
            ],
            Self::Timers => &[
                (Kind::Open, 40),
                (Kind::Report, 20),
                (Kind::Probe, 20),
                (Kind::Status, 20),
            ],
            Self::Reads => &[
                (Kind::Report, 20),
                (Kind::Open, 5),
                (Kind::Reset, 5),
                (Kind::Status, 30),
                (Kind::StatusElsewhere, 20),
                (Kind::Available, 10),
                (Kind::List, 10),
            ],
        }
    }

    /// Chooses the next operation.
    pub(super) fn choose(self, rng: &mut impl RngExt) -> Kind {
        let weights = self.weights();
        let mut left = rng.random_range(0..weights.iter().map(|(_, weight)| weight).sum());
        for (kind, weight) in weights {
            if left < *weight {
                return *kind;
            }
            left -= weight;
        }
        Kind::Report
    }

    pub(super) fn per_mille_long(self) -> u32 {
        match self {
            Self::LongReports(per_mille) => per_mille,
            _ => 0,
        }
    }

    /// Whether circuits are unregistered, so that all must be registered again before the end.
    pub fn unregisters(self) -> bool {
        self.weights().iter().any(|(kind, _)| *kind == Kind::Unregister)
    }

    /// The kinds of actions in the history, named as by
    /// [`Action::kind`](crate::history::Action::kind).
    pub fn actions(self) -> Vec<&'static str> {
        let mut actions = Vec::new();
        for (kind, _) in self.weights() {
            actions.extend_from_slice(kind.actions());
        }
        actions.sort_unstable();
        actions.dedup();
        actions
    }
}

impl Kind {
    fn actions(self) -> &'static [&'static str] {
        match self {
            Self::Report => &["report"],
            Self::Single => &["single"],
            Self::Probe => &["acquire", "report"],
            Self::Open => &["open"],
            Self::Close => &["close"],
            Self::Reset => &["reset"],
            Self::Register => &["register"],
            Self::Unregister => &["unregister", "register"],
            Self::Configure => &["configure"],
            Self::ConfigureAll => &["configure-all"],
            Self::SetMode => &["set-mode"],
            Self::Bulk => &["bulk"],
            Self::PutProfile => &["put-profile"],
            Self::RemoveProfile => &["remove-profile"],
            Self::Profiles => &["profiles"],
            Self::Status => &["status"],
            Self::StatusElsewhere => &["status-local", "status-at-least"],
            Self::Available => &["available"],
            Self::List => &["list"],
        }
    }
}

impl FromStr for Mix {
    type Err = anyhow::Error;

    fn from_str(name: &str) -> anyhow::Result<Self> {
        Ok(match name {
            "everything" => Self::Everything,
            "registers" => Self::Registers,
            "reports" => Self::Reports,
            "manual" => Self::Manual,
            "probes" => Self::Probes,
            "timers" => Self::Timers,
            "reads" => Self::Reads,
            _ => bail!(
                "unknown workload {name:?}; available workloads: {}",
                Self::NAMES.join(", ")
            ),
        })
    }
}

impl std::fmt::Display for Mix {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Everything => "everything",
            Self::Registers => "registers",
            Self::Reports | Self::LongReports(_) => "reports",
            Self::Manual => "manual",
            Self::Probes => "probes",
            Self::Timers => "timers",
            Self::Reads => "reads",
        })
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;
    use crate::history::Action;

    #[test]
    fn every_name_is_a_workload_of_known_actions() {
        for name in Mix::NAMES {
            let mix: Mix = name.parse().unwrap();
            assert_eq!(mix.to_string(), name);
            for action in mix.actions() {
                assert!(Action::KINDS.contains(&action), "{action}");
            }
        }
        assert!("nothing".parse::<Mix>().is_err());
        let mut all = Action::KINDS;
        all.sort_unstable();
        assert_eq!(Mix::Everything.actions(), all);
    }

    #[test]
    fn every_kind_of_a_workload_is_chosen() {
        let mut rng = StdRng::seed_from_u64(1);
        for name in Mix::NAMES {
            let mix: Mix = name.parse().unwrap();
            for (kind, _) in mix.weights() {
                assert!(
                    (0..10_000).any(|_| mix.choose(&mut rng) == *kind),
                    "{kind:?} of {name}"
                );
            }
        }
    }
}
