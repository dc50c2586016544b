//! What operators use: the web UI, the REST API, the chart, dashboards, imports and the manual.

mod docs;
mod health;
mod helm;
mod import;
mod lifecycle;
mod lifetime;
mod monitoring;
mod openapi;
mod proxy;
mod web;
