//! Why the controller has made a decision.

use std::fmt;

use brama_core::controller::decision::Decision;

/// Declares [`Rule`] with the name of each variant.
macro_rules! rules {
    ($($(#[$doc:meta])* $variant:ident = $name:literal,)*) => {
        /// The rule behind a decision. Any release can change the rules and their names.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[non_exhaustive]
        pub enum Rule {
            $($(#[$doc])* $variant,)*
        }

        impl Rule {
            /// All rules, in the order of their discriminants.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// Its name in logs and metrics.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

rules! {
    /// The calls of one client meet a rule while others work: it is suspended.
    SickClient = "sick_client",
    /// The probe of a suspended client has failed.
    NextPause = "next_pause",
    /// A client that was suspended at about the same time has returned: the pause ends early.
    OtherReturned = "other_returned",
    /// A run of failures needs clients that have never succeeded: the circuit stays closed.
    UnprovenRun = "unproven_run",
    /// A rate is reached only through some clients, or too early: the circuit stays closed.
    RateOfFew = "rate_of_few",
    /// A few clients fail before the others have returned from a stall: the circuit stays closed.
    AfterStall = "after_stall",
    /// The fleet meets a rule of the policy: the circuit opens.
    RuleMet = "rule_met",
    /// No client works: the circuit opens.
    NoneWorks = "none_works",
    /// The only client of an adaptive circuit has few calls, and meets `max_attempts`.
    SingleClient = "single_client",
    /// A client was only the first to notice an outage: its suspension ends.
    FirstToNotice = "first_to_notice",
    /// A suspended client fails with the 4xx that all others get as a response: it calls again.
    SameStatus = "same_status",
    /// Healthier clients probe first.
    ProbeOrder = "probe_order",
    /// The latency rises towards the timeout: a limit begins.
    Queue = "queue",
    /// Calls get a 429: a limit begins.
    Throttled = "throttled",
    /// Suddenly most calls fail: a limit begins.
    Collapse = "collapse",
    /// Clients that state no times have slow calls: a limit begins.
    SlowCalls = "slow_calls",
    /// No call succeeds: the fleet stops, except for probe traffic.
    NothingSucceeds = "nothing_succeeds",
    /// A call of the probe traffic has an answer: the stop ends.
    Recovery = "recovery",
    /// Other services than before yield under a limit.
    Divide = "divide",
    /// A formula moves the rate of a limit or of probe traffic.
    Adjust = "adjust",
    /// The lease of an unchanged shedding is half over.
    Renew = "renew",
    /// The limit is above the demand: it ends.
    Unused = "unused",
    /// The calls have not waited as long as a queue would make them: its limit ends.
    NoQueue = "no_queue",
    /// Fewer calls succeed than without the limit: it ends.
    CostsSuccesses = "costs_successes",
    /// No recent call speaks for the limit: it ends.
    NoEvidence = "no_evidence",
    /// All calls have passed for a while, or nobody calls: the incident ends.
    IncidentOver = "incident_over",
    /// The policy is no longer adaptive: the shedding ends.
    NotAdaptive = "not_adaptive",
    /// Suspensions have rejected most calls for a minute: an incident begins.
    MostSuspended = "most_suspended",
    /// Suspensions reject few calls, or their clients have left: that incident ends.
    FewSuspended = "few_suspended",
    /// A minute with only client errors has followed regular successes: an incident begins.
    OnlyWrongRequests = "only_wrong_requests",
    /// A call succeeds, or nobody calls: that incident ends.
    WrongRequestsOver = "wrong_requests_over",
    /// Calls get no answer for much longer than usual, or no longer: the status says so.
    NoAnswers = "no_answers",
    /// A minute without an answer has followed regular successes: an incident begins.
    Unanswered = "unanswered",
    /// A call is answered, or nobody calls: that incident ends.
    UnansweredOver = "unanswered_over",
    /// The incident gets the successes before and under its limit.
    Measure = "measure",
    /// Nobody has called after the time that a rate limit has stated: its incident ends.
    ThrottlingOver = "throttling_over",
    /// A fact that begins or ends pages has changed: the circuit stores it.
    Remember = "remember",
}

/// A rule, and the figures by which it has decided.
#[derive(Clone, Debug, PartialEq)]
pub struct Reason {
    /// The rule.
    pub rule: Rule,
    /// The inputs of the rule, by name. Times are seconds, and rates are calls a second.
    pub inputs: Vec<(&'static str, f64)>,
}

/// A decision with its reason. Only the decision is replicated.
#[derive(Clone, Debug, PartialEq)]
pub struct Explained {
    /// What the leader proposes.
    pub decision: Decision,
    /// Why the controller has made the decision.
    pub reason: Reason,
}

impl Rule {
    /// Whether its decisions only continue what another rule has begun. They are frequent.
    pub fn is_adjustment(self) -> bool {
        matches!(
            self,
            Self::Adjust
                | Self::Renew
                | Self::ProbeOrder
                | Self::NextPause
                | Self::OtherReturned
                | Self::Measure
                | Self::Remember
        )
    }

    pub(crate) fn with(self, inputs: impl IntoIterator<Item = (&'static str, f64)>) -> Reason {
        let inputs = inputs.into_iter().collect();
        Reason { rule: self, inputs }
    }
}

/// For example `queue: latency=0.42 timeout=1`.
impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str(self.rule.name())?;
        for (index, (name, value)) in self.inputs.iter().enumerate() {
            let colon = if index == 0 { ":" } else { "" };
            write!(f, "{colon} {name}={}", (1000.0 * value).round() / 1000.0)?;
        }
        Ok(())
    }
}
