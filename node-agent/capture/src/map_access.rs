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

/// Takes a map out of the object and converts it to a typed map.
pub(super) fn take<T>(
    object: &mut Ebpf,
    name: &'static str,
    convert: impl FnOnce(Map) -> Result<T, MapError>,
) -> Result<T, BpfMapError> {
    let map = object
        .take_map(name)
        .ok_or(BpfMapError { name, source: None })?;
    convert(map).map_err(map_error(name))
}

/// Returns a `map_err` adapter that adds the map name to an error.
pub(super) fn map_error(name: &'static str) -> impl FnOnce(MapError) -> BpfMapError {
    move |error| BpfMapError {
        name,
        source: Some(error),
    }
}
