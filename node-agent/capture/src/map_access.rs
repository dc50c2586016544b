//! Takes BPF maps out of a loaded object, with errors that name the map.

use aya::Ebpf;
use aya::maps::{Map, MapError};

/// A BPF map is missing or cannot be accessed.
#[derive(Debug, thiserror::Error)]
#[error("failed to access the BPF map `{name}`")]
pub struct BpfMapError {
    pub name: &'static str,
    /// The cause; `None` if the object file has no such map.
    #[source]
    pub source: Option<MapError>,
}

/// Takes a map out of the object; `typed` converts it to its type.
pub(super) fn take<T>(
    programs: &mut Ebpf,
    name: &'static str,
    typed: impl FnOnce(Map) -> Result<T, MapError>,
) -> Result<T, BpfMapError> {
    let map = programs
        .take_map(name)
        .ok_or(BpfMapError { name, source: None })?;
    typed(map).map_err(failed(name))
}

/// Returns a function for `map_err` that adds the name of the map to an error.
pub(super) fn failed(name: &'static str) -> impl FnOnce(MapError) -> BpfMapError {
    move |error| BpfMapError {
        name,
        source: Some(error),
    }
}
