//! Log store and state machine tests, including recovery from power loss.

mod data_directory;
mod disk;
mod golden;
mod power_cut;
mod stores;
