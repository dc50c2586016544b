//! Compatibility endpoints for Alertmanager and PagerDuty.

pub(crate) mod pagerduty;
pub(crate) mod silences;
