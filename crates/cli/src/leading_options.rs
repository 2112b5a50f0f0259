//! Lets the options that all client commands share stand in front of the command, too:
//! `brama --endpoints 10.0.0.1:7401 list`.

use std::ffi::OsString;

const WITH_VALUE: [&str; 6] = [
    "--endpoints",
    "--timeout",
    "--ca",
    "--cert",
    "--key",
    "--token-file",
];
const WITHOUT_VALUE: &str = "--json";

/// The arguments of the process, with these options behind the command.
pub(crate) fn moved_behind_command(arguments: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut arguments: Vec<_> = arguments.into_iter().collect();
    let mut end = 1;
    while let Some(length) = arguments.get(end).and_then(option_length) {
        end += length;
    }
    if end >= arguments.len() {
        // There is no command. The error of the original arguments says so.
        return arguments;
    }
    let options: Vec<_> = arguments.drain(1..end).collect();
    let separator = arguments.iter().position(|argument| argument == "--");
    let behind = separator.unwrap_or(arguments.len());
    arguments.splice(behind..behind, options);
    arguments
}

/// How many arguments the shared option at this place has. `None`: it is something else.
fn option_length(argument: &OsString) -> Option<usize> {
    let argument = argument.to_str()?;
    let has_inline_value = |name: &str| {
        argument
            .strip_prefix(name)
            .is_some_and(|rest| rest.starts_with('='))
    };
    if argument == WITHOUT_VALUE || WITH_VALUE.into_iter().any(has_inline_value) {
        Some(1)
    } else {
        WITH_VALUE.contains(&argument).then_some(2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn moved(command: &str) -> String {
        let arguments = command.split(' ').map(OsString::from);
        let moved = moved_behind_command(arguments);
        moved.join(" ".as_ref()).into_string().unwrap()
    }

    #[test]
    fn shared_options_may_stand_in_front_of_the_command() {
        for (typed, expected) in [
            ("brama --endpoints a:1 list", "brama list --endpoints a:1"),
            (
                "brama --json --timeout=1s cluster status",
                "brama cluster status --json --timeout=1s",
            ),
            (
                "brama --endpoints a:1 status --scope b -- -odd",
                "brama status --scope b --endpoints a:1 -- -odd",
            ),
        ] {
            assert_eq!(moved(typed), expected);
        }
        for same in [
            "brama",
            "brama list --endpoints a:1",
            "brama --version",
            "brama --endpoints",
            "brama --endpoints a:1",
            "brama --scope a list",
        ] {
            assert_eq!(moved(same), same);
        }
    }
}
