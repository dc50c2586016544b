//! Reports of the Kubernetes Policy Working Group, which Policy Reporter and other tools show.

mod config;
mod report;
mod send;
#[cfg(test)]
mod tests;

pub(crate) use config::PolicyReportConfig;
