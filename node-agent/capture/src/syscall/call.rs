//! The table of capturable syscalls, with their numbers, event types and argument positions.
//!
//! Each entry has a [`CallPlan`], which specifies how the BPF programs record the syscall. Adding a
//! syscall that uses an existing record type only takes a new entry.

use tiercel_detection::event::{EventKind, KindSet, kinds};
use tiercel_ebpf::abi::{
    self, CLASS_BULK, CLASS_CRITICAL, CLASS_NORMAL, CLASS_PROCESS, CallPlan,
    DIRECTORY_CWD as CURRENT,
};

/// This architecture's index into the `[x86-64, arm64]` pairs in [`CALLS`].
pub(super) const ARCHITECTURE: usize = if IS_ARM64 { 1 } else { 0 };
pub(super) const IS_ARM64: bool = cfg!(target_arch = "aarch64");
/// Placeholder for a syscall that isn't in an architecture's 64-bit ABI.
const ABSENT: u16 = u16::MAX;
/// The first row in the `calls` BPF map for 32-bit-only syscalls. These rows can't collide with a
/// native arm64 number; see `registers.h`.
const FIRST_COMPAT_ONLY_ROW: u16 = 512;

/// A system call that can be captured.
#[derive(Debug)]
pub(crate) struct Call {
    /// The number on x86-64. Records and kernel events use this number on every architecture.
    pub(crate) number: u16,
    pub(crate) kind: EventKind,
    /// The number for 64-bit programs on this architecture, or [`ABSENT`].
    pub(super) native: u16,
    /// The numbers for 32-bit programs on this architecture.
    pub(super) compat: &'static [u16],
    /// The i386 `socketcall` operation number, or 0 if there is none.
    pub(super) socketcall: u16,
    /// The io_uring opcodes with the same effect (`enum io_uring_op`).
    pub(super) io_uring_opcodes: &'static [u8],
    /// Whether the call changes process state. As long as any syscall is captured, these calls are
    /// captured too, even if no rule needs them.
    pub(super) changes_state: bool,
    pub(super) plan: CallPlan,
}

/// Builds a syscall's [`CallPlan`]. Most methods set a zero-based argument position.
#[derive(Clone, Copy)]
struct PlanBuilder(CallPlan);

/// The position used for an argument that the syscall doesn't have.
const NO_ARG: i8 = abi::ARGUMENT_NONE;

impl PlanBuilder {
    const fn new(handler: u8, class: u8) -> Self {
        Self(CallPlan {
            handler,
            class,
            filter: abi::FILTER_NONE,
            flags: 0,
            first_directory: NO_ARG,
            first_path: NO_ARG,
            second_directory: NO_ARG,
            second_path: NO_ARG,
            fd: NO_ARG,
            text: NO_ARG,
            address: NO_ARG,
            data: NO_ARG,
            message: NO_ARG,
            open_flags: NO_ARG,
            open_mode: NO_ARG,
            open_how: NO_ARG,
            number: 0,
            values: 0,
        })
    }

    const fn first_path(mut self, directory_fd: i8, path: i8) -> Self {
        self.0.first_directory = directory_fd;
        self.0.first_path = path;
        self
    }

    const fn second_path(mut self, directory_fd: i8, path: i8) -> Self {
        self.0.second_directory = directory_fd;
        self.0.second_path = path;
        self
    }

    const fn flags_and_mode(mut self, flags: i8, mode: i8) -> Self {
        self.0.open_flags = flags;
        self.0.open_mode = mode;
        self
    }

    const fn open_how(mut self, argument: i8) -> Self {
        self.0.open_how = argument;
        self
    }

    const fn fd(mut self, argument: i8) -> Self {
        self.0.fd = argument;
        self
    }

    const fn text(mut self, argument: i8) -> Self {
        self.0.text = argument;
        self
    }

    const fn address(mut self, argument: i8) -> Self {
        self.0.address = argument;
        self
    }

