//! The clients of this node: who they are, and which circuits they use.
//!
//! A report costs a lock and a lookup for each item. Everything else happens when somebody asks.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use brama_core::access::Rights;
use brama_core::command::{ReportBatch, ReportItem, SessionStamp};
use brama_core::layers::deployment::{SETTLED_MS, instance_hash};
use brama_core::limits::MAX_CALLER_BYTES;
use brama_core::selector::Selector;
use brama_core::types::text::cut;
use brama_core::{CircuitName, ClusterTime, Machine};
use brama_proto::{convert, v1};

use super::merge::add_calls;
use super::presence::{CONNECTED_MS, Presence};
use crate::access::Origin;

/// A reader locks one part at a time, so that reports wait only briefly.
const SHARDS: usize = 16;
/// Clients of a node, pairs of a client and a reported circuit, and such circuits of one client.
const MAX_CLIENTS: usize = 32_000;
const MAX_USES: usize = 256_000;
const MAX_USES_OF_CLIENT: usize = 10_000;
/// The newest sessions of a client that are remembered.
const MAX_SESSIONS: usize = 4;
const MAX_REASON_BYTES: usize = 200;
/// Of a larger batch without a `ClientInfo`, only the items with failures are counted.
const MAX_UNNAMED_ITEMS: usize = 64;
/// How long a client without a stream counts as a running process after a request, in milliseconds.
const RUNNING_MS: u64 = 30_000;
/// How long clients and their circuits are remembered, unless the memory is almost full.
const KEEP_MS: u64 = 15 * 60_000;

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Clients {
    shards: Arc<[Mutex<Shard>; SHARDS]>,
    started: Instant,
}

impl Default for Clients {
    fn default() -> Self {
        Self {
            shards: Arc::default(),
            started: Instant::now(),
        }
    }
}

#[derive(Default)]
struct Shard {
    clients: HashMap<u64, Client>,
    /// Of all clients.
    uses: usize,
    /// When something last had no room.
    full_at: Option<ClusterTime>,
}

struct Client {
    /// See [`instance_hash`].
    instance: Option<u64>,
    service: Box<str>,
    host: Box<str>,
    pid: Option<u32>,
    version: Box<str>,
    token: Box<str>,
    address: Option<IpAddr>,
    is_encrypted: bool,
    /// The circuits of each stream. The limit for the memory of streams includes them.
    streams: Vec<WatchedNames>,
    /// When it last reported more circuits than one client may have.
    full_at: Option<ClusterTime>,
    /// The time of the client's first request.
    first_contact_at: ClusterTime,
    /// The time of the client's last request.
    contact_at: ClusterTime,
    stream_ended_at: Option<ClusterTime>,
    dropped_outcomes: u64,
    /// With the last batch of each. The newest is last.
    sessions: Vec<SessionStamp>,
    uses: HashMap<CircuitName, Use>,
}

/// Sorted, and without duplicates.
type WatchedNames = Arc<[Arc<CircuitName>]>;

/// The calls of one client through one circuit.
#[derive(Default)]
struct Use {
    used_at: ClusterTime,
    /// Calls, failures and rejected calls in the minute of `used_at`, and in the one before.
    minutes: [[u32; 3]; 2],
    /// The last report with a success, or 0.
    succeeded_at: ClusterTime,
    /// The last report with a slow call, or 0.
    slow_at: ClusterTime,
    failed: Option<Box<Failed>>,
}

/// A circuit that a client only watches.
static UNUSED: Use = Use {
    used_at: ClusterTime::from_micros(0),
    minutes: [[0; 3]; 2],
    succeeded_at: ClusterTime::ZERO,
    slow_at: ClusterTime::ZERO,
    failed: None,
};

struct Failed {
    total: u64,
    last_at: ClusterTime,
    reason: Option<Arc<str>>,
}

