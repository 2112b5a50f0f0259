//! Who runs a command that changes circuits. The events of the changes say so.

use clap::Args;
use nix::unistd::{User, gethostname, getuid};

/// The option of all commands that change circuits.
#[derive(Args, Clone, Debug)]
pub(crate) struct CallerArgs {
    /// Who makes the change, for the event; by default, the name of the user
    #[arg(long, value_name = "NAME")]
    actor: Option<String>,
}

impl CallerArgs {
    /// The value of `--actor`, or the name of the user.
    pub(crate) fn actor(self) -> Option<String> {
        self.actor.or_else(user_name)
    }
}

/// The person who runs this command, also if it runs with `sudo`.
fn user_name() -> Option<String> {
    let behind_sudo = std::env::var("SUDO_USER").ok().filter(|name| !name.is_empty());
    behind_sudo.or_else(|| Some(User::from_uid(getuid()).ok()??.name))
}

/// Where the request comes from: `brama@` and the name of this host.
pub(crate) fn origin() -> Option<String> {
    Some(format!("brama@{}", gethostname().ok()?.to_string_lossy()))
}
