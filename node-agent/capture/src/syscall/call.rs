//! System calls that can be captured: their numbers, event types, and the positions of their
//! arguments.
//!
//! The BPF programs are driven by this table. A new system call with an existing record type needs
//! only a new row.

use tiercel_detection::event::{EventKind, KindSet, kinds};
use tiercel_ebpf::abi::{
    self, CLASS_BULK, CLASS_CRITICAL, CLASS_NORMAL, CLASS_PROCESS, CallPlan,
    DIRECTORY_CURRENT as CURRENT,
};

/// Index of this architecture in the pairs of numbers in the table of system calls.
pub(super) const ARCHITECTURE: usize = if IS_ARM64 { 1 } else { 0 };
pub(super) const IS_ARM64: bool = cfg!(target_arch = "aarch64");
/// Stands in for the number of a call that 64-bit programs do not have on an architecture.
const ABSENT: u16 = u16::MAX;
/// The first row in the BPF map `calls` for system calls that only 32-bit programs have. These rows
/// cannot collide with a native number on arm64: see `registers.h`.
const FIRST_ROW_OF_ABSENT: u16 = 512;

/// A system call that can be captured.
#[derive(Debug)]
pub(crate) struct Call {
    /// The number on x86-64. Records and kernel events use this number on every architecture.
    pub(crate) number: u16,
    /// The event type of the call.
    pub(crate) kind: EventKind,
    /// The number for 64-bit programs on this architecture, or [`ABSENT`].
    pub(super) native: u16,
    /// The numbers for 32-bit programs on this architecture.
    pub(super) compat: &'static [u16],
    /// The number of the call within i386's `socketcall`; 0 if there is none.
    pub(super) socketcall: u16,
    /// io_uring operations with the same effect (`enum io_uring_op`).
    pub(super) operations: &'static [u8],
    /// The call changes the state of its process, so it is captured even if no rule needs it.
    pub(super) state: bool,
    pub(super) plan: CallPlan,
}

/// Builds the [`CallPlan`] of a system call. Most methods set the position of an argument, counted
/// from 0.
#[derive(Clone, Copy)]
struct Shape(CallPlan);

/// Used in place of an argument position when the system call has no such argument.
const NO: i8 = abi::ARGUMENT_NONE;

impl Shape {
    const fn new(handler: u8, class: u8) -> Self {
        Self(CallPlan {
            handler,
            class,
            filter: abi::FILTER_NONE,
            flags: 0,
            first_directory: NO,
            first_path: NO,
            second_directory: NO,
            second_path: NO,
            fd: NO,
            text: NO,
            address: NO,
            data: NO,
            message: NO,
            open_flags: NO,
            open_mode: NO,
            open_how: NO,
            number: 0,
            values: 0,
        })
    }

    /// Sets the positions of the first path and of the directory descriptor that it is relative to.
    const fn first(mut self, directory: i8, path: i8) -> Self {
        self.0.first_directory = directory;
        self.0.first_path = path;
        self
    }

    /// Sets the positions of the second path and of its directory descriptor.
    const fn second(mut self, directory: i8, path: i8) -> Self {
        self.0.second_directory = directory;
        self.0.second_path = path;
        self
    }

    const fn open(mut self, flags: i8, mode: i8) -> Self {
        self.0.open_flags = flags;
        self.0.open_mode = mode;
        self
    }

