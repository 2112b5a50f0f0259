//! The outages, and their parameters.

use clap::{Args, Parser};

/// The fleet, its load, and the sizes of the faults.
#[derive(Args, Clone, Debug)]
pub struct Parameters {
    /// Size of the fleet
    #[arg(long, default_value_t = 60, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..=10_000))]
    pub replicas: usize,
    /// Requests a second of each replica
    #[arg(long, default_value_t = 10.0, value_parser = positive)]
    pub rate: f64,
    /// Mean time of a healthy call
    #[arg(long, default_value_t = 0.02, value_parser = positive)]
    pub latency: f64,
    /// Timeout of a call
    #[arg(long, default_value_t = 1.0, value_parser = positive)]
    pub timeout: f64,
    /// Share of the calls that fail by chance
    #[arg(long, default_value_t = 0.01, value_parser = share)]
    pub noise: f64,
    /// Open period of all breakers. The default stands for 60 s
    #[arg(long, default_value_t = 3.0, value_parser = positive)]
    pub expiry: f64,
    /// Start of the fault
    #[arg(long, default_value_t = 5.0, value_parser = positive)]
    pub from: f64,
    /// Length of the fault
    #[arg(long, default_value_t = 20.0, value_parser = positive)]
    pub lasts: f64,
    /// Length of a scenario
    #[arg(long, default_value_t = 36.0, value_parser = positive)]
    pub length: f64,
    /// Length of a blip
    #[arg(long, default_value_t = 0.2, value_parser = positive)]
    pub blip: f64,
    /// Share of the requests that go to the dead shard
    #[arg(long, default_value_t = 0.3, value_parser = share)]
    pub shard: f64,
    /// Share of the replicas in the sick zone
    #[arg(long, default_value_t = 1.0 / 3.0, value_parser = share)]
    pub zone: f64,
    /// Replicas of the bad canary
    #[arg(long, default_value_t = 3)]
    pub canaries: usize,
    /// Capacity under overload, as a share of the load. Otherwise it is 1.5
    #[arg(long, default_value_t = 0.5, value_parser = positive)]
    pub capacity: f64,
    /// Retries in the scenarios that retry
    #[arg(long, default_value_t = 3)]
    pub retries: u32,
    /// Share of all requests that the busy replica makes
    #[arg(long, default_value_t = 0.7, value_parser = share)]
    pub busy: f64,
    /// Mean time of a success of the slow API
    #[arg(long, default_value_t = 2.0, value_parser = positive)]
    pub slow_api: f64,
    /// Share of the requests that fail on each attempt
    #[arg(long, default_value_t = 0.0005, value_parser = share)]
    pub poison: f64,
    /// Added latency of the slower dependency, as a share of the timeout
    #[arg(long, default_value_t = 0.4, value_parser = share)]
    pub slowdown: f64,
    /// With --simulated: the clients state no times and obey only a share
    #[arg(long)]
    pub share_only: bool,
    /// With --simulated: the nodes are busy, and need this mean time for each log entry
    #[arg(long, value_parser = positive)]
    pub entry_time: Option<f64>,
}

impl Default for Parameters {
    fn default() -> Self {
        #[derive(Parser)]
        struct Defaults {
            #[command(flatten)]
            parameters: Parameters,
        }
        Defaults::parse_from(["defaults"]).parameters
    }
}

pub(crate) fn positive(text: &str) -> Result<f64, &'static str> {
    let number = text
        .parse()
        .ok()
        .filter(|number| (0.001..=100_000.0).contains(number));
    number.ok_or("must be a number from 0.001 to 100000")
}

fn share(text: &str) -> Result<f64, &'static str> {
    let number = text.parse().ok().filter(|number| (0.0..=1.0).contains(number));
    number.ok_or("must be a number from 0 to 1")
}

/// Which calls a fault hits, and how.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fault {
    /// All calls work.
    None,
    /// This share of the requests is refused, on each attempt.
    Requests(f64),
    /// The calls of this number of replicas are refused.
    Refused(usize),
    /// The calls of this number of replicas hang until their timeout.
    Hanging(usize),
    /// This share of the calls of this number of replicas is refused.
    Flaky(usize, f64),
    /// All calls are refused for this time, and then work for as long.
    Flapping(f64),
}

