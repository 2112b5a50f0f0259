//! Metrics of subscribers and of client connections.

use std::fmt;

use brama_raft::Replica;
use brama_server::connection_limit::ConnectionLimit;
use brama_sync::Fleet;

use super::encoder::Encoder;
use crate::events::subscriber_limit::SubscriberLimit;
use crate::tasks::controller::Control;

/// Subscribers are counted above each of these lags, in events.
const LAG_THRESHOLDS: [(&str, u64); 5] = [
    ("0", 0),
    ("10", 10),
    ("100", 100),
    ("1000", 1000),
    ("10000", 10_000),
];

pub(super) fn write(
    encoder: &mut Encoder<'_>,
    replica: &Replica,
    subscribers: &SubscriberLimit,
    connections: &ConnectionLimit,
) -> fmt::Result {
    // The positions are read first, so that no subscriber is ahead of `newest`.
    let positions = subscribers.positions();
    let newest = replica.read(|machine| machine.revision());
    let lags: Vec<u64> = positions
        .iter()
        .map(|position| newest.saturating_sub(*position))
        .collect();
    encoder.gauge("brama_subscribers", "Open subscriptions and watches", lags.len())?;
    let behind = LAG_THRESHOLDS.map(|(more_than, events)| {
        let count = lags.iter().filter(|lag| **lag > events).count();
        ([more_than], count)
    });
    encoder.gauges(
        "brama_subscribers_behind",
        "Subscribers that lag behind the newest event by more than this number of events",
        ["more_than"],
        behind,
    )?;
    encoder.gauge(
        "brama_subscriber_lag_max_events",
        "Lag of the slowest subscriber behind the newest event",
        lags.iter().max().copied().unwrap_or(0),
    )?;
    let open = connections.open();
    encoder.gauge("brama_connections", "Open client connections", open)?;
    encoder.counter(
        "brama_connections_accepted_total",
        "Accepted client connections",
        connections.accepted(),
    )?;
    encoder.counters(
        "brama_connections_refused_total",
        "Client connections that were closed because of the limit, or because the client was idle",
        ["reason"],
        [
            (["limit"], connections.rejected()),
            (["silent"], connections.timed_out()),
            (["evicted"], connections.evicted()),
        ],
    )?;
    let limits = [
        (["subscribers"], subscribers.limit()),
        (["connections"], connections.max()),
    ];
    encoder.gauges(
        "brama_node_limit",
        "Limits of this node: those of its configuration, as far as its file descriptors allow",
        ["limit"],
        limits,
    )
}

pub(super) fn write_fleet(encoder: &mut Encoder<'_>, fleet: &Fleet, control: &Control) -> fmt::Result {
    encoder.gauge(
        "brama_fleet_clients",
        "Deciding clients that watch circuits on this node",
        fleet.clients(),
    )?;
    encoder.gauge(
        "brama_fleet_watch_bytes",
        "Memory of watched circuits that counts for limits.max_watch_bytes",
        fleet.watch_bytes(),
    )?;
    encoder.gauge(
        "brama_controller_bytes",
        "Memory of the controller, which has a fixed limit",
        control.bytes(),
    )?;
    encoder.counters(
        "brama_controller_decisions_total",
        "Decisions of the controller that this node has proposed as the leader",
        ["rule"],
        control.decisions().map(|(rule, count)| ([rule], count)),
    )?;
    encoder.counter(
        "brama_controller_panics_total",
        "Bugs after which the controller has forgotten the clients of one circuit",
        control.panics(),
    )?;
    encoder.gauge(
        "brama_fleet_report_interval_seconds",
        "Shortest interval of regular reports that this node asks for",
        f64::from(fleet.pace().report_ms) / 1000.0,
    )
}
