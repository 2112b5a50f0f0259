//! `brama dev --demo`: the replicas of a simulated shop, as real clients of the cluster.
//!
//! Only the dependencies are simulated: a call is a function that returns a result at once.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use brama_client::{Circuit, Client, Policy, Reasons};
use futures::future::select_all;
use tokio::time::{Instant, MissedTickBehavior};

const SCOPE: &str = "shop";
/// How often a replica makes its calls.
const TICK: Duration = Duration::from_millis(100);
/// The first outage begins after this time, so that charts also show how it was before.
const FIRST_OUTAGE: Duration = Duration::from_secs(10);
const OUTAGE: Duration = Duration::from_secs(90);
/// The time from the start of an outage to the start of the next one.
const CYCLE: Duration = Duration::from_secs(150);
/// How long a circuit stays open before a probe.
const EXPIRY: Duration = Duration::from_secs(10);
/// How long a replica waits for the cluster when it starts.
const TIMEOUT: Duration = Duration::from_secs(30);

/// What `brama dev` tells the user about the simulation.
pub(super) const DESCRIPTION: &str = "\
Three simulated services call eight dependencies:

  payment_api   goes down in 10 seconds, for 90 seconds, and again every 150 seconds
  search        fails 28 % of its calls, which is too few to open its circuit
  inventory     fails only from the host checkout-2
  suggestions   is overloaded, and its adaptive circuit admits what it can answer
  tax_api       cannot be reached from the zone of storefront-3 and checkout-3, which get suspended";

struct Service {
    name: &'static str,
    replicas: usize,
    /// With the calls per second of each replica.
    dependencies: &'static [(Dependency, f64)],
}

const SERVICES: [Service; 3] = [
    Service {
        name: "storefront",
        replicas: 3,
        dependencies: &[
            (SEARCH, 14.0),
            (INVENTORY, 9.0),
            (POSTGRES, 30.0),
            (SUGGESTIONS, 30.0),
            (TAX, 5.0),
        ],
    },
    Service {
        name: "checkout",
        replicas: 3,
        dependencies: &[
            (PAYMENTS, 6.0),
            (INVENTORY, 8.0),
            (POSTGRES, 12.0),
            (SHIPPING, 3.0),
            (TAX, 5.0),
        ],
    },
    Service {
        name: "billing",
        replicas: 2,
        dependencies: &[(PAYMENTS, 3.0), (POSTGRES, 5.0), (EMAIL, 1.0)],
    },
];

const PAYMENTS: Dependency = Dependency("payment_api", Fault::Outages);
const SEARCH: Dependency = Dependency("search", Fault::Share(0.28));
const INVENTORY: Dependency = Dependency("inventory", Fault::FromHost("checkout-2"));
const SUGGESTIONS: Dependency = Dependency("suggestions", Fault::Overload(40.0));
const TAX: Dependency = Dependency("tax_api", Fault::FromZone("-3"));
const POSTGRES: Dependency = Dependency("postgres", Fault::None);
const SHIPPING: Dependency = Dependency("shipping", Fault::None);
const EMAIL: Dependency = Dependency("email", Fault::None);

