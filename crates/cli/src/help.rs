//! Groups the commands in `brama --help`. Clap itself has only one list of them.

use clap::Command;

use crate::wrapping::wrapped;

const WIDTH: usize = 80;
/// The column of the descriptions.
const INDENT: usize = 15;

const GROUPS: [(&str, &str); 8] = [
    ("Run nodes", "dev init serve config cert"),
    (
        "See how circuits are doing",
        "top list status available clients events",
    ),
    ("Look into the past", "incidents history audit"),
    ("Change circuits", "open close reset mode register unregister"),
    (
        "Set policies",
        "policy configure profile export diff apply try-policy",
    ),
    (
        "Administer a cluster",
        "cluster token webhook backup inspect try-backup restore recover discard",
    ),
    (
        "Use a circuit from a script or another program",
        "acquire success failure report watch proxy",
    ),
    ("Set up a shell", "completions man"),
];

/// The command, with a help that lists its subcommands in groups.
pub(crate) fn with_groups(command: Command) -> Command {
    let style = *command.get_styles().get_header();
    let mut text = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in GROUPS {
        text += &format!("\n{style}{title}:{style:#}\n");
        for subcommand in names.split(' ').filter_map(|name| command.find_subcommand(name)) {
            let about = subcommand
                .get_about()
                .map(ToString::to_string)
                .unwrap_or_default();
            let mut start = format!("  {}", subcommand.get_name());
            for line in wrapped(&about, WIDTH - INDENT) {
                text += &format!("{:INDENT$}{line}\n", std::mem::take(&mut start));
            }
        }
    }
    text += &format!("\n{style}Options:{style:#}\n{{options}}\n\n`brama help COMMAND` describes a command.");
    command.help_template(text)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn each_command_is_in_one_group() {
        let command = crate::Brama::command();
        let mut all: Vec<_> = command.get_subcommands().map(Command::get_name).collect();
        let mut grouped: Vec<_> = GROUPS.iter().flat_map(|(_, names)| names.split(' ')).collect();
        all.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, all);
    }
}
