//! Agent version information, using Falco's keys for compatibility with existing tools.

use serde_json::{Value, json};
use tiercel_detection::rule::ENGINE_VERSION;

pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Returns the body of `/versions`.
pub(super) fn to_json(engine_name: &str) -> Value {
    let minor = ENGINE_VERSION.split('.').nth(1).unwrap_or_default();
    json!({
        "tiercel_version": VERSION,
        "falco_version": VERSION,
        "engine_version": minor,
        "engine_version_semver": ENGINE_VERSION,
        "default_driver_version": engine_name,
        "plugin_versions": {},
        "kernel_release": kernel_release(),
    })
}

/// Returns the output of `uname -r`.
pub(super) fn kernel_release() -> String {
    nix::sys::utsname::uname()
        .map(|uname| uname.release().to_string_lossy().into_owned())
        .unwrap_or_default()
}
