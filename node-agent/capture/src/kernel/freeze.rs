//! Frozen BPF maps: BPF programs can still write them, but no process can, not even as root.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};

use aya::Ebpf;
use aya::maps::{Map, MapData};
use nix::errno::Errno;

/// `BPF_MAP_FREEZE` of `enum bpf_cmd`.
const MAP_FREEZE: libc::c_int = 22;

/// Prefix of the maps that hold constants. aya freezes these maps itself when it loads them.
const CONSTANTS: &str = ".rodata";

/// Freezes all maps of an object except `writable`. Ring buffers cannot be frozen, because their
/// reader writes its position into them.
///
/// # Errors
/// If the kernel rejects the operation.
pub(crate) fn freeze_maps(object: &Ebpf, writable: &[&str]) -> io::Result<()> {
    let is_frozen_here = |name: &str| !name.starts_with(CONSTANTS) && !writable.contains(&name);
    for (name, map) in object.maps().filter(|(name, _)| is_frozen_here(name)) {
        freeze_map(name, map)?;
    }
    Ok(())
}

/// Freezes one map; a ring buffer is left as it is.
///
/// # Errors
/// If the kernel rejects the operation.
pub(crate) fn freeze_map(name: &str, map: &Map) -> io::Result<()> {
    let Some(data) = freezable(map) else {
        return Ok(());
    };
    freeze(data.fd().as_fd()).map_err(|error| {
        io::Error::new(
            error.kind(),
            format!("failed to freeze the BPF map `{name}`: {error}"),
        )
    })
}

/// Returns the data of a map whose type can be frozen.
fn freezable(map: &Map) -> Option<&MapData> {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "it has forty variants, and the programs use these"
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