/// Which clients to read. See `NodeClientsRequest`.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientQuery {
    /// A circuit must be included in all of them.
    pub(crate) rights: Vec<Rights>,
    pub(crate) service: Option<String>,
    pub(crate) session: Option<u128>,
    pub(crate) name: Option<CircuitName>,
    pub(crate) by_circuit: bool,
    pub(crate) by_instance: bool,
    pub(crate) removed: Option<Selector>,
    pub(crate) shared: Option<(String, HashSet<CircuitName>)>,
}

/// The client has a stream until this is dropped.
pub(crate) struct WatchGuard {
    clients: Clients,
    id: u64,
    names: WatchedNames,
    /// The start of the stream on both clocks.
    began: (ClusterTime, Instant),
}

/// The id of a client, which is equal on all nodes. It includes the token, so nobody changes the
/// entry of another's client.
fn id_of(origin: &Origin, info: Option<&v1::ClientInfo>, session: Option<SessionStamp>) -> u64 {
    let seed = xxh3_64_with_seed(origin.token().as_bytes(), 0);
    let instance = info
        .map(|info| &info.instance)
        .filter(|instance| !instance.is_empty());
    // A command or a request with an idempotency key has a session for one batch.
    match (
        instance,
        session.filter(|session| session.sequence > 1),
        origin.address,
    ) {
        (Some(instance), ..) => xxh3_64_with_seed(instance.as_bytes(), seed),
        (None, Some(session), _) => xxh3_64_with_seed(&session.id.to_be_bytes(), !seed),
        (None, None, Some(IpAddr::V4(address))) => xxh3_64_with_seed(&address.octets(), !seed),
        (None, None, Some(IpAddr::V6(address))) => xxh3_64_with_seed(&address.octets(), !seed),
        (None, None, None) => seed,
    }
}

fn minute_of(time: ClusterTime) -> u64 {
    time.as_micros() / 60_000_000
}

impl Clients {
    fn shard(&self, id: u64) -> &Mutex<Shard> {
        &self.shards[id as usize % SHARDS]
    }

    /// Records a request, with its batch if it has one. The caller may use all its circuits.
    pub(crate) fn record(
        &self,
        origin: &Origin,
        info: Option<&v1::ClientInfo>,
        batch: Option<&ReportBatch>,
        now: ClusterTime,
    ) {
        let session = batch.and_then(|batch| batch.session);
        let id = id_of(origin, info, session);
        let mut shard = self.shard(id).lock();
        let Some(client) = shard.contact(id, origin, info, now) else {
            return;
        };
        let Some(batch) = batch.filter(|_| session.is_none_or(|session| client.is_new_batch(session))) else {
            return;
        };
        let counts_all = info.is_some() || batch.items.len() <= MAX_UNNAMED_ITEMS;
        let items = batch
            .items
            .iter()
            .filter(|item| counts_all || item.summary.failures > 0);
        shard.count_items(id, items, now);
    }

    /// The last sessions with which a client has reported to this node, the newest at the end.
    pub(crate) fn sessions(&self, origin: &Origin, info: &v1::ClientInfo) -> Vec<u128> {
        if info.instance.is_empty() {
            return Vec::new();
        }
        let id = id_of(origin, Some(info), None);
        let shard = self.shard(id).lock();
        let sessions = shard.clients.get(&id).map_or(&[][..], |client| &client.sessions);
        sessions.iter().map(|session| session.id).collect()
    }

    /// Records a stream of these circuits, each of which occurs once.
    pub(crate) fn watch(
        &self,
        origin: &Origin,
        info: &v1::ClientInfo,
        mut names: Vec<Arc<CircuitName>>,
        now: ClusterTime,
    ) -> Option<WatchGuard> {
        names.sort_unstable();
        let names = WatchedNames::from(names);
        let id = id_of(origin, Some(info), None);
        let mut shard = self.shard(id).lock();
        shard
            .contact(id, origin, Some(info), now)?
            .streams
            .push(names.clone());
        Some(WatchGuard {
            clients: self.clone(),
            id,
            names,
            began: (now, Instant::now()),
        })
    }

