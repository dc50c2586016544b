//! What all command-line programs share: logging, completion scripts, manual pages, and safe text
//! for terminals.
//!
//! A program adds [`Generate`] to its subcommands, calls [`logging::start`] once, and prints texts
//! from alerts through [`escape_controls`].

mod escape;
pub mod logging;

use std::io::{self, Write};
use std::path::PathBuf;

use clap::{Command, Subcommand};
use clap_complete::Shell;

pub use escape::escape_controls;

/// Commands that every program has.
#[derive(Debug, Subcommand)]
pub enum Generate {
    /// Print a completion script for a shell
    Completion {
        /// Shell.
        shell: Shell,
    },
    /// Write the manual pages of all commands to a directory
    #[command(hide = true)]
    Man {
        /// Existing directory.
        directory: PathBuf,
    },
}

impl Generate {
    /// Generates the script or the manual pages for the program that `command` describes.
    pub fn run(&self, mut command: Command) -> io::Result<()> {
        match self {
            Self::Completion { shell } => {
                let name = command.get_name().to_owned();
                let mut script = Vec::new();
                clap_complete::generate(*shell, &mut command, name, &mut script);
                io::stdout().write_all(&script)
            }
            Self::Man { directory } => clap_mangen::generate_to(command, directory),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_has_a_manual_page() {
        let directory = tempfile::tempdir().unwrap();
        let command = Generate::augment_subcommands(Command::new("program"));
        Generate::Man {
            directory: directory.path().to_owned(),
        }
        .run(command)
        .unwrap();
        let page = std::fs::read_to_string(directory.path().join("program-completion.1")).unwrap();
        assert!(page.contains("Print a completion script"), "{page}");
    }
}
