//! The memory of the controller is bounded, and can be lost.

use brama_control::Controller;
use brama_core::Machine;
use brama_core::circuit::StateName;
use brama_core::decision::MAX_CLIENTS;
use brama_core::limits::SESSION_IDLE_MS;
use brama_core::policy::Policy;

use crate::fleet::Fleet;

fn restart(fleet: &mut Fleet) {
    fleet.machine = Machine::thaw(fleet.machine.freeze());
    fleet.controller = Controller::default();
}

fn rows(fleet: &Fleet) -> usize {
    format!("{:?}", fleet.controller).matches(" Client {").count()
}

#[test]
fn a_restart_in_an_outage_causes_no_rush_and_no_lasting_stop() {
    for ms in [0, 250, 500, 1250, 1500, 9000] {
        let mut fleet = Fleet::established(6, Policy::new());
        fleet.run(ms, |_| false);
        restart(&mut fleet);
        fleet.run(120_000 - ms, |_| false);
        assert!(
            fleet.status().totals.failures <= 6 + 25,
            "{ms}: {:?}",
            fleet.periods()
        );
        fleet.run(62_000, |_| true);
        assert_eq!(
            (fleet.status().state, fleet.suspended()),
            (StateName::Closed, vec![])
        );
    }
}

#[test]
fn pauses_continue_after_a_restart() {
    let [kept, lost] = [false, true].map(|restarts| {
        let mut fleet = Fleet::established(3, Policy::new());
        fleet.run(5000, |client| client != 1);
        if restarts {
            restart(&mut fleet);
        }
        fleet.run(30_000, |client| client != 1);
        fleet.actions
    });
    assert_eq!(kept, lost);
}

#[test]
fn rows_are_bounded_and_end_with_their_sessions() {
    let mut fleet = Fleet::new(2 * MAX_CLIENTS as u128, Policy::new());
    fleet.run(250, |_| true);
    assert!((MAX_CLIENTS / 2..=MAX_CLIENTS).contains(&rows(&fleet)));
    fleet.pass(2 * SESSION_IDLE_MS);
    assert_eq!((rows(&fleet), fleet.controller.next_due()), (0, None));
}
