//! Prints versions, built-in plugins and support information in Falco's format.

use std::io::{self, Write};
use std::path::PathBuf;

use anyhow::bail;
use serde_json::{Value, json};
use tiercel_detection::rule::ENGINE_VERSION;

/// The Falco release that we're compatible with.
pub(super) const FALCO_VERSION: &str = "0.44.1";

/// The version of falcosecurity/libs in that Falco release.
const LIBS_VERSION: &str = "0.25.4";

/// Falco's plugin and driver API versions. We implement neither API, but tools expect these values.
const PLUGIN_API_VERSION: &str = "3.12.0";
const DRIVER_API_VERSION: &str = "8.0.0";
const DRIVER_SCHEMA_VERSION: &str = "4.5.1";
const DRIVER_VERSION: &str = "10.2.0+driver";

/// The only plugin that we report as loaded. Its features are built in.
const CONTAINER_PLUGIN: &str = "container";

/// The plugin version that the built-in fields are compatible with.
const CONTAINER_PLUGIN_VERSION: &str = "0.7.4";

/// Prints the output of `--version`.
pub(super) fn print(out: &mut impl Write, as_json: bool) -> io::Result<()> {
    if as_json {
        return writeln!(out, "{}", to_json());
    }
    writeln!(
        out,
        "Falco version: {FALCO_VERSION} (tiercel-agent {})",
        env!("CARGO_PKG_VERSION")
    )?;
    writeln!(out, "Libs version:  {LIBS_VERSION}")?;
    writeln!(out, "Plugin API:    {PLUGIN_API_VERSION}")?;
    writeln!(out, "Engine:        {ENGINE_VERSION}")?;
    writeln!(out, "Driver:")?;
    writeln!(out, "  API version:    {DRIVER_API_VERSION}")?;
    writeln!(out, "  Schema version: {DRIVER_SCHEMA_VERSION}")?;
    writeln!(out, "  Default driver: {DRIVER_VERSION}")
}

fn to_json() -> Value {
    let minor = ENGINE_VERSION.split('.').nth(1).unwrap_or_default();
    json!({
        "default_driver_version": DRIVER_VERSION,
        "driver_api_version": DRIVER_API_VERSION,
        "driver_schema_version": DRIVER_SCHEMA_VERSION,
        "engine_version": minor,
        "engine_version_semver": ENGINE_VERSION,
        "falco_version": FALCO_VERSION,
        "libs_version": LIBS_VERSION,
        "plugin_api_version": PLUGIN_API_VERSION,
        "plugin_versions": {CONTAINER_PLUGIN: CONTAINER_PLUGIN_VERSION},
        "tiercel_version": env!("CARGO_PKG_VERSION"),
    })
}

/// Prints the built-in plugins.
pub(super) fn list_plugins(out: &mut impl Write) -> io::Result<()> {
    writeln!(out, "1 Plugins Loaded:\n")?;
    describe_container_plugin(out)
}

/// Prints the properties of a built-in plugin.
pub(super) fn plugin_info(out: &mut impl Write, name: &str) -> anyhow::Result<()> {
    if name != CONTAINER_PLUGIN {
        bail!("Unknown plugin '{name}': only '{CONTAINER_PLUGIN}' is built in");
    }
    describe_container_plugin(out)?;
    writeln!(out, "Init config schema type: JSON\n{{}}\n")?;
    writeln!(
        out,
        "No suggested open params available: plugin has been loaded but does not implement event sourcing"
    )?;
    Ok(())
}

fn describe_container_plugin(out: &mut impl Write) -> io::Result<()> {
    writeln!(out, "Name: {CONTAINER_PLUGIN}")?;
    writeln!(
        out,
        "Description: Container and pod metadata, built into tiercel-agent"
    )?;
    writeln!(out, "Contact: your system administrator")?;
    writeln!(out, "Version: {CONTAINER_PLUGIN_VERSION}")?;
    writeln!(
        out,
        "Capabilities:\n  - Field Extraction\n  - Event Parsing\n  - Async Events\n"
    )
}

/// Returns the output of `--support`.
pub(super) fn support(config: &Value, rules: &[(PathBuf, String)]) -> Value {
    let system = nix::sys::utsname::uname();
    let uname_field = |get: fn(&nix::sys::utsname::UtsName) -> &std::ffi::OsStr| {
        system
            .as_ref()
            .map(|names| get(names).to_string_lossy().into_owned())
            .unwrap_or_default()
    };

    let rules: Vec<_> = rules
        .iter()
        .map(|(name, text)| json!({"name": name, "variants": [{"content": text}]}))
        .collect();
    let arguments: Vec<_> = std::env::args_os()
        .map(|argument| argument.to_string_lossy().into_owned())
        .collect();

    json!({
        "version": FALCO_VERSION,
        "system_info": {
            "sysname": uname_field(|names| names.sysname()),
            "nodename": uname_field(|names| names.nodename()),
            "release": uname_field(|names| names.release()),
            "version": uname_field(|names| names.version()),
            "machine": uname_field(|names| names.machine()),
        },
        "engine_info": {"engine_version": ENGINE_VERSION},
        "cmdline": arguments.join(" "),
        "config": config,
        "rules_files": rules,
    })
}
