//! The kernel side of the sensor: Tiercel's BPF programs, and the layout of the data that they
//! share with the agent.
//!
//! The programs are written in C (`src/bpf`). The build script compiles them, and this crate embeds
//! the resulting ELF files. The crate loads nothing into the kernel; the agent's `capture` module
//! does that.
//!
//! An [`Object`] is one set of programs. [`SENSOR`] captures events, [`PROCESS_ITER`] lists the
//! running processes, [`SELF_PROTECTION`] detects access to the agent, and [`ENFORCEMENT`] also
//! denies that access. [`ISOLATION`] cuts a cgroup off from the network. Each set is compiled twice:
//! a portable variant for all supported kernels, and a faster variant for Linux 6.2 and later.
//!
//! The modules [`abi`] and [`self_protection`] repeat the C structures in Rust: the records that
//! the programs write to ring buffers, and the values of the maps by which the agent controls the
//! programs.
//!
//! Start reading at [`abi::RecordHeader`], with which every record begins, and at
//! [`abi::CallPlan`], which describes how one system call is recorded. On the C side, start at
//! `src/bpf/syscall.bpf.c`.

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

/// Embeds both variants of an object that the build script has compiled.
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
/// The programs of [`SELF_PROTECTION`], plus BPF LSM programs that deny access to the agent.
pub static ENFORCEMENT: Object = object!("enforcement");
/// The programs that drop the packets of a cgroup, for the response `isolate`.
pub static ISOLATION: Object = object!("isolation");

/// Lower half of a BPF instruction that calls a helper. The upper half is the helper's number.
const CALL_HELPER: u64 = 0x85;
/// Lower half of a BPF instruction that calls a kernel function (`BPF_PSEUDO_KFUNC_CALL`). The
/// upper half is the BTF ID of the function.
const CALL_KERNEL_FUNCTION: u64 = 0x2085;
/// The kernel functions that the programs call, each with the made-up helper number that stands for
/// it in `kernel.h` or `preemption.h`. The BTF ID of a function is known only at run time.
const KERNEL_FUNCTIONS: [(&str, u64); 5] = [
    (RDONLY_CAST, 0x7ca5_7ca5),
    ("bpf_preempt_disable", 0x7ca5_7ca6),
    ("bpf_preempt_enable", 0x7ca5_7ca7),
    ("bpf_local_irq_save", 0x7ca5_7ca8),
    ("bpf_local_irq_restore", 0x7ca5_7ca9),
];

/// The kernel function that [`Object::direct`] needs (Linux 6.2).
pub const RDONLY_CAST: &str = "bpf_rdonly_cast";

impl Object {
    /// Returns the variant for all supported kernels. It reads kernel memory by helper calls.
    pub fn portable(&self) -> &'static [u8] {
        self.portable
    }

    /// Returns the faster variant, which reads kernel memory by plain loads.
    pub fn direct(&self) -> &'static [u8] {
        self.direct
    }
}

/// Returns a variant of an [`Object`] that is ready for loading, with its calls of kernel functions
/// linked. `btf_id_of` looks up a function in the running kernel. The programs do not reach their
/// calls of an optional function that the kernel lacks.
pub fn link(variant: &[u8], btf_id_of: impl Fn(&str) -> Option<u32>) -> Vec<u8> {
    let mut object = variant.to_vec();
    for (name, placeholder) in KERNEL_FUNCTIONS {
        let Some(id) = btf_id_of(name) else { continue };
        let placeholder_call = (placeholder << 32 | CALL_HELPER).to_le_bytes();
        let real_call = (u64::from(id) << 32 | CALL_KERNEL_FUNCTION).to_le_bytes();

        // Sections with instructions are aligned in the file, so the whole file can be searched in
        // steps of one instruction.
        for instruction in object.as_chunks_mut().0 {
            if *instruction == placeholder_call {
                *instruction = real_call;
            }
        }
    }
    object
}
