//! Tests G12: leadership is transferred to nodes that can and cannot lead: a healthy follower, a
//! dead one, a paused one, one that is far behind, a learner, a removed node, and an unknown node.
//! Each request gets a response in time, and writes continue.

use crate::toolkit::*;

/// A leader waits two seconds for its target, and then responds that no node took over.
const MAX_RESPONSE_TIME: Micros = 4_000_000;

/// The target of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Successor {
    Healthy,
    Dead,
    Paused,
    /// Paused while the others write, and resumed shortly before the transfer.
    Lagging,
    Learner,
    Removed,
    Unknown,
}

impl Successor {
    const FOLLOWERS: [Self; 4] = [Self::Healthy, Self::Dead, Self::Paused, Self::Lagging];

    fn name(self) -> &'static str {
        match self {
            Self::Healthy => "a healthy follower",
            Self::Dead => "a dead follower",
            Self::Paused => "a paused follower",
            Self::Lagging => "a lagging follower",
            Self::Learner => "a learner",
            Self::Removed => "a removed node",
            Self::Unknown => "an unknown node",
        }
    }

    /// The allowed gap between writes.
    fn bound(self) -> Micros {
        match self {
            Self::Dead | Self::Paused | Self::Lagging => FAILOVER,
            Self::Healthy | Self::Learner | Self::Removed | Self::Unknown => HANDOVER,
        }
    }

    fn is_rejected(self) -> bool {
        matches!(self, Self::Learner | Self::Removed | Self::Unknown)
    }
}

/// Transfer leadership to nodes that can and cannot lead
#[derive(Args, Debug)]
pub struct Arguments {
    /// Transfers of each kind
    #[arg(long, default_value_t = 3)]
    times: u32,
}

/// Transfers leadership to each kind of follower several times, and to the other targets once.
pub(super) async fn run(Arguments { times }: Arguments) -> Result<Findings> {
    let mut findings = Findings::default();
    let mut cluster = Setup::plain(1).short_log(100, 20).writer().start().await?;
    let mut attempts = Vec::new();
    for round in 1..=times {
        for target in Successor::FOLLOWERS {
            progress::step(format!(
                "transferring leadership to {}, {round} of {times}",
                target.name()
            ));
            cluster.wait_until_ready().await?;
            attempts.push(transfer_to_follower(&cluster, target).await?);
        }
    }
    progress::step("transferring leadership to nodes that are no voters");
    cluster.wait_until_ready().await?;
    attempts.push(request_transfer(&cluster, Successor::Unknown, 99, 2).await?);
    let learner = cluster.join_as_learner().await?;
    attempts.push(request_transfer(&cluster, Successor::Learner, 4, 2).await?);
    cluster.remove(0, learner).await?;
    attempts.push(request_transfer(&cluster, Successor::Removed, 4, 2).await?);
    // The process of a removed learner keeps running, because no node contacts it any more.
    cluster.node(learner).kill().await?;

    judge(&attempts, &mut findings);
    cluster.finish(findings).await
}

/// The result of one request.
#[derive(Debug)]
struct Attempt {
    target: Successor,
    took: Micros,
    /// The longest time without a write after the request.
    gap: Micros,
    response: Result<u64, String>,
    target_id: u64,
    /// The leader before the request, and some time afterwards.
    before: u64,
    after: u64,
}

async fn transfer_to_follower(cluster: &TestCluster, target: Successor) -> Result<Attempt> {
    let leader = cluster.leader().await?;
    let position = (leader + 1) % 3;
    let node = cluster.node(position);
    match target {
        Successor::Dead => cluster.kill(&[position]).await?,
        Successor::Paused => cluster.pause(position).await?,
        Successor::Lagging => {
            cluster.pause(position).await?;
            cluster.wait_for_purge().await?;
            node.resume()?;
        }
        _ => {}
    }
    // The leader may have changed meanwhile. The request still goes to the old one.
    let attempt = request_transfer(cluster, target, node.spec.id, leader).await?;
    cluster.revive(&ALL).await?;
    Ok(attempt)
}

/// Sends the request to the node at position `through`. Waits until a later write is acknowledged,
/// and a little longer.
async fn request_transfer(
    cluster: &TestCluster,

    target: Successor,
    id: u64,
    through: usize,
) -> Result<Attempt> {
    let id_at = |position: usize| cluster.node(position).spec.id;
    // An earlier gap between writes must not count.
    sleep(Duration::from_millis(300)).await;
    let before = cluster.leader().await?;
    let requested = cluster.clock.now();
    let response = cluster.transfer(through, Some(id)).await;
    let took = cluster.clock.now() - requested;
    // Long enough for an election because of the request to show.
    sleep(Duration::from_millis(2500)).await;
    let after = cluster.leader().await?;
    Ok(Attempt {
        target,
        took,
        gap: cluster.write_gap(requested).await?,
        response: response.map_err(|failure| failure.to_string()),
        target_id: id,
        before: id_at(before),
        after: id_at(after),
    })
}

fn judge(attempts: &[Attempt], findings: &mut Findings) {
    for attempt in attempts {
        let (target, id, to) = (attempt.target, attempt.target_id, attempt.target.name());
        findings.limit(
            "G12",
            &format!("to {to}: response"),
            attempt.took,
            MAX_RESPONSE_TIME,
        );
        findings.limit(
            "G12",
            &format!("to {to}: no write for"),
            attempt.gap,
            target.bound(),
        );
        let wrong = || format!("to {to}: wrong response: {attempt:?}");
        // On a slow machine, a transfer can time out, and the leader can change by itself.
        match (target, &attempt.response) {
            (Successor::Healthy, response) => {
                findings.require_speed(*response == Ok(id) && attempt.after == id, "G12", wrong);
            }
            (_, Err(_)) if target.is_rejected() => {
                findings.require_speed(attempt.before == attempt.after, "G12", wrong);
            }
            // The response must not name a leader that cannot lead.
            (Successor::Dead | Successor::Paused, Ok(leader)) => {
                findings.require(*leader != id, "G12", wrong)
            }
            _ => findings.require(!target.is_rejected(), "G12", wrong),
        }
    }
    findings.checked(
        "G12",
        format!("{} transfers, and writes continued", attempts.len()),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempt(target: Successor, response: Result<u64, String>, gap: Micros, after: u64) -> Findings {
        let mut findings = Findings::default();
        let attempt = Attempt {
            target,
            took: 1000,
            gap,
            response,
            target_id: 2,
            before: 1,
            after,
        };
        judge(&[attempt], &mut findings);
        findings
    }

    #[test]
    fn a_wrong_response_a_long_gap_and_a_needless_change_of_the_leader_are_found() {
        let no = || Err("rejected".to_owned());
        assert_eq!(attempt(Successor::Healthy, Ok(2), 1000, 2).count("G12"), 0);
        assert_eq!(attempt(Successor::Healthy, Ok(3), 1000, 3).count("G12"), 1);
        assert_eq!(
            attempt(Successor::Healthy, Ok(2), HANDOVER + 1, 2).count("G12"),
            1
        );
        assert_eq!(attempt(Successor::Dead, no(), FAILOVER, 1).count("G12"), 0);
        assert_eq!(attempt(Successor::Dead, Ok(2), 1000, 1).count("G12"), 1);
        assert_eq!(attempt(Successor::Removed, no(), 1000, 1).count("G12"), 0);
        assert_eq!(attempt(Successor::Removed, no(), 1000, 3).count("G12"), 1);
        assert_eq!(attempt(Successor::Removed, Ok(3), 1000, 1).count("G12"), 1);
    }
}
