//! Structures of the BPF programs as keys and values of BPF maps.

use tiercel_ebpf::abi::{
    CallRow, CgroupAccount, ClassCounters, FileIdentity, PathTrigrams, ValueFilter,
};
use tiercel_ebpf::self_protection::{Actor, OwnObject, TamperEvent};

/// A structure that can be copied to and from the kernel.
///
/// # Safety
/// The type is `repr(C)`, has no implicit padding, and consists of integers.
pub(super) unsafe trait Plain: Copy + 'static {}

macro_rules! plain {
    ($($name:ident)*) => {
        $(
            // SAFETY: `tiercel_ebpf` declares these types as `repr(C)`, with integer fields and
            // explicit padding.
            unsafe impl Plain for $name {}
        )*
    };
}

plain!(CallRow CgroupAccount ClassCounters FileIdentity PathTrigrams ValueFilter Actor TamperEvent OwnObject);

/// A key or value of a BPF map.
#[derive(Clone, Copy)]
#[repr(transparent)]
pub(super) struct MapValue<T>(pub(super) T);

// SAFETY: `MapValue` has the layout of its field, and `Plain` guarantees what `Pod` requires.
unsafe impl<T: Plain> aya::Pod for MapValue<T> {}
