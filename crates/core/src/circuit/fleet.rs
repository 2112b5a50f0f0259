//! What a circuit stores so that one failing client cannot open it for the whole fleet.
//!
//! Five failures in a row can mean that the dependency is down. They can also come from one client
//! with a broken network, while 99 others succeed. The state machine cannot tell which. So if other
//! clients have had successes, the circuit does not open at once. It *waits* for up to 450 ms for
//! the *controller* (`brama-controller`), the part of the cluster that knows the calls of each
//! client. The controller's decision is a command in the Raft log. It opens the circuit, or
//! *suspends* the failing client, which then rejects only its own calls.
//!
//! This file has the stored types, and these modules have the behaviour:
//!
//! - [`controlled`]: the wait, suspensions, the time after a closing, and who probes first.
//! - [`decisions`]: applies the decisions of the controller.
//! - [`shedding`]: how many calls an adaptive circuit admits.
//! - [`worst_clients`] and [`shares`]: keep a few failing clients from opening a circuit by a
//!   failure rate, if the policy has the option `min_reporters`.
//!
//! # Terms
//!
//! - A *deciding client* is a Brama library, which admits or rejects calls by itself. A program
//!   that uses the *plain API* asks the cluster about each call instead, and cannot be suspended.
//! - A *reporter* is whoever has sent a report, of either kind. A client is known by its *session*,
//!   the random `u128` under which it reports.
//! - An adaptive circuit *sheds* calls while it stays closed and admits only a part of them. In a
//!   *stop*, it admits nearly none.
//! - The controller exists from [feature level](crate::feature_level) 9 on. At level 8, the state
//!   machine judges the clients itself, with the rules in [`level_8`] and the methods that end in
//!   `_8`.

mod controlled;
mod decisions;
pub(crate) mod shares;
pub(crate) mod shedding;
pub(crate) mod suspended;
pub(super) mod worst_clients;

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::fleet::suspended::Suspended;
use crate::circuit::{MetRule, Reporter, level_8};
use crate::controller::decision::{ProbeOrder, Shed};
use crate::controller::memory::Memory;
use crate::feature_level::coding_level;
use crate::limits::SESSION_IDLE_MS;
use crate::report::NoAnswers;
use crate::status::shedding::Shedding;
use crate::types::time::ClusterTime;

/// How many clients a circuit remembers in [`Controlled::callers`]. [`Controlled::has_others`]
/// looks for two clients besides the reporter. The reporter can be in the list too, so it needs 2 +
/// 1 places.
const MAX_CALLERS: usize = 3;
/// If the failures of a program with the plain API meet a rule, the circuit waits only if other
/// clients have had a success within this time, in milliseconds. Clients report about once a
/// second.
const SILENT_MS: u64 = 1500;
/// The time between two searches for suspended clients that have left, in milliseconds.
const SWEEP_MS: u64 = 10_000;

/// What a circuit stores of its fleet. After an upgrade from feature level 8, the first report
/// converts `Level8` to `Controlled`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub(crate) enum FleetState {
    Level8(level_8::Fleet),
    Controlled(Controlled),
}

/// What a circuit stores of its fleet from feature level 9 on, where the controller judges the
/// clients.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Controlled {
    /// The last clients that reported successes, the newest at the end.
    pub(crate) callers: Vec<Caller>,
    /// The suspended clients, by session.
    pub(crate) suspended: BTreeMap<u128, Suspended>,
    /// When [`Controlled::sweep`] last looked for suspended clients that have left.
    pub(crate) swept_at: ClusterTime,
    /// Set while the circuit waits for a decision of the controller.
    pub(crate) wait: Option<Wait>,
    /// Set for a short time after a probe has closed the circuit.
    pub(crate) grace: Option<Grace>,
    /// How long the circuit last stayed open, in milliseconds, if the controller and not the policy
    /// has chosen that time. It is cleared when the circuit closes.
    pub(crate) period_ms: Option<u64>,
    /// This field has two uses:
    ///
    /// - For an open or half-open circuit, it says which clients may probe first. It lasts until
    ///   the circuit opens again or closes.
    /// - During a stop, it names the few clients that are exempt from the stop. It lasts until the
    ///   stop ends.
    pub(crate) probe_order: Option<ProbeOrder>,
    /// When a deciding client last reported. Only set while the policy is adaptive.
    pub(crate) adaptive_at: Option<ClusterTime>,
    /// How many calls the circuit admits while it sheds calls. The shedding ends at the stored
    /// time, unless the controller renews it.
    pub(crate) shed: Option<Box<(Shed, ClusterTime)>>,
    /// Keeps the incident of a stop open until the dependency answers again.
    ///
    /// If nobody calls during a stop, `shed` ends, and all calls may pass again. But nothing has
    /// shown a recovery. The status of the circuit then shows this value instead of `shed`, so the
    /// outage stays visible.
    #[serde(with = "crate::feature_level::since_10")]
    pub(crate) outage: Option<Box<Shedding>>,
    /// Whether only a success ends `outage`. If this is false, an error that blames the request,
    /// such as a 404, ends it too, because it shows that the dependency answers. The controller
    /// chooses this in [`Shed::needs_success`].
    #[serde(with = "crate::feature_level::since_12")]
    pub(crate) needs_success: bool,
    /// Measurements that the controller has stored, so that they outlast a restart.
    #[serde(with = "crate::feature_level::since_13")]
    pub(crate) memory: Memory,
    /// Set by the controller for the status. The next success or failure clears it.
    #[serde(with = "crate::feature_level::since_15")]
    pub(crate) no_answers: Option<Box<NoAnswers>>,
    /// When a [stream](crate::report::Streams) last broke, while clients must judge streams by
    /// their ends.
    #[serde(with = "crate::feature_level::since_15")]
    pub(crate) stream_broke_at: Option<ClusterTime>,
}

