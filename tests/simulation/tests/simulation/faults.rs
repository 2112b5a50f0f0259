//! Chooses faults at random. Several can be active at the same time.

use std::sync::atomic::Ordering::Relaxed;

use brama_simulation::Ms;

use crate::machine::{End, Machine};
use crate::network::Network;
use crate::sim::SimState;

/// A fault that lasts, with its end.
struct ActiveFault {
    until: Ms,
    what: Effect,
}

enum Effect {
    Cut(Vec<(u64, u64)>),
    Refused(Vec<(u64, u64)>),
    Slow(Vec<(u64, u64)>),
    Down(u64),
    SlowDisk(u64),
}

/// Begins and ends faults.
pub(crate) struct Faults {
    next: Ms,
    /// The longest pause between two faults.
    pause: Ms,
    /// The only node whose wall clock can be wrong.
    wrong_clock: u64,
    active: Vec<ActiveFault>,
    usual_flush_ms: u64,
    pub(crate) count: u64,
}

impl Faults {
    pub(crate) fn new(sim: &SimState, members: u64, usual_flush_ms: u64) -> Self {
        Self {
            next: sim.now() + sim.draw(100..=1500),
            pause: *sim.pick(&[400, 1000, 2500]),
            wrong_clock: sim.draw(1..=members),
            active: Vec::new(),
            usual_flush_ms,
            count: 0,
        }
    }

    /// Must be called every millisecond.
    pub(crate) fn tick(&mut self, sim: &SimState, network: &Network, machines: &mut [Machine]) {
        let now = sim.now();
        while let Some(at) = self.active.iter().position(|active| active.until <= now) {
            let active = self.active.swap_remove(at);
            self.undo(active.what, sim, network, machines);
        }
        if now >= self.next {
            self.next = now + sim.draw(1..=self.pause);
            self.count += 1;
            self.draw(sim, network, machines);
        }
    }

    /// Ends all faults.
    pub(crate) fn heal(&mut self, sim: &SimState, network: &Network, machines: &mut [Machine]) {
        sim.log("all faults end");
        for active in std::mem::take(&mut self.active) {
            self.undo(active.what, sim, network, machines);
        }
        for machine in machines {
            machine.heal();
        }
    }

    fn undo(&self, what: Effect, sim: &SimState, network: &Network, machines: &mut [Machine]) {
        match what {
            Effect::Cut(links) => {
                sim.log(format!("links are connected again: {links:?}"));
                // A link stays cut if another fault cuts it as well.
                let still_cut = |link: &(u64, u64)| {
                    self.active
                        .iter()
                        .any(|active| matches!(&active.what, Effect::Cut(cut) if cut.contains(link)))
                };
                for link in links.into_iter().filter(|link| !still_cut(link)) {
                    network.heal(link);
                }
            }
            Effect::Refused(links) => {
                sim.log(format!("links accept connections again: {links:?}"));
                links.into_iter().for_each(|link| network.accept(link));
            }
            Effect::Slow(links) => {
                sim.log(format!("links are fast again: {links:?}"));
                links.into_iter().for_each(|link| network.speed_up(link));
            }
            Effect::Down(node) => machine(machines, node).start(),
            Effect::SlowDisk(node) => {
                sim.log(format!("the disk of {node} is fast again"));
                let disk = &machine(machines, node).disk;
                disk.slowest_ms.store(self.usual_flush_ms, Relaxed);
            }
        }
    }

    fn last(&mut self, sim: &SimState, least: Ms, most: Ms, what: Effect) {
        let until = sim.now() + sim.draw(least..=most);
        self.active.push(ActiveFault { until, what });
    }

    fn draw(&mut self, sim: &SimState, network: &Network, machines: &mut [Machine]) {
        let members = machines.len() as u64;
        let node = sim.draw(1..=members);
        let other = 1 + (node - 1 + sim.draw(1..=members - 1)) % members;
        match sim.draw(0..=99) {
            0..=17 => self.end(node, sim, machines),
            18..=23 => {
                sim.log("all nodes end");
                for node in 1..=members {
                    self.end(node, sim, machines);
                }
                sim.history.lock().all_down.push(sim.now());
            }
            24..=28 => {
                machine(machines, node).ask_to_stop();
                self.last(sim, 500, 8000, Effect::Down(node));
            }
            29..=43 => {
                let (here, there): (Vec<u64>, Vec<u64>) = (1..=members).partition(|_| sim.chance(50));
                let links = here.iter().flat_map(|a| there.iter().map(|b| (*a, *b)));
                self.cut(links.flat_map(|(a, b)| [(a, b), (b, a)]).collect(), sim, network);
            }
            44..=53 => {
                let others = (1..=members).filter(|other| *other != node);
                let links = others.flat_map(|other| [(node, other), (other, node)]);
                self.cut(links.collect(), sim, network);
            }
            54..=62 => self.cut(vec![(node, other)], sim, network),
            63..=65 => {
                let others = (1..=members).filter(|other| *other != node);
                let links = others.flat_map(|other| [(node, other), (other, node)]);
                let links: Vec<_> = links.filter(|_| sim.chance(80)).collect();
                sim.log(format!("links refuse connections: {links:?}"));
                links.iter().for_each(|link| network.refuse(*link));
                self.last(sim, 100, 3000, Effect::Refused(links));
            }
            66..=71 => {
                sim.log(format!("connections between {node} and {other} are reset"));
                network.reset(node, other);
            }
            72..=79 => {
                let links = vec![(node, other), (other, node)];
                let most = sim.draw(20..=700);
                sim.log(format!("links are slow, up to {most} ms: {links:?}"));
                for link in &links {
                    network.slow_down(*link, (most / 4, most));
                }
                self.last(sim, 300, 4000, Effect::Slow(links));
            }
            80..=87 => {
                let lasts = sim.draw(20..=3000);
                sim.log(format!("node {node} pauses for {lasts} ms"));
                machine(machines, node).paused_for = lasts;
            }
            88..=93 => {
                let most = sim.draw(20..=400);
                sim.log(format!("the disk of {node} is slow, up to {most} ms"));
                machine(machines, node).disk.slowest_ms.store(most, Relaxed);
                self.last(sim, 300, 4000, Effect::SlowDisk(node));
            }
            _ => {
                let off = i64::try_from(sim.draw(0..=200_000_000)).unwrap() - 100_000_000;
                sim.log(format!(
                    "the wall clock of {} is off by {off} ms",
                    self.wrong_clock
                ));
                let clocks = &machine(machines, self.wrong_clock).clocks;
                clocks.wall_is_off_ms.store(off, Relaxed);
            }
        }
    }

    fn end(&mut self, node: u64, sim: &SimState, machines: &mut [Machine]) {
        let how = if sim.chance(50) {
            End::Killed
        } else {
            End::PowerCut
        };
        machine(machines, node).end(how);
        self.last(sim, 5, 3000, Effect::Down(node));
    }

    fn cut(&mut self, links: Vec<(u64, u64)>, sim: &SimState, network: &Network) {
        sim.log(format!("links are cut: {links:?}"));
        for link in &links {
            network.cut(*link);
        }
        self.last(sim, 100, 5000, Effect::Cut(links));
    }
}

pub(crate) fn machine(machines: &mut [Machine], node: u64) -> &mut Machine {
    &mut machines[usize::try_from(node - 1).unwrap()]
}
