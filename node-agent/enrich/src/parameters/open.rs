//! Events for `open`, `openat`, `openat2`, `creat` and `open_by_handle_at`.

use tiercel_agent_capture::kernel_event::{Open, UserPath};
use tiercel_alert::Text;
use tiercel_detection::event::flags::{
    CREAT_FLAGS, FILE_FLAGS, OPENAT2_FLAGS, ppm_creat_flags, ppm_open_flags, ppm_openat2_resolve,
};
use tiercel_detection::event::path::is_normalized;
use tiercel_detection::event::{
    EventKind, FdKind, FileDescriptor, NODE_ROOT_LINK, Parameter, ParameterValue, Parameters,
    Trust, kinds,
};

use super::{
    EMPTY, EventPayload, ParameterContext, files, flags, hex, links, missing, new_fd, parameter,
    path, plain_path, unsigned,
};

/// Open flags. `O_TMPFILE` here excludes the `O_DIRECTORY` bit.
const O_CREAT: u32 = 0o100;
const O_DIRECTORY: u32 = 0o200_000;
const O_TMPFILE: u32 = 0o20_000_000;

const SYS_CREAT: u32 = 85;

/// The number of parameters in an `openat2` event. No other open event has more.
const PARAMETERS_MAX: usize = 8;

/// Builds an open event.
pub(crate) fn open(
    kind: EventKind,
    open: &Open,
    context: &mut ParameterContext<'_>,
) -> EventPayload {
    let (name, raw_name) = names(kind, open, context);
    let mut fd = FileDescriptor::named(-1, name, raw_name);
    apply_result(&mut fd, open, context);

    let is_certain = open.file.is_some() && !open.file_uncertain;
    // The kernel doesn't report a file if an io_uring request has no completion or the descriptor
    // was closed immediately, so look the file up by path.
    if open.result >= 0
        && !is_certain
        && let Some(file) = links::opened_file(&user_path(open), context)
    {
        files::add_aliases(&mut fd, &file, context);
    }

    EventPayload {
        kind,
        result: Some(open.result),
        parameters: parameters(kind, open, &fd),
        fd: Some(fd),
        trust: if is_certain && !open.truncation_unknown {
            Trust::Kernel
        } else {
            Trust::User
        },
    }
}

fn user_path(open: &Open) -> UserPath {
    UserPath {
        directory_fd: open.directory_fd,
        directory: open.directory.clone(),
        raw: open.raw_path.clone(),
    }
}

/// Returns `fd.name` and `fd.nameraw`.
fn names(kind: EventKind, open: &Open, context: &ParameterContext<'_>) -> (Text, Text) {
    if kind == kinds::OPEN_BY_HANDLE_AT {
        let name = match &open.file {
            Some(file) => file.path.clone(),
            None => files::absolute(&user_path(open), context),
        };
        (name, EMPTY.clone())
    } else if is_normalized(&open.raw_path) {
        (open.raw_path.clone(), open.raw_path.clone())
    } else {
        let name = files::absolute(&user_path(open), context);
        (name, files::raw_name(&open.raw_path))
    }
}

fn apply_result(fd: &mut FileDescriptor, open: &Open, context: &mut ParameterContext<'_>) {
    if open.result >= 0 {
        fd.number = open.result;
        fd.kind = Some(if open.flags & O_DIRECTORY != 0 {
            FdKind::Directory
        } else {
            FdKind::File
        });
    }
    if let Some(file) = &open.file {
        fd.device = file.device;
        fd.inode = file.inode;
        fd.generation = open.inode_generation;
        fd.upper_layer = file.upper_layer;
        fd.lower_layer = file.lower_layer;
        files::add_aliases(fd, file, context);
        if context.process.container.is_some() && file.path.starts_with('/') {
            let is_through_proc = open.mount_namespace != 0
                && open.mount_namespace == context.host_mount_namespace
                && open.mount_namespace != context.process.mount_namespace;
            fd.resolved_name = Some(if is_through_proc {
                format!("{NODE_ROOT_LINK}{}", file.path).into()
            } else {
                file.path.clone()
            });
        }
    }
    if let Some(real_path) = &open.real_path {
        files::add_alias(fd, real_path);
    }
}

/// Builds the parameters in Falco's order for each syscall.
fn parameters(kind: EventKind, open: &Open, fd: &FileDescriptor) -> Parameters {
    let call_flags = || open_flags(open, fd);
    let directory = |name| files::directory_parameter(name, open.directory_fd, &open.directory);
    let name = || path("name", &open.raw_path, || fd.name.clone());

    let mut list = Parameters::with_capacity(PARAMETERS_MAX);
    list.push(new_fd("fd", open.result, fd));
    match kind {
        kinds::OPEN_BY_HANDLE_AT => list.extend([
            directory("mountfd"),
            call_flags(),
            plain_path("path", &fd.name),
        ]),
        kinds::CREAT => list.extend([name(), mode(open)]),
        kinds::OPEN => list.extend([name(), call_flags(), mode(open)]),
        _ => list.extend([directory("dirfd"), name(), call_flags(), mode(open)]),
    }
    if kind == kinds::OPENAT2 {
        let resolve = ppm_openat2_resolve(u64::from(open.resolve_flags));
        list.push(flags("resolve", resolve, OPENAT2_FLAGS));
    }

    if open.result >= 0 && open.file.is_none() {
        list.extend(["dev", "ino"].map(missing));
    } else {
        list.extend([hex("dev", fd.device), unsigned("ino", fd.inode)]);
    }
    if kind == kinds::CREAT {
        let layers = ppm_creat_flags(fd.upper_layer, fd.lower_layer);
        list.push(flags("creat_flags", layers, CREAT_FLAGS));
    }
    list
}

fn open_flags(open: &Open, fd: &FileDescriptor) -> Parameter {
    let bits = ppm_open_flags(open.flags, open.created, fd.upper_layer, fd.lower_layer);
    flags("flags", bits, FILE_FLAGS)
}

/// Creates the `mode` parameter, which is 0 unless the call can create a file.
fn mode(open: &Open) -> Parameter {
    let can_create = open.syscall == SYS_CREAT || open.flags & (O_CREAT | O_TMPFILE) != 0;
    let mode = if can_create { open.mode & 0o7777 } else { 0 };
    parameter("mode", ParameterValue::Octal(u64::from(mode)))
}
