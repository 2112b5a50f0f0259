//! Faults in a fixed order that show whether closed and refused connections replace a dead leader
//! early, and only a dead one. The clients work meanwhile, so all guarantees are checked too.

use brama_simulation::Ms;

use super::{ELECTION_MAX_MS, Simulation};
use crate::faults::machine;
use crate::machine::End;

type Link = (u64, u64);

/// An early election ends within this time. No election timeout can.
const EARLY_MS: Ms = 350;
/// Long enough for followers to catch up, and to measure their round trip again.
const SETTLE_MS: Ms = 1000;
const MEASURED_MS: Ms = 5000;

impl Simulation {
    pub(super) fn run_failovers(&mut self) -> Result<(), String> {
        self.wait(SETTLE_MS);
        self.wrong_signs_keep_the_leader()?;
        self.right_signs_replace_the_leader()?;
        self.silence_is_no_sign()?;
        self.slow_links_work()
    }

    fn wrong_signs_keep_the_leader(&mut self) -> Result<(), String> {
        let (leader, followers) = self.roles()?;
        // The second minority must find no help in what the first one has seen.
        for minority in followers.chunks(followers.len() / 2) {
            let what = "a firewall separates a minority from the leader";
            self.leader_stays(what, &both_ways(leader, minority))?;
        }
        let what = "a firewall refuses connections to the leader";
        self.leader_stays(what, &towards(leader, &followers))
    }

    fn right_signs_replace_the_leader(&mut self) -> Result<(), String> {
        for _ in 0..3 {
            let (leader, _) = self.roles()?;
            machine(&mut self.machines, leader).end(End::Killed);
            self.next_term_begins_early("the leader is killed")?;
            machine(&mut self.machines, leader).start();
            self.wait(SETTLE_MS);
        }
        // This leader runs on within its lease, and clients read from it.
        let (leader, followers) = self.roles()?;
        let links = both_ways(leader, &followers);
        self.refuse(&links);
        self.next_term_begins_early("a firewall separates the leader from all")?;
        self.wait(SETTLE_MS);
        links.iter().for_each(|link| self.network.accept(*link));
        self.wait(2 * SETTLE_MS);
        Ok(())
    }

    fn silence_is_no_sign(&mut self) -> Result<(), String> {
        let (leader, _) = self.roles()?;
        let term = self.term();
        machine(&mut self.machines, leader).end(End::PowerCut);
        if self.until(ELECTION_MAX_MS / 2, |one| one.term() > term) {
            return Err("a silent leader was replaced within its lease".into());
        }
        self.new_leader_within(15_000, "the leader loses power")?;
        machine(&mut self.machines, leader).start();
        self.wait(SETTLE_MS);
        Ok(())
    }

    fn slow_links_work(&mut self) -> Result<(), String> {
        let (leader, followers) = self.roles()?;
        let links = both_ways(leader, &followers);
        // The leader needs longer to connect again, but the refusals come at once.
        links
            .iter()
            .for_each(|link| self.network.slow_down(*link, (40, 40)));
        self.wait(MEASURED_MS);
        let what = "a firewall refuses connections to a distant leader";
        self.leader_stays(what, &towards(leader, &followers))?;

        let nodes = 1..=self.machines.len() as u64;
        let links: Vec<Link> = nodes
            .clone()
            .flat_map(|a| nodes.clone().map(move |b| (a, b)))
            .collect();
        links
            .iter()
            .for_each(|link| self.network.slow_down(*link, (100, 100)));
        self.wait(SETTLE_MS);
        let (leader, _) = self.roles()?;
        machine(&mut self.machines, leader).end(End::Killed);
        self.new_leader_within(15_000, "the leader is killed, with round trips of 200 ms")?;
        links.iter().for_each(|link| self.network.speed_up(*link));
        Ok(())
    }

    /// Checks that no node begins a term while these links refuse connections, or afterwards.
    fn leader_stays(&mut self, what: &str, links: &[Link]) -> Result<(), String> {
        self.sim.log(what);
        let term = self.term();
        self.refuse(links);
        self.wait(ELECTION_MAX_MS + 200);
        links.iter().for_each(|link| self.network.accept(*link));
        self.wait(SETTLE_MS);
        if self.term() != term {
            return Err(format!("{what}: the term rose from {term} to {}", self.term()));
        }
        Ok(())
    }

    /// A split vote would need a further term.
    fn next_term_begins_early(&mut self, what: &str) -> Result<(), String> {
        let term = self.term();
        self.new_leader_within(EARLY_MS, what)?;
        if self.term() != term + 1 {
            return Err(format!("{what}: the term rose from {term} to {}", self.term()));
        }
        Ok(())
    }

    fn new_leader_within(&mut self, within: Ms, what: &str) -> Result<(), String> {
        let newest = |one: &Self| one.sim.nodes.lock().newest_term();
        let (began, term) = (self.sim.now(), newest(self));
        if !self.until(within, |one| newest(one) > term) {
            return Err(format!("{what}: no new leader within {within} ms"));
        }
        self.knobs += &format!(", {what}: a new one after {} ms", self.sim.now() - began);
        Ok(())
    }

    /// Resets the connections of these links, and refuses new ones.
    fn refuse(&self, links: &[Link]) {
        links.iter().for_each(|link| self.network.refuse(*link));
    }

    /// The leader and its followers.
    fn roles(&self) -> Result<(u64, Vec<u64>), String> {
        let leader = self.leader().ok_or("no node leads")?.0.id;
        let ids = self.machines.iter().map(|machine| machine.id);
        Ok((leader, ids.filter(|id| *id != leader).collect()))
    }

    /// The newest term in which a running node has voted.
    fn term(&self) -> u64 {
        let replicas = self.machines.iter().filter_map(|machine| machine.replica());
        replicas
            .map(|replica| replica.status().voted_term)
            .max()
            .unwrap_or(0)
    }

    fn wait(&mut self, time: Ms) {
        self.until(time, |_| false);
    }
}

fn towards(leader: u64, followers: &[u64]) -> Vec<Link> {
    followers.iter().map(|follower| (*follower, leader)).collect()
}

fn both_ways(leader: u64, followers: &[u64]) -> Vec<Link> {
    let links = towards(leader, followers).into_iter();
    links.flat_map(|(a, b)| [(a, b), (b, a)]).collect()
}
