//! Events for `execve` and `execveat`.

use tiercel_agent_capture::kernel_event::Exec;
use tiercel_alert::Text;
use tiercel_detection::event::flags::{EXECVE_FLAGS, ppm_execve_flags};
use tiercel_detection::event::{EventKind, Parameter, Parameters, Process, Trust, kinds};

use super::{
    EventPayload, ParameterContext, bytes, errno, flags, hex, missing, plain_path, text, unsigned,
};

/// The number of parameters in an `execve` event. No other exec or fork event has more.
const PARAMETERS_MAX: usize = 31;

/// Builds an exec event. As in Falco, a successful `execveat` is reported as `execve`.
pub(crate) fn exec(
    kind: EventKind,
    exec: &Exec,
    context: &mut ParameterContext<'_>,
) -> EventPayload {
    let succeeded = exec.result >= 0;
    let kind = if succeeded { kinds::EXECVE } else { kind };
    EventPayload {
        kind,
        result: Some(exec.result),
        parameters: parameters(kind, exec, context),
        fd: None,
        trust: if succeeded {
            Trust::Kernel
        } else {
            Trust::User
        },
    }
}

/// Builds the exec parameters in Falco's order. For a failed exec, `exe` is the requested file, and
/// the requested arguments and environment are unknown.
fn parameters(kind: EventKind, exec: &Exec, context: &mut ParameterContext<'_>) -> Parameters {
    let process = context.process;
    let succeeded = exec.result >= 0;
    let exe = if succeeded {
        process.exe.clone()
    } else {
        exec.filename.clone()
    };
    let strings = |name, values: &[Text]| {
        if succeeded {
            string_list(name, values)
        } else {
            missing(name)
        }
    };
    let arguments = strings("args", &process.arguments);

    let mut list = process_parameters(errno("res", exec.result), exe, arguments, context);
    list.extend([
        strings("env", &process.environment),
        unsigned("tty", u64::from(process.tty)),
        context.pid("vpgid", process.virtual_group_id),
        context.user("loginuid", process.login_user.id),
        flags("flags", execve_flags(process), EXECVE_FLAGS),
        hex("cap_inheritable", process.capabilities.inheritable),
        hex("cap_permitted", process.capabilities.permitted),
        hex("cap_effective", process.capabilities.effective),
        unsigned("exe_ino", process.exe_inode),
        unsigned("exe_ino_ctime", process.exe_changed_at.0),
        unsigned("exe_ino_mtime", process.exe_modified_at.0),
        context.user("uid", process.user.id),
        plain_path("trusted_exepath", &process.exe_path),
        context.pid("pgid", process.group_id),
        context.group("gid", process.group.id),
    ]);
    if kind == kinds::EXECVE {
        list.push(plain_path("filename", &exec.filename));
    }
    list
}

/// Builds the leading parameters that exec and fork events have in common.
pub(super) fn process_parameters(
    result: Parameter,
    exe: Text,
    arguments: Parameter,
    context: &mut ParameterContext<'_>,
) -> Parameters {
    let process = context.process;
    let mut list = Parameters::with_capacity(PARAMETERS_MAX);
    list.extend([
        result,
        text("exe", exe),
        arguments,
        context.own_pid("tid", i64::from(context.thread_id)),
        context.own_pid("pid", i64::from(process.key.pid)),
        context.pid("ptid", process.parent_pid),
        text("cwd", process.cwd.clone()),
    ]);

    list.extend(
        [
            "fdlimit", "pgft_maj", "pgft_min", "vm_size", "vm_rss", "vm_swap",
        ]
        .map(missing),
    );
    list.extend([
        text("comm", process.name.clone()),
        text("cgroups", process.cgroup.clone()),
    ]);
    list
}

fn execve_flags(process: &Process) -> u64 {
    ppm_execve_flags(
        process.exe_writable,
        process.exe_upper_layer,
        process.exe_from_memfd,
        process.exe_lower_layer,
    )
}

/// Creates a parameter that joins strings as the kernel does, with a NUL after each one.
pub(super) fn string_list(name: &'static str, strings: &[Text]) -> Parameter {
    let mut joined = Vec::with_capacity(strings.iter().map(|text| text.len() + 1).sum());
    for text in strings {
        joined.extend_from_slice(text.as_bytes());
        joined.push(0);
    }
    bytes(name, &joined)
}
