//! io_uring requests, either submitted by a syscall or polled by a kernel thread.

use std::os::fd::AsRawFd;

use io_uring::types::{Fd, Fixed};
use io_uring::{IoUring, Probe, opcode, squeue};

use super::interface::{Heap, Interface, Step};

const SUBMISSION_QUEUE_SIZE: u32 = 8;
/// Idle time after which the kernel thread sleeps.
const SQPOLL_IDLE_MS: u32 = 2000;

/// An io_uring instance and the memory that its requests point to.
pub(crate) struct Ring {
    ring: IoUring,
    /// The operations that the kernel supports.
    supported: Probe,
    heap: Heap,
}

impl Ring {
    /// Creates a ring whose requests are submitted by a system call; `None` if io_uring is
    /// disabled.
    pub(crate) fn plain() -> Option<Self> {
        Self::new(false)
    }

    /// Creates a ring that a kernel thread polls; `None` if io_uring is disabled.
    pub(super) fn polled() -> Option<Self> {
        Self::new(true)
    }

    fn new(polled: bool) -> Option<Self> {
        let mut builder = IoUring::builder();
        if polled {
            builder.setup_sqpoll(SQPOLL_IDLE_MS);
        }
        let ring = builder.build(SUBMISSION_QUEUE_SIZE).ok()?;
        let mut supported = Probe::new();
        ring.submitter().register_probe(&mut supported).unwrap();
        Some(Self {
            ring,
            supported,
            heap: Heap::default(),
        })
    }

    /// Returns whether the kernel supports the entry's opcode.
    pub(super) fn supports(&self, entry: &squeue::Entry) -> bool {
        u8::try_from(entry.get_opcode())
            .is_ok_and(|operation| self.supported.is_supported(operation))
    }

    /// Queues a request.
    pub(super) fn push(&mut self, entry: &squeue::Entry) {
        // SAFETY: the memory that the entry refers to belongs to this ring.
        unsafe { self.ring.submission().push(entry).unwrap() };
    }

    /// Submits the queue, waits for `completions` completions and returns the last result.
    pub(super) fn run(&mut self, completions: usize) -> i64 {
        self.ring.submit_and_wait(completions).unwrap();
        self.ring
            .completion()
            .map(|completion| i64::from(completion.result()))
            .last()
            .unwrap_or(0)
    }

    /// Submits the queue without reading completions.
    pub(super) fn submit(&mut self) {
        self.ring.submit().unwrap();
    }

    pub(super) fn heap(&mut self) -> &mut Heap {
        &mut self.heap
    }

    /// Registers a table of empty fixed file slots.
    pub(super) fn register_slots(&self) {
        self.ring.submitter().register_files_sparse(4).unwrap();
    }

    /// Builds a request that installs a regular file descriptor for the fixed file in `slot`.
    pub(super) fn install(slot: u32) -> squeue::Entry {
        opcode::FixedFdInstall::new(Fixed(slot), 0).build()
    }

    /// Builds a request that posts a completion with arbitrary user data to this ring.
    pub(super) fn post_completion(&self, result: i32, user_data: u64) -> squeue::Entry {
        opcode::MsgRingData::new(Fd(self.ring.as_raw_fd()), result, user_data, None).build()
    }

    pub(super) fn nop() -> squeue::Entry {
        opcode::Nop::new().build()
    }
}

impl Interface for Ring {
    fn perform(&mut self, step: &Step) -> Option<i64> {
        let arguments = self.heap.store_arguments(&step.arguments);
        let entry = request(step.native_number, arguments).filter(|entry| self.supports(entry))?;
        self.push(&entry);
        Some(self.run(1))
    }
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "the kernel also uses only the low half of these registers"
)]
fn as_u32(argument: usize) -> u32 {
    argument as u32
}

fn as_i32(argument: usize) -> i32 {
    as_u32(argument).cast_signed()
}

fn as_c_str(argument: usize) -> *const libc::c_char {
    argument as *const libc::c_char
}

/// Returns the `io_uring` equivalent of a syscall, if there is one. `a` to `f` are the syscall's
/// arguments, in man page order.
pub(super) fn request(number: i64, [a, b, c, d, e, f]: [usize; 6]) -> Option<squeue::Entry> {
    let fd = Fd(as_i32(a));
    Some(match number {
        libc::SYS_openat => opcode::OpenAt::new(fd, as_c_str(b))
            .flags(as_i32(c))
            .mode(as_u32(d))
            .build(),
        libc::SYS_openat2 => opcode::OpenAt2::new(fd, as_c_str(b), c as *const _).build(),
        libc::SYS_mkdirat => opcode::MkDirAt::new(fd, as_c_str(b))
            .mode(as_u32(c))
            .build(),
        libc::SYS_unlinkat => opcode::UnlinkAt::new(fd, as_c_str(b))
            .flags(as_i32(c))
            .build(),
        libc::SYS_renameat2 => opcode::RenameAt::new(fd, as_c_str(b), Fd(as_i32(c)), as_c_str(d))
            .flags(as_u32(e))
            .build(),
        libc::SYS_linkat => opcode::LinkAt::new(fd, as_c_str(b), Fd(as_i32(c)), as_c_str(d))
            .flags(as_i32(e))
            .build(),
        libc::SYS_symlinkat => {
            opcode::SymlinkAt::new(Fd(as_i32(b)), as_c_str(a), as_c_str(c)).build()
        }
        libc::SYS_socket => opcode::Socket::new(as_i32(a), as_i32(b), as_i32(c)).build(),
        libc::SYS_bind => opcode::Bind::new(fd, b as *const _, as_u32(c)).build(),
        libc::SYS_listen => opcode::Listen::new(fd, as_i32(b)).build(),
        libc::SYS_connect => opcode::Connect::new(fd, b as *const _, as_u32(c)).build(),
        libc::SYS_accept4 => opcode::Accept::new(fd, b as *mut _, c as *mut _)
            .flags(as_i32(d))
            .build(),
        libc::SYS_sendto => opcode::Send::new(fd, b as *const _, as_u32(c))
            .flags(as_i32(d))
            .dest_addr(e as *const _)
            .dest_addr_len(as_u32(f))
            .build(),
        libc::SYS_recvfrom => opcode::Recv::new(fd, b as *mut _, as_u32(c))
            .flags(as_i32(d))
            .build(),
        libc::SYS_sendmsg => opcode::SendMsg::new(fd, b as *const _)
            .flags(as_u32(c))
            .build(),
        libc::SYS_recvmsg => opcode::RecvMsg::new(fd, b as *mut _)
            .flags(as_u32(c))
            .build(),
        libc::SYS_ftruncate => opcode::Ftruncate::new(fd, b as u64).build(),
        libc::SYS_shutdown => opcode::Shutdown::new(fd, as_i32(b)).build(),
        libc::SYS_setxattr => {
            opcode::SetXattr::new(as_c_str(b), c as *const _, as_c_str(a), as_u32(d))
                .flags(as_i32(e))
                .build()
        }
        libc::SYS_fsetxattr => opcode::FSetXattr::new(fd, as_c_str(b), c as *const _, as_u32(d))
            .flags(as_i32(e))
            .build(),
        libc::SYS_splice => opcode::Splice::new(fd, -1, Fd(as_i32(c)), -1, as_u32(e))
            .flags(as_u32(f))
            .build(),
        _ => return None,
    })
}
