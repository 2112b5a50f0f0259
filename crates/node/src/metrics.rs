//! The metrics at `/metrics`, in the formats of Prometheus.
//!
//! Each file has the metrics of one subject. `docs/reference/metrics.md` lists all metrics, and a
//! test compares the two. A scrape only reads counters, so its cost does not depend on the number
//! of circuits: the state machine counts circuits as they change, and the parts of the node count
//! with atomics.
//!
//! | subject | counted by |
//! | --- | --- |
//! | [`circuits`] | the state machine: `circuit_counts`, and `apply_counters` of this node |
//! | [`raft`], [`storage`] | `brama_raft::NodeStats` |
//! | [`requests`] | the client port: [`RequestStats`] |
//! | [`clients`] | [`SubscriberLimit`], [`ConnectionLimit`] |
//! | [`security`] | [`Security`] |
//! | [`access`] | [`AccessControl`] |
//! | [`history`] | [`NodeHistory`] |
//! | [`backup`] | [`Schedule`] |
//! | [`webhooks`] | the state machine |
//! | [`process`] | `/proc`, the runtime |
//! | [`health`] | [`crate::monitor::health`] |
//!
//! [`by_circuit`] is a page of its own, which reads all circuits.

mod access;
mod backup;
mod by_circuit;
mod circuits;
mod clients;
mod encoder;
mod health;
mod history;
mod process;
mod raft;
mod requests;
mod security;
mod storage;
mod webhooks;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use prometheus_client::encoding::{prometheus_text, text};
use prometheus_client::registry::Registry;

use brama_core::Machine;
use brama_core::access::Rights;
use brama_raft::Replica;
use brama_server::connection_limit::ConnectionLimit;
use brama_server::request_stats::RequestStats;
use brama_sync::Fleet;

use self::encoder::{Encoder, MetricGroup};
use self::process::Process;
use crate::access::AccessControl;
use crate::config::Config;
use crate::events::subscriber_limit::SubscriberLimit;
use crate::history::NodeHistory;
use crate::monitor::Monitor;
use crate::monitor::health::Health;
use crate::security::Security;
use crate::tasks::backups::Schedule;
use crate::tasks::controller::Control;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    /// The text format of Prometheus, version 0.0.4, which every scraper reads.
    Text,
    /// OpenMetrics 1.0.
    OpenMetrics,
}

impl Format {
    fn encode(self, registry: &Registry) -> Result<String, fmt::Error> {
        let mut page = String::with_capacity(64 * 1024);
        match self {
            Self::Text => prometheus_text::encode(&mut page, registry)?,
            Self::OpenMetrics => text::encode(&mut page, registry)?,
        }
        Ok(page)
    }

    /// The value of the header `Content-Type`.
    pub(crate) const fn content_type(self) -> &'static str {
        match self {
            Self::Text => prometheus_text::CONTENT_TYPE,
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }
}

pub(crate) struct Metrics {
    registry: Registry,
    monitor: Monitor,
    /// The duration of the last scrape in microseconds.
    scrape_micros: Arc<AtomicU64>,
}

/// Where the metrics come from.
pub(crate) struct Sources {
    pub(crate) replica: Replica,
    pub(crate) backups: Arc<Schedule>,
    pub(crate) health: Arc<Health>,
    pub(crate) requests: Arc<RequestStats>,
    pub(crate) subscribers: SubscriberLimit,
    pub(crate) fleet: Arc<Fleet>,
    pub(crate) control: Control,
    pub(crate) connections: Arc<ConnectionLimit>,
    pub(crate) security: Security,
    pub(crate) access: Option<Arc<AccessControl>>,
    pub(crate) history: NodeHistory,
    pub(crate) monitor: Monitor,
}

impl Metrics {
    /// Must be called inside the runtime whose tasks the metrics count.
    pub(crate) fn new(config: &Config, sources: Sources) -> Self {
        let (replica, monitor, health) = (sources.replica, sources.monitor, sources.health);
        let scrape_micros = Arc::new(AtomicU64::new(0));
        let mut registry = Registry::default();
        let mut add = Groups(&mut registry);

        let process = Process::new(config, replica.clone());
        add.group("process", move |encoder| process.write(encoder));
        add.group("health", move |encoder| health::write(encoder, &health));
        let (source, of_calls) = (replica.clone(), monitor.clone());
        add.group("circuits", move |encoder| {
            circuits::write(encoder, &source, &of_calls.conditions())
        });
        let source = replica.clone();
        add.group("raft", move |encoder| raft::write(encoder, &source));
        let source = replica.clone();
        add.group("storage", move |encoder| storage::write(encoder, &source));
        add.group("backup", move |encoder| backup::write(encoder, &sources.backups));
        let of_tokens = replica.clone();
        let source = replica.clone();
        add.group("webhooks", move |encoder| webhooks::write(encoder, &source));
        add.group("access", move |encoder| {
            access::write(encoder, sources.access.as_deref())
        });
        add.group("history", move |encoder| {
            history::write(encoder, &sources.history)
        });
        add.group("clients", move |encoder| {
            clients::write(encoder, &replica, &sources.subscribers, &sources.connections)?;
            clients::write_fleet(encoder, &sources.fleet, &sources.control)
        });
        add.group("security", move |encoder| {
            security::write(encoder, &sources.security, &of_tokens)
        });
        add.group("requests", move |encoder| {
            requests::write(encoder, &sources.requests)
        });
        let micros = scrape_micros.clone();
        add.group("scrape", move |encoder| {
            encoder.gauge(
                "brama_scrape_duration_seconds",
                "Duration of the previous scrape",
                Duration::from_micros(micros.load(Relaxed)),
            )
        });
        Self {
            registry,
            monitor,
            scrape_micros,
        }
    }

    /// Returns the current values of all metrics. Takes some milliseconds at most and may read
    /// files in `/proc`, so it must run on a thread for blocking work.
    ///
    /// # Errors
    /// If a value cannot be encoded, which does not happen with these metrics.
    pub(crate) fn render(&self, format: Format) -> Result<String, fmt::Error> {
        let started = Instant::now();
        let page = format.encode(&self.registry)?;
        let micros = u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.scrape_micros.store(micros, Relaxed);
        Ok(page)
    }

    /// The metrics of at most `limit` circuits that `rights` include. Reads all circuits, so it
    /// must run on a thread for blocking work.
    pub(crate) fn render_circuits(
        &self,
        replica: &Replica,
        rights: Rights,
        limit: usize,
        format: Format,
    ) -> Result<String, fmt::Error> {
        let (machine, conditions) = (replica.read(Machine::freeze).reader(), self.monitor.conditions());
        by_circuit::render(machine, conditions, replica.now(), rights, limit, format)
    }
}

struct Groups<'a>(&'a mut Registry);

impl Groups<'_> {
    fn group(
        &mut self,
        name: &'static str,
        write: impl Fn(&mut Encoder<'_>) -> fmt::Result + Send + Sync + 'static,
    ) {
        self.0.register_collector(Box::new(MetricGroup(name, write)));
    }
}
