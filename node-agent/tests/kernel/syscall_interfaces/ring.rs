//! io_uring, submitted by a system call or polled by a kernel thread.

use std::os::fd::AsRawFd;

use io_uring::types::{Fd, Fixed};
use io_uring::{IoUring, Probe, opcode, squeue};

use super::interface::{Heap, Interface, Step};

/// Size of the submission queue.
const ENTRIES: u32 = 8;
/// Idle time after which the kernel thread sleeps.
const POLL_MS: u32 = 2000;

/// A ring that runs one request at a time.
pub(super) struct Ring {
    ring: IoUring,
    /// The operations that the kernel supports.
    supported: Probe,
    heap: Heap,
}

impl Ring {
    /// Creates a ring whose requests are submitted by a system call; `None` if io_uring is
    /// disabled.
    pub(super) fn plain() -> Option<Self> {
        Self::new(false)
    }

    /// Creates a ring that a kernel thread polls; `None` if io_uring is disabled.
    pub(super) fn polled() -> Option<Self> {
        Self::new(true)
    }

    fn new(polled: bool) -> Option<Self> {
        let mut builder = IoUring::builder();
        if polled {
            builder.setup_sqpoll(POLL_MS);
        }
        let ring = builder.build(ENTRIES).ok()?;
        let mut supported = Probe::new();
        ring.submitter().register_probe(&mut supported).unwrap();
        Some(Self {
            ring,
            supported,
            heap: Heap::default(),
        })
    }

    /// Returns whether the kernel supports the operation of an entry.
    pub(super) fn supports(&self, entry: &squeue::Entry) -> bool {
        u8::try_from(entry.get_opcode())
            .is_ok_and(|operation| self.supported.is_supported(operation))
    }

    /// Queues a request.
    pub(super) fn push(&mut self, entry: &squeue::Entry) {
        // SAFETY: the memory that the entry refers to belongs to this ring.
        unsafe { self.ring.submission().push(entry).unwrap() };
    }

    /// Submits the queue, waits for this number of completions and returns the last result.
    pub(super) fn run(&mut self, results: usize) -> i64 {
        self.ring.submit_and_wait(results).unwrap();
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

    /// Registers a table of direct descriptors.
    pub(super) fn register_slots(&self) {
        self.ring.submitter().register_files_sparse(4).unwrap();
    }

    /// A request for a regular descriptor of the file in a slot.
    pub(super) fn install(slot: u32) -> squeue::Entry {
        opcode::FixedFdInstall::new(Fixed(slot), 0).build()
    }

    /// A request that posts a completion with any user data to this ring.
    pub(super) fn post_completion(&self, result: i32, user_data: u64) -> squeue::Entry {
        opcode::MsgRingData::new(Fd(self.ring.as_raw_fd()), result, user_data, None).build()
    }

    /// A request without effect.
    pub(super) fn nop() -> squeue::Entry {
        opcode::Nop::new().build()
    }
}

impl Interface for Ring {
    fn perform(&mut self, step: &Step) -> Option<i64> {
        let arguments = self.heap.place(&step.arguments);
        let entry = request(step.number, arguments).filter(|entry| self.supports(entry))?;
        self.push(&entry);
        Some(self.run(1))
    }
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "the kernel takes the low half of these registers too"
)]
fn word(argument: usize) -> u32 {
    argument as u32
}

fn int(argument: usize) -> i32 {
    word(argument).cast_signed()
}

fn text(argument: usize) -> *const libc::c_char {
    argument as *const libc::c_char
}

/// Returns the `io_uring` request that corresponds to a system call, or `None` if there is none.
/// `a` to `f` are the arguments of the call, in the order of its manual page. `int`, `word` and
/// `text` cast an argument to `i32`, to `u32` and to a pointer to a C string.
pub(super) fn request(number: i64, [a, b, c, d, e, f]: [usize; 6]) -> Option<squeue::Entry> {
    let fd = Fd(int(a));
    Some(match number {
        libc::SYS_openat => opcode::OpenAt::new(fd, text(b))
            .flags(int(c))
            .mode(word(d))
            .build(),
        libc::SYS_openat2 => opcode::OpenAt2::new(fd, text(b), c as *const _).build(),
        libc::SYS_mkdirat => opcode::MkDirAt::new(fd, text(b)).mode(word(c)).build(),
        libc::SYS_unlinkat => opcode::UnlinkAt::new(fd, text(b)).flags(int(c)).build(),
        libc::SYS_renameat2 => opcode::RenameAt::new(fd, text(b), Fd(int(c)), text(d))
            .flags(word(e))
            .build(),
        libc::SYS_linkat => opcode::LinkAt::new(fd, text(b), Fd(int(c)), text(d))
            .flags(int(e))
            .build(),
        libc::SYS_symlinkat => opcode::SymlinkAt::new(Fd(int(b)), text(a), text(c)).build(),
        libc::SYS_socket => opcode::Socket::new(int(a), int(b), int(c)).build(),
        libc::SYS_bind => opcode::Bind::new(fd, b as *const _, word(c)).build(),
        libc::SYS_listen => opcode::Listen::new(fd, int(b)).build(),
        libc::SYS_connect => opcode::Connect::new(fd, b as *const _, word(c)).build(),
        libc::SYS_accept4 => opcode::Accept::new(fd, b as *mut _, c as *mut _)
            .flags(int(d))
            .build(),
        libc::SYS_sendto => opcode::Send::new(fd, b as *const _, word(c))
            .flags(int(d))
            .dest_addr(e as *const _)
            .dest_addr_len(word(f))
            .build(),
        libc::SYS_recvfrom => opcode::Recv::new(fd, b as *mut _, word(c))
            .flags(int(d))
            .build(),
        libc::SYS_sendmsg => opcode::SendMsg::new(fd, b as *const _)
            .flags(word(c))
            .build(),
        libc::SYS_recvmsg => opcode::RecvMsg::new(fd, b as *mut _).flags(word(c)).build(),
        libc::SYS_ftruncate => opcode::Ftruncate::new(fd, b as u64).build(),
        libc::SYS_shutdown => opcode::Shutdown::new(fd, int(b)).build(),
        libc::SYS_setxattr => opcode::SetXattr::new(text(b), c as *const _, text(a), word(d))
            .flags(int(e))
            .build(),
        libc::SYS_fsetxattr => opcode::FSetXattr::new(fd, text(b), c as *const _, word(d))
            .flags(int(e))
            .build(),
        libc::SYS_splice => opcode::Splice::new(fd, -1, Fd(int(c)), -1, word(e))
            .flags(word(f))
            .build(),
        _ => return None,
    })
}
