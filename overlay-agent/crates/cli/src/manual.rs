//! Manual pages, generated from the same definitions as `--help`.

use std::{io, path::Path};

use clap::Command;
use clap_mangen::Man;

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
    let page = Man::new(command.clone()).section(section);
    page.generate_to(directory).map(drop)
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
        assert!(!directory.path().join("overlay-manual.1").exists());
    }
}