    /// Forgets the clients that have left, and the circuits that clients no longer use.
    pub(super) fn sweep(&self, now: ClusterTime) {
        for shard in self.shards.iter() {
            let mut shard = shard.lock();
            let is_crowded =
                shard.clients.len() > MAX_CLIENTS / SHARDS * 3 / 4 || shard.uses > MAX_USES / SHARDS * 3 / 4;
            let keep_ms = if is_crowded { CONNECTED_MS } else { KEEP_MS };
            shard.clients.retain(|_, client| {
                let streams = &client.streams;
                client
                    .uses
                    .retain(|name, used| used.used_at.ms_until(now) < keep_ms || is_watched(streams, name));
                client.full_at.take_if(|at| at.ms_until(now) > CONNECTED_MS);
                client.presence().is_recent(now) || client.contact_at.ms_until(now) < keep_ms
            });
            shard.uses = shard.clients.values().map(|client| client.uses.len()).sum();
            shard.full_at.take_if(|at| at.ms_until(now) > CONNECTED_MS);
        }
    }

    /// The circuits that streams watch, as far as the query includes them and `is_wanted` holds.
    /// Blocks for some milliseconds.
    pub(crate) fn watched(
        &self,
        query: &ClientQuery,
        is_wanted: impl Fn(&CircuitName) -> bool,
    ) -> HashSet<Arc<CircuitName>> {
        let mut found = HashSet::new();
        for shard in self.shards.iter() {
            let streams: Vec<_> = (shard.lock().clients.values())
                .flat_map(|client| client.streams.clone())
                .collect();
            found.extend(streams.iter().flat_map(|names| names.iter()).cloned());
        }
        found.retain(|name| query.includes(name) && is_wanted(name));
        found
    }

    /// Those of the circuits that a client of another service watches or has called lately. Just
    /// after its start, the node has not heard from all its clients, so it names each older
    /// circuit. Blocks for some milliseconds. The response has no header.
    pub(crate) fn shared(
        &self,
        service: &str,
        names: &HashSet<CircuitName>,
        query: &ClientQuery,
        machine: &Machine,
        now: ClusterTime,
    ) -> v1::NodeClientsResponse {
        let uptime = self.started.elapsed().as_millis() as u64;
        let is_unknown = |name: &&CircuitName| {
            let registered_at = machine.status(name).map(|status| status.registered_at);
            registered_at.is_some_and(|at| at.ms_until(now) > uptime)
        };
        let mut found = HashSet::new();
        if uptime < RUNNING_MS {
            found.extend(names.iter().filter(is_unknown));
        }
        let mut incomplete = false;
        for shard in self.shards.iter() {
            let shard = shard.lock();
            incomplete |= shard.full_at.is_some();
            for client in shard
                .clients
                .values()
                .filter(|client| *client.service != *service)
            {
                found.extend(client.circuits().filter_map(|(name, _)| names.get(name)));
            }
        }
        let uses = found.into_iter().filter(|name| query.includes(name));
        let uses = uses.map(|name| v1::CircuitUse {
            name: Some(name.into()),
            ..Default::default()
        });
        v1::NodeClientsResponse {
            uses: uses.collect(),
            incomplete,
            ..Default::default()
        }
    }

