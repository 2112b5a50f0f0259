//! Builds for fault tests, with [`failpoints`](crate::failpoints) and
//! [mutants](brama_core::mutants).

/// Whether this is such a build. It is shown with the version.
pub const IS_ONE: bool = cfg!(any(feature = "failpoints", feature = "mutants"));

/// Reads the variables `FAILPOINTS` and `MUTANT`. Call this before a node starts. Other builds
/// ignore both.
///
/// # Errors
/// When a value is invalid. Otherwise a test would wait for a fault that never happens.
pub fn prepare() -> Result<(), String> {
    #[cfg(feature = "failpoints")]
    if let Ok(source) = std::env::var("FAILPOINTS") {
        crate::failpoints::listen_to(source)?;
    }
    #[cfg(feature = "mutants")]
    if let Ok(name) = std::env::var("MUTANT") {
        let mutant = brama_core::mutants::Mutant::named(&name);
        brama_core::mutants::choose(mutant.ok_or_else(|| format!("MUTANT: unknown mutant {name:?}"))?);
    }
    Ok(())
}

/// The mutant that is active in this process.
pub fn broken_on_purpose() -> Option<String> {
    #[cfg(feature = "mutants")]
    if let Some(mutant) = brama_core::mutants::chosen() {
        return Some(format!("BROKEN ON PURPOSE: {}", mutant.name()));
    }
    None
}
