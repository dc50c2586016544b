//! Compatibility endpoints for falcosidekick-ui, Alertmanager and PagerDuty.

pub(crate) mod events;
pub(crate) mod pagerduty;
pub(crate) mod silences;
