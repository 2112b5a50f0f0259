//! Generated cases: a fleet, its traffic, its policy and its faults, all from one seed.
//!
//! [`Case::generate`] makes a case, and a [`Run`] sends its requests through a guard. A [`Trial`]
//! has the runs with Brama and with a breaker in each process, and judges the [`Property`] values.

mod describe;
mod generate;
mod properties;
mod run;
mod tally;
mod timeline;

use std::ops::Range;
use std::time::Duration;

use brama_core::policy::{Policy, built_in};
use clap::ValueEnum;

pub use self::generate::Limits;
pub use self::properties::{OutageFigures, Property, Trial, Verdict};
pub use self::run::Run;
pub use self::tally::Tally;
use crate::fleet::{Nonsense, Stall};
use crate::simulation::Request;

/// The longest call that succeeds without a queue, as a multiple of the mean.
const LONGEST_CALL: f64 = 1.5;
/// The longest stream, as a multiple of the median.
const LONGEST_STREAM: f64 = 13.0;

/// What goes wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Kind {
    /// All calls are refused
    Refuse,
    /// All calls hang
    Hang,
    /// All calls are refused for under a second
    Blip,
    /// The next call of each process fails, as with a stale connection
    Once,
    /// The calls of one client fail
    SickClient,
    /// The calls of one host fail
    SickHost,
    /// The calls of one service fail
    SickService,
    /// The calls of a third of the clients fail
    SickThird,
    /// A short process starts again and again, and its calls fail
    Job,
    /// 10 to 35 % of the calls fail
    Shard,
    /// Only stray errors
    None,
    /// Each process is replaced by one whose calls fail
    Rollout,
    /// 50 to 90 % of the calls fail
    Flaky,
    /// The dependency has too little capacity, and queues the calls
    Queue,
    /// The dependency refuses the calls above a quota
    Quota,
    /// One key with 15 to 70 % of the calls has a quota of its own, and exceeds it
    Key,
    /// 10 to 35 % of the calls fail, and name a time to retry
    ShardRetry,
    /// The share of a slow path rises, beside a quick path with a shorter timeout
    Paths,
    /// 50 to 90 % of the calls get a 404, which the callers count as a failure
    Invalid,
    /// Calls take 40 to 90 % of their timeout, whatever the load
    Slower,
}

impl Kind {
    /// Whether it is a total outage.
    pub fn is_outage(self) -> bool {
        matches!(self, Self::Refuse | Self::Hang)
    }

    /// Whether the dependency has room for all calls: it is not full, and the fleet never fails
    /// as a whole for longer than a blip.
    fn has_room(self) -> bool {
        !self.is_outage() && !matches!(self, Self::Rollout | Self::Queue | Self::Quota)
    }

    /// Whether it hits only the sick processes.
    fn hits_sick(self) -> bool {
        self.has_sick_clients() || matches!(self, Self::Job | Self::Rollout)
    }

    /// Whether it makes a part of the usual clients sick.
    fn has_sick_clients(self) -> bool {
        matches!(
            self,
            Self::SickClient | Self::SickHost | Self::SickService | Self::SickThird
        )
    }
}

/// A fault. After the last one, no call fails.
#[derive(Clone, Debug)]
pub struct Fault {
    /// What goes wrong.
    pub kind: Kind,
    /// It hits the calls that begin in this time.
    pub time: Range<f64>,
    /// Whether the calls hang until their timeout. Otherwise they fail at once.
    hangs: bool,
    /// Whether it also ends the calls that run when it begins.
    cuts: bool,
    /// The share of the calls that it hits, the capacity as a share of the load, or the latency as
    /// a share of the timeout.
    share: f64,
    /// For [`Kind::Key`]: the quota, as a share of the calls of that key.
    quota: f64,
    /// For [`Kind::Quota`]: whether it refuses with 503 instead of 429.
    has_503: bool,
}

/// Calls that are much quicker than the others.
#[derive(Clone, Copy, Debug)]
struct QuickPath {
    /// Their share of all calls, except during [`Kind::Paths`].
    share: f64,
    latency: f64,
    timeout: f64,
}

/// The streams of a case. The time of a call is then that of its first item.
#[derive(Clone, Copy, Debug)]
struct Streaming {
    /// The median time from the first item to the end.
    length: f64,
    /// Whether a fault breaks a stream halfway, instead of refusing it.
    breaks: bool,
    /// See [`Setup::old_clients`](crate::fleet::Setup::old_clients).
    old_clients: usize,
}

