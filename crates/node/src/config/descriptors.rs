//! Divides the file descriptors of a node, so that no port can take those that consensus needs.

use brama_raft::environment::MAX_PORT_DESCRIPTORS;

/// A quarter of the descriptors is kept from clients, within these bounds.
const MIN_RESERVE: u64 = 128;
const MAX_RESERVE: u64 = 1024;
/// With any limit, a node accepts this many clients.
const MIN_CLIENTS: u64 = 8;
const MIN_SPARE: u64 = 4;
const MAX_SPARE: u64 = 32;
const MAX_QUESTIONS: u64 = 256;

/// The most connections of each kind. About half of the reserve is left for files, webhooks and
/// the connections that consensus opens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DescriptorBudget {
    pub(crate) clients: u32,
    /// Further connections on the client port, for metrics, health checks and operators.
    pub(crate) spare: usize,
    /// Connections on the port for nodes.
    pub(crate) peers: usize,
    /// Connections on which this node asks another one for a client.
    pub(crate) questions: usize,
}

impl DescriptorBudget {
    pub(super) fn new(descriptors: Option<u64>, max_connections: u32) -> Self {
        let all = descriptors.unwrap_or(u64::MAX);
        let allowed = all.saturating_sub((all / 4).clamp(MIN_RESERVE, MAX_RESERVE));
        let clients = allowed.max(MIN_CLIENTS).min(max_connections.into());
        let reserve = all.saturating_sub(clients).max(MIN_RESERVE);
        Self {
            clients: clients as u32,
            spare: (reserve / 8).min(clients / 8).clamp(MIN_SPARE, MAX_SPARE) as usize,
            peers: (reserve / 3).min(MAX_PORT_DESCRIPTORS as u64) as usize,
            questions: (reserve / 16).min(MAX_QUESTIONS) as usize,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_descriptors_for_files() {
        for all in 136..30_000 {
            let budget = DescriptorBudget::new(Some(all), 20_000);
            let used = budget.clients as usize + budget.spare + budget.peers + budget.questions;
            assert!(used as u64 + 60 <= all, "{all}: {budget:?}");
        }
    }

    #[test]
    fn only_a_low_limit_lowers_the_configured_one() {
        let clients = |all, max| DescriptorBudget::new(all, max).clients;
        assert_eq!(clients(Some(1024), 20_000), 768);
        assert_eq!(clients(Some(1024), 600), 600);
        assert_eq!(clients(Some(21_024), 20_000), 20_000);
        assert_eq!(clients(None, 20_000), 20_000);
    }
}
