//! The parts of the data of 0.13.0 that end soon after a start.

use crate::released_data::format_8::check_on_slow_clocks;

#[test]
fn shedding_suspensions_and_backlogs_of_0_13_0_continue() {
    check_on_slow_clocks("format-13.tar.zst");
}