    const fn how(mut self, argument: i8) -> Self {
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

/// Returns the plan of a call that is not captured.
pub(super) const fn not_captured() -> CallPlan {
    Shape::new(abi::HANDLER_NONE, CLASS_BULK).0
}

const fn failed_exec() -> Shape {
    Shape::new(abi::HANDLER_FAILED_EXEC, CLASS_NORMAL)
}

const fn open() -> Shape {
    Shape::new(abi::HANDLER_OPEN, CLASS_BULK)
}

const fn socket() -> Shape {
    Shape::new(abi::HANDLER_NETWORK, CLASS_NORMAL).fd(0)
}

const fn transfer() -> Shape {
    Shape::new(abi::HANDLER_NETWORK, CLASS_BULK).fd(0)
}

const fn path() -> Shape {
    Shape::new(abi::HANDLER_PATH, CLASS_NORMAL)
}

const fn mounts() -> Shape {
    Shape::new(abi::HANDLER_PATH, CLASS_CRITICAL)
}

const fn dup() -> Shape {
    Shape::new(abi::HANDLER_DUP, CLASS_BULK)
}

const fn scalar() -> Shape {
    Shape::new(abi::HANDLER_SCALAR, CLASS_NORMAL)
}

const fn critical() -> Shape {
    Shape::new(abi::HANDLER_SCALAR, CLASS_CRITICAL)
}

/// A system call that changes credentials, namespaces or IDs of the process; its record contains
/// the new state.
const fn identity() -> Shape {
    Shape::new(abi::HANDLER_SCALAR, CLASS_PROCESS).flag(abi::PLAN_TASK)
}

/// Builds a row of the table. `numbers` has the numbers for x86-64 and arm64, and `compat` has the
/// numbers for i386 and 32-bit Arm.
const fn call(
    numbers: [u16; 2],
    kind: EventKind,
    compat: [&'static [u16]; 2],
    shape: Shape,
) -> Call {
    // Records use the number of x86-64 on every architecture. The plan tells the BPF program how to
    // record the call. In it, `NO` means that the call has no such argument.
    let number = numbers[0];
    let mut plan = shape.0;
    plan.number = number;

    // If a call has a path but no file descriptor, the path is read from user memory, where another
    // thread can change it. So the path is compared between the start and the end of the call. For
    // other calls, the kernel provides the resolved file.
    if plan.handler == abi::HANDLER_PATH && plan.first_path != NO && plan.fd == NO {
        plan.flags |= abi::PLAN_COMPARED;
    }

    Call {
        number,
        kind,
        native: numbers[ARCHITECTURE],
        compat: compat[ARCHITECTURE],
        // By default, a call is not part of `socketcall`, has no equivalent in `io_uring`, and does
        // not change the state of its process.
        socketcall: 0,
        operations: &[],
        state: false,
        plan,
    }
}

impl Call {
    const fn socketcall(mut self, number: u16) -> Self {
        self.socketcall = if IS_ARM64 { 0 } else { number };
        self
    }

    /// Returns the index of this call in the BPF map `calls`.
    pub(super) fn row(&self) -> u16 {
        if self.native != ABSENT {
            return self.native;
        }

        // The calls without a native number get consecutive rows, in the order of the table.
        let earlier = CALLS
            .iter()
            .filter(|call| call.native == ABSENT && call.number < self.number);
        earlier.fold(FIRST_ROW_OF_ABSENT, |row, _| row + 1)
    }

    const fn ring(mut self, operations: &'static [u8]) -> Self {
        self.operations = operations;
        self
    }

    /// Returns the handler that writes the record of this call, one of `HANDLER_*`.
    pub(super) fn handler(&self) -> u8 {
        self.plan.handler
    }

    /// Returns whether one of the given `PLAN_*` flags is set.
    pub(super) fn has_flag(&self, flag: u8) -> bool {
        self.plan.flags & flag != 0
    }

    /// Returns the position of the `O_*` flags.
    pub(super) fn open_flags(&self) -> i8 {
        self.plan.open_flags
    }

    /// Returns the position of the socket address.
    pub(super) fn address(&self) -> i8 {
        self.plan.address
    }

    /// Returns whether the path arguments are compared between the start and the end of the call.
    pub(crate) fn is_compared(&self) -> bool {
        self.plan.flags & abi::PLAN_COMPARED != 0
    }

    /// Returns whether the call connects a socket.
    pub(crate) fn connects(&self) -> bool {
        self.has_flag(abi::PLAN_CONNECTS)
    }

    /// Returns whether io_uring has an operation with the same effect.
    pub(crate) fn has_operations(&self) -> bool {
        !self.operations.is_empty()
    }

    const fn state(mut self) -> Self {
        self.state = true;
        self
    }
}

/// All system calls that can be captured, sorted by number. The pairs are the numbers for x86-64
/// and arm64 (`unistd_64.h`), and for i386 and 32-bit Arm (`unistd_32.h`, `unistd-eabi.h`).
pub(super) static CALLS: &[Call] = &[
    call(
        [2, ABSENT],
        kinds::OPEN,
        [&[5], &[5]],
        open().first(CURRENT, 0).open(1, 2),
    ),
    call([32, 23], kinds::DUP, [&[41], &[41]], dup()).ring(&[54]),
    call([33, ABSENT], kinds::DUP2, [&[63], &[63]], dup()),
    call(
        [41, 198],
        kinds::SOCKET,
        [&[359], &[281]],
        socket().fd(NO).flag(abi::PLAN_RESULT_SOCKET),
    )
    .socketcall(1)
    .ring(&[45]),
    call(
        [42, 203],
        kinds::CONNECT,
        [&[362], &[283]],
        socket().address(1).flag(abi::PLAN_CONNECTS),
    )
    .socketcall(3)
    .ring(&[16]),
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
    .ring(&[26, 47]),
    call(
        [45, 207],
        kinds::RECVFROM,
        [&[371], &[291, 292]],
        transfer().data(1).address(4).flag(abi::PLAN_RECEIVES),
    )
    .socketcall(12)
    .ring(&[27]),
    call(
        [46, 211],
        kinds::SENDMSG,
        [&[370], &[296]],
        transfer().message(1),
    )
    .socketcall(16)
    .ring(&[9, 48]),
    call(
        [47, 212],
        kinds::RECVMSG,
        [&[372], &[297]],
        transfer().message(1).flag(abi::PLAN_RECEIVES),
    )
    .socketcall(17)
    .ring(&[10]),
    call([48, 210], kinds::SHUTDOWN, [&[373], &[293]], socket())
        .socketcall(13)
        .ring(&[34]),
    call(
        [49, 200],
        kinds::BIND,
        [&[361], &[282]],
        socket().address(1),
    )
    .socketcall(2)
    .ring(&[56]),
    call([50, 201], kinds::LISTEN, [&[363], &[284]], socket())
        .socketcall(4)
        .ring(&[57]),
    call(
        [59, 221],
        kinds::EXECVE,
        [&[11], &[11]],
        failed_exec().first(CURRENT, 0),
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
        path().first(CURRENT, 0),
    ),
    call(
        [77, 46],
        kinds::FTRUNCATE,
        [&[93, 194], &[93, 194]],
        path().fd(0),
    )
    .ring(&[55]),
    call(
        [80, 49],
        kinds::CHDIR,
        [&[12], &[12]],
        path().first(CURRENT, 0).fd(abi::FILE_CWD),
    )
    .state(),
    call([81, 50], kinds::FCHDIR, [&[133], &[133]], path().fd(0)).state(),
    call(
        [82, ABSENT],
        kinds::RENAME,
        [&[38], &[38]],
        path().first(CURRENT, 0).second(CURRENT, 1),
    ),
    call(
        [83, ABSENT],
        kinds::MKDIR,
        [&[39], &[39]],
        path().first(CURRENT, 0),
    ),
    call(
        [84, ABSENT],
        kinds::RMDIR,
        [&[40], &[40]],
        path().first(CURRENT, 0),
    ),
    call(
        [85, ABSENT],
        kinds::CREAT,
        [&[8], &[8]],
        open().first(CURRENT, 0).open(NO, 1),
    ),
    call(
        [86, ABSENT],
        kinds::LINK,
        [&[9], &[9]],
        path().first(CURRENT, 0).second(CURRENT, 1),
    ),
    call(
        [87, ABSENT],
        kinds::UNLINK,
        [&[10], &[10]],
        path().first(CURRENT, 0),
    ),
    // The target of a symbolic link is not relative to a directory file descriptor.
    call(
        [88, ABSENT],
        kinds::SYMLINK,
        [&[83], &[83]],
        path().first(NO, 0).second(CURRENT, 1),
    ),
    call(
        [90, ABSENT],
        kinds::CHMOD,
        [&[15], &[15]],
        path().first(CURRENT, 0),
    ),
    call([91, 52], kinds::FCHMOD, [&[94], &[94]], path().fd(0)),
    call(
        [92, ABSENT],
        kinds::CHOWN,
        [&[182, 212], &[182, 212]],
        path().first(CURRENT, 0),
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
        path().first(CURRENT, 0),
    ),
    call([101, 117], kinds::PTRACE, [&[26], &[26]], critical()),
    call([103, 116], kinds::SYSLOG, [&[103], &[103]], critical()),
    call(
        [105, 146],
        kinds::SETUID,
        [&[23, 213], &[23, 213]],
        identity(),
    )
    .state(),
    call(
        [106, 144],
        kinds::SETGID,
        [&[46, 214], &[46, 214]],
        identity(),
    )
    .state(),
    call(
        [109, 154],
        kinds::SETPGID,
        [&[57], &[57]],
        scalar().flag(abi::PLAN_TASK),
    )
    .state(),
    call(
        [112, 157],
        kinds::SETSID,
        [&[66], &[66]],
        scalar().flag(abi::PLAN_TASK),
    )
    .state(),
    call(
        [113, 145],
        kinds::SETREUID,
        [&[70, 203], &[70, 203]],
        identity(),
    )
    .state(),
    call(
        [114, 143],
        kinds::SETREGID,
        [&[71, 204], &[71, 204]],
        identity(),
    )
    .state(),
    call(
        [116, 159],
        kinds::SETGROUPS,
        [&[81, 206], &[81, 206]],
        identity(),
    ),
    call(
        [117, 147],
        kinds::SETRESUID,
        [&[164, 208], &[164, 208]],
        identity(),
    )
    .state(),
    call(
        [119, 149],
        kinds::SETRESGID,
        [&[170, 210], &[170, 210]],
        identity(),
    )
    .state(),
    call(
        [122, 151],
        kinds::SETFSUID,
        [&[138, 215], &[138, 215]],
        identity(),
    ),
    call(
        [123, 152],
        kinds::SETFSGID,
        [&[139, 216], &[139, 216]],
        identity(),
    ),
    call([126, 91], kinds::CAPSET, [&[185], &[185]], identity()).state(),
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
        path().first(CURRENT, 0),
    ),
    call(
        [133, ABSENT],
        kinds::MKNOD,
        [&[14], &[14]],
        path().first(CURRENT, 0),
    ),
    call([135, 92], kinds::PERSONALITY, [&[136], &[136]], scalar()),
    call(
        [155, 41],
        kinds::PIVOT_ROOT,
        [&[217], &[218]],
        mounts().first(CURRENT, 0).second(CURRENT, 1),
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
    .state(),
    call(
        [161, 51],
        kinds::CHROOT,
        [&[61], &[61]],
        mounts().first(CURRENT, 0).fd(abi::FILE_ROOT),
    )
    .state(),
    call(
        [163, 89],
        kinds::ACCT,
        [&[51], &[51]],
        mounts().first(CURRENT, 0),
    ),
    call(
        [165, 40],
        kinds::MOUNT,
        [&[21], &[21]],
        mounts().first(NO, 0).second(CURRENT, 1).text(2),
    ),
    call(
        [166, 39],
        kinds::UMOUNT2,
        [&[22, 52], &[52]],
        mounts().first(CURRENT, 0),
    ),
    call(
        [167, 224],
        kinds::SWAPON,
        [&[87], &[87]],
        mounts().first(CURRENT, 0),
    ),
    call([172, ABSENT], kinds::IOPL, [&[110], &[]], critical()),
    call([173, ABSENT], kinds::IOPERM, [&[101], &[]], critical()),
    call(
        [175, 105],
        kinds::INIT_MODULE,
        [&[128], &[128]],
        critical().text(2),
    ),
    call(
        [176, 106],
        kinds::DELETE_MODULE,
        [&[129], &[129]],
        critical().text(0),
    ),
    call(
        [179, 60],
        kinds::QUOTACTL,
        [&[131], &[131]],
        mounts().first(CURRENT, 1),
    ),
    call(
        [188, 5],
        kinds::SETXATTR,
        [&[226], &[226]],
        path().first(CURRENT, 0).text(1),
    )
    .ring(&[42]),
    call(
        [189, 6],
        kinds::LSETXATTR,
        [&[227], &[227]],
        path().first(CURRENT, 0).text(1),
    ),
    call(
        [190, 7],
        kinds::FSETXATTR,
        [&[228], &[228]],
        path().fd(0).text(1),
    )
    .ring(&[41]),
    call(
        [197, 14],
        kinds::REMOVEXATTR,
        [&[235], &[235]],
        path().first(CURRENT, 0).text(1),
    ),
    call(
        [198, 15],
        kinds::LREMOVEXATTR,
        [&[236], &[236]],
        path().first(CURRENT, 0).text(1),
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
        path().first(CURRENT, 0),
    ),
    call([246, 104], kinds::KEXEC_LOAD, [&[283], &[347]], critical()),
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
        open().first(0, 1).open(2, 3),
    )
    .ring(&[18]),
    call(
        [258, 34],
        kinds::MKDIRAT,
        [&[296], &[323]],
        path().first(0, 1),
    )
    .ring(&[37]),
    call(
        [259, 33],
        kinds::MKNODAT,
        [&[297], &[324]],
        path().first(0, 1),
    ),
    call(
        [260, 54],
        kinds::FCHOWNAT,
        [&[298], &[325]],
        path().first(0, 1),
    ),
    call(
        [261, ABSENT],
        kinds::FUTIMESAT,
        [&[299], &[326]],
        path().first(0, 1),
    ),
    call(
        [263, 35],
        kinds::UNLINKAT,
        [&[301], &[328]],
        path().first(0, 1),
    )
    .ring(&[36]),
    call(
        [264, 38],
        kinds::RENAMEAT,
        [&[302], &[329]],
        path().first(0, 1).second(2, 3),
    ),
    call(
        [265, 37],
        kinds::LINKAT,
        [&[303], &[330]],
        path().first(0, 1).second(2, 3),
    )
    .ring(&[39]),
    call(
        [266, 36],
        kinds::SYMLINKAT,
        [&[304], &[331]],
        path().first(NO, 0).second(1, 2),
    )
    .ring(&[38]),
    call(
        [268, 53],
        kinds::FCHMODAT,
        [&[306], &[333]],
        path().first(0, 1),
    ),
    call([272, 97], kinds::UNSHARE, [&[310], &[337]], identity()),
    call(
        [275, 76],
        kinds::SPLICE,
        [&[313], &[340]],
        Shape::new(abi::HANDLER_SCALAR, CLASS_BULK).fd(2),
    )
    .ring(&[30]),
    // Without a path, the call changes the file of its descriptor, which is recorded as the directory.
    call(
        [280, 88],
        kinds::UTIMENSAT,
        [&[320, 412], &[348, 412]],
        path().first(0, 1),
    ),
    call(
        [288, 242],
        kinds::ACCEPT4,
        [&[364], &[366]],
        socket().flag(abi::PLAN_RESULT_SOCKET),
    )
    .socketcall(18)
    .ring(&[13]),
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
        critical(),
    ),
    call(
        [299, 243],
        kinds::RECVMMSG,
        [&[337, 417], &[365, 417]],
        transfer()
            .message(1)
            .flag(abi::PLAN_RECEIVES | abi::PLAN_MANY),
    )
    .socketcall(19),
    call(
        [300, 262],
        kinds::FANOTIFY_INIT,
        [&[338], &[367]],
        critical(),
    ),
    call(
        [303, 264],
        kinds::NAME_TO_HANDLE_AT,
        [&[341], &[370]],
        path().first(0, 1),
    ),
    call(
        [304, 265],
        kinds::OPEN_BY_HANDLE_AT,
        [&[342], &[371]],
        open().open(2, NO),
    ),
    call(
        [307, 269],
        kinds::SENDMMSG,
        [&[345], &[374]],
        transfer().message(1).flag(abi::PLAN_MANY),
    )
    .socketcall(20),
    call(
        [308, 268],
        kinds::SETNS,
        [&[346], &[375]],
        identity().fd(0).flag(abi::PLAN_JOINS_HOST),
    )
    .state(),
    call(
        [310, 270],
        kinds::PROCESS_VM_READV,
        [&[347], &[376]],
        critical(),
    ),
    call(
        [311, 271],
        kinds::PROCESS_VM_WRITEV,
        [&[348], &[377]],
        critical(),
    ),
    call(
        [313, 273],
        kinds::FINIT_MODULE,
        [&[350], &[379]],
        critical().fd(0).text(1),
    ),
    call(
        [316, 276],
        kinds::RENAMEAT2,
        [&[353], &[382]],
        path().first(0, 1).second(2, 3),
    )
    .ring(&[35]),
    call([317, 277], kinds::SECCOMP, [&[354], &[383]], critical()),
    call(
        [319, 279],
        kinds::MEMFD_CREATE,
        [&[356], &[385]],
        critical().text(0),
    ),
    call(
        [320, 294],
        kinds::KEXEC_FILE_LOAD,
        [&[], &[401]],
        critical().fd(0),
    ),
    call([321, 280], kinds::BPF, [&[357], &[386]], critical()),
    call(
        [322, 281],
        kinds::EXECVEAT,
        [&[358], &[387]],
        failed_exec().first(0, 1),
    ),
    call([323, 282], kinds::USERFAULTFD, [&[374], &[388]], critical()),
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
        critical(),
    ),
    call(
        [427, 427],
        kinds::IO_URING_REGISTER,
        [&[427], &[427]],
        critical(),
    ),
    call(
        [428, 428],
        kinds::OPEN_TREE,
        [&[428], &[428]],
        mounts().first(0, 1),
    ),
    call(
        [429, 429],
        kinds::MOVE_MOUNT,
        [&[429], &[429]],
        mounts().first(0, 1).second(2, 3),
    ),
    call(
        [430, 430],
        kinds::FSOPEN,
        [&[430], &[430]],
        critical().text(0),
    ),
    call(
        [431, 431],
        kinds::FSCONFIG,
        [&[431], &[431]],
        critical().text(2),
    ),
    call([432, 432], kinds::FSMOUNT, [&[432], &[432]], critical()),
    call(
        [433, 433],
        kinds::FSPICK,
        [&[433], &[433]],
        mounts().first(0, 1),
    ),
    call([434, 434], kinds::PIDFD_OPEN, [&[434], &[434]], scalar()),
    call(
        [437, 437],
        kinds::OPENAT2,
        [&[437], &[437]],
        open().first(0, 1).how(2),
    )
    .ring(&[28]),
    call([438, 438], kinds::PIDFD_GETFD, [&[438], &[438]], critical()),
    call(
        [442, 442],
        kinds::MOUNT_SETATTR,
        [&[442], &[442]],
        mounts().first(0, 1),
    ),
    call([447, 447], kinds::MEMFD_SECRET, [&[447], &[]], critical()),
    call(
        [452, 452],
        kinds::FCHMODAT2,
        [&[452], &[452]],
        path().first(0, 1),
    ),
    call(
        [463, 463],
        kinds::SETXATTRAT,
        [&[463], &[463]],
        path().first(0, 1).text(3),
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

/// i386 number of `socketcall`.
pub(super) const SOCKETCALL: u16 = 102;

/// Returns the system call with this number.
pub(crate) fn call_of(number: u32) -> Option<&'static Call> {
    let index = CALLS
        .binary_search_by_key(&number, |call| u32::from(call.number))
        .ok()?;
    CALLS.get(index)
}

/// Returns the event type of a system call.
pub fn kind_of(number: u32) -> Option<EventKind> {
    call_of(number).map(|call| call.kind)
}

/// Returns all event types that the BPF programs can capture: system calls and tracepoints.
pub fn recorded_kinds() -> KindSet {
    let of_other_hooks = [
        kinds::EXECVE,
        kinds::CLONE,
        kinds::CLONE3,
        kinds::FORK,
        kinds::VFORK,
        kinds::PROCEXIT,
        kinds::ASYNCEVENT,
        kinds::DNS,
        kinds::DNS_QUERY,
    ];
    CALLS
        .iter()
        .map(|call| call.kind)
        .chain(of_other_hooks)
        .collect()
}
