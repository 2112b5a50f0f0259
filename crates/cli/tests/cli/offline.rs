//! The text output of commands that need no cluster. `TRYCMD=overwrite cargo test` updates the
//! files; read the diff.

mod policy_files;

#[test]
fn commands_without_a_cluster() {
    trycmd::TestCases::new().case("tests/offline/*.trycmd");
}
