//! Manual pages, generated from the same definitions as `--help`.

use std::{fs::File, io, path::Path};

use clap::Command;
use clap_mangen::{
    Man,
    roff::{Roff, roman},
};

/// Writes the manual pages of a program and of all its commands to an existing directory, as `NAME.SECTION`.
pub fn write_manual(program: Command, section: &str, directory: &Path) -> io::Result<()> {
    let mut program = program.disable_help_subcommand(true);
    program.build();
    write_pages(&program, section, directory)
}

fn write_pages(command: &Command, section: &str, directory: &Path) -> io::Result<()> {
    for below in command.get_subcommands().filter(|one| !one.is_hide_set()) {
        write_pages(below, section, directory)?;
    }
    // clap would fill the lines of the examples into one paragraph.
    let page = Man::new(command.clone().after_help(None::<&str>)).section(section);
    let mut file = File::create(directory.join(page.get_filename()))?;
    page.render(&mut file)?;
    ending(command).to_writer(&mut file)
}

/// The examples, and the exit status.
fn ending(command: &Command) -> Roff {
    let mut roff = Roff::new();
    if let Some(help) = command.get_after_help().map(ToString::to_string) {
        if let Some(examples) = help.strip_prefix("Examples:\n") {
            roff.control("SH", ["EXAMPLES"]).control("nf", []);
            for line in examples.lines() {
                roff.text([roman(line.trim())]);
            }
            roff.control("fi", []);
        } else {
            roff.control("SH", ["NOTES"]).text([roman(help)]);
        }
    }
    let status = match command.get_display_name() {
        Some("overlay-doctor") => {
            "0 if no check has failed, even with warnings; 1 if a check has failed"
        }
        Some("overlay-setup") => {
            "0 if this node is set up and, on a manager, a stack can be deployed on all nodes; 1 if not"
        }
        Some("overlay-explain") => {
            "0 if the packet would be delivered; 1 if it would not, or on an error"
        }
        Some("overlay-run") => "That of the command. Otherwise 1 on an error",
        _ => "0 on success; 1 on an error",
    };
    roff.control("SH", ["EXIT STATUS"]).text([roman(format!(
        "{status}; 2 if the command line is invalid."
    ))]);
    roff
}

#[cfg(test)]
mod tests {
    use std::fs;

    use clap::CommandFactory as _;

    use super::*;
    use crate::arguments::Arguments;

    #[test]
    fn every_command_has_a_page_with_its_options() {
        let directory = tempfile::tempdir().unwrap();

        write_manual(Arguments::command(), "1", directory.path()).unwrap();

        let page = |name| fs::read_to_string(directory.path().join(name)).unwrap();
        assert!(page("overlay.1").contains("overlay\\-network(1)"));
        assert!(page("overlay-network-create.1").contains("\\-\\-attachable"));
        let doctor = page("overlay-doctor.1");
        assert!(
            doctor.contains(".nf\noverlay doctor ") && doctor.contains("1 if a check has failed"),
            "{doctor}"
        );
        assert!(!directory.path().join("overlay-manual.1").exists());
    }
}
