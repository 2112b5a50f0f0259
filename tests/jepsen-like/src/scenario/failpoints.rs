//! Tests G8, G3 and G12: a node dies at a certain point of its code, before and after each critical
//! step. This needs a build with failpoints, which `scripts/faults failpoints` makes.
//!
//! While clients use all operations, one node at a time gets an order with a point and a pass. Its
//! log and the signal that ended it must confirm that it died there; otherwise the run has no
//! result. The node starts again without an order, and the cluster recovers. In addition, a flush
//! of the disk fails once in each role: the node must exit, and acknowledge nothing more.

use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;

use nix::sys::signal::Signal;
use tempfile::TempDir;

use super::Seed;
use crate::toolkit::*;

const CLIENTS: u32 = 6;
const CIRCUITS: usize = 20;
/// A node must reach its failpoint within this time, or the run has no result.
const REACHED_WITHIN: Duration = Duration::from_secs(20);
/// Writes resume without the node within this time: four times the longest election timeout, plus a
/// reserve for a busy machine.
const RESUMES_WITHIN: Duration = Duration::from_secs(6);

/// The role of the node that gets the order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Leader,
    Follower,
}

/// The event that makes a node reach the point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trigger {
    /// The load of clients, this number of times. The pass is chosen from this range.
    Load(u32),
    /// A transfer of leadership: the node is the candidate, or votes for another node.
    Election,
    /// The log has dropped entries that the node needs, so it receives a snapshot.
    Lag,
    /// The node has uncommitted entries, and another node leads.
    Conflict,
}

struct Point {
    name: &'static str,
    trigger: Trigger,
    roles: &'static [Role],
}

const BOTH: &[Role] = &[Role::Leader, Role::Follower];
const LEADER: &[Role] = &[Role::Leader];
const FOLLOWER: &[Role] = &[Role::Follower];

const fn point(name: &'static str, trigger: Trigger, roles: &'static [Role]) -> Point {
    Point { name, trigger, roles }
}

/// All failpoints of a node.
const POINTS: [Point; 26] = [
    point("append.before", Trigger::Load(60), BOTH),
    point("append.after", Trigger::Load(60), BOTH),
    point("write.before", Trigger::Load(60), BOTH),
    point("flush.before", Trigger::Load(60), BOTH),
    point("flush.after", Trigger::Load(60), BOTH),
    point("vote.before", Trigger::Election, BOTH),
    point("vote.after", Trigger::Election, BOTH),
    point("truncate.before", Trigger::Conflict, LEADER),
    point("truncate.after", Trigger::Conflict, LEADER),
    point("purge.before", Trigger::Load(2), BOTH),
    point("purge.after", Trigger::Load(2), BOTH),
    point("snapshot.before", Trigger::Load(2), BOTH),
    point("rename.before", Trigger::Load(2), BOTH),
    point("rename.after", Trigger::Load(2), BOTH),
    point("install.before", Trigger::Lag, FOLLOWER),
    point("install.after", Trigger::Lag, FOLLOWER),
    point("apply.before", Trigger::Load(60), BOTH),
    point("apply.after", Trigger::Load(60), BOTH),
    point("publish.before", Trigger::Load(60), BOTH),
    point("publish.after", Trigger::Load(60), BOTH),
    point("timer.before", Trigger::Load(5), LEADER),
    point("timer.after", Trigger::Load(5), LEADER),
    point("forward.before", Trigger::Load(40), FOLLOWER),
    point("forward.after", Trigger::Load(40), FOLLOWER),
    point("forwarded.before", Trigger::Load(40), LEADER),
    point("forwarded.after", Trigger::Load(40), LEADER),
];
/// The point at which the disk can fail.
const FAILING_FLUSH: &str = "flush.before";

/// The order for a node at its failpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Order {
    Abort,
    Error,
}

#[derive(Debug)]
struct Case {
    point: &'static str,
    trigger: Trigger,
    role: Role,
    order: Order,
}

/// Kill a node at each critical point of its code (needs a build with failpoints)
#[derive(Args, Debug)]
pub struct Arguments {
    /// Only this point, e.g. append.before
    #[arg(long)]
    point: Option<String>,
    /// Only every third case, beginning with this one
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=3))]
    third: Option<u8>,
    /// Runs in each role
    #[arg(long, default_value_t = 1)]
    times: u32,
    #[command(flatten)]
    seed: Seed,
}

pub(super) async fn run(
    Arguments {
        point,
        third,
        times,
        seed,
    }: Arguments,
) -> Result<Findings> {
    let seed = seed.seed;
    let only = point.as_deref();
    ensure!(
        only.is_none_or(|name| POINTS.iter().any(|point| point.name == name)),
        "unknown failpoint; available: {}",
        POINTS.map(|point| point.name).join(" ")
    );
    let mut findings = Findings::default();
    let mut rng = StdRng::seed_from_u64(seed);
    let orders = TempDir::new()?;
    let files = ALL.map(|node| orders.path().join(format!("node{}", node + 1)));
    let env = |file: &PathBuf| vec![("FAILPOINTS".to_owned(), format!("@{}", file.display()))];
    let mut setup = Setup::random(CIRCUITS, seed).short_log(100, 250);
    setup.nodes.env = (1..).zip(files.iter().map(env)).collect();
    let cluster = setup.clients(CLIENTS, Mix::Everything).writer().start().await?;

    let mut reached = 0;
    let (first, stride) = third.map_or((0, 1), |third| (usize::from(third - 1), 3));
    for case in cases(only, times).iter().skip(first).step_by(stride) {
        match case.play(&cluster, &files, &mut rng, &mut findings).await {
            Ok(has_died) => reached += u32::from(has_died),
            Err(error) => findings.broken("G12", format!("{case:?}: {error:#}")),
        }
        if findings.verdict() == Verdict::Broken {
            break;
        }
    }
    findings.figure("nodes that ended at their failpoint", reached.to_string());
    if reached == 0 {
        findings.inconclusive("no node reached its failpoint");
    }
    cluster.finish(findings).await
}

