//! The arguments of `brama top`.

use clap::Args;

use crate::args::ConditionArgs;
use crate::connection::Connection;

#[derive(Args, Debug)]
pub(crate) struct Top {
    /// Only circuits with this scope, or "" for circuits without one
    #[arg(long, value_name = "SCOPE")]
    pub(super) scope: Option<String>,
    #[command(flatten)]
    pub(super) condition: ConditionArgs,
    /// Print everything once, and exit; the default if the output is not a terminal
    #[arg(long)]
    pub(super) once: bool,
    #[command(flatten)]
    pub(super) connection: Connection,
}
