//! A case and its verdict in words.

use std::fmt;

use clap::ValueEnum;

use super::{Case, Fault, Kind, Process, Property, QuickPath, Spacing, Verdict};

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        let value = self.to_possible_value().ok_or(fmt::Error)?;
        f.pad(value.get_name())
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        write!(
            f,
            "{} from {:.1} to {:.1} s",
            self.kind, self.time.start, self.time.end
        )?;
        let percent = 100.0 * self.share;
        match self.kind {
            Kind::Shard | Kind::ShardRetry | Kind::Flaky | Kind::Invalid | Kind::Paths => {
                write!(f, ", {percent:.0} % of the calls")?
            }
            Kind::Key => write!(
                f,
                ", {percent:.0} % of the calls, quota for {:.0} % of them",
                100.0 * self.quota
            )?,
            Kind::Slower => write!(f, ", calls take {percent:.0} % of their timeout")?,
            Kind::Quota if self.has_503 => write!(f, ", 503 above {percent:.0} % of the load")?,
            Kind::Queue | Kind::Quota => write!(f, ", capacity for {percent:.0} % of the load")?,
            _ => {}
        }
        f.write_str(if self.hangs { ", calls hang" } else { "" })?;
        f.write_str(if self.cuts { ", running calls fail too" } else { "" })
    }
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        let health = if self.is_sick { "sick" } else { "healthy" };
        let Self {
            host, service, rate, ..
        } = self;
        write!(
            f,
            "{health}, host {host}, service {service}, {rate:.1} requests/s"
        )
    }
}

/// One line for each part of the case.
impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        let Self {
            clients,
            load,
            latency,
            timeout,
            ..
        } = self;
        write!(
            f,
            "fleet    {clients} clients in {} processes",
            self.processes.len()
        )?;
        let sick = self.processes.iter().filter(|process| process.is_sick);
        let lasting = sick.clone().filter(|process| process.life.end.is_infinite());
        match (sick.count(), lasting.fold(0.0, |sum, process| sum + process.rate)) {
            (0, _) => {}
            (sick, 0.0) => write!(f, ", {sick} of them sick")?,
            (sick, rate) => write!(f, ", {sick} of them sick with {rate:.1} requests/s")?,
        }
        if let Some(rollout) = &self.rollout {
            write!(f, ", replaced from {:.1} to {:.1} s", rollout.start, rollout.end)?;
        }
        let spacing = match self.spacing {
            Spacing::Random => "at random times",
            Spacing::Even => "evenly spaced in each process",
            Spacing::InTurn => "evenly spaced, to the clients in turn",
        };
        write!(
            f,
            "\ntraffic  {load:.1} requests/s {spacing}, {} retries",
            self.retries
        )?;
        if let Some(pause) = self.processes.iter().find_map(|process| process.loop_pause) {
            write!(
                f,
                ", a worker loops on rejections {:.0} times a second",
                pause.recip()
            )?;
        }
        match self.parts {
            1 if self.is_nested => f.write_str(", nested calls")?,
            1 => {}
            parts => write!(f, ", a fan-out of {parts} calls")?,
        }
        if let Some(nonsense) = self.nonsense {
            write!(f, ", process 0 reports nonsense ({nonsense:?})")?;
        }
        let [noise, ignored] = [self.noise, self.ignored].map(|share| 100.0 * share);
        write!(f, "\ncalls    {latency:.3} s, timeout {timeout:.1} s")?;
        f.write_str(if self.states_timeouts { "" } else { " (guessed)" })?;
        if self.states_timeouts && self.outer_timeout > 1.0 {
            write!(f, " (the circuit's is {:.1} s)", self.outer_timeout * timeout)?;
        }
        write!(f, ", {noise:.1} % stray errors, {ignored:.0} % ignored")?;
        if self.ignores_always && ignored > 0.0 {
            write!(f, " also in a fault")?;
        }
        if let Some(QuickPath {
            share,
            latency,
            timeout,
        }) = self.quick_path
        {
            write!(
                f,
                ", {:.0} % on a quick path of {latency:.3} s, timeout {timeout:.1} s",
                100.0 * share
            )?;
        }
        if let Some(streams) = self.streaming {
            write!(
                f,
                "\nstreams  {:.1} s, {} old clients",
                streams.length, streams.old_clients
            )?;
            f.write_str(if streams.breaks { ", faults break them" } else { "" })?;
        }
        write!(
            f,
            "\npolicy   {} failures, expiry {} s",
            self.max_attempts(),
            self.expiry()
        )?;
        f.write_str(if self.is_adaptive() { ", adaptive" } else { "" })?;
        if let Some(ms) = self.policy.slow_call_duration_ms {
            write!(f, ", slow after {ms} ms")?;
        }
        self.faults
            .iter()
            .try_for_each(|fault| write!(f, "\nfault    {fault}"))
    }
}

impl Verdict {
    /// The figures behind a property.
    pub fn figures(&self, property: Property) -> String {
        match property {
            Property::NotWorse => {
                let [guarded, local] = self.good.map(|good| self.points(good));
                format!("{guarded:.1} % good requests against {local:.1} %")
            }
            Property::Shared => match self.outage_calls {
                Some([guarded, local]) => format!(
                    "{guarded} calls in the outage against {local} and {} probes",
                    self.promised_probes
                ),
                None => "no total outage".to_owned(),
            },
            Property::Sparing => match self.outage {
                Some([own, short, _]) => format!(
                    "{:.0} calls and {:.1} s late, against {:.0} and {:.1} s with breakers of 3 s",
                    own.calls, own.delay, short.calls, short.delay
                ),
                None => "no total outage of a fleet".to_owned(),
            },
            Property::Recovers => {
                let (recovery, bound) = (self.recovery, self.recovery_bound);
                format!("rejections until {recovery:.1} s after the fault, bound {bound:.1} s")
            }
            Property::Told => match self.untold_at {
                Some(at) => format!("no incident at {at:.1} s"),
                None if self.needs_incident => "an incident".to_owned(),
                None => "no incident is needed".to_owned(),
            },
            Property::Harmless => match self.good_of_healthy {
                Some([guarded, unguarded]) => {
                    format!("{guarded} good requests against {unguarded} without a guard")
                }
                None => "no adaptive fleet whose dependency has room".to_owned(),
            },
            Property::Ends => format!(
                "{} controllers keep a stop or a limit",
                self.limiting_nodes.unwrap_or(0)
            ),
            Property::Resolves => match self.restarts.iter().find(|(_, broken)| broken.is_some()) {
                Some((at, Some(broken))) => format!("all nodes are killed at {at:.1} s, and {broken}"),
                _ => format!("{} restarts during incidents", self.restarts.len()),
            },
        }
    }
}