    const fn data(mut self, argument: i8) -> Self {
        self.0.data = argument;
        self
    }

    const fn message(mut self, argument: i8) -> Self {
        self.0.message = argument;
        self
    }

    const fn filter(mut self, filter: u8) -> Self {
        self.0.filter = filter;
        self
    }

    const fn flag(mut self, flag: u8) -> Self {
        self.0.flags |= flag;
        self
    }
}

/// Returns the plan for a call that isn't captured.
pub(super) const fn not_captured() -> CallPlan {
    PlanBuilder::new(abi::HANDLER_NONE, CLASS_BULK).0
}

const fn failed_exec() -> PlanBuilder {
    PlanBuilder::new(abi::HANDLER_FAILED_EXEC, CLASS_NORMAL)
}

const fn open() -> PlanBuilder {
    PlanBuilder::new(abi::HANDLER_OPEN, CLASS_BULK)
}

const fn socket() -> PlanBuilder {
    PlanBuilder::new(abi::HANDLER_NETWORK, CLASS_NORMAL).fd(0)
}

const fn transfer() -> PlanBuilder {
    PlanBuilder::new(abi::HANDLER_NETWORK, CLASS_BULK).fd(0)
}

const fn path() -> PlanBuilder {
    PlanBuilder::new(abi::HANDLER_PATH, CLASS_NORMAL)
}

const fn critical_path() -> PlanBuilder {
    PlanBuilder::new(abi::HANDLER_PATH, CLASS_CRITICAL)
}

const fn dup() -> PlanBuilder {
    PlanBuilder::new(abi::HANDLER_DUP, CLASS_BULK)
}

const fn scalar() -> PlanBuilder {
    PlanBuilder::new(abi::HANDLER_SCALAR, CLASS_NORMAL)
}

const fn critical_scalar() -> PlanBuilder {
    PlanBuilder::new(abi::HANDLER_SCALAR, CLASS_CRITICAL)
}

/// Returns the plan for a syscall that changes the process's credentials, namespaces or IDs. Its
/// record includes the new state.
const fn identity_change() -> PlanBuilder {
    PlanBuilder::new(abi::HANDLER_SCALAR, CLASS_PROCESS).flag(abi::PLAN_TASK)
}

