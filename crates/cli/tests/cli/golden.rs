//! The text output of commands that use a cluster. `TRYCMD=overwrite cargo test` updates the files;
//! read the diff.

use crate::support::{COMMAND_TIMEOUT, DevCluster, OneNode};

/// The files run in parallel, so each uses its own circuits.
fn run(endpoints: &[String], files: &str) {
    trycmd::TestCases::new()
        .env("BRAMA_ENDPOINTS", endpoints.join(","))
        .env("BRAMA_TIMEOUT", COMMAND_TIMEOUT)
        // The user that events name.
        .env("SUDO_USER", "alice")
        .timeout(2 * brama_harness::TIMEOUT)
        .case(files)
        .run();
}

#[test]
fn commands_with_one_node() {
    run(&OneNode::start("").endpoints, "tests/golden/*.trycmd");
}

#[test]
fn commands_with_a_cluster() {
    run(&DevCluster::start(&[]).endpoints, "tests/golden/cluster/*.trycmd");
}

/// It has a node of its own, because its profile would be in the lists of other files.
#[test]
fn the_output_says_which_layer_decides() {
    run(&OneNode::start("").endpoints, "tests/golden/files/*.trycmd");
}
