//! Loads BPF objects in the variant that suits this kernel.

use aya::programs::{Program, ProgramError};
use aya::{Btf, Ebpf, EbpfError, EbpfLoader};
use aya_obj::btf::BtfKind;
use tiercel_ebpf::Object;

/// How the programs read kernel memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reads {
    /// The programs read kernel memory by plain loads.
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
    reads: Reads,
}

impl Reads {
    /// Returns the fastest way that a kernel supports.
    pub(super) fn best_for(btf: &Btf) -> Self {
        match btf.id_by_type_name_kind(tiercel_ebpf::RDONLY_CAST, BtfKind::Func) {
            Ok(_) => Self::Direct,
            Err(_) => Self::Portable,
        }
    }
}

impl<'a> Loader<'a> {
    pub(super) fn new(mut aya: EbpfLoader<'a>, btf: &'a Btf, reads: Reads) -> Self {
        aya.btf(Some(btf));
        Self { aya, btf, reads }
    }

    /// Relocates an object and creates its maps.
    pub(super) fn load(&mut self, object: Object) -> Result<Ebpf, EbpfError> {
        let variant = match self.reads {
            Reads::Direct => object.direct(),
            Reads::Portable => object.portable(),
        };
        let btf_id_of = |name: &str| self.btf.id_by_type_name_kind(name, BtfKind::Func).ok();
        self.aya.load(&tiercel_ebpf::link(variant, btf_id_of))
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
