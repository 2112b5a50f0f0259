//! The command `discard`, for containers that have no `rm`.

use std::path::PathBuf;

use brama_node::backup::{self, StoppedNode};
use clap::Args;

use super::messages::failed;
use super::summary::Summary;
use crate::exit::{CommandError, CommandResult};
use crate::output::outln;

#[derive(Args, Debug)]
pub(crate) struct Discard {
    /// The data directory. Files that no node has written stay
    #[arg(value_name = "DATA_DIR")]
    path: PathBuf,
    /// Delete it; without this, the command only shows what it has
    #[arg(long)]
    yes: bool,
}

pub(crate) fn discard(args: &Discard) -> CommandResult {
    let path = args.path.display();
    if !backup::is_data_dir(&args.path) {
        return Err(CommandError::usage(format!(
            "{path} is not the data directory of a node"
        )));
    }
    if !args.yes {
        let node = StoppedNode::read(&args.path);
        let node = node.map_err(|error| {
            failed(error).with_hint("--yes deletes the data of a stopped node, also if it is damaged")
        })?;
        Summary::of_node(&args.path, &node).print(false)?;
        return Err(CommandError::usage("nothing was deleted").with_hint(
            "add --yes if `brama cluster status` shows another cluster id, or does not list this node",
        ));
    }
    backup::discard(&args.path).map_err(failed)?;
    outln!("deleted the data in {path}")
}
