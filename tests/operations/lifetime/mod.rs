//! Problems that a cluster runs into in its first year: restarts, reverted machines, clock skew,
//! expiring certificates, and receivers that reject alerts. All tests use real processes and only
//! documented commands.

mod certificates;
mod clocks;
mod disks;
mod network;
mod protection;
mod rejections;
mod restarts;
mod site;
mod year;