    /// What this node knows. Blocks for some milliseconds. The response has no header.
    pub(crate) fn read(
        &self,
        query: &ClientQuery,
        node_id: u64,
        now: ClusterTime,
    ) -> v1::NodeClientsResponse {
        let mut response = v1::NodeClientsResponse::default();
        let mut uses: HashMap<CircuitName, v1::CircuitUse> = HashMap::new();
        for shard in self.shards.iter() {
            let shard = shard.lock();
            response.incomplete |= shard.full_at.is_some();
            for (id, client) in shard
                .clients
                .iter()
                .filter(|(_, client)| query.selects(client, now))
            {
                if !query.by_circuit {
                    let message = client.message(*id, query, now);
                    response.incomplete |= client.lacks_circuits(query, message.is_some());
                    let watches = |name| query.rights.is_empty() && is_watched(&client.streams, name);
                    let is_watching = query.name.as_ref().is_some_and(watches);
                    response.instances.extend(client.instance.filter(|_| is_watching));
                    response
                        .clients
                        .extend(message.map(|message| v1::Client { node_id, ..message }));
                    continue;
                }
                let instance = client.instance.filter(|_| query.by_instance);
                let listed = instance.filter(|_| query.rights.is_empty());
                response.instances.extend(listed);
                (response.settled_instances).extend(listed.filter(|_| client.has_settled(now)));
                let is_counted = query.by_instance || client.presence().is_connected(now);
                for (name, used) in client.circuits().filter(|(name, _)| query.includes(name)) {
                    response.incomplete |= client.full_at.is_some();
                    let entry = uses.entry(name.clone()).or_default();
                    entry.clients.extend(is_counted.then(|| instance.unwrap_or(*id)));
                    add_calls(&mut entry.recent, Some(used.recent(now)));
                }
            }
        }
        response
            .uses
            .extend(uses.into_iter().map(|(name, used)| v1::CircuitUse {
                name: Some((&name).into()),
                ..used
            }));
        response
    }
}

impl Drop for WatchGuard {
    fn drop(&mut self) {
        if let Some(client) = self.clients.shard(self.id).lock().clients.get_mut(&self.id) {
            client.streams.retain(|names| !Arc::ptr_eq(names, &self.names));
            let (at, instant) = self.began;
            client.stream_ended_at = Some(at.plus_ms(instant.elapsed().as_millis() as u64));
        }
    }
}

fn is_watched(streams: &[WatchedNames], name: &CircuitName) -> bool {
    let has_name = |names: &WatchedNames| names.binary_search_by(|other| (**other).cmp(name)).is_ok();
    streams.iter().any(has_name)
}

impl ClientQuery {
    fn includes(&self, name: &CircuitName) -> bool {
        self.rights
            .iter()
            .all(|rights| rights.include_scope(name.scope.as_deref()))
    }

    fn selects(&self, client: &Client, now: ClusterTime) -> bool {
        // A replica that has failed and left still explains the failures of a circuit.
        let is_listed = match self.session {
            Some(id) => client.sessions.iter().any(|session| session.id == id),
            None if self.by_instance => {
                client.instance.is_some()
                    && (!client.streams.is_empty() || client.contact_at.ms_until(now) < RUNNING_MS)
            }
            None => self.name.is_some() || client.presence().is_recent(now),
        };
        is_listed
            && self
                .service
                .as_deref()
                .is_none_or(|service| *service == *client.service)
    }
}

impl Shard {
    /// `None`: the client is new, and has no room.
    fn contact(
        &mut self,
        id: u64,
        origin: &Origin,
        info: Option<&v1::ClientInfo>,
        now: ClusterTime,
    ) -> Option<&mut Client> {
        if self.clients.len() >= MAX_CLIENTS / SHARDS && !self.clients.contains_key(&id) {
            self.full_at = Some(now);
            return None;
        }
        let client = self.clients.entry(id).or_insert_with(|| {
            let stated = |text: fn(&v1::ClientInfo) -> &String| {
                cut(info.map_or("", |info| text(info)), MAX_CALLER_BYTES).into()
            };
            Client {
                instance: info.and_then(|info| instance_hash(cut(&info.instance, MAX_CALLER_BYTES))),
                service: stated(|info| &info.service),
                host: stated(|info| &info.host),
                pid: info.map(|info| info.pid).filter(|pid| *pid != 0),
                version: stated(|info| &info.version),
                token: origin.token().into(),
                address: None,
                is_encrypted: false,
                streams: Vec::new(),
                full_at: None,
                first_contact_at: now,
                contact_at: now,
                stream_ended_at: None,
                dropped_outcomes: 0,
                sessions: Vec::new(),
                uses: HashMap::new(),
            }
        });
        (client.address, client.is_encrypted, client.contact_at) = (origin.address, origin.is_encrypted, now);
        client.dropped_outcomes = client
            .dropped_outcomes
            .max(info.map_or(0, |info| info.dropped_outcomes));
        Some(client)
    }

