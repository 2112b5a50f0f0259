//! Tests the connections between hosts, independently of the nodes, to verify the effect of cuts.

use std::net::UdpSocket;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use brama_harness::processes::Host as _;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::cut::Cut;
use crate::hosts::{End, Hosts, socket_address};
use crate::speed::patience;

/// The port for test connections on each host. No node uses it.
const PORT: u16 = 7499;
/// A connection between two hosts takes less than a millisecond. A lost packet is sent again after
/// a second.
const TIMEOUT: Duration = Duration::from_millis(400);
/// On a busy machine the first connection after a cut can take longer.
const HEALING: Duration = Duration::from_secs(10);
/// The number of datagrams that measure a loss.
const DATAGRAMS: u64 = 200;

/// Accepts test connections on all hosts until it is dropped.
#[derive(Debug)]
pub struct Probes {
    hosts: Arc<Hosts>,
    _answering: JoinSet<()>,
}

impl Probes {
    /// Begins to accept connections on the hosts of all nodes and of the clients.
    ///
    /// # Errors
    /// If it cannot listen.
    pub fn start(hosts: Arc<Hosts>) -> anyhow::Result<Self> {
        let mut answering = JoinSet::new();
        let nodes = (1..=u64::try_from(hosts.len())?).map(End::Node);
        for end in nodes.chain([End::Clients]) {
            let listener = hosts.at(end)?.listen(socket_address(end.address(), PORT))?;
            answering.spawn(answer(listener));
        }
        Ok(Self {
            hosts,
            _answering: answering,
        })
    }

    /// Whether a connection between these ends is possible, which needs packets in both directions.
    ///
    /// # Errors
    /// If the test fails for another reason.
    pub async fn reaches(&self, from: End, to: End) -> anyhow::Result<bool> {
        let socket = self.hosts.at(from)?.socket()?;
        let connecting = socket.connect(socket_address(to.address(), PORT));
        Ok(matches!(
            tokio::time::timeout(TIMEOUT, connecting).await,
            Ok(Ok(_))
        ))
    }

    /// Verifies that each of these cuts drops all packets. Returns a description.
    ///
    /// # Errors
    /// If a cut has no effect.
    pub async fn prove_silence(&self, cuts: &[Cut]) -> anyhow::Result<String> {
        let mut dropped = 0;
        let tries = cuts.iter().map(|cut| self.reaches(cut.from, cut.to));
        let reached = futures::future::try_join_all(tries).await?;
        for (cut, reached) in cuts.iter().zip(reached) {
            ensure!(!reached, "{cut:?} is active, but a connection succeeds");
            let packets = cut.dropped(&self.hosts)?;
            ensure!(packets > 0, "{cut:?} is active, but drops no packets");
            dropped += packets;
        }
        Ok(format!(
            "{} connections failed as expected, {dropped} packets dropped",
            cuts.len()
        ))
    }

    /// Verifies that these cuts drop some packets, but not all. Returns a description.
    ///
    /// # Errors
    /// If a cut drops no packets, or all.
    pub async fn prove_loss(&self, cuts: &[Cut]) -> anyhow::Result<String> {
        let mut lost = 0;
        for cut in cuts {
            let before = cut.dropped(&self.hosts)?;
            let bind = |end: End| anyhow::Ok(self.hosts.at(end)?.run(|| UdpSocket::bind("0.0.0.0:0"))??);
            let (sender, receiver) = (bind(cut.from)?, bind(cut.to)?);
            let target = socket_address(cut.to.address(), receiver.local_addr()?.port());
            for _ in 0..DATAGRAMS {
                sender.send_to(&[0], target)?;
            }
            // The count of dropped packets includes those of the nodes, so it has no upper limit.
            receiver.set_read_timeout(Some(HEALING))?;
            let arrived = receiver.recv(&mut [0]);
            arrived.with_context(|| format!("{cut:?} lost all of {DATAGRAMS} datagrams"))?;
            let packets = cut.dropped(&self.hosts)? - before;
            ensure!(packets > 0, "{cut:?} lost none of {DATAGRAMS} datagrams");
            lost += packets;
        }
        Ok(format!(
            "{lost} of {} datagrams lost",
            DATAGRAMS * cuts.len() as u64
        ))
    }

    /// Waits until these ends are connected again.
    ///
    /// # Errors
    /// If they are not connected in time.
    pub async fn prove_healed(&self, cuts: &[Cut]) -> anyhow::Result<()> {
        let deadline = Instant::now() + patience(HEALING);
        for cut in cuts {
            while !self.reaches(cut.from, cut.to).await? {
                ensure!(
                    Instant::now() < deadline,
                    "{cut:?} has ended, but connections still fail"
                );
            }
        }
        Ok(())
    }
}

async fn answer(listener: TcpListener) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(stream),
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hosts::are_impossible;
    use crate::links::CutKind;

    #[tokio::test]
    async fn cuts_affect_their_directions_until_they_end() {
        if let Some(why) = are_impossible() {
            brama_harness::skip(&why);
            return;
        }
        let hosts = Arc::new(Hosts::make(3).unwrap());
        let probes = Probes::start(hosts.clone()).unwrap();
        let (one, two, three) = (End::Node(1), End::Node(2), End::Node(3));
        let cut = [Cut { from: one, to: two }];
        assert!(probes.prove_silence(&cut).await.is_err(), "not cut yet");

        Cut::install(&hosts, &cut, CutKind::Silent).unwrap();
        probes.prove_silence(&cut).await.unwrap();
        assert!(
            probes.reaches(one, three).await.unwrap(),
            "other hosts are still connected"
        );
        let back = Cut { from: two, to: one };
        assert!(back.dropped(&hosts).is_err(), "the other direction is not cut");
        Cut::remove(&hosts, &cut).unwrap();
        probes.prove_healed(&cut).await.unwrap();

        let lossy = Cut::both(one, End::Clients);
        Cut::install(&hosts, &lossy, CutKind::Loss(30)).unwrap();
        println!("{}", probes.prove_loss(&lossy).await.unwrap());
        Cut::remove(&hosts, &lossy).unwrap();
        probes.prove_healed(&lossy).await.unwrap();
    }
}
