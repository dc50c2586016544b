//! Events for syscalls with numeric arguments.

use tiercel_agent_capture::kernel_event::Scalar;
use tiercel_detection::event::flags::{
    BPF_COMMANDS, CLONE_FLAGS, DELETE_MODULE_FLAGS, FILE_FLAGS, FINIT_MODULE_FLAGS, FSCONFIG_CMDS,
    MEMFD_CREATE_FLAGS, PIDFD_OPEN_FLAGS, PRCTL_OPTIONS, PTRACE_REQUESTS, SIGNALS, SPLICE_FLAGS,
    ppm_clone_flags, ppm_delete_module_flags, ppm_descriptor_flags, ppm_masked_flags,
    ppm_ptrace_request,
};
use tiercel_detection::event::{EventKind, FdKind, FileDescriptor, Parameters, Trust, kinds};

use super::{
    EMPTY, EventPayload, ParameterContext, choice, empty, errno, files, flags, hex, int, missing,
    new_fd, optional_fd, signed, text, typed_descriptor, uint, unknown_descriptor, unresolved_fd,
    unsigned,
};

/// The only `prctl` option whose string argument is captured.
const PR_SET_NAME: u64 = 15;

/// Builds the event for a syscall with numeric arguments.
pub(crate) fn scalar(
    kind: EventKind,
    call: &Scalar,
    context: &mut ParameterContext<'_>,
) -> EventPayload {
    let fd = descriptor(kind, call, context);
    let parameters = match kind {
        kinds::SETUID
        | kinds::SETGID
        | kinds::SETREUID
        | kinds::SETREGID
        | kinds::SETRESUID
        | kinds::SETRESGID
        | kinds::CAPSET
        | kinds::SETNS
        | kinds::UNSHARE
        | kinds::SETSID
        | kinds::SETPGID => identity_parameters(kind, call, fd.as_ref(), context),
        kinds::MEMFD_CREATE
        | kinds::BPF
        | kinds::USERFAULTFD
        | kinds::PIDFD_OPEN
        | kinds::PIDFD_GETFD
        | kinds::IO_URING_SETUP => new_fd_parameters(kind, call, fd.as_ref(), context),
        _ => other_parameters(kind, call, fd.as_ref(), context),
    };
    EventPayload {
        kind,
        result: Some(call.result),
        parameters,
        fd,
        trust: Trust::Kernel,
    }
}

/// Returns the file descriptor that the call creates or uses.
fn descriptor(
    kind: EventKind,
    call: &Scalar,
    context: &mut ParameterContext<'_>,
) -> Option<FileDescriptor> {
    let created_fd = |fd_kind| Some(typed_descriptor(call.result, fd_kind, EMPTY.clone()));
    match kind {
        kinds::MEMFD_CREATE => Some(typed_descriptor(
            call.result,
            FdKind::Memfd,
            call.text.clone(),
        )),
        kinds::BPF => created_fd(FdKind::Bpf),
        kinds::USERFAULTFD => created_fd(FdKind::Userfaultfd),
        kinds::PIDFD_OPEN => created_fd(FdKind::Pidfd),
        kinds::IO_URING_SETUP => created_fd(FdKind::IoUring),
        kinds::PIDFD_GETFD => created_fd(FdKind::Unknown),
        kinds::SETNS | kinds::FINIT_MODULE | kinds::SPLICE | kinds::PIDFD_SEND_SIGNAL => {
            // For `splice`, use the output descriptor (the third argument). For the other calls,
            // the descriptor is the first argument.
            let fd_index = if kind == kinds::SPLICE { 2 } else { 0 };
            let number = i64::from(int(call.arguments[fd_index]));
            Some(match &call.file {
                Some(file) => files::descriptor(number, file, context),
                None => unknown_descriptor(number),
            })
        }
        _ => None,
    }
}

