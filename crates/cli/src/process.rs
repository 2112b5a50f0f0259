//! Prepares the process of a node or a proxy: file descriptors, huge pages and the umask.

use brama_node::config::Config;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::stat::{Mode, umask};

/// Gives all further folders of this process the mode 0700, and all files 0600. Each command that
/// writes a node's data calls this first. Only the umask also reaches the files of the history's
/// database, which has no option for modes.
pub(crate) fn create_private_files() {
    umask(Mode::S_IRWXG | Mode::S_IRWXO);
}

/// Raises the limit of file descriptors as far as the system allows, and returns it.
pub(crate) fn raise_descriptors() -> Option<u64> {
    // The soft limit is 1,024 on most systems, for programs that use `select`. This one does not.
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)
        .inspect_err(|error| tracing::warn!(%error, "cannot read the limit of open files"))
        .ok()?;
    Some(setrlimit(Resource::RLIMIT_NOFILE, hard, hard).map_or(soft, |()| hard))
}

/// Gives the node all file descriptors that the system allows, and disables huge pages. If that
/// fails, the node logs it and runs anyway.
pub(crate) fn prepare(config: &mut Config) {
    let limits = &mut config.limits;
    limits.descriptors = raise_descriptors();
    if limits.connections() < limits.max_connections {
        tracing::warn!(
            descriptors = limits.descriptors,
            max_connections = limits.max_connections,
            accepted_connections = limits.connections(),
            "the limit of open files is too low for limits.max_connections; raise it (ulimit -n, LimitNOFILE)"
        );
    }
    disable_huge_pages();
}

/// With huge pages, a few used bytes can occupy 2 MiB.
pub(crate) fn disable_huge_pages() {
    #[cfg(target_os = "linux")]
    if let Err(error) = nix::sys::prctl::set_thp_disable(true) {
        tracing::debug!(%error, "cannot disable huge pages");
    }
}
