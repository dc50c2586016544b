//! Shared CLI support: logging, shell completions, man pages and terminal escaping.
//!
//! Each binary adds [`Generate`] to its subcommands, calls [`logging::start`] once, and passes
//! alert content through [`escape_controls`] before printing it.
//!
//! This crate must not depend on other workspace crates.

mod escape;
pub mod logging;

use std::io::{self, Write};
use std::path::PathBuf;

use clap::{Command, Subcommand};
use clap_complete::Shell;

pub use escape::escape_controls;

/// Subcommands shared by all binaries.
#[derive(Debug, Subcommand)]
pub enum Generate {
    /// Print a completion script for a shell
    Completion {
        /// Shell to generate the script for
        shell: Shell,
    },
    /// Write man pages for all commands to a directory
    #[command(hide = true)]
    Man {
        /// Output directory, which must already exist
        directory: PathBuf,
    },
}

impl Generate {
    /// Generates the completion script or man pages for `command`.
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
    fn generates_man_pages_for_subcommands() {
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
