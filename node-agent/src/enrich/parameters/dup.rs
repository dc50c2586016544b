//! Events of dup, dup2, dup3 and fcntl(F_DUPFD).

use tiercel_detection::event::flags::{
    FCNTL_COMMANDS, FILE_FLAGS, ppm_descriptor_flags, ppm_fcntl_command,
};
use tiercel_detection::event::{
    Descriptors, EventKind, FdKind, FileDescriptor, Parameters, Trust, kinds,
};

use super::{
    Built, ParameterContext, choice, files, flags, hex, int, new_fd, plain_fd, unknown_descriptor,
    used_fd, word,
};
use crate::capture::kernel_event::{
    Dup, FileObject, InheritedDescriptor, OpenDescriptors, SocketObject,
};
use crate::enrich::sockets::{self, SocketTable};

/// Builds the event of a duplicated file descriptor; `fd.*` describes the new one.
pub(in crate::enrich) fn dup(
    kind: EventKind,
    dup: &Dup,
    context: &mut ParameterContext<'_>,
) -> Built {
    let old = i64::from(int(dup.arguments[0]));
    let fd = if dup.result < 0 {
        unknown_descriptor(old)
    } else {
        descriptor(dup, context)
    };
    Built {
        kind,
        result: Some(dup.result),
        parameters: parameters(kind, dup, old, &fd),
        fd: Some(fd),
        trust: Trust::Kernel,
    }
}

/// Returns the types and names of the descriptors of a process.
pub(in crate::enrich) fn descriptors(
    open: &OpenDescriptors,
    inherited: &[InheritedDescriptor],
    table: &SocketTable,
) -> Descriptors {
    let stream = |number: usize| {
        let Some(socket) = &open.sockets[number] else {
            return open.files[number]
                .as_ref()
                .map(|file| (files::kind(file), file.path.clone()));
        };
        let fd = sockets::descriptor(
            0,
            socket,
            table.get(socket).unwrap_or_else(|| sockets::infer(socket)),
        );
        Some((fd.kind?, fd.name))
    };
    let inherited = inherited
        .iter()
        .map(|descriptor| (descriptor.number, inherited_kind(descriptor)))
        .collect();
    Descriptors {
        standard: std::array::from_fn(stream),
        inherited,
        count: open.count,
    }
}

fn inherited_kind(
    InheritedDescriptor {
        mode, family, name, ..
    }: &InheritedDescriptor,
) -> FdKind {
    match *family {
        0 => files::kind(&FileObject {
            path: name.clone(),
            mode: u32::from(*mode),
            ..FileObject::default()
        }),
        family => sockets::kind(
            &SocketObject {
                family,
                ..SocketObject::default()
            },
            None,
        ),
    }
}

fn descriptor(dup: &Dup, context: &mut ParameterContext<'_>) -> FileDescriptor {
    if let Some(socket) = &dup.socket {
        let state = context
            .sockets
            .get(socket)
            .unwrap_or_else(|| sockets::infer(socket));
        return sockets::descriptor(dup.result, socket, state);
    }
    match &dup.file {
        Some(file) => files::descriptor(dup.result, file, context),
        None => unknown_descriptor(dup.result),
    }
}

fn parameters(kind: EventKind, dup: &Dup, old: i64, fd: &FileDescriptor) -> Parameters {
    let res = new_fd("res", dup.result, fd);
    let source = |name| {
        if dup.result < 0 {
            plain_fd(name, old)
        } else {
            used_fd(name, old, fd)
        }
    };
    let target = || used_fd("newfd", i64::from(int(dup.arguments[1])), fd);
    match kind {
        kinds::DUP2 => vec![res, source("oldfd"), target()],
        kinds::DUP3 => {
            let bits = ppm_descriptor_flags(word(dup.arguments[2]));
            vec![
                res,
                source("oldfd"),
                target(),
                flags("flags", bits, FILE_FLAGS),
            ]
        }
        kinds::FCNTL => {
            let command = ppm_fcntl_command(dup.arguments[1]);
            vec![
                res,
                source("fd"),
                choice("cmd", command, FCNTL_COMMANDS),
                hex("arg", dup.arguments[2]),
            ]
        }
        _ => vec![res, source("oldfd")],
    }
}
