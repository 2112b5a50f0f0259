//! Feature levels: which formats and behaviour all members of a cluster support.
//!
//! A cluster has one feature level. It is part of the replicated state, and a log entry raises it
//! on all nodes at the same position of the log. Until then a newer build writes, behaves and
//! hashes like a build of the cluster's level. So both builds can run in one cluster, and a node
//! can return to the older build.
//!
//! The predicates of [`FeatureLevel`] say what changes with each level. The constant of a level
//! lists only the changes that no predicate describes.
//!
//! # Adding to a stored type
//! 1. Add a level: a constant here, as the new [`FeatureLevel::NEWEST`].
//! 2. Give the new field `#[serde(with = "crate::feature_level::since_N")]`. Below level N it is
//!    not in the encoding, and reads as its default. New variants of an enum go to its end. A field
//!    that changes no decision can be left out instead of refused: `since_N_or_left_out`.
//! 3. Return the new level from [`Command::needs`](crate::Command::needs) for commands that use the
//!    field, and keep the old behaviour while the machine's level is lower.
//! 4. Name the new behaviour in `features!`. A tuning value goes into the command, so that it can
//!    change without a level.
//!
//! So the same types read and write every level, and the encodings of earlier levels never change
//! (`src/format/pinned.rs` checks them). A build rejects data of a level that it does not support,
//! instead of ignoring fields that it does not know.

use std::cell::Cell;
use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A feature level. The level of a cluster never decreases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "u32")]
pub struct FeatureLevel(u32);

impl From<u32> for FeatureLevel {
    fn from(number: u32) -> Self {
        Self::from_number(number)
    }
}

impl FeatureLevel {
    /// The level of the first release, which has no feature levels.
    pub const FIRST: Self = Self(1);
    /// Adds the events `cluster_upgraded` and `expiry_changed`.
    pub const SECOND: Self = Self(2);
    /// Adds the options of policies from `window` to `honor_retry_after`, and the events
    /// `reporter_suspect` and `calls_reported`. `max_attempts` = 4294967295 means off.
    pub const THIRD: Self = Self(3);
    /// Adds [`Mode`](crate::status::mode::Mode)s, [`Profile`](crate::layers::profile::Profile)s,
    /// [`Bulk`](crate::command::bulk::Bulk) commands with their events, and
    /// [`idempotency_key`](crate::types::idempotency_key)s.
    pub const FOURTH: Self = Self(4);
    /// A [`Caller`](crate::command::Caller) says whether a node has verified it.
    pub const FIFTH: Self = Self(5);
    /// A step of a bulk command changes fewer circuits, so that reports beside it stay fast.
    pub const SIXTH: Self = Self(6);
    /// Adds [`Webhook`](crate::webhook::Webhook)s. A longer `retry_after` extends an opening, and a
    /// window of calls can have as few as 2.
    pub const SEVENTH: Self = Self(7);
    /// - Adds the [rules for fleets](crate::circuit::level_8), and the option `adaptive`.
    /// - If the table of sessions is full, reports of new sessions count at least once.
    /// - The state machine, not the node, counts unsampled failures in a long run.
    /// - A command changes the limits of the cluster, and tokens have limits of their own.
    /// - Webhooks have a minimum duration and the format of PagerDuty, and send the end of each
    ///   start.
    /// - A bulk command can unregister circuits.
    /// - Policies have [layers](crate::layers), follow
    ///   [deployments](crate::layers::deployment), and can be kept in
    ///   [files](crate::layers::entries).
    pub const EIGHTH: Self = Self(8);
    /// - The [decisions](crate::controller::decision) of a controller replace the rules for fleets.
    /// - The controller also runs `adaptive`, which can limit the running calls.
    /// - Adds the option `window_per_client`. Events of suspensions have service and host.
    /// - `Configure` can clear only values set by hand.
    pub const NINTH: Self = Self(9);
    /// The classes `4xx` and `5xx` become [ranges of statuses](crate::policy::class_entry).
    pub const TENTH: Self = Self(10);
    /// - Statuses and incidents have the code of a failure's [meaning](crate::report::meaning).
    /// - With `adaptive`, client errors do not count for the built-in `max_attempts`. Such an
    ///   answer is a successful probe, and ends an outage.
    /// - A full table removes unused circuits sooner, and a timer ends a ramp.
    /// - Bulk commands can select by condition and by idle time.
    pub const ELEVENTH: Self = Self(11);
    /// - With `adaptive`, throttled calls open a circuit only for their `Retry-After`.
    /// - The stalls of the cluster do not count as idle time.
    /// - The suspensions of one service can be an incident.
    /// - All successes of an offline recovery count as probes.
    pub const TWELFTH: Self = Self(12);
    /// Adds the event `settings_changed`, and sessions have the instance of their client.
    pub const THIRTEENTH: Self = Self(13);
    /// - [Rules of classes](crate::policy::ClassRules) that were stored earlier keep replacing
    ///   those of lower layers.
    /// - When a process declares its policy [by default](crate::layers::deployment::Claim), what an
    ///   operator has registered stays, as set by hand.
    /// - Successes that were responses with a 4xx do not count as regular successes.
    /// - Adds the option `background_services`.
    pub const FOURTEENTH: Self = Self(14);
    /// - [Unanswered calls](crate::report::Unanswered) can be an incident.
    /// - Evicting a failing circuit ends its incident.
    /// - A change of a policy can have a reason.
    /// - The filter `configured` selects no other types of events.
    /// - The first item of a [stream](crate::report::Streams) is a success for the rules.
    pub const FIFTEENTH: Self = Self(15);
    /// The newest level that this program supports.
    pub const NEWEST: Self = Self::FIFTEENTH;

