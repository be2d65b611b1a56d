//! Sorts the commands in `overlay --help` into groups, which clap cannot do.

use std::fmt::Write as _;

use clap::Command;

const GROUPS: [(&str, &[&str]); 5] = [
    (
        "Common Commands",
        &["setup", "migrate", "doctor", "status", "top", "explain"],
    ),
    (
        "Management Commands",
        &["network", "service", "node", "endpoint"],
    ),
    (
        "Troubleshooting Commands",
        &["flows", "monitor", "stats", "graph", "repair"],
    ),
    (
        "Commands for hosts without Docker Swarm",
        &["swarm", "run", "attach", "detach"],
    ),
    ("Other Commands", &["completions"]),
];

pub(super) fn grouped(program: Command) -> Command {
    let header = *program.get_styles().get_header();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in GROUPS {
        // Writing to a string cannot fail.
        let _written = writeln!(template, "\n{header}{title}:{header:#}");
        for command in names.iter().filter_map(|it| program.find_subcommand(it)) {
            let about = command.get_about().unwrap_or_default();
            let _written = writeln!(template, "  {:<13}{about}", command.get_name());
        }
    }
    program.help_template(format!(
        "{template}\n{header}Global Options:{header:#}\n{{options}}\n\nRun 'overlay COMMAND --help' for more information on a command."
    ))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::arguments::Arguments;

    #[test]
    fn the_help_lists_every_command_once_and_the_options() {
        let program = Arguments::command();
        let help = grouped(program.clone()).render_help().to_string();

        for command in program.get_subcommands().filter(|it| !it.is_hide_set()) {
            let line = format!("\n  {} ", command.get_name());
            assert_eq!(help.matches(&line).count(), 1, "{line} in {help}");
        }
        assert!(help.contains("--run-dir") && help.contains("--version"));
    }
}
