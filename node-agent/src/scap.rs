//! Falco and sysdig capture files (`.scap`). Reading them requires the `scap` Cargo feature.

use std::path::Path;

use tiercel_alert::Timestamp;
use tiercel_detection::{Event, RuleSet};

/// A record's timestamp, and its event if any rule could match it.
pub type Record = anyhow::Result<(Timestamp, Option<Event>)>;

/// Returns whether the file has a `.scap` header.
#[cfg(feature = "scap")]
pub fn is_scap(path: &Path) -> anyhow::Result<bool> {
    Ok(tiercel_scap::file::Reader::is_capture(path)?)
}

/// Returns the captured hostname and the records. The caller must stop at the first error.
#[cfg(feature = "scap")]
pub fn read(
    path: &Path,
    rules: &RuleSet,
) -> anyhow::Result<(String, impl Iterator<Item = Record> + use<>)> {
    let (mut reader, metadata) = tiercel_scap::file::Reader::open(path)?;
    let mut state = tiercel_scap::CaptureState::new(&metadata);
    state.set_rules(rules);
    let mut captured = tiercel_scap::file::CapturedEvent::default();
    let records = std::iter::from_fn(move || match reader.read_event(&mut captured) {
        Ok(true) => Some(Ok((Timestamp(captured.time_ns), state.handle(&captured)))),
        Ok(false) => None,
        Err(error) => Some(Err(error.into())),
    });
    Ok((metadata.machine.hostname, records))
}

/// Returns whether the file extension suggests a `.scap` file.
#[cfg(not(feature = "scap"))]
pub fn is_scap(path: &Path) -> anyhow::Result<bool> {
    Ok(path
        .extension()
        .is_some_and(|extension| extension == "scap" || extension == "gz"))
}

/// Always fails, because this build cannot read `.scap` files.
#[cfg(not(feature = "scap"))]
pub fn read(path: &Path, _: &RuleSet) -> anyhow::Result<(String, std::iter::Empty<Record>)> {
    anyhow::bail!(
        "failed to read {}: this agent was built without the `scap` Cargo feature",
        path.display()
    )
}
