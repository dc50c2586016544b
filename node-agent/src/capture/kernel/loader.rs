//! Loads BPF objects in the variant that suits this kernel.

use aya::programs::{Program, ProgramError};
use aya::{Btf, Ebpf, EbpfError, EbpfLoader};
use aya_obj::btf::BtfKind;
use tiercel_ebpf::Object;

/// How the programs read kernel memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reads {
    /// The programs read kernel memory by plain loads, if the kernel supports that.
    Direct,
    /// The programs read kernel memory by helper calls, which every kernel supports.
    Portable,
}

/// Loads BPF objects. All objects share one loader, because aya parses the BTF of the kernel again
/// for each new loader.
pub(super) struct Loader<'a> {
    aya: EbpfLoader<'a>,
    /// The types of the kernel.
    pub(super) btf: &'a Btf,
    /// BTF ID of the kernel function for direct reads, if they are used.
    rdonly_cast: Option<u32>,
}

impl<'a> Loader<'a> {
    pub(super) fn new(mut aya: EbpfLoader<'a>, btf: &'a Btf, reads: Reads) -> Self {
        aya.btf(Some(btf));
        let rdonly_cast = btf
            .id_by_type_name_kind("bpf_rdonly_cast", BtfKind::Func)
            .ok();
        Self {
            aya,
            btf,
            rdonly_cast: rdonly_cast.filter(|_| reads == Reads::Direct),
        }
    }

    pub(super) fn has_direct_reads(&self) -> bool {
        self.rdonly_cast.is_some()
    }

    /// Relocates an object and creates its maps.
    pub(super) fn load(&mut self, object: Object) -> Result<Ebpf, EbpfError> {
        match self.rdonly_cast {
            Some(id) => self.aya.load(&object.with_direct_reads(id)),
            None => self.aya.load(object.portable()),
        }
    }
}

/// Returns the program with this name, as the type `P`.
pub(super) fn find<'a, P>(object: &'a mut Ebpf, name: &str) -> Result<&'a mut P, ProgramError>
where
    &'a mut P: TryFrom<&'a mut Program, Error = ProgramError>,
{
    object
        .program_mut(name)
        .ok_or(ProgramError::NotLoaded)?
        .try_into()
}