    fn count_items<'a>(&mut self, id: u64, items: impl Iterator<Item = &'a ReportItem>, now: ClusterTime) {
        let Some(client) = self.clients.get_mut(&id) else {
            return;
        };
        for item in items {
            let is_full = client.uses.len() >= MAX_USES_OF_CLIENT;
            let used = match client.uses.get_mut(&item.name) {
                Some(used) => used,
                None if is_full => {
                    client.full_at = Some(now);
                    continue;
                }
                None if self.uses < MAX_USES / SHARDS => {
                    self.uses += 1;
                    client.uses.entry(item.name.clone()).or_default()
                }
                None => {
                    self.full_at = Some(now);
                    continue;
                }
            };
            (used.minutes, used.used_at) = (used.minutes_at(now), used.used_at.max(now));
            used.count(item);
        }
    }
}

impl Client {
    fn presence(&self) -> Presence {
        Presence {
            is_watching: !self.streams.is_empty(),
            is_process: self.pid.is_some(),
            first_contact_at: self.first_contact_at,
            contact_at: self.contact_at,
            stream_ended_at: self.stream_ended_at,
        }
    }

    /// Whether its process has certainly lived for [`SETTLED_MS`].
    fn has_settled(&self, now: ClusterTime) -> bool {
        let alive_at = if self.streams.is_empty() {
            self.contact_at
        } else {
            now
        };
        self.first_contact_at.ms_until(alive_at) >= SETTLED_MS
    }

    /// Remembers the batch. False: the client repeats it.
    fn is_new_batch(&mut self, batch: SessionStamp) -> bool {
        if let Some(last) = self.sessions.iter_mut().find(|last| last.id == batch.id) {
            let is_new = batch.sequence > last.sequence;
            last.sequence = last.sequence.max(batch.sequence);
            return is_new;
        }
        if self.sessions.len() == MAX_SESSIONS {
            self.sessions.remove(0);
        }
        self.sessions.reserve_exact(1);
        self.sessions.push(batch);
        true
    }

    /// The circuits that it reports or watches, each once.
    fn circuits(&self) -> impl Iterator<Item = (&CircuitName, &Use)> {
        let mut seen = HashSet::new();
        let watched = self
            .streams
            .iter()
            .flat_map(|names| names.iter())
            .map(|name| &**name);
        let unused = watched.filter(move |name| {
            !self.uses.contains_key(*name) && (self.streams.len() == 1 || seen.insert(*name))
        });
        self.uses.iter().chain(unused.map(|name| (name, &UNUSED)))
    }

    /// Whether the answer to a query can lack calls of this client. `is_listed`: it has the client.
    fn lacks_circuits(&self, query: &ClientQuery, is_listed: bool) -> bool {
        self.full_at.is_some()
            && query
                .name
                .as_ref()
                .map_or(is_listed, |name| !self.uses.contains_key(name))
    }

