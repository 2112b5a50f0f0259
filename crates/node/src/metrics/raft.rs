//! Metrics of consensus: the leader, the log, and the progress of the other members.

use std::fmt;

use brama_raft::Replica;

use super::encoder::Encoder;

pub(super) fn write(encoder: &mut Encoder<'_>, replica: &Replica) -> fmt::Result {
    let status = replica.status();
    let figures = replica.stats();
    let (reaches_majority, lag) = (replica.reaches_majority(), replica.lag());
    let leads = replica.leadership().borrow().term.is_some();
    encoder.gauge(
        "brama_raft_is_leader",
        "Whether this node is the leader; 1 on exactly one node of a healthy cluster",
        leads,
    )?;
    encoder.gauge(
        "brama_raft_has_leader",
        "Whether this node knows the leader",
        status.leader_id.is_some() && reaches_majority,
    )?;
    encoder.gauge(
        "brama_raft_has_quorum",
        "Whether this node can reach a majority",
        reaches_majority,
    )?;
    encoder.gauge(
        "brama_raft_is_behind",
        "Whether this node reaches a majority, but sends clients away because its state is too old",
        reaches_majority && lag.is_behind,
    )?;
    encoder.gauge(
        "brama_raft_is_stalled",
        "Whether this node is current, but sends clients away because writes or timers make no progress",
        replica.stall().is_some(),
    )?;
    encoder.gauges(
        "brama_raft_lag_seconds",
        "The state of this node has everything that was committed this long ago; up to 0.5 if it keeps up",
        [],
        lag.age.map(|age| ([""; 0], age)),
    )?;
    encoder.gauge("brama_raft_term", "Current term of this node", status.term)?;
    encoder.counter(
        "brama_raft_elections_total",
        "Elections in which this node was a candidate",
        figures.elections,
    )?;
    encoder.counter(
        "brama_raft_leader_changes_total",
        "Leader changes that this node has seen, including new terms of the same leader",
        figures.leader_changes,
    )?;
    encoder.gauge(
        "brama_raft_last_log_index",
        "Index of the newest entry in this node's log",
        status.last_log_index,
    )?;
    encoder.gauge(
        "brama_raft_committed_index",
        "Index up to which this node knows the log to be committed",
        status.committed_index,
    )?;
    encoder.gauge(
        "brama_raft_applied_index",
        "Index up to which this node has applied the log",
        status.applied_index,
    )?;
    encoder.gauge(
        "brama_raft_snapshot_index",
        "Index up to which the newest snapshot covers the log; 0 if there is no snapshot",
        status.snapshot_index,
    )?;
    encoder.gauge(
        "brama_raft_purged_index",
        "Index up to which the log was purged; 0 if it never was",
        status.purged_index,
    )?;
    let voters = status.members.iter().filter(|member| member.voter).count();
    let learners = status.members.len() - voters;
    encoder.gauges(
        "brama_raft_members",
        "Members of the cluster, as this node knows them",
        ["kind"],
        [(["voter"], voters), (["learner"], learners)],
    )?;
    // Only the leader shows these. A former leader would show outdated values.
    let others = status
        .members
        .iter()
        .filter(|member| leads && member.node_id != replica.node_id());
    let lags = others.filter_map(|member| {
        let lag = status.last_log_index.saturating_sub(member.matched_index?);
        Some(([member.node_id.to_string()], lag))
    });
    encoder.gauges(
        "brama_raft_peer_lag_entries",
        "On the leader: log entries that another member lacks",
        ["peer"],
        lags,
    )?;
    let silences = figures
        .peer_silence
        .iter()
        .map(|(id, silence)| ([id.to_string()], *silence));
    encoder.gauges(
        "brama_raft_peer_silence_seconds",
        "On the leader: time since another member last responded",
        ["peer"],
        silences.filter(|_| leads),
    )?;
    let behind = figures
        .peer_behind
        .iter()
        .map(|(id, since)| ([id.to_string()], *since));
    encoder.gauges(
        "brama_raft_peer_behind_seconds",
        "On the leader: time since another member last had the whole log",
        ["peer"],
        behind.filter(|_| leads),
    )?;
    encoder.counters(
        "brama_forwarded_total",
        "Requests that this node forwarded to the leader, by result",
        ["request", "result"],
        figures
            .forwarded
            .iter()
            .map(|(request, result, count)| ([*request, *result], *count)),
    )?;
    agreement(encoder, replica)?;
    encoder.gauges(
        "brama_raft_queue_length",
        "Groups of commands that wait to be appended to the log, and requests that wait to be forwarded to the leader",
        ["queue"],
        [
            (["commands"], figures.waiting_commands),
            (["forward"], figures.waiting_forwards),
        ],
    )
}

fn agreement(encoder: &mut Encoder<'_>, replica: &Replica) -> fmt::Result {
    let agreement = replica.agreement();
    encoder.counter(
        "brama_agreement_differences_total",
        "Comparisons in which the state of another member differed from that of this node",
        agreement.differences,
    )?;
    encoder.gauge(
        "brama_agreement_index",
        "Log index of the last comparison with the state of another member; 0 before the first one",
        agreement.index,
    )?;
    encoder.gauges(
        "brama_agreement_age_seconds",
        "Time since the last comparison with the state of another member",
        [],
        agreement.compared_ago.map(|ago| ([""; 0], ago)),
    )
}
