//! Tests G12 and G8: nodes join and are removed under load while others die and pause. Three voters
//! become five and three again, and one of the removed nodes is the leader. A removed node never
//! comes back under its id. New nodes receive a snapshot, because the log is short.

use rand::seq::SliceRandom;

use super::Seed;
use super::membership::REMOVED;
use crate::toolkit::*;

const ROUND: [Change; 4] = [
    Change::Join,
    Change::Join,
    Change::RemoveLeader,
    Change::RemoveOldest,
];
/// Each change has one of these faults.
const FAULTS: [(Signal, Victim); 5] = [
    (Signal::Kill, Victim::Leader),
    (Signal::Pause, Victim::Leader),
    (Signal::Kill, Victim::Follower),
    (Signal::Pause, Victim::Follower),
    (Signal::Kill, Victim::Joining),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Join,
    RemoveLeader,
    RemoveOldest,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Signal {
    Kill,
    Pause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Victim {
    Leader,
    Follower,
    Joining,
}

/// Add and remove nodes while others die and pause
#[derive(Args, Debug)]
pub struct Arguments {
    /// Changes from three nodes to five and back
    #[arg(long, default_value_t = 3)]
    rounds: u32,
    #[command(flatten)]
    seed: Seed,
}

pub(super) async fn run(Arguments { rounds, seed }: Arguments) -> Result<Findings> {
    let mut findings = Findings::default();
    let mut rng = StdRng::seed_from_u64(seed.seed);
    let setup = Setup::random(0, seed.seed).plain_circuits(1).short_log(150, 20);
    let mut cluster = setup.clients(3, Mix::Reports).writer().start().await?;
    cluster.wait_for_purge().await?;
    let mut pending = Vec::new();
    for change in (0..rounds).flat_map(|_| ROUND) {
        // Each kind of fault happens once before one is repeated.
        let fits = |(_, victim): &(Signal, Victim)| change == Change::Join || *victim != Victim::Joining;
        if !pending.iter().any(fits) {
            let mut all = FAULTS;
            all.shuffle(&mut rng);
            pending.extend(all);
        }
        let fault = pending.remove(pending.iter().position(fits).unwrap_or(0));
        let what = format!("{change:?} with {fault:?}");
        progress::step(what.clone());
        let from = cluster.clock.now();
        play(&mut cluster, change, fault, &mut rng, &mut findings).await?;
        if let Err(error) = cluster.wait_for_voters().await {
            findings.broken("G1", format!("{what}: {error:#}"));
            return cluster.close(findings);
        }
        let gap = cluster.write_gap(from).await?;
        findings.limit("G12", &format!("{what}: no write for"), gap, FAILOVER);
    }
    findings.checked("G8", "removed nodes exited, and none came back under its id");
    cluster.finish(findings).await
}

async fn play(
    cluster: &mut TestCluster,
    change: Change,
    (signal, victim): (Signal, Victim),
    rng: &mut StdRng,
    findings: &mut Findings,
) -> Result<()> {
    // Only one node has a fault at a time.
    cluster.wait_until_ready().await?;
    let (leader, mut voters) = (cluster.leader().await?, cluster.running());
    let changed = match change {
        Change::Join => cluster.join_as_learner().await?,
        Change::RemoveLeader => leader,
        Change::RemoveOldest => voters[0],
    };
    voters.retain(|voter| ![leader, changed].contains(voter));
    voters.shuffle(rng);
    let through = voters[0];
    let victim = match victim {
        Victim::Joining => changed,
        // A leader that is being removed gets no additional fault.
        Victim::Leader if leader != changed => leader,
        Victim::Leader | Victim::Follower => voters[1],
    };
    let fault = async {
        sleep(Duration::from_millis(rng.random_range(0..200))).await;
        match signal {
            Signal::Kill => cluster.node(victim).kill().await?,
            Signal::Pause => cluster.node(victim).pause()?,
        }
        sleep(Duration::from_millis(rng.random_range(300..2000))).await;
        cluster.processes.revive(&[victim])
    };
    if change == Change::Join {
        return tokio::try_join!(cluster.promote(through, changed), fault).map(drop);
    }
    tokio::try_join!(cluster.remove(through, changed), fault)?;
    cluster.expect_exit(changed, &[REMOVED], findings).await?;

    let spec = &cluster.node(changed).spec;
    let request = v1::AddLearnerRequest {
        node_id: spec.id,
        peer_address: spec.peer.to_string(),
        client_address: spec.client.to_string(),
    };
    let added = retry(|| call!(cluster.connections.cluster(through), add_learner, request.clone())).await;
    findings.require(added.is_err(), "G8", || {
        format!("node {} was removed, but can join again", spec.id)
    });
    Ok(())
}
