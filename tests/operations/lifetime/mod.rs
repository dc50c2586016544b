//! What a cluster meets in its first year: restarts, reverted machines, wrong clocks, certificates
//! that expire, and servers that refuse alerts. All tests use real processes, and only the commands
//! of the manual.

#![expect(clippy::unwrap_used, reason = "tests panic on errors")]

mod certificates;
mod clocks;
mod disks;
mod network;
mod refusals;
mod restarts;
mod site;
mod year;
