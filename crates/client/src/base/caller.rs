//! Who sends the requests of a client. Events show it.

use std::path::Path;
use std::sync::{Arc, LazyLock};

use brama_core::command::Caller;
use brama_proto::v1;

use crate::base::random;

/// The name of this program and of its host, as far as they are known.
pub(crate) fn this_program() -> Caller {
    static CALLER: LazyLock<Caller> = LazyLock::new(|| Caller {
        actor: program(),
        origin: host(),
        verified: false,
    });
    CALLER.clone()
}

/// The fields `actor` and `origin` of a request.
pub(crate) fn fields(caller: &Caller) -> (Option<String>, Option<String>) {
    let text = |text: &Option<Arc<str>>| text.as_deref().map(str::to_owned);
    (text(&caller.actor), text(&caller.origin))
}

/// How a new client names itself to `brama.v1.Fleet`.
pub(crate) fn client_info(caller: &Caller) -> v1::ClientInfo {
    let (service, host) = fields(caller);
    v1::ClientInfo {
        instance: format!("{:016x}", random::random::<u64>()),
        service: service.unwrap_or_default(),
        host: host.unwrap_or_default(),
        version: concat!("rust/", env!("CARGO_PKG_VERSION")).to_owned(),
        dropped_outcomes: 0,
        pid: std::process::id(),
    }
}

fn program() -> Option<Arc<str>> {
    let path = std::env::current_exe().ok()?;
    let name = path.file_stem().map(Path::new)?;
    Some(name.to_string_lossy().into())
}

#[cfg(target_os = "linux")]
fn host() -> Option<Arc<str>> {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
    let name = name.trim_end();
    (!name.is_empty()).then(|| name.into())
}

#[cfg(all(unix, not(target_os = "linux")))]
fn host() -> Option<Arc<str>> {
    let system = rustix::system::uname();
    let name = system.nodename().to_string_lossy();
    (!name.is_empty()).then(|| name.into())
}

#[cfg(not(unix))]
fn host() -> Option<Arc<str>> {
    let name = std::env::var("COMPUTERNAME").ok()?;
    Some(name.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_program_and_its_host_are_known() {
        let caller = this_program();
        assert!(caller.actor.unwrap().starts_with("brama_client"));
        assert!(!caller.origin.unwrap().is_empty());
    }
}