/// A client that has reported a success.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Caller {
    /// The session of the client.
    pub(crate) client: u128,
    pub(crate) succeeded_at: ClusterTime,
    /// Whether more than one of its reports had a success.
    pub(crate) has_repeated: bool,
}

/// A rule for opening is met, and the closed circuit waits for the controller. The circuit opens at
/// `ends_at` if no decision comes. The controller sees the wait as
/// [`Waiting`](crate::controller::decision::Waiting).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Wait {
    pub(crate) began_at: ClusterTime,
    pub(crate) ends_at: ClusterTime,
    /// The rule that is met, if it is a rate or a count of the recent calls. `None`: only the rule
    /// for failures in a row is met, so a success ends the wait.
    pub(crate) window_rule: Option<Box<MetRule>>,
}

/// The *grace period*, a short time after a probe has closed the circuit. All clients begin to call
/// again, and their quick failures arrive before their slow successes. The failures would seem
/// worse than they are, so counts and rates do not open the circuit during this time.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Grace {
    pub(crate) ends_at: ClusterTime,
    /// Whether a call has succeeded during the grace period.
    pub(crate) has_success: bool,
}

impl Controlled {
    /// Remembers a client that has reported a success.
    pub(crate) fn add_caller(&mut self, client: u128, now: ClusterTime) {
        let known = self.callers.iter().position(|caller| caller.client == client);
        if let Some(index) = known.or((self.callers.len() >= MAX_CALLERS).then_some(0)) {
            self.callers.remove(index);
        }
        self.callers.push(Caller {
            client,
            succeeded_at: now,
            has_repeated: known.is_some(),
        });
    }

    /// Whether other clients than this reporter use the circuit, so that it is worth waiting for
    /// their outcomes. That needs recent successes of two other clients. One other client is enough
    /// if it has had successes in more than one report.
    pub(crate) fn has_others(&self, reporter: Reporter, now: ClusterTime) -> bool {
        let recent_ms = if reporter.decides {
            SESSION_IDLE_MS
        } else {
            SILENT_MS
        };
        let mut others = (self.callers.iter())
            .filter(|caller| caller.client != reporter.id && now < caller.succeeded_at.plus_ms(recent_ms));
        others
            .next()
            .is_some_and(|first| first.has_repeated || others.next().is_some())
    }

    /// Forgets the suspended clients that have left.
    pub(crate) fn sweep(&mut self, now: ClusterTime) {
        if now >= self.swept_at.plus_ms(SWEEP_MS) {
            self.swept_at = now;
            self.suspended.retain(|_, suspended| suspended.lasts(now));
        }
    }

    /// The numbers that this state adds to the state hash. The large tables are left out. They
    /// follow from the applied commands, and the hash includes those.
    pub(crate) fn digest_words(&self) -> [u64; 4] {
        let spare_probes = self
            .probe_order
            .as_ref()
            .map_or(0, |order| u64::from(order.spare_probes) + 1);
        let callers = self.callers.iter();
        [
            (self.suspended.len() as u64) << 40 | spare_probes,
            callers.fold(0, |word: u64, caller| {
                word.rotate_left(7) ^ caller.client as u64 ^ u64::from(caller.has_repeated)
            }),
            self.period_ms.unwrap_or(0),
            self.due_at().map_or(0, ClusterTime::as_micros),
        ]
    }