    /// `None`: it uses no circuit that the query includes.
    fn message(&self, id: u64, query: &ClientQuery, now: ClusterTime) -> Option<v1::Client> {
        let named = query.name.as_ref().and_then(|name| {
            let unused = || is_watched(&self.streams, name).then_some(&UNUSED);
            Some((name, self.uses.get(name).or_else(unused)?))
        });
        let all = query
            .name
            .is_none()
            .then(|| self.circuits())
            .into_iter()
            .flatten();
        let (mut message, mut failed) = (v1::Client::default(), None::<&Failed>);
        for (_, used) in all.chain(named).filter(|(name, _)| query.includes(name)) {
            message.circuits += 1;
            add_calls(&mut message.recent, Some(used.recent(now)));
            failed = failed
                .into_iter()
                .chain(used.failed.as_deref())
                .max_by_key(|failed| failed.last_at);
        }
        if message.circuits == 0 && (query.name.is_some() || !query.rights.is_empty()) {
            return None;
        }
        message.id = format!("{id:016x}");
        message.service = self.service.to_string();
        message.encrypted = self.is_encrypted;
        message.watching = !self.streams.is_empty();
        message.last_contact_at = Some(convert::timestamp(self.contact_at));
        message.pid = self.pid;
        message.first_contact_at = Some(convert::timestamp(self.first_contact_at));
        message.stream_ended_at = self.stream_ended_at.map(convert::timestamp);
        let stated = |at: ClusterTime| (at > ClusterTime::ZERO).then(|| convert::timestamp(at));
        message.last_success_at = named.and_then(|(_, used)| stated(used.succeeded_at));
        message.last_slow_at = named.and_then(|(_, used)| stated(used.slow_at));
        message.dropped_outcomes = self.dropped_outcomes;
        message.last_failure_at = failed.map(|failed| convert::timestamp(failed.last_at));
        match (&query.name, failed) {
            // The healthy callers of a circuit are only counted.
            (Some(_), None) if message.last_slow_at.is_none() => return Some(message),
            (Some(_), Some(failed)) => {
                message.last_reason = failed.reason.as_deref().map(str::to_owned);
                message.total_failures = failed.total;
            }
            _ => {}
        }
        message.address = self
            .address
            .map(|address| address.to_string())
            .unwrap_or_default();
        message.host = if self.host.is_empty() {
            message.address.clone()
        } else {
            self.host.to_string()
        };
        message.version = self.version.to_string();
        message.token = self.token.to_string();
        message.sessions = self
            .sessions
            .iter()
            .map(|session| session.id.to_be_bytes().to_vec())
            .collect();
        Some(message)
    }
}

impl Use {
    fn minutes_at(&self, now: ClusterTime) -> [[u32; 3]; 2] {
        match minute_of(now).saturating_sub(minute_of(self.used_at)) {
            0 => self.minutes,
            1 => [[0; 3], self.minutes[0]],
            _ => Default::default(),
        }
    }

    fn recent(&self, now: ClusterTime) -> v1::RecentCalls {
        let [current, previous] = self.minutes_at(now);
        let [calls, failures, rejected] =
            std::array::from_fn(|i| u64::from(current[i]) + u64::from(previous[i]));
        v1::RecentCalls {
            calls,
            failures,
            rejected,
        }
    }