/// How many calls the dependency can answer.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Capacity {
    /// Any number.
    Unlimited,
    /// Less than the load during the fault.
    Reduced,
    /// A fifth of the load after the fault, until answers have filled a cache.
    ColdCache,
    /// Less than the load during the fault. It refuses the other calls at once, and that takes
    /// capacity too: with twice the calls that it can answer, it answers half as many.
    Thrashing,
}

/// One outage.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// Its name in tables and on the command line.
    pub name: &'static str,
    /// With the changes of this scenario.
    pub parameters: Parameters,
    /// The fault.
    pub during: Fault,
    /// What stays of it.
    pub after: Fault,
    /// The capacity of the dependency.
    pub capacity: Capacity,
    /// The share of all requests that the first replica makes besides its own.
    pub busy: f64,
    /// How often a failed request is tried again.
    pub retries: u32,
    /// Whether chance failures are quick from the fault on.
    pub quick_noise: bool,
    /// The added latency during the fault.
    pub slowdown: f64,
}

impl Scenario {
    /// All scenarios.
    pub fn all(p: &Parameters) -> Vec<Self> {
        let new = |name, during| Self {
            name,
            parameters: p.clone(),
            during,
            after: Fault::None,
            capacity: Capacity::Unlimited,
            busy: 0.0,
            retries: 0,
            quick_noise: false,
            slowdown: 0.0,
        };
        let (down, canary) = (Fault::Requests(1.0), Fault::Refused(p.canaries));
        let zone = (p.zone * p.replicas as f64).round() as usize;
        let overload = |name| new(name, Fault::None).with(|s| s.capacity = Capacity::Reduced);
        let short = |name| new(name, down).with(|s| s.parameters.lasts /= 4.0);
        vec![
            new("down", down),
            new("hang", Fault::Hanging(p.replicas)),
            new("errors-5", Fault::None).with(|s| s.parameters.noise = 0.05),
            new("errors-15", Fault::None).with(|s| s.parameters.noise = 0.15),
            new("blip", down).with(|s| s.parameters.lasts = p.blip),
            new("shard", Fault::Requests(p.shard)),
            new("zone", Fault::Hanging(zone)),
            new("canary", canary),
            new("canary-retry", canary).with(|s| s.retries = p.retries),
            overload("overload"),
            overload("overload-retry").with(|s| s.retries = p.retries),
            short("cold").with(|s| s.capacity = Capacity::ColdCache),
            new("quiet", down).with(|s| s.parameters.rate = 1.0 / p.expiry),
            new("busy", down).with(|s| s.busy = p.busy),
            new("busy-sick", Fault::Refused(1)).with(|s| s.busy = p.busy),
            short("sick-probe").with(|s| (s.after, s.busy) = (Fault::Refused(1), p.busy)),
            new("poison", Fault::Requests(p.poison)).with(|s| s.retries = 4),
            short("slow-api").with(|s| {
                (s.parameters.latency, s.parameters.timeout) = (p.slow_api, 10.0 * p.slow_api);
                s.quick_noise = true;
            }),
            new("slower", Fault::None).with(|s| s.slowdown = p.slowdown * p.timeout),
        ]
    }

    /// The scenario with this name.
    pub fn named(name: &str, parameters: &Parameters) -> Option<Self> {
        Self::all(parameters)
            .into_iter()
            .find(|scenario| scenario.name == name)
    }

    /// This scenario with a change.
    #[must_use]
    pub fn with(mut self, change: impl FnOnce(&mut Self)) -> Self {
        change(&mut self);
        self
    }

    /// This scenario for one of several seeds, from 1 on. The fault of the second is a second
    /// shorter, and that of the third a second longer. Otherwise a result would depend on whether a
    /// probe comes just before or just after the end of the fault.
    #[must_use]
    pub fn for_seed(mut self, seed: u64) -> Self {
        let parameters = &mut self.parameters;
        let change = [1.0, 0.0, -1.0][(seed % 3) as usize] * (parameters.lasts / 20.0).min(1.0);
        parameters.lasts += change;
        parameters.length += change;
        self
    }
}