/// Builds an entry for [`CALLS`]. `numbers` is for x86-64 and arm64, and `compat` is for i386 and
/// 32-bit Arm.
const fn call(
    numbers: [u16; 2],
    kind: EventKind,
    compat: [&'static [u16]; 2],
    builder: PlanBuilder,
) -> Call {
    // Records use the x86-64 number on every architecture.
    let number = numbers[0];
    let mut plan = builder.0;
    plan.number = number;

    // If a `HANDLER_PATH` call has a path but no file descriptor, its record relies on the path in
    // user memory, where another thread can change it. Comparing the path at entry and exit detects
    // such a change. For opens and for calls with a file descriptor, the kernel provides the
    // resolved file.
    if plan.handler == abi::HANDLER_PATH && plan.first_path != NO_ARG && plan.fd == NO_ARG {
        plan.flags |= abi::PLAN_COMPARE_PATHS;
    }

    Call {
        number,
        kind,
        native: numbers[ARCHITECTURE],
        compat: compat[ARCHITECTURE],
        socketcall: 0,
        io_uring_opcodes: &[],
        changes_state: false,
        plan,
    }
}

impl Call {
    const fn socketcall(mut self, number: u16) -> Self {
        self.socketcall = if IS_ARM64 { 0 } else { number };
        self
    }

    /// Returns this call's index in the `calls` BPF map.
    pub(super) fn row(&self) -> u16 {
        if self.native != ABSENT {
            return self.native;
        }

        // Calls without a native number get consecutive rows in table order.
        let earlier = CALLS
            .iter()
            .filter(|call| call.native == ABSENT && call.number < self.number);
        earlier.fold(FIRST_COMPAT_ONLY_ROW, |row, _| row + 1)
    }

    const fn io_uring(mut self, opcodes: &'static [u8]) -> Self {
        self.io_uring_opcodes = opcodes;
        self
    }

    /// Returns the `HANDLER_*` that writes this call's record.
    pub(super) fn handler(&self) -> u8 {
        self.plan.handler
    }

    /// Returns false if the call's records only update the process table.
    pub(super) fn produces_events(&self) -> bool {
        self.handler() != abi::HANDLER_LIBRARY
    }

    /// Returns whether one of the given `PLAN_*` flags is set.
    pub(super) fn has_flag(&self, flag: u8) -> bool {
        self.plan.flags & flag != 0
    }

    /// Returns the argument position of the `O_*` flags.
    pub(super) fn open_flags_position(&self) -> i8 {
        self.plan.open_flags
    }

    /// Returns the argument position of the socket address.
    pub(super) fn address_position(&self) -> i8 {
        self.plan.address
    }

    /// Returns whether the path arguments are compared between syscall entry and exit.
    pub(crate) fn has_compared_paths(&self) -> bool {
        self.plan.flags & abi::PLAN_COMPARE_PATHS != 0
    }

    /// Returns whether the call connects a socket.
    pub(crate) fn connects(&self) -> bool {
        self.has_flag(abi::PLAN_CONNECTS)
    }

    pub(crate) fn has_io_uring_equivalent(&self) -> bool {
        !self.io_uring_opcodes.is_empty()
    }

    const fn changes_state(mut self) -> Self {
        self.changes_state = true;
        self
    }
}

/// All system calls that can be captured, sorted by x86-64 number. In each entry, the first pair
/// holds the numbers for x86-64 and arm64 (`unistd_64.h`), and the second holds those for i386 and
/// 32-bit Arm (`unistd_32.h`, `unistd-eabi.h`).
pub(super) static CALLS: &[Call] = &[
    call(
        [2, ABSENT],
        kinds::OPEN,
        [&[5], &[5]],
        open().first_path(CURRENT, 0).flags_and_mode(1, 2),
    ),
    call(
        [9, 222],
        kinds::MMAP,
        [&[192], &[192]],
        PlanBuilder::new(abi::HANDLER_LIBRARY, CLASS_PROCESS),
    ),
    call([32, 23], kinds::DUP, [&[41], &[41]], dup()).io_uring(&[54]),
    call([33, ABSENT], kinds::DUP2, [&[63], &[63]], dup()),
    call(
        [41, 198],
        kinds::SOCKET,
        [&[359], &[281]],
        socket().fd(NO_ARG).flag(abi::PLAN_RESULT_SOCKET),
    )
    .socketcall(1)
    .io_uring(&[45]),
    call(
        [42, 203],
        kinds::CONNECT,
        [&[362], &[283]],
        socket().address(1).flag(abi::PLAN_CONNECTS),
    )
    .socketcall(3)
    .io_uring(&[16]),
    call(
        [43, 202],
        kinds::ACCEPT,
        [&[], &[285]],
        socket().flag(abi::PLAN_RESULT_SOCKET),
    )
    .socketcall(5),
    call(
        [44, 206],
        kinds::SENDTO,
        [&[369], &[289, 290]],
        transfer().data(1).address(4),
    )
    .socketcall(11)
    .io_uring(&[26, 47]),
    call(
        [45, 207],
        kinds::RECVFROM,
        [&[371], &[291, 292]],
        transfer().data(1).address(4).flag(abi::PLAN_RECEIVES),
    )
    .socketcall(12)
    .io_uring(&[27]),
    call(
        [46, 211],
        kinds::SENDMSG,
        [&[370], &[296]],
        transfer().message(1),
    )
    .socketcall(16)
    .io_uring(&[9, 48]),
    call(
        [47, 212],
        kinds::RECVMSG,
        [&[372], &[297]],
        transfer().message(1).flag(abi::PLAN_RECEIVES),
    )
    .socketcall(17)
    .io_uring(&[10]),
    call([48, 210], kinds::SHUTDOWN, [&[373], &[293]], socket())
        .socketcall(13)
        .io_uring(&[34]),
    call(
        [49, 200],
        kinds::BIND,
        [&[361], &[282]],
        socket().address(1),
    )
    .socketcall(2)
    .io_uring(&[56]),
    call([50, 201], kinds::LISTEN, [&[363], &[284]], socket())
        .socketcall(4)
        .io_uring(&[57]),
    call(
        [59, 221],
        kinds::EXECVE,
        [&[11], &[11]],
        failed_exec().first_path(CURRENT, 0),
    ),
    call([62, 129], kinds::KILL, [&[37], &[37]], scalar()),
    call(
        [72, 25],
        kinds::FCNTL,
        [&[55, 221], &[55, 221]],
        dup().filter(abi::FILTER_FCNTL_DUP),
    ),
    call(
        [76, 45],
        kinds::TRUNCATE,
        [&[92, 193], &[92, 193]],
        path().first_path(CURRENT, 0),
    ),
    call(
        [77, 46],
        kinds::FTRUNCATE,
        [&[93, 194], &[93, 194]],
        path().fd(0),
    )
    .io_uring(&[55]),
    call(
        [80, 49],
        kinds::CHDIR,
        [&[12], &[12]],
        path().first_path(CURRENT, 0).fd(abi::FILE_CWD),
    )
    .changes_state(),
    call([81, 50], kinds::FCHDIR, [&[133], &[133]], path().fd(0)).changes_state(),
    call(
        [82, ABSENT],
        kinds::RENAME,
        [&[38], &[38]],
        path().first_path(CURRENT, 0).second_path(CURRENT, 1),
    ),
    call(
        [83, ABSENT],
        kinds::MKDIR,
        [&[39], &[39]],
        path().first_path(CURRENT, 0),
    ),
    call(
        [84, ABSENT],
        kinds::RMDIR,
        [&[40], &[40]],
        path().first_path(CURRENT, 0),
    ),
    call(
        [85, ABSENT],
        kinds::CREAT,
        [&[8], &[8]],
        open().first_path(CURRENT, 0).flags_and_mode(NO_ARG, 1),
    ),
    call(
        [86, ABSENT],
        kinds::LINK,
        [&[9], &[9]],
        path().first_path(CURRENT, 0).second_path(CURRENT, 1),
    ),
    call(
        [87, ABSENT],
        kinds::UNLINK,
        [&[10], &[10]],
        path().first_path(CURRENT, 0),
    ),
    // A symlink's target isn't relative to a directory file descriptor.
    call(
        [88, ABSENT],
        kinds::SYMLINK,
        [&[83], &[83]],
        path().first_path(NO_ARG, 0).second_path(CURRENT, 1),
    ),
    call(
        [90, ABSENT],
        kinds::CHMOD,
        [&[15], &[15]],
        path().first_path(CURRENT, 0),
    ),
    call([91, 52], kinds::FCHMOD, [&[94], &[94]], path().fd(0)),
    call(
        [92, ABSENT],
        kinds::CHOWN,
        [&[182, 212], &[182, 212]],
        path().first_path(CURRENT, 0),
    ),
    call(
        [93, 55],
        kinds::FCHOWN,
        [&[95, 207], &[95, 207]],
        path().fd(0),
    ),
    call(
        [94, ABSENT],
        kinds::LCHOWN,
        [&[16, 198], &[16, 198]],
        path().first_path(CURRENT, 0),
    ),
    call([101, 117], kinds::PTRACE, [&[26], &[26]], critical_scalar()),
    call(
        [103, 116],
        kinds::SYSLOG,
        [&[103], &[103]],
        critical_scalar(),
    ),
    call(
        [105, 146],
        kinds::SETUID,
        [&[23, 213], &[23, 213]],
        identity_change(),
    )
    .changes_state(),
    call(
        [106, 144],
        kinds::SETGID,
        [&[46, 214], &[46, 214]],
        identity_change(),
    )
    .changes_state(),
    call(
        [109, 154],
        kinds::SETPGID,
        [&[57], &[57]],
        scalar().flag(abi::PLAN_TASK),
    )
    .changes_state(),
    call(
        [112, 157],
        kinds::SETSID,
        [&[66], &[66]],
        scalar().flag(abi::PLAN_TASK),
    )
    .changes_state(),
    call(
        [113, 145],
        kinds::SETREUID,
        [&[70, 203], &[70, 203]],
        identity_change(),
    )
    .changes_state(),
    call(
        [114, 143],
        kinds::SETREGID,
        [&[71, 204], &[71, 204]],
        identity_change(),
    )
    .changes_state(),
    call(
        [116, 159],
        kinds::SETGROUPS,
        [&[81, 206], &[81, 206]],
        identity_change(),
    ),
    call(
        [117, 147],
        kinds::SETRESUID,
        [&[164, 208], &[164, 208]],
        identity_change(),
    )
    .changes_state(),
    call(
        [119, 149],
        kinds::SETRESGID,
        [&[170, 210], &[170, 210]],
        identity_change(),
    )
    .changes_state(),
    call(
        [122, 151],
        kinds::SETFSUID,
        [&[138, 215], &[138, 215]],
        identity_change(),
    ),
    call(
        [123, 152],
        kinds::SETFSGID,
        [&[139, 216], &[139, 216]],
        identity_change(),
    ),
    call(
        [126, 91],
        kinds::CAPSET,
        [&[185], &[185]],
        identity_change(),
    )
    .changes_state(),
    call(
        [129, 138],
        kinds::RT_SIGQUEUEINFO,
        [&[178], &[178]],
        scalar(),
    ),
    call(
        [132, ABSENT],
        kinds::UTIME,
        [&[30], &[]],
        path().first_path(CURRENT, 0),
    ),
    call(
        [133, ABSENT],
        kinds::MKNOD,
        [&[14], &[14]],
        path().first_path(CURRENT, 0),
    ),
    call([135, 92], kinds::PERSONALITY, [&[136], &[136]], scalar()),
    call(
        [155, 41],
        kinds::PIVOT_ROOT,
        [&[217], &[218]],
        critical_path()
            .first_path(CURRENT, 0)
            .second_path(CURRENT, 1),
    ),
    call(
        [157, 167],
        kinds::PRCTL,
        [&[172], &[172]],
        scalar()
            .text(1)
            .filter(abi::FILTER_PRCTL)
            .flag(abi::PLAN_TASK),
    )
    .changes_state(),
    call(
        [161, 51],
        kinds::CHROOT,
        [&[61], &[61]],
        critical_path().first_path(CURRENT, 0).fd(abi::FILE_ROOT),
    )
    .changes_state(),
    call(
        [163, 89],
        kinds::ACCT,
        [&[51], &[51]],
        critical_path().first_path(CURRENT, 0),
    ),
    call(
        [165, 40],
        kinds::MOUNT,
        [&[21], &[21]],
        critical_path()
            .first_path(NO_ARG, 0)
            .second_path(CURRENT, 1)
            .text(2),
    ),
    call(
        [166, 39],
        kinds::UMOUNT2,
        [&[22, 52], &[52]],
        critical_path().first_path(CURRENT, 0),
    ),
    call(
        [167, 224],
        kinds::SWAPON,
        [&[87], &[87]],
        critical_path().first_path(CURRENT, 0),
    ),
    call([172, ABSENT], kinds::IOPL, [&[110], &[]], critical_scalar()),
    call(
        [173, ABSENT],
        kinds::IOPERM,
        [&[101], &[]],
        critical_scalar(),
    ),
    call(
        [175, 105],
        kinds::INIT_MODULE,
        [&[128], &[128]],
        critical_scalar().text(2),
    ),
    call(
        [176, 106],
        kinds::DELETE_MODULE,
        [&[129], &[129]],
        critical_scalar().text(0),
    ),
    call(
        [179, 60],
        kinds::QUOTACTL,
        [&[131], &[131]],
        critical_path().first_path(CURRENT, 1),
    ),
    call(
        [188, 5],
        kinds::SETXATTR,
        [&[226], &[226]],
        path().first_path(CURRENT, 0).text(1),
    )
    .io_uring(&[42]),
    call(
        [189, 6],
        kinds::LSETXATTR,
        [&[227], &[227]],
        path().first_path(CURRENT, 0).text(1),
    ),
    call(
        [190, 7],
        kinds::FSETXATTR,
        [&[228], &[228]],
        path().fd(0).text(1),
    )
    .io_uring(&[41]),
    call(
        [197, 14],
        kinds::REMOVEXATTR,
        [&[235], &[235]],
        path().first_path(CURRENT, 0).text(1),
    ),
    call(
        [198, 15],
        kinds::LREMOVEXATTR,
        [&[236], &[236]],
        path().first_path(CURRENT, 0).text(1),
    ),
    call(
        [199, 16],
        kinds::FREMOVEXATTR,
        [&[237], &[237]],
        path().fd(0).text(1),
    ),
    call([200, 130], kinds::TKILL, [&[238], &[238]], scalar()),
    call([234, 131], kinds::TGKILL, [&[270], &[268]], scalar()),
    call(
        [235, ABSENT],
        kinds::UTIMES,
        [&[271], &[269]],
        path().first_path(CURRENT, 0),
    ),
    call(
        [246, 104],
        kinds::KEXEC_LOAD,
        [&[283], &[347]],
        critical_scalar(),
    ),
    call(
        [248, 217],
        kinds::ADD_KEY,
        [&[286], &[309]],
        scalar().text(1),
    ),
    call(
        [249, 218],
        kinds::REQUEST_KEY,
        [&[287], &[310]],
        scalar().text(1),
    ),
    call([250, 219], kinds::KEYCTL, [&[288], &[311]], scalar()),
    call(
        [257, 56],
        kinds::OPENAT,
        [&[295], &[322]],
        open().first_path(0, 1).flags_and_mode(2, 3),
    )
    .io_uring(&[18]),
    call(
        [258, 34],
        kinds::MKDIRAT,
        [&[296], &[323]],
        path().first_path(0, 1),
    )
    .io_uring(&[37]),
    call(
        [259, 33],
        kinds::MKNODAT,
        [&[297], &[324]],
        path().first_path(0, 1),
    ),
    call(
        [260, 54],
        kinds::FCHOWNAT,
        [&[298], &[325]],
        path().first_path(0, 1),
    ),
    call(
        [261, ABSENT],
        kinds::FUTIMESAT,
        [&[299], &[326]],
        path().first_path(0, 1),
    ),
    call(
        [263, 35],
        kinds::UNLINKAT,
        [&[301], &[328]],
        path().first_path(0, 1),
    )
    .io_uring(&[36]),
    call(
        [264, 38],
        kinds::RENAMEAT,
        [&[302], &[329]],
        path().first_path(0, 1).second_path(2, 3),
    ),
    call(
        [265, 37],
        kinds::LINKAT,
        [&[303], &[330]],
        path().first_path(0, 1).second_path(2, 3),
    )
    .io_uring(&[39]),
    call(
        [266, 36],
        kinds::SYMLINKAT,
        [&[304], &[331]],
        path().first_path(NO_ARG, 0).second_path(1, 2),
    )
    .io_uring(&[38]),
    call(
        [268, 53],
        kinds::FCHMODAT,
        [&[306], &[333]],
        path().first_path(0, 1),
    ),
    call(
        [272, 97],
        kinds::UNSHARE,
        [&[310], &[337]],
        identity_change(),
    ),
    call(
        [275, 76],
        kinds::SPLICE,
        [&[313], &[340]],
        PlanBuilder::new(abi::HANDLER_SCALAR, CLASS_BULK).fd(2),
    )
    .io_uring(&[30]),
    // With a null path, the call acts on the file descriptor itself, which is recorded as the
    // directory.
    call(
        [280, 88],
        kinds::UTIMENSAT,
        [&[320, 412], &[348, 412]],
        path().first_path(0, 1),
    ),
    call(
        [288, 242],
        kinds::ACCEPT4,
        [&[364], &[366]],
        socket().flag(abi::PLAN_RESULT_SOCKET),
    )
    .socketcall(18)
    .io_uring(&[13]),
    call([292, 24], kinds::DUP3, [&[330], &[358]], dup()),
    call(
        [297, 240],
        kinds::RT_TGSIGQUEUEINFO,
        [&[335], &[363]],
        scalar(),
    ),
    call(
        [298, 241],
        kinds::PERF_EVENT_OPEN,
        [&[336], &[364]],
        critical_scalar(),
    ),
    call(
        [299, 243],
        kinds::RECVMMSG,
        [&[337, 417], &[365, 417]],
        transfer()
            .message(1)
            .flag(abi::PLAN_RECEIVES | abi::PLAN_MMSG),
    )
    .socketcall(19),
    call(
        [300, 262],
        kinds::FANOTIFY_INIT,
        [&[338], &[367]],
        critical_scalar(),
    ),
    call(
        [303, 264],
        kinds::NAME_TO_HANDLE_AT,
        [&[341], &[370]],
        path().first_path(0, 1),
    ),
    call(
        [304, 265],
        kinds::OPEN_BY_HANDLE_AT,
        [&[342], &[371]],
        open().flags_and_mode(2, NO_ARG),
    ),
    call(
        [307, 269],
        kinds::SENDMMSG,
        [&[345], &[374]],
        transfer().message(1).flag(abi::PLAN_MMSG),
    )
    .socketcall(20),
    call(
        [308, 268],
        kinds::SETNS,
        [&[346], &[375]],
        identity_change().fd(0).flag(abi::PLAN_JOINS_HOST),
    )
    .changes_state(),
    call(
        [310, 270],
        kinds::PROCESS_VM_READV,
        [&[347], &[376]],
        critical_scalar(),
    ),
    call(
        [311, 271],
        kinds::PROCESS_VM_WRITEV,
        [&[348], &[377]],
        critical_scalar(),
    ),
    call(
        [313, 273],
        kinds::FINIT_MODULE,
        [&[350], &[379]],
        critical_scalar().fd(0).text(1),
    ),
    call(
        [316, 276],
        kinds::RENAMEAT2,
        [&[353], &[382]],
        path().first_path(0, 1).second_path(2, 3),
    )
    .io_uring(&[35]),
    call(
        [317, 277],
        kinds::SECCOMP,
        [&[354], &[383]],
        critical_scalar(),
    ),
    call(
        [319, 279],
        kinds::MEMFD_CREATE,
        [&[356], &[385]],
        critical_scalar().text(0),
    ),
    call(
        [320, 294],
        kinds::KEXEC_FILE_LOAD,
        [&[], &[401]],
        critical_scalar().fd(0),
    ),
    call([321, 280], kinds::BPF, [&[357], &[386]], critical_scalar()),
    call(
        [322, 281],
        kinds::EXECVEAT,
        [&[358], &[387]],
        failed_exec().first_path(0, 1),
    ),
    call(
        [323, 282],
        kinds::USERFAULTFD,
        [&[374], &[388]],
        critical_scalar(),
    ),
    call(
        [424, 424],
        kinds::PIDFD_SEND_SIGNAL,
        [&[424], &[424]],
        scalar().fd(0),
    ),
    call(
        [425, 425],
        kinds::IO_URING_SETUP,
        [&[425], &[425]],
        critical_scalar(),
    ),
    call(
        [427, 427],
        kinds::IO_URING_REGISTER,
        [&[427], &[427]],
        critical_scalar(),
    ),
    call(
        [428, 428],
        kinds::OPEN_TREE,
        [&[428], &[428]],
        critical_path().first_path(0, 1),
    ),
    call(
        [429, 429],
        kinds::MOVE_MOUNT,
        [&[429], &[429]],
        critical_path().first_path(0, 1).second_path(2, 3),
    ),
    call(
        [430, 430],
        kinds::FSOPEN,
        [&[430], &[430]],
        critical_scalar().text(0),
    ),
    call(
        [431, 431],
        kinds::FSCONFIG,
        [&[431], &[431]],
        critical_scalar().text(2),
    ),
    call(
        [432, 432],
        kinds::FSMOUNT,
        [&[432], &[432]],
        critical_scalar(),
    ),
    call(
        [433, 433],
        kinds::FSPICK,
        [&[433], &[433]],
        critical_path().first_path(0, 1),
    ),
    call([434, 434], kinds::PIDFD_OPEN, [&[434], &[434]], scalar()),
    call(
        [437, 437],
        kinds::OPENAT2,
        [&[437], &[437]],
        open().first_path(0, 1).open_how(2),
    )
    .io_uring(&[28]),
    call(
        [438, 438],
        kinds::PIDFD_GETFD,
        [&[438], &[438]],
        critical_scalar(),
    ),
    call(
        [442, 442],
        kinds::MOUNT_SETATTR,
        [&[442], &[442]],
        critical_path().first_path(0, 1),
    ),
    call(
        [447, 447],
        kinds::MEMFD_SECRET,
        [&[447], &[]],
        critical_scalar(),
    ),
    call(
        [452, 452],
        kinds::FCHMODAT2,
        [&[452], &[452]],
        path().first_path(0, 1),
    ),
    call(
        [463, 463],
        kinds::SETXATTRAT,
        [&[463], &[463]],
        path().first_path(0, 1).text(3),
    ),
];

/// Numbers that only x32 uses, with the corresponding x86-64 number (`unistd_x32.h`).
pub(super) const X32_NUMBERS: &[(u16, u16)] = &[
    (517, 45),
    (518, 46),
    (519, 47),
    (520, 59),
    (521, 101),
    (524, 129),
    (528, 246),
    (536, 297),
    (537, 299),
    (538, 307),
    (539, 310),
    (540, 311),
    (545, 322),
];

/// The i386 syscall number for `socketcall`.
pub(super) const SOCKETCALL: u16 = 102;

/// Looks up a syscall by its x86-64 number.
pub(crate) fn find_call(number: u32) -> Option<&'static Call> {
    let index = CALLS
        .binary_search_by_key(&number, |call| u32::from(call.number))
        .ok()?;
    CALLS.get(index)
}

/// Returns a syscall's event type.
pub fn syscall_kind(number: u32) -> Option<EventKind> {
    find_call(number).map(|call| call.kind)
}

/// Returns all event types that the BPF programs can capture, whether from system calls or from
/// other hooks.
pub fn capturable_kinds() -> KindSet {
    let other_hook_kinds = [
        kinds::EXECVE,
        kinds::CLONE,
        kinds::CLONE3,
        kinds::FORK,
        kinds::VFORK,
        kinds::PROCEXIT,
        kinds::ASYNCEVENT,
        kinds::DNS,
        kinds::DNS_QUERY,
        kinds::UPLOAD,
    ];
    CALLS
        .iter()
        .filter(|call| call.produces_events())
        .map(|call| call.kind)
        .chain(other_hook_kinds)
        .collect()
}