    /// The numbers that an adaptive circuit adds to the state hash. `None`: it has nothing to add.
    /// The values of its limit are left out. They follow from the applied commands, and the hash
    /// includes those.
    pub(crate) fn adaptive_words(&self) -> Option<[u64; 3]> {
        let reported_at = self.adaptive_at.map_or(0, ClusterTime::as_micros);
        let outage = u64::from(self.outage.is_some()) << 63;
        let Some((shed, ends_at)) = self.shed.as_deref() else {
            return self.adaptive_at.map(|_| [reported_at, outage, 0]);
        };
        let flags = u64::from(shed.limit.is_some()) << 1 | u64::from(shed.is_stopped);
        let admitted = u64::from(shed.shedding.share_ppm) << 2 | flags | outage;
        Some([reported_at, admitted, ends_at.as_micros()])
    }

    fn due_at(&self) -> Option<ClusterTime> {
        // A wait never ends before the grace period.
        let of_grace = self.grace.map(|grace| grace.ends_at);
        let of_rules = of_grace.or(self.wait.as_ref().map(|wait| wait.ends_at));
        of_rules
            .into_iter()
            .chain(self.shed.as_deref().map(|(_, ends_at)| *ends_at))
            .min()
    }
}

impl FleetState {
    /// The next time at which a timer must fire, because a wait, a grace period or the shedding
    /// ends.
    pub(crate) fn due_at(&self) -> Option<ClusterTime> {
        match self {
            Self::Level8(fleet) => fleet.due_at(),
            Self::Controlled(fleet) => fleet.due_at(),
        }
    }

    pub(crate) fn wait_began_at(&self) -> Option<ClusterTime> {
        match self {
            Self::Level8(fleet) => fleet.wait.map(|wait| wait.began_at),
            Self::Controlled(fleet) => fleet.wait.as_ref().map(|wait| wait.began_at),
        }
    }

    pub(crate) fn end_wait(&mut self) {
        match self {
            Self::Level8(fleet) => fleet.wait = None,
            Self::Controlled(fleet) => fleet.wait = None,
        }
    }

    pub(crate) fn has_grace(&self) -> bool {
        match self {
            Self::Level8(fleet) => fleet.grace.is_some(),
            Self::Controlled(fleet) => fleet.grace.is_some(),
        }
    }

    /// The suspended clients, ordered by session.
    pub(crate) fn suspended(&self) -> Box<dyn Iterator<Item = (u128, &Suspended)> + '_> {
        match self {
            Self::Level8(fleet) => Box::new(fleet.stops.iter().map(|(client, stop)| (client, &**stop))),
            Self::Controlled(fleet) => Box::new(fleet.suspended.iter().map(|(client, own)| (*client, own))),
        }
    }

    pub(crate) fn suspended_count(&self) -> usize {
        match self {
            Self::Level8(fleet) => fleet.stops.len(),
            Self::Controlled(fleet) => fleet.suspended.len(),
        }
    }

    pub(crate) fn suspension(&self, client: u128) -> Option<&Suspended> {
        match self {
            Self::Level8(fleet) => fleet.stops.get(client).map(|stop| &**stop),
            Self::Controlled(fleet) => fleet.suspended.get(&client),
        }
    }

    pub(crate) fn suspension_mut(&mut self, client: u128) -> Option<&mut Suspended> {
        match self {
            Self::Level8(fleet) => fleet.stops.get_mut(client).map(|stop| &mut **stop),
            Self::Controlled(fleet) => fleet.suspended.get_mut(&client),
        }
    }

    pub(crate) fn end_suspensions(&mut self) {
        match self {
            Self::Level8(fleet) => fleet.stops = Default::default(),
            Self::Controlled(fleet) => fleet.suspended.clear(),
        }
    }
}

/// At feature level 8, the state is encoded as a plain `level_8::Fleet`, without the number of the
/// enum's variant. Older nodes know no other encoding.
impl Serialize for FleetState {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Level8(fleet) if !coding_level().has_controller() => fleet.serialize(serializer),
            _ => Self::serialize(self, serializer),
        }
    }
}

impl<'de> Deserialize<'de> for FleetState {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if coding_level().has_controller() {
            Self::deserialize(deserializer)
        } else {
            level_8::Fleet::deserialize(deserializer).map(Self::Level8)
        }
    }
}
