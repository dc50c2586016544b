//! The BPF programs of Tiercel as relocatable objects, and the layout of the data that they share with user space.
//!
//! The programs are written in C (`src/bpf`) and compiled by the build script. The agent's `capture` module loads them.

#[macro_use]
pub mod abi;
pub mod self_protection;

/// Alignment that ELF readers require for an object in memory.
#[repr(C, align(32))]
struct Aligned<Bytes: ?Sized>(Bytes);

/// A set of programs, as ELF objects with BTF.
#[derive(Debug, Clone, Copy)]
pub struct Object {
    portable: &'static [u8],
    direct: &'static [u8],
}

macro_rules! object {
    ($name:literal) => {{
        const PORTABLE: &Aligned<[u8]> = &Aligned(*include_bytes!(concat!(
            env!("OUT_DIR"),
            "/",
            $name,
            ".bpf.o"
        )));
        Object {
            portable: &PORTABLE.0,
            direct: include_bytes!(concat!(env!("OUT_DIR"), "/", $name, ".direct.bpf.o")),
        }
    }};
}

/// The programs that capture events.
pub static SENSOR: Object = object!("sensor");
/// The iterator over all running processes.
pub static PROCESS_ITER: Object = object!("process_iter");
/// The programs that detect access to the agent.
pub static SELF_PROTECTION: Object = object!("self_protection");
/// The same programs, and those for BPF LSM that deny the access.
pub static ENFORCEMENT: Object = object!("enforcement");

/// Operation code of a call of a helper, and of a kernel function (`BPF_PSEUDO_KFUNC_CALL`). The upper half of the
/// instruction names the function.
const CALL_HELPER: u64 = 0x85;
const CALL_KERNEL_FUNCTION: u64 = 0x2085;
/// The number by which `kernel.h` calls `bpf_rdonly_cast`.
const PLACEHOLDER: u64 = 0x7ca5_7ca5;

impl Object {
    /// Returns the variant for all supported kernels. It reads kernel memory by helper calls.
    pub fn portable(&self) -> &'static [u8] {
        self.portable
    }

    /// Returns the faster variant that reads kernel memory by plain loads, given the BTF ID of the kernel function
    /// `bpf_rdonly_cast` (Linux 6.2).
    pub fn with_direct_reads(&self, rdonly_cast: u32) -> Vec<u8> {
        let mut object = self.direct.to_vec();
        // Sections with instructions are aligned in the file.
        for instruction in object.as_chunks_mut().0 {
            if u64::from_le_bytes(*instruction) == PLACEHOLDER << 32 | CALL_HELPER {
                *instruction = (u64::from(rdonly_cast) << 32 | CALL_KERNEL_FUNCTION).to_le_bytes();
            }
        }
        object
    }
}
