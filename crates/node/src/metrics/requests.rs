//! Metrics of gRPC calls: their status codes, durations and errors.

use std::fmt;

use brama_server::request_stats::RequestStats;

use super::encoder::{Encoder, Scale};

pub(super) fn write(encoder: &mut Encoder<'_>, stats: &RequestStats) -> fmt::Result {
    // A method has series only after its first call: most methods are never called on most nodes.
    let by_code = stats.called_methods().flat_map(|method| {
        let [service, name] = method.labels();
        method
            .codes()
            .map(move |(code, count)| ([service, name, code], count))
    });
    encoder.counters(
        "brama_grpc_requests_total",
        "Completed calls by status code; CANCELLED: the client disconnected or cancelled the call",
        ["service", "method", "code"],
        by_code,
    )?;
    encoder.gauges(
        "brama_grpc_requests_in_flight",
        "Calls and streams that have not ended",
        ["service", "method"],
        stats
            .called_methods()
            .map(|method| (method.labels(), method.in_flight())),
    )?;
    encoder.histograms(
        "brama_grpc_request_duration_seconds",
        "Time until the response of a call, streams excluded",
        Scale::Micros,
        ["service", "method"],
        stats
            .called_methods()
            .filter_map(|method| Some((method.labels(), method.durations()?))),
    )?;
    encoder.counters(
        "brama_refusals_total",
        "Error responses by reason; each rejected batch of a report stream counts",
        ["reason"],
        stats.errors().map(|(reason, count)| ([reason], count)),
    )
}
