//! `brama completions` and `brama man`: files for a shell and for `man`, made from the definitions
//! of the commands.

use std::io::{self, Write as _};
use std::path::PathBuf;

use clap::{Args, Command};
use clap_complete::Shell;

use crate::exit::{CommandError, CommandResult};

#[derive(Args, Debug)]
pub(crate) struct Completions {
    /// The shell that reads the script
    #[arg(value_enum, value_name = "SHELL")]
    shell: Shell,
}

#[derive(Args, Debug)]
pub(crate) struct Man {
    /// Directory for the pages brama.1, brama-serve.1 and so on; created if absent
    #[arg(value_name = "DIR")]
    folder: PathBuf,
}

/// Prints a script that completes commands and options.
pub(crate) fn completions(args: &Completions, mut command: Command) -> CommandResult {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command, "brama", &mut script);
    Ok(io::stdout().write_all(&script)?)
}

/// Writes a manual page for each command.
pub(crate) fn man(args: &Man, command: Command) -> CommandResult {
    let written =
        std::fs::create_dir_all(&args.folder).and_then(|()| clap_mangen::generate_to(command, &args.folder));
    written.map_err(|error| {
        let text = format!("cannot write manual pages to {}: {error}", args.folder.display());
        CommandError::general(text)
    })
}