/// The name of a circuit, and how its calls fail.
#[derive(Clone, Copy)]
struct Dependency(&'static str, Fault);

#[derive(Clone, Copy)]
enum Fault {
    None,
    /// All calls fail during each outage.
    Outages,
    /// This share of the calls fails.
    Share(f64),
    /// All calls of one replica fail.
    FromHost(&'static str),
    /// All calls of the replicas whose hosts end like this fail.
    FromZone(&'static str),
    /// The dependency can answer so many calls per second. With more, it answers fewer.
    Overload(f64),
}

/// The calls that the overloaded dependency has got in about the last half second.
#[derive(Default)]
struct Load(Cell<(f64, Duration)>);

impl Load {
    const MEMORY: f64 = 0.5;

    /// Adds a call, and returns the calls per second.
    fn add(&self, elapsed: Duration) -> f64 {
        let (calls, at) = self.0.get();
        let left = calls * (-elapsed.saturating_sub(at).as_secs_f64() / Self::MEMORY).exp();
        self.0.set((left + 1.0, elapsed.max(at)));
        left / Self::MEMORY
    }
}

impl Fault {
    /// The policy that docs/reference/policies.md recommends for such a dependency.
    fn policy(self) -> Policy {
        let policy = Policy::new().expiry(EXPIRY);
        match self {
            Self::None | Self::Outages => policy,
            Self::Share(_) => policy
                .max_attempts(u32::MAX)
                .failure_rate_threshold(0.5)
                .minimum_calls(200),
            Self::FromHost(_) => policy.min_reporters(2),
            Self::FromZone(_) | Self::Overload(_) => policy.adaptive(true),
        }
    }

    /// The result of a call from `host`, at the time `elapsed` since the start.
    fn result(self, host: &str, elapsed: Duration, load: &Load) -> Result<(), &'static str> {
        match self {
            Self::Outages if is_outage(elapsed) => Err("connection refused"),
            Self::Share(share) if rand::random_bool(share) => Err("503 Service Unavailable"),
            Self::FromHost(sick) if host == sick => Err("no route to host"),
            Self::FromZone(sick) if host.ends_with(sick) => Err("connection reset"),
            Self::Overload(capacity) if rand::random::<f64>() > (capacity / load.add(elapsed)).powi(2) => {
                Err("429 Too Many Requests")
            }
            _ => Ok(()),
        }
    }
}

fn is_outage(elapsed: Duration) -> bool {
    let since_first = elapsed.checked_sub(FIRST_OUTAGE);
    since_first.is_some_and(|time| time.as_millis() % CYCLE.as_millis() < OUTAGE.as_millis())
}

/// The connected replicas. Dropping it ends their clients.
pub(super) struct Demo {
    replicas: Vec<Replica>,
}

impl Demo {
    /// Connects all replicas, and registers their circuits.
    pub(super) async fn start(endpoints: &[String]) -> Result<Self, brama_client::Error> {
        let mut replicas = Vec::new();
        // In turn: on a busy machine, many connections at once would all miss their deadlines.
        for service in &SERVICES {
            for number in 1..=service.replicas {
                replicas.push(Replica::start(endpoints, service, number).await?);
            }
        }
        Ok(Self { replicas })
    }

    /// Makes calls until the future is dropped.
    pub(super) async fn run(&self) -> Infallible {
        let (start, load) = (Instant::now(), Load::default());
        let running = self
            .replicas
            .iter()
            .map(|replica| Box::pin(replica.run(start, &load)));
        select_all(running).await.0
    }
}

struct Replica {
    host: String,
    /// With the calls per second.
    circuits: Vec<(Circuit, Fault, f64)>,
}

impl Replica {
    async fn start(
        endpoints: &[String],
        service: &Service,
        number: usize,
    ) -> Result<Self, brama_client::Error> {
        let host = format!("{}-{number}", service.name);
        // The simulated errors are literals, and have no type that an operator could read.
        let builder = Client::builder()
            .endpoints(endpoints)
            .timeout(TIMEOUT)
            .reasons(Reasons::Text);
        let client = builder.actor(service.name).origin(&host).connect().await?;
        let mut circuits = Vec::new();
        for &(Dependency(name, fault), rate) in service.dependencies {
            let circuit = client.scoped(SCOPE, name);
            circuit.register_with(fault.policy()).await?;
            circuits.push((circuit, fault, rate));
        }
        Ok(Self { host, circuits })
    }

    async fn run(&self, start: Instant, load: &Load) -> Infallible {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            ticks.tick().await;
            let elapsed = start.elapsed();
            // The customers come in waves.
            let wave = 1.0 + 0.25 * (elapsed.as_secs_f64() / 12.0).sin();
            for (circuit, fault, rate) in &self.circuits {
                let calls = rate * wave * TICK.as_secs_f64() + rand::random::<f64>();
                for _ in 0..calls as u32 {
                    // The client reports each result and each rejection. Nobody else needs them.
                    let _ = circuit
                        .call(async { fault.result(&self.host, elapsed, load) })
                        .await;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_outage_ends_and_comes_back() {
        let down = [0, 9, 10, 99, 100, 159, 160].map(|seconds| is_outage(Duration::from_secs(seconds)));
        assert_eq!(down, [false, false, true, true, false, false, true]);
    }
}
