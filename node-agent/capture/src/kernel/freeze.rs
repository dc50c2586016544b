//! Freezes BPF maps. BPF programs can still write to a frozen map, but user space can't, even as
//! root.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};

use aya::Ebpf;
use aya::maps::{Map, MapData};
use nix::errno::Errno;

/// `BPF_MAP_FREEZE` from `enum bpf_cmd`.
const MAP_FREEZE: libc::c_int = 22;

/// Prefix of the maps that hold constants. aya freezes these maps itself when it loads them.
const RODATA_PREFIX: &str = ".rodata";

/// Freezes all of an object's maps except those named in `writable`. Ring buffers can't be frozen
/// because the reader writes its position to them.
///
/// # Errors
/// Fails if the kernel rejects the operation.
pub(crate) fn freeze_maps(object: &Ebpf, writable: &[&str]) -> io::Result<()> {
    let should_freeze = |name: &str| !name.starts_with(RODATA_PREFIX) && !writable.contains(&name);
    for (name, map) in object.maps().filter(|(name, _)| should_freeze(name)) {
        freeze_map(name, map)?;
    }
    Ok(())
}

/// Freezes one map. This is a no-op for ring buffers.
///
/// # Errors
/// Fails if the kernel rejects the operation.
pub(crate) fn freeze_map(name: &str, map: &Map) -> io::Result<()> {
    let Some(data) = freezable_data(map) else {
        return Ok(());
    };
    freeze(data.fd().as_fd()).map_err(|error| {
        io::Error::new(
            error.kind(),
            format!("failed to freeze the BPF map `{name}`: {error}"),
        )
    })
}

/// Returns the map's data if its type can be frozen.
fn freezable_data(map: &Map) -> Option<&MapData> {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "`Map` has dozens of variants, and our programs use only these"
    )]
    match map {
        Map::Array(data)
        | Map::HashMap(data)
        | Map::LruHashMap(data)
        | Map::PerCpuArray(data)
        | Map::PerCpuHashMap(data)
        | Map::PerCpuLruHashMap(data)
        | Map::ProgramArray(data)
        | Map::SkStorage(data) => Some(data),
        _ => None,
    }
}

fn freeze(map: BorrowedFd<'_>) -> io::Result<()> {
    // `map_fd` is the first member of `union bpf_attr` and the only one that this command reads.
    let attributes = map.as_raw_fd();
    // SAFETY: the kernel reads the given number of bytes, which is the size of `attributes`.
    let result = unsafe {
        libc::syscall(
            libc::SYS_bpf,
            MAP_FREEZE,
            &raw const attributes,
            size_of_val(&attributes),
        )
    };
    Errno::result(result)?;
    Ok(())
}
