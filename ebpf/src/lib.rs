//! The kernel side of the sensor: Tiercel's BPF programs and the data layouts they share with the
//! agent.
//!
//! The programs are written in C (`src/bpf`). The build script compiles them, and this crate embeds
//! the resulting ELF files. `tiercel-agent-capture` loads them into the kernel.
//!
//! An [`Object`] is one set of programs. [`SENSOR`] captures events, [`PROCESS_ITER`] lists running
//! processes, [`SELF_PROTECTION`] detects access to the agent, and [`ENFORCEMENT`] also denies that
//! access. [`ISOLATION`] cuts a cgroup off from the network. Each set is compiled twice: a portable
//! variant for all supported kernels, and a faster variant for Linux 6.2 and later.
//!
//! The [`abi`] and [`self_protection`] modules mirror the C structs in Rust: the records that the
//! programs write to ring buffers, and the map values that the agent uses to control the programs.
//! A test checks that the layouts match. Records use x86-64 syscall numbers and open flags even on
//! arm64, so capture files and later pipeline stages are architecture-independent.
//!
//! Start with [`abi::RecordHeader`], the header of every record, and [`abi::CallPlan`], which
//! describes how a syscall is recorded. On the C side, start with `src/bpf/syscall.bpf.c`.
//!
//! # BPF sources
//!
//! - `syscall.bpf.c` runs on syscall exit and checks whether the syscall is being captured.
//! - `value_filter.h`, `path_filter.h` and `port_filter.h` discard events that no rule can match.
//!   `peer_cache.h` recognizes repeated datagrams.
//! - One file per event family, such as `open.bpf.c`, fills in the record. Paths and addresses come
//!   from kernel objects (`file_object.h`), and raw arguments from user memory (`user_memory.h`).
//!   `real_path.h` resolves files that were opened through a hard link or mount.
//! - `ring_buffer.h` assigns the record a sequence number and writes it to one of the ring buffers,
//!   or counts it as dropped. `reserve.h` prevents a flood of opens from masking other opens.
//! - `io_uring.bpf.c` records io_uring requests as their equivalent syscalls, and `dns.bpf.c`
//!   captures DNS packets on the root cgroup.
//! - `lossless.bpf.c` and `preemption.h` prevent lost and corrupt records on kernels that preempt
//!   BPF programs.
//! - `pids.h` translates PIDs when the node is itself a container.
//! - `kernel.h` reads kernel memory, using direct loads instead of helper calls in the faster
//!   variant.

#[macro_use]
pub mod abi;
pub mod self_protection;

/// Provides the alignment that ELF parsers require for an in-memory object.
#[repr(C, align(32))]
struct Aligned<Bytes: ?Sized>(Bytes);

/// A set of programs, as ELF objects with BTF.
#[derive(Debug, Clone, Copy)]
pub struct Object {
    portable: &'static [u8],
    direct: &'static [u8],
}

/// Embeds both variants of an object compiled by the build script.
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
/// The [`SELF_PROTECTION`] programs, plus BPF LSM programs that deny access to the agent.
pub static ENFORCEMENT: Object = object!("enforcement");
/// The programs that drop a cgroup's packets for the `isolate` response.
pub static ISOLATION: Object = object!("isolation");

/// The low 32 bits of a BPF helper call instruction. The high 32 bits hold the helper ID.
const CALL_HELPER: u64 = 0x85;
/// The low 32 bits of a kfunc call instruction (`BPF_PSEUDO_KFUNC_CALL`). The high 32 bits hold the
/// function's BTF ID.
const CALL_KFUNC: u64 = 0x2085;
/// The kfuncs that the programs call, and their placeholder helper IDs from `kernel.h` or
/// `preemption.h`. The real BTF IDs are only known at run time.
const KFUNCS: [(&str, u64); 5] = [
    (RDONLY_CAST, 0x7ca5_7ca5),
    ("bpf_preempt_disable", 0x7ca5_7ca6),
    ("bpf_preempt_enable", 0x7ca5_7ca7),
    ("bpf_local_irq_save", 0x7ca5_7ca8),
    ("bpf_local_irq_restore", 0x7ca5_7ca9),
];

/// The kfunc that [`Object::direct`] needs, added in Linux 6.2.
pub const RDONLY_CAST: &str = "bpf_rdonly_cast";

impl Object {
    /// Returns the variant that runs on all supported kernels. It reads kernel memory through
    /// helper calls.
    pub fn portable(&self) -> &'static [u8] {
        self.portable
    }

    /// Returns the faster variant, which reads kernel memory with direct loads.
    pub fn direct(&self) -> &'static [u8] {
        self.direct
    }
}

/// Links the kfunc calls in an [`Object`] variant so that it's ready to load. `find_btf_id` looks
/// up a function in the running kernel. If an optional function is missing, its calls stay unlinked
/// and the programs never reach them.
pub fn link(variant: &[u8], find_btf_id: impl Fn(&str) -> Option<u32>) -> Vec<u8> {
    let mut object = variant.to_vec();
    for (name, placeholder) in KFUNCS {
        let Some(id) = find_btf_id(name) else {
            continue;
        };
        let placeholder_call = (placeholder << 32 | CALL_HELPER).to_le_bytes();
        let real_call = (u64::from(id) << 32 | CALL_KFUNC).to_le_bytes();

        // Code sections are aligned within the file, so it can be scanned in instruction-sized
        // chunks.
        for instruction in object.as_chunks_mut().0 {
            if *instruction == placeholder_call {
                *instruction = real_call;
            }
        }
    }
    object
}
