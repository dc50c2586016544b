//! Tests alert delivery from agents to receivers under faults, overload and attacks, as well as
//! TLS, certificate revocation, rule bundles and upgrades.

mod audit_log;
mod chaos;
mod corrupt_spool;
mod crashes;
mod exactly_once;
mod failover;
mod fallback;
mod flood;
mod harness;
mod history;
mod hostile_clients;
mod multiple_clusters;
mod newer_agent;
mod revocation;
mod rule_bundles;
mod storm;
mod tls;
mod upgrade;
mod watchdog;
