//! Events for `dup`, `dup2`, `dup3` and `fcntl(F_DUPFD)`, and the summary of a process's open file
//! descriptors.

use tiercel_agent_capture::kernel_event::{
    Dup, FileObject, InheritedDescriptor, OpenDescriptors, SocketObject,
};
use tiercel_alert::Text;
use tiercel_detection::event::flags::{
    FCNTL_COMMANDS, FILE_FLAGS, ppm_descriptor_flags, ppm_fcntl_command,
};
use tiercel_detection::event::{
    Descriptors, EventKind, FdKind, FileDescriptor, Parameters, Trust, kinds,
};

use super::{
    EventPayload, ParameterContext, choice, files, flags, hex, int, new_fd, resolved_fd, uint,
    unknown_descriptor, unresolved_fd,
};
use crate::sockets::{self, SocketTable};

/// Builds a dup event. The `fd.*` fields describe the new descriptor.
pub(crate) fn dup(kind: EventKind, dup: &Dup, context: &mut ParameterContext<'_>) -> EventPayload {
    let old = i64::from(int(dup.arguments[0]));
    let fd = if dup.result < 0 {
        unknown_descriptor(old)
    } else {
        new_descriptor(dup, context)
    };
    EventPayload {
        kind,
        result: Some(dup.result),
        parameters: parameters(kind, dup, old, &fd),
        fd: Some(fd),
        trust: Trust::Kernel,
    }
}

/// Summarizes a process's open file descriptors.
pub(crate) fn descriptors(
    open: &OpenDescriptors,
    inherited: &[InheritedDescriptor],
    table: &SocketTable,
) -> Descriptors {
    let inherited = inherited
        .iter()
        .map(|descriptor| (descriptor.number, inherited_kind(descriptor)))
        .collect();
    Descriptors {
        stdio: std::array::from_fn(|number| standard_stream(open, number, table)),
        inherited,
        count: open.count,
    }
}

/// Returns the type and name of stdin, stdout or stderr, if it's open.
fn standard_stream(
    open: &OpenDescriptors,
    number: usize,
    table: &SocketTable,
) -> Option<(FdKind, Text)> {
    if let Some(socket) = &open.sockets[number] {
        let fd = sockets::descriptor(0, socket, table.get_or_infer(socket));
        return Some((fd.kind?, fd.name));
    }

    let file = open.files[number].as_ref()?;
    Some((files::kind(file), file.path.clone()))
}

fn inherited_kind(descriptor: &InheritedDescriptor) -> FdKind {
    let is_socket = descriptor.family != 0;
    if is_socket {
        let socket = SocketObject {
            family: descriptor.family,
            ..SocketObject::default()
        };
        sockets::kind(&socket, None)
    } else {
        files::kind(&FileObject {
            path: descriptor.name.clone(),
            mode: u32::from(descriptor.mode),
            ..FileObject::default()
        })
    }
}

fn new_descriptor(dup: &Dup, context: &mut ParameterContext<'_>) -> FileDescriptor {
    if let Some(socket) = &dup.socket {
        let state = context.sockets.get_or_infer(socket);
        return sockets::descriptor(dup.result, socket, state);
    }
    match &dup.file {
        Some(file) => files::descriptor(dup.result, file, context),
        None => unknown_descriptor(dup.result),
    }
}

/// Builds the parameters for a call that duplicated `old` as `fd`.
fn parameters(kind: EventKind, dup: &Dup, old: i64, fd: &FileDescriptor) -> Parameters {
    let res = new_fd("res", dup.result, fd);
    let source_name = if kind == kinds::FCNTL { "fd" } else { "oldfd" };
    let source = if dup.result < 0 {
        unresolved_fd(source_name, old)
    } else {
        resolved_fd(source_name, old, fd)
    };
    let target = || resolved_fd("newfd", i64::from(int(dup.arguments[1])), fd);

    match kind {
        kinds::DUP2 => vec![res, source, target()],
        kinds::DUP3 => {
            let bits = ppm_descriptor_flags(uint(dup.arguments[2]));
            vec![res, source, target(), flags("flags", bits, FILE_FLAGS)]
        }
        kinds::FCNTL => {
            let command = ppm_fcntl_command(uint(dup.arguments[1]).into());
            vec![
                res,
                source,
                choice("cmd", command, FCNTL_COMMANDS),
                hex("arg", dup.arguments[2]),
            ]
        }
        _ => vec![res, source],
    }
}
