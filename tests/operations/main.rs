//! Tests for operator-facing features, such as the web UI, REST API, health reporting, Helm chart,
//! dashboards, config import and documentation.

mod docs;
mod health;
mod helm;
mod import;
mod lifecycle;
mod lifetime;
mod monitoring;
mod openapi;
mod proxy;
mod routes;
mod web;