fn cases(only: Option<&str>, times: u32) -> Vec<Case> {
    let mut cases = Vec::new();
    for point in POINTS
        .iter()
        .filter(|point| only.is_none_or(|only| only == point.name))
    {
        for role in point.roles {
            let case = |order| Case {
                point: point.name,
                trigger: point.trigger,
                role: *role,
                order,
            };
            cases.extend((0..times).map(|_| case(Order::Abort)));
            if point.name == FAILING_FLUSH {
                cases.push(case(Order::Error));
            }
        }
    }
    cases
}

impl Case {
    /// Returns whether the node ended. Each node reads its order from one of the `files`.
    async fn play(
        &self,
        cluster: &TestCluster,
        files: &[PathBuf],
        rng: &mut StdRng,
        findings: &mut Findings,
    ) -> Result<bool> {
        let leader = cluster.leader().await?;
        let position = match (self.role, self.trigger) {
            // In an election, the node is about to become the leader.
            (Role::Leader, Trigger::Election) | (Role::Follower, _) => others(leader)[rng.random_range(0..2)],
            (Role::Leader, _) => leader,
        };
        let pass = match self.trigger {
            Trigger::Load(often) => rng.random_range(1..=often),
            Trigger::Election | Trigger::Lag | Trigger::Conflict => 1,
        };
        let (node, point) = (cluster.node(position), self.point);
        let action = format!("{:?}", self.order).to_lowercase();
        let message = format!("FAILPOINT {point}: {action} at pass {pass}");
        let before = logged(node, &message);

        self.prepare(cluster, leader, position).await?;
        // The node may read the file at any time, so write it atomically.
        let unfinished = files[position].with_extension("unfinished");
        std::fs::write(&unfinished, format!("{point}={pass}->{action}"))?;
        std::fs::rename(unfinished, &files[position])?;
        node.start()?;
        if self.trigger == Trigger::Election {
            let to = match self.role {
                Role::Leader => position,
                Role::Follower => 3 - leader - position,
            };
            // This fails if the candidate dies.
            let _ = cluster.transfer(to, Some(cluster.node(to).spec.id)).await;
        }

        let mut ended = node.ended(REACHED_WITHIN).await?;
        let reached = logged(node, &message) > before;
        if reached {
            ended = node.ended(TIMEOUT).await?;
        }
        let as_ordered = ended.is_some_and(|ended| match self.order {
            Order::Abort => ended.signal() == Some(Signal::SIGABRT as i32),
            Order::Error => ended.code() == Some(1),
        });
        let what = format!("{point} ({action} at pass {pass}) of a {:?}", self.role);
        match ended {
            Some(_) if reached && as_ordered => {}
            Some(ended) => findings.broken("G10", format!("{what}: the node exited elsewhere ({ended})")),
            None if reached => findings.broken("G8", format!("{what}: the node is still running")),
            None => findings.missed(format!("{what}: the node did not reach the failpoint")),
        }
        if logged(node, "passed although a flush had failed") > 0 {
            findings.broken(
                "G8",
                format!("{what}: the node relied on a flush after a failed one"),
            );
        }

        // A node that still runs has its order, so it is restarted, too.
        cluster.kill(&[position]).await?;
        std::fs::remove_file(&files[position])?;
        let gap = cluster.write_gap(cluster.clock.now()).await?;
        findings.limit(
            "G12",
            &format!("{what}: no write for"),
            gap,
            micros(RESUMES_WITHIN),
        );
        cluster.revive(&ALL).await?;
        Ok(ended.is_some())
    }

    /// Brings the node at `position` into the situation of the trigger. It may be down afterwards.
    async fn prepare(&self, cluster: &TestCluster, leader: usize, position: usize) -> Result<()> {
        match self.trigger {
            // Forwarded requests are most frequent if the leader receives no others.
            Trigger::Load(_) if self.point.starts_with("forwarded") => cluster.write_around(&[leader]),
            Trigger::Load(_) | Trigger::Election => {}
            Trigger::Lag => {
                cluster.kill(&[position]).await?;
                cluster.wait_for_purge().await?;
            }
            Trigger::Conflict => {
                cluster.kill(&others(position)).await?;
                sleep(Duration::from_millis(300)).await;
                cluster.kill(&[position]).await?;
                cluster.revive(&others(position)).await?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_point_of_the_product_has_its_cases() {
        let product = brama_raft::failpoints::Point::ALL.map(|point| point.name());
        assert_eq!(POINTS.map(|point| point.name), product);
        assert!(POINTS.iter().all(|point| !point.roles.is_empty()));
    }

    #[test]
    fn a_single_point_or_all_points_with_a_failing_disk_are_selected() {
        assert_eq!(cases(Some("append.after"), 2).len(), 4);
        let all = cases(None, 1);
        assert_eq!(all.iter().filter(|case| case.order == Order::Error).count(), 2);
    }
}
