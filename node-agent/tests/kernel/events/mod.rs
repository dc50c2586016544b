//! Event contents, by syscall family.

mod aliases;
mod descriptors;
mod exec;
mod files;
pub(crate) mod fork;
mod identity;
mod network;
pub(crate) mod parameters;
mod path_change;
mod paths;
mod traced;
