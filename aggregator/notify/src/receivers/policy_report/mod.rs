//! Writes Kubernetes Policy Working Group reports for tools such as Policy Reporter.

mod config;
mod report;
mod send;
#[cfg(test)]
mod tests;

pub(crate) use config::PolicyReportConfig;
