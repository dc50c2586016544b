//! Looks up systemd units on the host.

use std::path::Path;

use tiercel_agent_host::helper::Lookup;
use tiercel_agent_host::host_files::resolve_on_host;

/// The system unit search path. Only root can write to these directories.
const UNIT_DIRECTORIES: [&str; 7] = [
    "/etc/systemd/system",
    "/run/systemd/system",
    "/run/systemd/transient",
    "/run/systemd/generator",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];

/// Returns whether the host has a unit file for the given unit name.
pub(crate) const HAS_UNIT: Lookup<String, bool> = Lookup {
    name: "unit",
    run: |unit| has_file(&unit) || template_name(&unit).is_some_and(|template| has_file(&template)),
};

fn has_file(name: &str) -> bool {
    UNIT_DIRECTORIES
        .iter()
        .any(|directory| resolve_on_host(&Path::new(directory).join(name)).is_some())
}

/// Returns an instance's template, such as `backup@.timer` for `backup@etc.timer`.
fn template_name(unit: &str) -> Option<String> {
    let (name, instance) = unit.split_once('@')?;
    let (_, kind) = instance.rsplit_once('.')?;
    Some(format!("{name}@.{kind}"))
}