    /// The level with this number. Nodes of the first release send 0 for [`FeatureLevel::FIRST`].
    pub const fn from_number(number: u32) -> Self {
        Self(if number == 0 { 1 } else { number })
    }

    /// The number of the level. The first is 1.
    pub const fn number(self) -> u32 {
        self.0
    }

    /// The releases that support the level, for people.
    pub const fn release(self) -> &'static str {
        match self {
            Self::FIRST => "Brama 0.1.0 or later",
            Self::SECOND => "Brama 0.2.0 or later",
            Self::THIRD => "Brama 0.3.0 or later",
            Self::FOURTH => "Brama 0.4.0 or later",
            Self::FIFTH => "Brama 0.5.0 or later",
            Self::SIXTH => "Brama 0.6.0 or later",
            Self::SEVENTH => "Brama 0.7.0 or later",
            Self::EIGHTH => "Brama 0.8.0 or later",
            Self::NINTH => "Brama 0.9.0 or later",
            Self::TENTH => "Brama 0.10.0 or later",
            Self::ELEVENTH => "Brama 0.11.0 or later",
            Self::TWELFTH => "Brama 0.12.0 or later",
            Self::THIRTEENTH => "Brama 0.13.0 or later",
            Self::FOURTEENTH => "Brama 0.14.0 or later",
            Self::FIFTEENTH => "Brama 0.15.0 or later",
            _ => "a newer Brama",
        }
    }
}

