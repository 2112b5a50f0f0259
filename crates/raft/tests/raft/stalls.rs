//! A follower whose disk stands still.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::Duration;

use brama_core::policy::Policy;
use brama_proto::internal as pb;
use brama_proto::internal::peer_client::PeerClient;
use brama_raft::environment::{BoxFuture, Environment, Incoming, LogWriter, System};
use brama_raft::{MemberStatus, Options};
use tokio::sync::watch;
use tonic::transport::{Channel, Endpoint};

use crate::common::{Cluster, register, soon, until};

/// A machine that flushes its log only while `flushes` is true.
struct Machine {
    flushes: watch::Receiver<bool>,
    connections: Arc<AtomicU64>,
}

impl Environment for Machine {
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        System.spawn_blocking(work);
    }

    fn spawn_log_writer(&self, mut writer: LogWriter) -> io::Result<Option<JoinHandle<()>>> {
        let mut flushes = self.flushes.clone();
        let write = async move {
            while let Some(mut group) = writer.next_group().await {
                let _ = flushes.wait_for(|flushes| *flushes).await;
                writer.flush(&mut group);
                writer.answer(&mut group);
            }
        };
        Ok(Some(std::thread::spawn(|| futures::executor::block_on(write))))
    }

    fn listen(&self, address: SocketAddr) -> BoxFuture<io::Result<Incoming>> {
        let connections = self.connections.clone();
        Box::pin(async move {
            let incoming = futures::StreamExt::inspect(System.listen(address).await?, move |_| {
                connections.fetch_add(1, Relaxed);
            });
            Ok(Box::pin(incoming) as Incoming)
        })
    }

    fn connect(&self, endpoint: Endpoint) -> Channel {
        System.connect(endpoint)
    }
}

/// A cluster in which node 1 leads, and node 3 has a [`Machine`] whose disk has just stopped.
struct Stalled {
    cluster: Cluster,
    flushes: watch::Sender<bool>,
    connections: Arc<AtomicU64>,
}

impl Stalled {
    async fn start(snapshot_every: u64) -> Self {
        let (flushes, connections) = (watch::Sender::new(true), Arc::<AtomicU64>::default());
        let machine = Machine {
            flushes: flushes.subscribe(),
            connections: connections.clone(),
        };
        let mut cluster = Cluster::prepare(3);
        for i in 0..2 {
            let change = |options: &mut Options| options.snapshot_every = snapshot_every;
            cluster.up_with(i, change).await;
        }
        let change = |options: &mut Options| options.environment = Arc::new(machine);
        cluster.up_with(2, change).await;
        cluster.leader().await;
        cluster.settle().await;
        cluster.transfer_leader(0, 1).await;
        let stalled = Self {
            cluster,
            flushes,
            connections,
        };
        stalled.write().await;
        stalled.cluster.settle().await;
        stalled.flushes.send_replace(false);
        stalled
    }

    /// Returns the index of the new entry.
    async fn write(&self) -> u64 {
        let command = register("a", Policy::default());
        let written = self.cluster.replica(0).propose(command, soon()).await;
        written.unwrap().1.index
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_catches_up_after_its_append_stream_has_timed_out() {
    let stalled = Stalled::start(10_000).await;
    stalled.write().await;
    // By then, the other connections exist.
    tokio::time::sleep(Duration::from_secs(4)).await;
    let before = stalled.connections.load(Relaxed);
    until("a new connection", || stalled.connections.load(Relaxed) > before).await;

    let index = stalled.write().await;
    stalled.flushes.send_replace(true);
    let cluster = stalled.cluster;
    let statuses = || (0..3).map(|i| cluster.replica(i).status());
    let members = || statuses().flat_map(|status| status.members);
    let has_matched = |member: MemberStatus| member.node_id == 3 && member.matched_index >= Some(index);
    until("node 3 acknowledges", || members().any(has_matched)).await;
    assert_eq!(cluster.replica(2).failure(), None);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_of_known_entries_is_acknowledged_when_they_are_durable() {
    let stalled = Stalled::start(30).await;
    let cluster = &stalled.cluster;
    let status = |i| cluster.replica(i).status();
    while stalled.write().await < 30 {}
    until("node 3 knows the entries of a snapshot", || {
        (1..=status(2).committed_index).contains(&status(0).snapshot_index)
    })
    .await;

    let mut installed = Box::pin(send_snapshot_to_node_3(cluster));
    let early = tokio::time::timeout(Duration::from_secs(1), &mut installed).await;
    assert!(early.is_err(), "acknowledged before the flush");
    stalled.flushes.send_replace(true);
    tokio::time::timeout_at(soon(), installed).await.unwrap();
    stalled.cluster.stop().await;
}

/// Sends the snapshot of node 1, with the vote that node 3 has.
async fn send_snapshot_to_node_3(cluster: &Cluster) {
    let mut files = std::fs::read_dir(cluster.data_dir(0).join("snapshots")).unwrap();
    let file = std::fs::read(files.next().unwrap().unwrap().path()).unwrap();
    let text = String::from_utf8_lossy(&file);
    let (_, meta) = text.split_once(r#"{"meta":"#).unwrap();
    let (meta, _) = meta.split_once(r#","ever_members""#).unwrap();
    let status = cluster.replica(2).status();
    let head = pb::SnapshotHead {
        vote: Some(pb::Vote {
            term: status.voted_term,
            node_id: status.voted_for,
            committed: true,
        }),
        meta: meta.to_owned().into(),
        total_bytes: file.len() as u64,
        xxh3: xxhash_rust::xxh3::xxh3_64(&file),
    };
    let chunks = [(Some(head), Vec::new()), (None, file)].map(|(head, data)| pb::SnapshotChunk {
        head,
        data: data.into(),
    });

    let address = format!("http://{}", status.members[2].peer_address);
    let mut client = PeerClient::new(Endpoint::from_shared(address).unwrap().connect_lazy());
    let hello = client
        .hello(pb::HelloRequest::default())
        .await
        .unwrap()
        .into_inner();
    let mut request = tonic::Request::new(futures::stream::iter(chunks));
    for (key, value) in [
        ("brama-cluster", hex::encode(hello.cluster_id)),
        ("brama-incarnation", hex::encode(hello.incarnation)),
        ("brama-from", "1".to_owned()),
        ("brama-to", "3".to_owned()),
    ] {
        request.metadata_mut().insert(key, value.parse().unwrap());
    }
    client.install_snapshot(request).await.unwrap();
}
