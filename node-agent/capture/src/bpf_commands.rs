//! `bpf(2)` commands that aya doesn't expose. They keep the periodic tamper checks cheap.

use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, RawFd};

use aya::Pod;
use aya::maps::{Array, IterableMap, MapData, MapError};
use aya_obj::generated::bpf_cmd;
use nix::errno::Errno;

/// The `info` member of `union bpf_attr`.
#[repr(C)]
struct InfoAttributes {
    object: RawFd,
    info_bytes: u32,
    info: u64,
}

/// The start of the `batch` member of `union bpf_attr`.
#[repr(C)]
struct BatchAttributes {
    previous_key: u64,
    last_key: u64,
    keys: u64,
    values: u64,
    count: u32,
    map: RawFd,
}

/// Reads a BPF object's description. Fields that the kernel doesn't know are left at zero.
///
/// # Safety
/// Every bit pattern must be a valid `Info`.
pub(super) unsafe fn object_info<Info>(object: RawFd) -> io::Result<Info> {
    let mut info = std::mem::MaybeUninit::<Info>::zeroed();
    let mut attributes = InfoAttributes {
        object,
        info_bytes: u32::try_from(size_of::<Info>()).map_err(io::Error::other)?,
        info: info.as_mut_ptr() as u64,
    };
    // SAFETY: the kernel writes at most `info_bytes` bytes, and the pointers in `info` are null.
    unsafe {
        bpf(bpf_cmd::BPF_OBJ_GET_INFO_BY_FD, &mut attributes)?;
        Ok(info.assume_init())
    }
}

/// Reads a whole array with one syscall.
pub(super) fn read_array<V: Pod>(array: &Array<MapData, V>) -> Result<Vec<V>, MapError> {
    let count = array.len();
    let mut last_key = 0_u32;
    let mut keys = vec![0_u32; count as usize];
    let mut values = Vec::<V>::with_capacity(count as usize);
    let mut attributes = BatchAttributes {
        previous_key: 0,
        last_key: (&raw mut last_key) as u64,
        keys: keys.as_mut_ptr() as u64,
        values: values.as_mut_ptr() as u64,
        count,
        map: IterableMap::map(array).fd().as_fd().as_raw_fd(),
    };

    // SAFETY: both vectors have room for `count` entries, and aya checked the entries' size. The
    // kernel sets `attributes.count` to the number of entries that it wrote.
    unsafe {
        bpf(bpf_cmd::BPF_MAP_LOOKUP_BATCH, &mut attributes)?;
        values.set_len(attributes.count as usize);
    }
    Ok(values)
}

/// Runs one command.
///
/// # Safety
/// `attributes` must have the layout that `command` expects, and its pointers must be valid.
unsafe fn bpf<T>(command: bpf_cmd, attributes: &mut T) -> io::Result<()> {
    let attributes = std::ptr::from_mut(attributes);
    // SAFETY: guaranteed by the caller.
    let result =
        unsafe { libc::syscall(libc::SYS_bpf, command as u32, attributes, size_of::<T>()) };
    Errno::result(result)?;
    Ok(())
}
