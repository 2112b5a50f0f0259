//! The size of a test with much data or many cases.
//!
//! Crates that do not depend on the harness include this file with `#[path]`.

/// Returns `full` if `BRAMA_SIZE` is `full`, as in `scripts/test --long`. Otherwise returns
/// `small`, which must still reach the code that the test is about.
pub fn size<T>(small: T, full: T) -> T {
    match std::env::var_os("BRAMA_SIZE") {
        Some(size) if size == "full" => full,
        _ => small,
    }
}
