//! Tests that one process with many adaptive circuits sends few samples and reports, and that its
//! failures still count at once.

use super::*;
use crate::TICK;

/// One process that watches all circuits, and reports each at each tick.
struct Process {
    node: Node,
    feeds: Feeds,
    now: Instant,
    /// How the last view of each circuit tells the process to report.
    reports: Vec<v1::Reporting>,
    views: usize,
}

fn numbered(number: usize) -> CircuitName {
    CircuitName::new(None, &number.to_string()).unwrap()
}

impl Process {
    fn new(circuits: usize) -> Self {
        let (mut node, mut feeds, now) = (Node::with_adaptive_circuit(), feeds(), Instant::now());
        for number in 0..circuits {
            node.apply(Command::Register(Box::new(Register {
                policy: Policy::new().adaptive(true),
                ..Register::new(numbered(number))
            })));
        }
        let wanted = (0..circuits).map(|number| Wanted::new(numbered(number), "", 0));
        let (client, wake) = (ClientId::of_stream("one"), Waker::noop().clone());
        feeds.set_quorum(true);
        feeds
            .add(&node, client, vec![1], wanted.collect(), wake, now)
            .unwrap();
        let reports = vec![v1::Reporting::default(); circuits];
        let mut process = Self {
            node,
            feeds,
            now,
            reports,
            views: 0,
        };
        process.read_views();
        process
    }

    fn read_views(&mut self) {
        loop {
            let changes = self.feeds.take_changes(0, &self.node, false, self.now);
            for view in changes.views {
                let number: usize = view.name.unwrap().identifier.parse().unwrap();
                (self.reports[number], self.views) = (view.report.unwrap(), self.views + 1);
            }
            if changes.complete_at.is_some() {
                return;
            }
        }
    }

    /// Reports calls of one circuit. Returns the samples that the cluster gets, with the calls for
    /// which each stands.
    fn send(&mut self, number: usize, summary: Summary, sampled: Summary) -> (Summary, u32) {
        let load = v1::Load {
            success_us: 1000,
            share: self.reports[number].share.unwrap(),
            ..Default::default()
        };
        let mut batch = success(1, Some(load));
        let item = &mut batch.items[0];
        (item.name, item.summary) = (numbered(number), summary);
        item.details.as_mut().unwrap().consecutive = Some(sampled);
        self.feeds
            .count_calls(&self.node, "one", &mut batch, 1.0, self.now);
        let details = batch.items[0].details.as_ref().unwrap();
        (details.consecutive.unwrap(), details.calls_per_pick / 1000)
    }

    /// Each circuit has `rate(number)` successes per second. Returns the samples per second that
    /// the views ask for at the end.
    fn call(&mut self, seconds: u32, rate: impl Fn(usize) -> u64) -> f64 {
        let mut owed = vec![0.0; self.reports.len()];
        for _ in 0..4 * seconds {
            self.now += TICK;
            for (number, owed) in owed.iter_mut().enumerate() {
                let calls = rate(number) / 4;
                *owed += calls as f64 * self.reports[number].share.unwrap();
                if calls > 0 {
                    self.send(number, successes(calls), successes(*owed as u64));
                }
                *owed = owed.fract();
            }
            self.feeds.tick(&self.node, TICK, false, self.now);
            self.read_views();
        }
        let samples = |(number, report): (usize, &v1::Reporting)| rate(number) as f64 * report.share.unwrap();
        self.reports.iter().enumerate().map(samples).sum()
    }

    fn report_ms(&mut self) -> u32 {
        let mut pace = v1::Pace {
            max_share: 1.0,
            ..Default::default()
        };
        self.feeds.adapt_pace(0, &mut pace);
        pace.report_ms
    }
}

fn successes(count: u64) -> Summary {
    Summary {
        successes: count,
        leading_successes: count,
        ..Summary::default()
    }
}

#[test]
fn a_thousand_healthy_circuits_need_neither_samples_nor_views() {
    for rate in [4, 400] {
        let mut process = Process::new(1000);
        assert!(process.call(4, |_| rate) < 1.0, "{rate}");
        assert!(process.reports.iter().all(|report| report.failures));
        let views = process.views;
        process.call(4, |_| rate);
        assert_eq!((process.views, process.report_ms()), (views, 5000), "{rate}");
        // The cluster still learns the traffic.
        assert_eq!(process.send(7, successes(50), successes(0)), (successes(1), 50));
    }
}

#[test]
fn a_few_circuits_in_use_keep_their_samples_and_their_interval() {
    let mut process = Process::new(1000);
    let samples = process.call(4, |number| if number < 5 { 400 } else { 0 });
    assert!((50.0..120.0).contains(&samples), "{samples}");
    assert!(process.reports.iter().all(|report| !report.failures));
    assert_eq!(process.report_ms(), 0);
}

#[test]
fn neither_busy_nor_quiet_circuits_take_the_samples_of_the_other_kind() {
    for (one, others) in [(400, 4), (4, 400)] {
        let mut process = Process::new(500);
        process.call(12, |number| if number == 0 { one } else { others });
        let samples = one as f64 * process.reports[0].share.unwrap();
        assert!(samples >= 0.7 * one.min(16) as f64, "{one}: {samples}");
        assert!(process.reports[1].failures, "{one}: the others rest");
    }
}

#[test]
fn a_failure_gives_a_resting_circuit_all_the_samples_that_it_wants() {
    // At a share of 1, the first failure would have counted without a rest too.
    for (rate, counted, wanted) in [(4, 1, 4.0), (400, 0, 16.0)] {
        let mut process = Process::new(1000);
        process.call(8, |_| rate);
        let calls = successes(9).then(&Summary::of_failures(1));
        let (sampled, _) = process.send(7, calls, Summary::default());
        assert_eq!(sampled, Summary::of_failures(counted), "{rate}");
        // Successes from before that failure do not end its count.
        assert_eq!(process.send(7, successes(9), successes(0)).0, Summary::default());
        process.read_views();
        let samples = rate as f64 * process.reports[7].share.unwrap();
        assert!((0.7..1.5).contains(&(samples / wanted)), "{rate}: {samples}");
        assert!(!process.reports[7].failures && process.reports[8].failures);
    }
}

#[test]
fn circuits_wake_when_few_are_left_in_use() {
    let mut process = Process::new(1000);
    process.call(4, |_| 400);
    let samples = process.call(40, |number| if number < 5 { 400 } else { 0 });
    assert!((50.0..120.0).contains(&samples), "{samples}");
    assert_eq!(process.report_ms(), 0);
}