    fn count(&mut self, item: &ReportItem) {
        let summary = &item.summary;
        let results = item.details.as_ref().and_then(|details| details.results.as_ref());
        let failures = results.map_or(summary.failures, |results| results.summary.failures);
        let calls = [summary.successes, summary.failures, summary.slow, summary.ignored];
        let added = [
            calls.into_iter().fold(0, u64::saturating_add),
            failures,
            summary.rejected,
        ];
        for (count, added) in self.minutes[0].iter_mut().zip(added) {
            *count = count.saturating_add(u32::try_from(added).unwrap_or(u32::MAX));
        }
        if results.map_or(summary.successes, |results| results.summary.successes) > 0 {
            self.succeeded_at = self.used_at;
        }
        if summary.slow > 0 {
            self.slow_at = self.used_at;
        }
        if failures == 0 {
            return;
        }
        let failed = self.failed.get_or_insert_with(|| {
            Box::new(Failed {
                total: 0,
                last_at: self.used_at,
                reason: None,
            })
        });
        (failed.total, failed.last_at) = (failed.total.saturating_add(failures), self.used_at);
        if let Some(reason) = &item.reason {
            let is_short = reason.len() <= MAX_REASON_BYTES;
            failed.reason = Some(if is_short {
                reason.clone()
            } else {
                cut(reason, MAX_REASON_BYTES).into()
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use brama_core::report::Outcome;
    use brama_core::{Metadata, Summary};

    use super::*;

    fn at(second: u64) -> ClusterTime {
        ClusterTime::from_micros(second * 1_000_000)
    }

    fn info(instance: usize) -> v1::ClientInfo {
        v1::ClientInfo {
            instance: instance.to_string(),
            ..Default::default()
        }
    }

    fn failure(circuit: usize, sequence: u64) -> ReportBatch {
        ReportBatch {
            session: Some(SessionStamp { id: 1, sequence }),
            items: vec![ReportItem {
                name: CircuitName::new(None, &circuit.to_string()).unwrap(),
                generation: None,
                permit: None,
                summary: Summary::of(Outcome::Failure),
                reason: None,
                metadata: Metadata::new(),
                details: None,
            }],
            is_deciding: false,
            client: None,
        }
    }

    #[test]
    fn a_repeated_batch_counts_once_and_counts_last_for_two_minutes() {
        let (clients, origin) = (Clients::default(), Origin::current());
        for (sequence, second) in [(1, 10), (1, 11), (2, 70)] {
            clients.record(&origin, Some(&info(1)), Some(&failure(1, sequence)), at(second));
        }
        let query = ClientQuery {
            name: CircuitName::new(None, "1").ok(),
            ..Default::default()
        };
        let failures = |second| {
            let client = clients.read(&query, 1, at(second)).clients.remove(0);
            (client.recent.unwrap().failures, client.total_failures)
        };
        assert_eq!([71, 125, 185].map(failures), [(2, 2), (1, 2), (0, 2)]);
    }

    #[test]
    fn a_client_is_listed_while_it_watches_and_forgotten_later() {
        let clients = Clients::default();
        let name = CircuitName::new(None, "a").unwrap();
        let stream = clients.watch(&Origin::current(), &info(1), vec![Arc::new(name)], at(0));
        let listed = || clients.read(&ClientQuery::default(), 1, at(5000)).clients;
        clients.sweep(at(5000));
        assert_eq!(listed()[0].circuits, 1);
        drop(stream);
        assert_eq!(listed(), []);
        clients.sweep(at(5000));
        assert!(clients.shards.iter().all(|shard| shard.lock().clients.is_empty()));
    }

    #[test]
    fn a_client_has_the_circuits_of_all_its_streams() {
        let (clients, origin) = (Clients::default(), Origin::current());
        let watch = |numbers: std::ops::Range<usize>| {
            let name = |number: usize| Arc::new(CircuitName::new(None, &number.to_string()).unwrap());
            clients.watch(&origin, &info(1), numbers.map(name).collect(), at(0))
        };
        let mut streams = vec![watch(0..1000), watch(1000..2000), watch(1500..2500)];
        clients.record(&origin, Some(&info(1)), Some(&failure(7, 1)), at(0));
        for circuits in [2500, 2000, 1000] {
            clients.sweep(at(5000));
            let answer = clients.read(&ClientQuery::default(), 1, at(5000));
            assert_eq!((answer.clients[0].circuits, answer.incomplete), (circuits, false));
            streams.pop();
        }
    }

    #[test]
    fn memory_is_limited_and_answers_say_so() {
        let (clients, origin) = (Clients::default(), Origin::current());
        let read = |second| clients.read(&ClientQuery::default(), 1, at(second));
        for circuit in 0..=MAX_USES_OF_CLIENT {
            clients.record(
                &origin,
                Some(&info(0)),
                Some(&failure(circuit, circuit as u64 + 1)),
                at(0),
            );
        }
        assert_eq!(read(0).clients[0].circuits as usize, MAX_USES_OF_CLIENT);
        assert!(read(0).incomplete);
        let of_others = ClientQuery {
            service: Some("other".to_owned()),
            ..Default::default()
        };
        assert!(!clients.read(&of_others, 1, at(0)).incomplete);
        for instance in 0..MAX_CLIENTS * 5 / 4 {
            clients.record(&origin, Some(&info(instance)), None, at(0));
        }
        assert_eq!(read(0).clients.len(), MAX_CLIENTS);
        clients.sweep(at(61));
        clients.record(&origin, Some(&info(usize::MAX)), None, at(61));
        assert_eq!((read(61).clients.len(), read(61).incomplete), (1, false));
    }
}
