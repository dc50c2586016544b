//! Checks that no alert is lost or duplicated between the agent and the receiver, no matter what
//! fails.

mod chaos;
mod damaged_spool;
mod exactly_once;
mod failover;
mod fallback;
mod flood;
mod harness;
mod history;
mod hostile_clients;
mod revocation;
mod rule_bundles;
mod storm;
mod tls;
mod upgrade;
mod watchdog;