macro_rules! features {
    ($($(#[$doc:meta])* $name:ident: $since:ident,)*) => {
        /// What a level means. Code asks these questions and does not compare levels.
        impl FeatureLevel {
            $($(#[$doc])* pub const fn $name(self) -> bool {
                self.0 >= Self::$since.0
            })*
        }
    };
}

features! {
    /// The state hash contains no texts of refusals.
    hashes_refusals_without_text: SECOND,
    /// A change of the policy also applies to open circuits.
    openings_follow_policy: SECOND,
    /// The defaults of `initial_expiry` and `max_expiry` adapt to the values that are set.
    adapts_expiry_range: SECOND,
    /// A failed probe increases the failure count.
    counts_failed_probes: SECOND,
    /// Log entries have a random number, for `expiry_jitter`.
    has_jitter: THIRD,
    /// Rates, classes and slow calls count, and `max_attempts` can be off.
    has_rules: THIRD,
    /// Events have details.
    has_event_details: THIRD,
    /// Effective policies say where each value comes from.
    has_policy_origins: FOURTH,
    /// Policies have revisions.
    has_policy_revisions: FOURTH,
    /// The cluster stores tokens and the actions of administrators.
    has_tokens: FIFTH,
    /// A step of a bulk command changes fewer circuits.
    has_small_bulk_steps: SIXTH,
    /// A window of calls has exactly the last calls, and a timer ends the wait for reporters.
    has_exact_windows: SEVENTH,
    /// The order of calls and the results of slow calls count.
    has_call_results: SEVENTH,
    /// A changed ramp applies at once.
    ramps_follow_policy: SEVENTH,
    /// Circuits remember what operators have set, what opened them, and replaced modes.
    remembers_controls: SEVENTH,
    /// Events have the values of changed options.
    records_policy_changes: SEVENTH,
    /// Rejected and ignored calls have an event.
    records_all_calls: SEVENTH,
    /// Reports can name the calls that count as consecutive, and can share events.
    has_fleet_protocol: SEVENTH,
    /// Events that are not reports are kept after they have left the event log.
    keeps_older_changes: SEVENTH,
    /// Circuits and events have incidents.
    has_incidents: SEVENTH,
    /// Single clients are suspended, and decisions can wait for the outcomes of other clients.
    has_fleet_rules: EIGHTH,
    /// With `min_reporters`, a rate must be reached without the worst clients.
    rates_exclude_worst: EIGHTH,
    /// A webhook gets the incidents that last when it begins to select them, and their ends.
    webhooks_follow_incidents: EIGHTH,
    /// A full table of sessions refuses no report.
    accepts_session_overflow: EIGHTH,
    /// A value that is set by hand hides that of a file or of the code, and does not replace it.
    has_layers: EIGHTH,
    /// The success of a probe counts also after its permit has expired.
    counts_overdue_probes: NINTH,
    /// A delayed request does not get a permit that its client has returned.
    remembers_returned_permits: NINTH,
    /// The controller judges fleets, and the state machine applies its decisions.
    has_controller: NINTH,
    /// Pagers get outages, which join the incidents of a flapping circuit.
    has_outages: NINTH,
    /// A circuit remembers the policies of the processes that follow a deployment.
    remembers_releases: NINTH,
    /// Each change of a layer has an audited event, also if no effective value changes.
    audits_layers: NINTH,
    /// One log entry examines the outages of a limited number of circuits.
    scans_outages_in_steps: TENTH,
    /// A release that has lost applies again only when one of its processes has settled.
    remembers_lost_releases: TENTH,
    /// The rules for the classes `4xx` and `5xx` apply to all such HTTP statuses.
    has_status_ranges: TENTH,
    /// The incident of an outage outlasts its limit, until a call succeeds.
    outages_await_success: TENTH,
    /// The events of a circuit with a shedding have its condition.
    records_conditions: TENTH,
    /// An order of probes exempts clients from the share of a stop.
    exempts_from_stops: TENTH,
    /// The facts of failures count, and client errors stop no adaptive circuit.
    has_meanings: ELEVENTH,
    /// A shedding has the rate of one client, and the controller's wait for the next limit.
    has_shed_details: ELEVENTH,
    /// Circuits with failures are removed too when nobody uses them.
    removes_unused_circuits: ELEVENTH,
    /// The successful probe of a client that was offline counts.
    counts_offline_probes: ELEVENTH,
    /// Each change of the replicated condition has an event.
    records_all_conditions: ELEVENTH,
    /// The controller begins the incidents of suspensions, and measures the effect of limits.
    describes_incidents: ELEVENTH,
    /// Reports say after which time calls have timed out, and for how long they are throttled.
    has_failure_times: TWELFTH,
    /// Throttling is a cause of its own, and its `Retry-After` sets advice and open periods.
    follows_throttling: TWELFTH,
    /// The cleanup keeps the settings of a circuit, and a later registration gets them back.
    keeps_settings: TWELFTH,
    /// The leader records the stalls of the cluster.
    records_stalls: TWELFTH,
    /// Lost calls and client errors begin incidents. Silence and removals end them as such.
    has_incidents_while_closed: TWELFTH,
    /// An adaptive circuit counts its client errors.
    counts_wrong_requests: TWELFTH,
    /// The controller stores what begins and ends pages.
    stores_memory: THIRTEENTH,
    /// The incident of a rate limit ends by silence after its `Retry-After`.
    ends_throttling: THIRTEENTH,
    /// Commands and selectors treat kept settings like those of a registered circuit.
    changes_kept_settings: THIRTEENTH,
    /// A full table of kept settings takes room from its largest scope.
    shares_kept_room: THIRTEENTH,
    /// A stall of the cluster is no idle time for a selector.
    selects_without_stalls: THIRTEENTH,
    /// The cleanup does not take a circuit with an incident for a healthy one.
    keeps_idle_incidents: THIRTEENTH,
    /// The rules of classes merge with those of earlier commands and of lower layers.
    merges_class_rules: FOURTEENTH,
    /// A new cluster keeps its first id, which is part of the keys of its alerts.
    has_lineage: FOURTEENTH,
    /// A bulk command removes a closed circuit with an incident only by force.
    spares_incidents: FOURTEENTH,
    /// The steps of a bulk command skip the identifiers that its selector cannot match.
    bulk_skips_names: FOURTEENTH,
    /// A policy can follow its deployments by default, and no deployment erases what an operator
    /// has registered.
    follows_by_default: FOURTEENTH,
    /// Reports say which successes were responses with a 4xx.
    counts_client_errors: FOURTEENTH,
    /// Circuits have services, and the leader can choose those that a full table evicts.
    evicts_circuits: FOURTEENTH,
    /// A limit or a stop that turns out to be an outage becomes one for its incident too.
    names_later_outages: FOURTEENTH,
    /// The reason of a closing, or of an earlier outage, does not explain later failures.
    drops_old_reasons: FOURTEENTH,
    /// Under a limit, some services can get less than the others.
    divides_limits: FOURTEENTH,
    /// A receiver may have the starts in a message that it has not confirmed.
    remembers_unconfirmed_messages: FOURTEENTH,
    /// Client errors reject no call and can be an incident, whatever the policy is.
    spares_client_errors: FIFTEENTH,
    /// Reports and statuses say how many calls have got no answer.
    counts_unanswered_calls: FIFTEENTH,
    /// A circuit without a declared policy takes the first one, also if other services call it.
    takes_first_policy: FIFTEENTH,
    /// A list of candidates can name circuits that are open or have an incident.
    evicts_failing_circuits: FIFTEENTH,
    /// Each event is stored and sent with its own type, and none as `configured` with a subtype.
    has_all_event_types: FIFTEENTH,
    /// Clients report the first item of a stream, and the totals count the stream at its end.
    has_streams: FIFTEENTH,
    /// A suspension can say that the client's whole service fails.
    names_failing_services: FIFTEENTH,
}

impl Default for FeatureLevel {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

thread_local! {
    /// The level at which a value is encoded or decoded now. serde passes no context to derived
    /// implementations.
    static CODING_LEVEL: Cell<FeatureLevel> = const { Cell::new(FeatureLevel::NEWEST) };
}

/// The level at which a value is encoded or decoded now.
pub(crate) fn coding_level() -> FeatureLevel {
    CODING_LEVEL.get()
}

/// Appends the encoding of `value` at `level` to `bytes`.
pub(crate) fn encode<T: Serialize>(level: FeatureLevel, value: &T, mut bytes: Vec<u8>) -> Vec<u8> {
    let _level = CodingLevel::set(level);
    // This fails only for types that postcard does not support, and for fields that `level` does
    // not have. `Command::needs` prevents the latter.
    postcard::to_extend(value, &mut bytes).expect("stored types have an encoding at their level");
    bytes
}

/// The error of postcard for a slice of bytes.
pub(crate) type DecodeError = postcard::DeserializerError<postcard::UnexpectedEnd, std::convert::Infallible>;

/// Decodes a value of `level` from the start of `bytes`. Returns the value and the other bytes.
pub(crate) fn decode<'a, T: Deserialize<'a>>(
    level: FeatureLevel,
    bytes: &'a [u8],
) -> Result<(T, &'a [u8]), DecodeError> {
    let _level = CodingLevel::set(level);
    postcard::take_from_bytes(bytes)
}

/// Sets the level of this thread until this value is dropped.
struct CodingLevel {
    previous: FeatureLevel,
}

impl CodingLevel {
    fn set(level: FeatureLevel) -> Self {
        Self {
            previous: CODING_LEVEL.replace(level),
        }
    }
}

impl Drop for CodingLevel {
    fn drop(&mut self) {
        CODING_LEVEL.set(self.previous);
    }
}

/// Serializes a field that the level `since` added. Below it, the field is left out.
pub(crate) fn serialize_since<T: Serialize, S: Serializer>(
    since: FeatureLevel,
    value: &T,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    if CODING_LEVEL.get() >= since {
        value.serialize(serializer)
    } else {
        // The encoding of a unit is empty.
        serializer.serialize_unit()
    }
}

/// Deserializes a field that the level `since` added. `absent`: its value below that level.
pub(crate) fn deserialize_since<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    since: FeatureLevel,
    deserializer: D,
    absent: impl FnOnce() -> T,
) -> Result<T, D::Error> {
    if CODING_LEVEL.get() >= since {
        T::deserialize(deserializer)
    } else {
        Ok(absent())
    }
}

macro_rules! since {
    ($module:ident, $or_left_out:ident, $level:expr) => {
        /// For `#[serde(with = ..)]` on fields that this level added. At a lower level, only their
        /// defaults have an encoding.
        pub(crate) mod $module {
            use serde::{Serialize, Serializer, ser::Error};

            pub(crate) use super::$or_left_out::deserialize;
            use super::{CODING_LEVEL, serialize_since};

            pub(crate) fn serialize<T, S>(value: &T, serializer: S) -> Result<S::Ok, S::Error>
            where
                T: Serialize + Default + PartialEq,
                S: Serializer,
            {
                if CODING_LEVEL.get() < $level && *value != T::default() {
                    return Err(S::Error::custom("the value needs a higher feature level"));
                }
                serialize_since($level, value, serializer)
            }
        }

        /// For `#[serde(with = ..)]` on fields that this level added and that change no decision.
        /// At a lower level, they are left out.
        #[allow(dead_code, reason = "a level may have no such fields")]
        pub(crate) mod $or_left_out {
            use serde::{Deserialize, Deserializer, Serialize, Serializer};

            use super::{deserialize_since, serialize_since};

            pub(crate) fn serialize<T, S>(value: &T, serializer: S) -> Result<S::Ok, S::Error>
            where
                T: Serialize,
                S: Serializer,
            {
                serialize_since($level, value, serializer)
            }

            pub(crate) fn deserialize<'de, T, D>(deserializer: D) -> Result<T, D::Error>
            where
                T: Deserialize<'de> + Default,
                D: Deserializer<'de>,
            {
                deserialize_since($level, deserializer, T::default)
            }
        }
    };
}

since!(since_2, since_2_or_left_out, super::FeatureLevel::SECOND);
since!(since_3, since_3_or_left_out, super::FeatureLevel::THIRD);
since!(since_4, since_4_or_left_out, super::FeatureLevel::FOURTH);
since!(since_5, since_5_or_left_out, super::FeatureLevel::FIFTH);
since!(since_7, since_7_or_left_out, super::FeatureLevel::SEVENTH);
since!(since_8, since_8_or_left_out, super::FeatureLevel::EIGHTH);
since!(since_9, since_9_or_left_out, super::FeatureLevel::NINTH);
since!(since_10, since_10_or_left_out, super::FeatureLevel::TENTH);
since!(since_11, since_11_or_left_out, super::FeatureLevel::ELEVENTH);
since!(since_12, since_12_or_left_out, super::FeatureLevel::TWELFTH);
since!(since_13, since_13_or_left_out, super::FeatureLevel::THIRTEENTH);
since!(since_14, since_14_or_left_out, super::FeatureLevel::FOURTEENTH);
since!(since_15, since_15_or_left_out, super::FeatureLevel::FIFTEENTH);

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Grown {
        first: u8,
        #[serde(with = "since_2")]
        added: Option<u8>,
        last: u8,
    }

    #[test]
    fn a_field_is_encoded_from_its_level_on() {
        let value = Grown {
            first: 1,
            added: None,
            last: 3,
        };
        assert_eq!(encode(FeatureLevel::FIRST, &value, vec![]), [1, 3]);
        assert_eq!(encode(FeatureLevel::SECOND, &value, vec![]), [1, 0, 3]);
        for (level, bytes) in [
            (FeatureLevel::FIRST, &[1, 3][..]),
            (FeatureLevel::SECOND, &[1, 0, 3]),
        ] {
            let (read, rest): (Grown, _) = decode(level, bytes).unwrap();
            assert_eq!((read, rest), (Grown { ..value }, &[][..]));
        }
    }

    #[test]
    #[should_panic(expected = "stored types have an encoding at their level")]
    fn encoding_a_value_that_the_level_does_not_have_panics() {
        let value = Grown {
            added: Some(2),
            ..Grown::default()
        };
        encode(FeatureLevel::FIRST, &value, vec![]);
    }

    #[test]
    fn level_0_is_read_as_the_first_level() {
        let (read, _): (FeatureLevel, _) = decode(FeatureLevel::NEWEST, &[0]).unwrap();
        assert_eq!(read, FeatureLevel::FIRST);
    }

    #[test]
    fn the_level_is_reset_after_each_value() {
        encode(FeatureLevel::FIRST, &1_u8, vec![]);
        assert_eq!(CODING_LEVEL.get(), FeatureLevel::NEWEST);
    }
}