/// When the requests arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Spacing {
    Random,
    /// Each process has a timer of its own.
    Even,
    /// The fleet gets them at equal intervals, and a balancer gives them to the clients in turn.
    InTurn,
}

/// One life of a client.
#[derive(Clone, Debug)]
pub struct Process {
    /// The number of its client, which all lives share.
    client: usize,
    /// The number of its host.
    pub host: usize,
    /// The number of its service.
    pub service: usize,
    /// When it takes requests.
    pub life: Range<f64>,
    /// Its requests a second.
    pub rate: f64,
    is_sick: bool,
    /// If it has a worker that loops on rejections: the pause of that worker.
    loop_pause: Option<f64>,
}

/// A generated case. Times are seconds.
#[derive(Clone, Debug)]
pub struct Case {
    /// With the same [`Limits`], it gives the same case.
    pub seed: u64,
    /// The size of the fleet, without jobs.
    pub clients: usize,
    /// All lives of the clients and of the jobs.
    pub processes: Vec<Process>,
    /// One or two, in the order in which they begin.
    pub faults: Vec<Fault>,
    /// When the node of the leader is killed.
    pub leader_dies_at: Option<f64>,
    /// When a node is down, before that.
    restart: Option<Range<f64>>,
    /// When the whole cluster takes no writes.
    pub stall: Option<Stall>,
    /// What is wrong in the reports of the first process.
    nonsense: Option<Nonsense>,
    /// The policy of the circuit.
    pub policy: Policy,
    /// The requests a second of the fleet, without jobs.
    pub load: f64,
    /// The mean time of a success.
    latency: f64,
    timeout: f64,
    quick_path: Option<QuickPath>,
    streaming: Option<Streaming>,
    /// Whether the clients see the timeouts. Otherwise they guess them.
    states_timeouts: bool,
    /// The timeout that they see, as a multiple of the library's timeout, at which calls fail.
    outer_timeout: f64,
    /// Whether each request guards a function, whose call the same circuit guards.
    pub is_nested: bool,
    /// The parallel calls of each request. The first error cancels the others.
    pub parts: u32,
    /// The share of the calls that fail by chance, until the last fault has ended.
    noise: f64,
    /// The share of the answers that guards ignore.
    ignored: f64,
    /// Whether the callers cause those themselves, so that they are as many in an outage.
    pub ignores_always: bool,
    spacing: Spacing,
    /// How often a failed request is tried again. A rejected one is not.
    pub retries: u32,
    /// When healthy processes are replaced.
    rollout: Option<Range<f64>>,
    /// The requests before this time count for [`Property::NotWorse`].
    scored_until: f64,
    /// The time before which all requests arrive.
    length: f64,
    /// By their time.
    requests: Vec<Request>,
}

impl Case {
    /// The kind of the first fault.
    pub fn kind(&self) -> Kind {
        self.faults[0].kind
    }

    /// The end of the last fault.
    pub fn healthy_at(&self) -> f64 {
        self.faults.iter().map(|fault| fault.time.end).fold(0.0, f64::max)
    }

    /// The failures in a row that open a breaker of this policy.
    pub fn max_attempts(&self) -> u32 {
        self.policy.max_attempts.unwrap_or(built_in::MAX_ATTEMPTS)
    }

    /// The open period of a breaker of this policy.
    pub fn expiry(&self) -> f64 {
        match self.policy.expiry.unwrap_or(built_in::EXPIRY) {
            brama_core::policy::Expiry::Ms(ms) => Duration::from_millis(ms).as_secs_f64(),
            _ => f64::INFINITY,
        }
    }

    fn is_adaptive(&self) -> bool {
        self.policy.adaptive == Some(true)
    }

    /// The mean time of a success and the timeout, on the path of a request.
    fn path(&self, request: &Request) -> (f64, f64) {
        let shift =
            (self.faults.iter()).find(|fault| fault.kind == Kind::Paths && fault.time.contains(&request.at));
        match self.quick_path {
            Some(quick) if request.key < shift.map_or(quick.share, |fault| 1.0 - fault.share) => {
                (quick.latency, quick.timeout)
            }
            _ => (self.latency, self.timeout),
        }
    }

    /// Whether a fault makes all calls of a process fail that begin at this time.
    fn is_dead(&self, process: usize, at: f64) -> bool {
        self.faults.iter().any(|fault| {
            let is_hit = fault.kind.is_outage()
                || fault.kind == Kind::Blip
                || (fault.kind.hits_sick() && self.processes[process].is_sick);
            is_hit && fault.time.contains(&at)
        })
    }
}
