//! Finds the units of systemd on the host.

use std::path::Path;

use tiercel_agent_host::helper::Lookup;
use tiercel_agent_host::host_files::resolve_on_host;

/// The directories from which the system's service manager loads units. Only root can write there.
const UNIT_DIRECTORIES: [&str; 7] = [
    "/etc/systemd/system",
    "/run/systemd/system",
    "/run/systemd/transient",
    "/run/systemd/generator",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];

/// Given the name of a unit, returns whether the host has a file for that unit.
pub(crate) const HAS_UNIT: Lookup<String, bool> = Lookup {
    name: "unit",
    run: |unit| has_file(&unit) || template_of(&unit).is_some_and(|template| has_file(&template)),
};

fn has_file(name: &str) -> bool {
    UNIT_DIRECTORIES
        .iter()
        .any(|directory| resolve_on_host(&Path::new(directory).join(name)).is_some())
}

/// Returns the template of an instance: `backup@.timer` for `backup@etc.timer`.
fn template_of(unit: &str) -> Option<String> {
    let (name, instance) = unit.split_once('@')?;
    let (_, kind) = instance.rsplit_once('.')?;
    Some(format!("{name}@.{kind}"))
}