/// Builds the parameters for syscalls that change a process's credentials, namespaces, session or
/// process group.
fn identity_parameters(
    kind: EventKind,
    call: &Scalar,
    fd: Option<&FileDescriptor>,
    context: &mut ParameterContext<'_>,
) -> Parameters {
    let res = errno("res", call.result);
    let [first, second, third, ..] = call.arguments.map(uint);

    match kind {
        kinds::SETUID => vec![res, context.user("uid", first)],
        kinds::SETGID => vec![res, context.group("gid", first)],
        kinds::SETREUID => vec![
            res,
            context.user("ruid", first),
            context.user("euid", second),
        ],
        kinds::SETREGID => vec![
            res,
            context.group("rgid", first),
            context.group("egid", second),
        ],
        kinds::SETRESUID => {
            vec![
                res,
                context.user("ruid", first),
                context.user("euid", second),
                context.user("suid", third),
            ]
        }
        kinds::SETRESGID => {
            vec![
                res,
                context.group("rgid", first),
                context.group("egid", second),
                context.group("sgid", third),
            ]
        }
        kinds::CAPSET => {
            let capabilities = context.process.capabilities;
            vec![
                res,
                hex("cap_inheritable", capabilities.inheritable),
                hex("cap_permitted", capabilities.permitted),
                hex("cap_effective", capabilities.effective),
            ]
        }
        kinds::SETNS => {
            vec![
                res,
                optional_fd("fd", i64::from(int(call.arguments[0])), fd),
                flags("nstype", ppm_clone_flags(u64::from(second)), CLONE_FLAGS),
            ]
        }
        kinds::UNSHARE => vec![
            res,
            flags("flags", ppm_clone_flags(u64::from(first)), CLONE_FLAGS),
        ],
        kinds::SETSID => vec![context.pid("res", call.result)],
        // The remaining call is setpgid.
        _ => {
            let [pid, group, ..] = call.arguments.map(int);
            vec![
                res,
                context.pid("pid", i64::from(pid)),
                context.pid("pgid", i64::from(group)),
            ]
        }
    }
}

/// Builds the parameters for syscalls that create a file descriptor.
fn new_fd_parameters(
    kind: EventKind,
    call: &Scalar,
    fd: Option<&FileDescriptor>,
    context: &ParameterContext<'_>,
) -> Parameters {
    let result_fd = |name| match fd {
        Some(fd) => new_fd(name, call.result, fd),
        None => unresolved_fd(name, call.result),
    };
    let [first, second, third, ..] = call.arguments;

    match kind {
        kinds::MEMFD_CREATE => vec![
            result_fd("fd"),
            text("name", call.text.clone()),
            flags(
                "flags",
                ppm_masked_flags(second, MEMFD_CREATE_FLAGS),
                MEMFD_CREATE_FLAGS,
            ),
        ],
        kinds::BPF => vec![
            result_fd("fd"),
            choice("cmd", u64::from(uint(first)), BPF_COMMANDS),
        ],
        kinds::USERFAULTFD => {
            vec![
                errno("res", call.result),
                flags("flags", ppm_descriptor_flags(uint(first)), FILE_FLAGS),
            ]
        }
        kinds::PIDFD_OPEN => {
            const O_NONBLOCK: u64 = 0o4000;
            // Falco's value for this flag is 1.
            let bits = u64::from(second & O_NONBLOCK != 0);
            vec![
                result_fd("fd"),
                context.pid("pid", i64::from(int(first))),
                flags("flags", bits, PIDFD_OPEN_FLAGS),
            ]
        }
        kinds::PIDFD_GETFD => vec![
            result_fd("fd"),
            unresolved_fd("pid_fd", i64::from(int(first))),
            unresolved_fd("target_fd", i64::from(int(second))),
            hex("flags", u64::from(uint(third))),
        ],
        // The remaining call is io_uring_setup.
        _ => {
            let mut list: Parameters = vec![
                errno("res", call.result),
                unsigned("entries", u64::from(uint(first))),
            ];
            let names = kind.missing_parameters().iter().copied();
            list.extend(names.map(missing));
            list
        }
    }
}

