//! Lets the ABI structs be used as BPF map keys and values.

use tiercel_ebpf::abi::{
    CallRow, CgroupAccount, ClassCounters, FileIdentity, PathTrigrams, ValueFilter,
};
use tiercel_ebpf::self_protection::{Actor, OwnObject, TamperEvent};

/// A struct that can be copied to and from the kernel.
///
/// # Safety
/// The type must be `repr(C)`, have no implicit padding, and contain only integers.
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

/// A BPF map key or value.
#[derive(Clone, Copy)]
#[repr(transparent)]
pub(super) struct MapValue<T>(pub(super) T);

// SAFETY: `MapValue` has the layout of its field, and `Plain` guarantees what `Pod` requires.
unsafe impl<T: Plain> aya::Pod for MapValue<T> {}
