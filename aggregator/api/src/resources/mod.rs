//! Shared handler code for reading, rendering and modifying API resources.

pub(crate) mod activity;
pub(crate) mod alerts;
pub(crate) mod audit;
pub(crate) mod components;
pub(crate) mod fair_share;
pub(crate) mod fleet_rules;
pub(crate) mod hits;
pub(crate) mod incidents;
pub(crate) mod origin_silences;
pub(crate) mod position;
pub(crate) mod process_tree;
pub(crate) mod route_counts;
pub(crate) mod rule_sets;
pub(crate) mod search;
pub(crate) mod sensitive_requests;
pub(crate) mod to_rest;
