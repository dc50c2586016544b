//! Event contents, by syscall family.

mod aliases;
mod descriptors;
mod exec;
mod files;
mod identity;
mod network;
mod path_change;
mod paths;
