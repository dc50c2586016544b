//! Loads the right variant of each BPF object for this kernel.

use aya::programs::{Program, ProgramError};
use aya::{Btf, Ebpf, EbpfError, EbpfLoader};
use aya_obj::btf::BtfKind;
use tiercel_ebpf::Object;

/// How the programs read kernel memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadMode {
    /// With plain load instructions.
    Direct,
    /// With helper calls, which every kernel supports.
    Portable,
}

/// Loads BPF objects. All objects share one loader because aya reparses the kernel's BTF for each
/// new loader.
pub(super) struct Loader<'a> {
    aya: EbpfLoader<'a>,
    /// The kernel's type information.
    pub(super) btf: &'a Btf,
    read_mode: ReadMode,
}

impl ReadMode {
    /// Returns the fastest mode that the kernel supports.
    pub(super) fn best_for(btf: &Btf) -> Self {
        match btf.id_by_type_name_kind(tiercel_ebpf::RDONLY_CAST, BtfKind::Func) {
            Ok(_) => Self::Direct,
            Err(_) => Self::Portable,
        }
    }
}

impl<'a> Loader<'a> {
    pub(super) fn new(mut aya: EbpfLoader<'a>, btf: &'a Btf, read_mode: ReadMode) -> Self {
        aya.btf(btf);
        Self {
            aya,
            btf,
            read_mode,
        }
    }

    /// Relocates an object and creates its maps.
    pub(super) fn load(&mut self, object: Object) -> Result<Ebpf, EbpfError> {
        let variant = match self.read_mode {
            ReadMode::Direct => object.direct(),
            ReadMode::Portable => object.portable(),
        };
        let function_btf_id = |name: &str| self.btf.id_by_type_name_kind(name, BtfKind::Func).ok();
        self.aya.load(&tiercel_ebpf::link(variant, function_btf_id))
    }
}

/// Looks up a program by name and converts it to `P`.
pub(super) fn find_program<'a, P>(
    object: &'a mut Ebpf,
    name: &str,
) -> Result<&'a mut P, ProgramError>
where
    &'a mut P: TryFrom<&'a mut Program, Error = ProgramError>,
{
    object
        .program_mut(name)
        .ok_or(ProgramError::NotLoaded)?
        .try_into()
}
