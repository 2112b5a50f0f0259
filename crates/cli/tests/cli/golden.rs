//! The text output of commands that use a cluster. `TRYCMD=overwrite cargo test` updates the files;
//! read the diff.

use crate::support::DevCluster;

#[test]
fn commands_with_a_cluster() {
    let cluster = DevCluster::start(&[]);
    trycmd::TestCases::new()
        .env("BRAMA_ENDPOINTS", cluster.endpoints.join(","))
        // The user that events name.
        .env("SUDO_USER", "alice")
        .timeout(std::time::Duration::from_secs(30))
        .case("tests/golden/*.trycmd")
        // The files run in parallel, so each uses its own circuits.
        .run();
}
