//! No alert is lost or repeated between agent and receiver, whatever fails.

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
