//! Facts about Linux that several crates need, each defined once.
//!
//! The built-in rules repeat some of them as lists that users can extend.
//! `detection/tests/linux_facts.rs` fails if the two disagree.
//!
//! The agent calls these functions for every event of some types, so they must not allocate.

mod address;
mod directory;
mod persistence;
mod program;

pub use address::{Network, is_private_address};
pub use directory::{ProgramDirectory, is_command, is_packaged_program, is_temporary_file};
pub use persistence::{Persistence, is_unit_name};
pub use program::{ContainerRuntime, SHELLS, may_be_shell};
