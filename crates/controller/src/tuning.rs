//! The thresholds and timers of the controller, which tests can override.

/// The seconds within which a client reports a sampled call.
pub(crate) const REPORT_TIME: f64 = 0.25;
/// A call of under this many seconds is quick: its outcome is known within the time of a report.
pub(crate) const QUICK_CALL_TIME: f64 = REPORT_TIME;
/// A figure is an outlier from this multiple of comparable ones on, as in a loop of retries.
pub(crate) const OUTLIER: f64 = 4.0;

/// How long a closed circuit must harm its users before that is an incident, in milliseconds. A
/// shorter harm pages nobody.
pub(crate) const INCIDENT_AFTER_MS: u64 = 60_000;
/// The time between two checks whether such an incident begins or ends, in milliseconds. The harm
/// lasts far longer, so a check after each report would gain nothing.
pub(crate) const INCIDENT_CHECK_MS: u64 = 2000;
/// The fewest suspended clients that are an incident. One sick replica pages nobody, even if it is
/// the only one that calls.
pub(crate) const MIN_INCIDENT_CLIENTS: usize = 2;

/// The numbers of the rules for all policies. Nodes with different numbers can be in one cluster.
/// Times are milliseconds.
#[derive(Clone, Copy, Debug)]
pub struct Tuning {
    /// The length of the first short open period. It outlasts a blip, and is what a wrong opening
    /// costs.
    pub first_period_ms: u64,
    /// The factor between short open periods. A dead dependency gets 15 probes in two minutes, and
    /// the fleet is late by at most a quarter of an outage.
    pub period_growth: f64,
    /// The first pause of a suspended client. In a total outage, the circuit opens before it ends.
    /// `brama-history` tells a new suspension from a continued one by this length.
    pub first_pause_ms: u64,
    /// How long a client must have successes to be steady, and a fleet to be established. Tests and
    /// jobs take less.
    pub steady_ms: u64,
    /// The number of clients that speak for a fleet. Fewer can share one broken host.
    pub min_failing_clients: usize,
    /// A run of `n` failures is significant if `usual_failure_rate^n <= chance`.
    pub chance: f64,
    /// The number of calls in the moving average of the usual failure rate: a few seconds of a
    /// large fleet.
    pub usual_calls: f64,
    /// The time to ask clients for a success, or to commit a decision, on a busy cluster.
    pub round_trip_ms: u64,
    /// The successes of healthy clients after which even a new circuit waits for their next
    /// outcomes.
    pub busy_successes: u64,
    /// A client is overdue after `overdue_gaps * mean_gap` without a report. Calls at random times
    /// are that late once in 150.
    pub overdue_gaps: f64,
    /// The shortest silence after which a client is overdue. A report interval and an election fit
    /// into it.
    pub min_silence_ms: u64,
    /// How long a fleet that has only failures waits for its quiet clients. So it has an incident
    /// within half a minute.
    pub max_silence_ms: u64,
    /// The longest time for which healthier clients probe first is
    /// `max(head_start * expiry, short open period)`. They can have left.
    pub head_start: f64,
    /// With the open periods of the policy: the number of failed probes of less healthy clients
    /// that do not count. Each would cost the fleet a whole period.
    pub spare_probes: u32,
    /// The fewest failed or slow calls that say anything about the rate of one client.
    pub min_bad_calls: u64,
    /// The memory of all tables, in bytes. The default holds about 400,000 rows.
    pub max_bytes: usize,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            first_period_ms: 1000,
            period_growth: 1.25,
            first_pause_ms: 500,
            steady_ms: 5000,
            min_failing_clients: 5,
            chance: 1e-6,
            usual_calls: 100.0,
            round_trip_ms: 50,
            busy_successes: 6,
            overdue_gaps: 5.0,
            min_silence_ms: 3000,
            max_silence_ms: 25_000,
            head_start: 0.03,
            spare_probes: 2,
            min_bad_calls: 3,
            max_bytes: 96 * 1024 * 1024,
        }
    }
}