/// Builds the parameters for all remaining syscalls, in Falco's order.
fn other_parameters(
    kind: EventKind,
    call: &Scalar,
    fd: Option<&FileDescriptor>,
    context: &ParameterContext<'_>,
) -> Parameters {
    let res = errno("res", call.result);
    let [first, second, third, ..] = call.arguments;
    let signal = |argument| choice("sig", u64::from(uint(argument)), SIGNALS);
    let pid = |name, argument| context.pid(name, i64::from(int(argument)));
    let target = |name| context.signal_target(name, int(first));

    match kind {
        kinds::PTRACE => vec![
            res,
            hex("addr", third),
            hex("data", call.arguments[3]),
            choice("request", ppm_ptrace_request(first), PTRACE_REQUESTS),
            pid("pid", second),
        ],
        kinds::KILL => vec![res, target("pid"), signal(second)],
        kinds::TKILL => vec![res, target("tid"), signal(second)],
        kinds::TGKILL => vec![res, target("pid"), pid("tid", second), signal(third)],
        kinds::INIT_MODULE => {
            vec![
                res,
                missing("img"),
                unsigned("length", second),
                text("uargs", call.text.clone()),
            ]
        }
        kinds::FINIT_MODULE => {
            vec![
                res,
                optional_fd("fd", i64::from(int(first)), fd),
                text("uargs", call.text.clone()),
                flags(
                    "flags",
                    ppm_masked_flags(third, FINIT_MODULE_FLAGS),
                    FINIT_MODULE_FLAGS,
                ),
            ]
        }
        kinds::DELETE_MODULE => vec![
            res,
            text("name", call.text.clone()),
            flags(
                "flags",
                ppm_delete_module_flags(second),
                DELETE_MODULE_FLAGS,
            ),
        ],
        kinds::PRCTL => {
            let option = u64::from(uint(first));
            let sets_name = option == PR_SET_NAME;
            let number = if sets_name { 0 } else { i64::from(int(second)) };
            vec![
                res,
                choice("option", option, PRCTL_OPTIONS),
                if sets_name {
                    text("arg2_str", call.text.clone())
                } else {
                    empty("arg2_str")
                },
                signed("arg2_int", number),
            ]
        }
        kinds::SPLICE => {
            vec![
                res,
                unresolved_fd("fd_in", i64::from(int(first))),
                optional_fd("fd_out", i64::from(int(third)), fd),
                unsigned("size", call.arguments[4]),
                flags(
                    "flags",
                    ppm_masked_flags(call.arguments[5], SPLICE_FLAGS),
                    SPLICE_FLAGS,
                ),
            ]
        }
        kinds::FSCONFIG => vec![
            res,
            unresolved_fd("fd", i64::from(int(first))),
            choice("cmd", u64::from(uint(second)), FSCONFIG_CMDS),
            text("key", call.text.clone()),
            missing("value_bytebuf"),
            missing("value_charbuf"),
            signed("aux", i64::from(int(call.arguments[4]))),
        ],
        kinds::SECCOMP => vec![
            res,
            unsigned("op", uint(first).into()),
            hex("flags", uint(second).into()),
        ],
        kinds::PROCESS_VM_READV | kinds::PROCESS_VM_WRITEV => {
            vec![
                signed("res", call.result),
                pid("pid", first),
                missing("data"),
            ]
        }
        kinds::IO_URING_REGISTER => vec![
            res,
            unresolved_fd("fd", i64::from(int(first))),
            missing("opcode"),
            hex("arg", third),
            unsigned("nr_args", uint(call.arguments[3]).into()),
        ],
        kinds::KEYCTL => vec![res],
        _ => Parameters::new(),
    }
}
