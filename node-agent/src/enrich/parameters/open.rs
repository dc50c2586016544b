//! Events of open, openat, openat2, creat and open_by_handle_at.

use smallvec::smallvec;
use tiercel_detection::event::flags::{
    CREAT_FLAGS, FILE_FLAGS, OPENAT2_FLAGS, ppm_creat_flags, ppm_open_flags, ppm_openat2_resolve,
};
use tiercel_detection::event::{
    EventKind, FdKind, FileDescriptor, Parameter, ParameterValue, Parameters, Text, Trust, kinds,
};

use super::{
    Built, ParameterContext, files, flags, hex, links, new_fd, no_descriptor, parameter, path, unsigned, used_fd,
};
use crate::capture::kernel_event::{FileObject, Open, UserPath};

/// `O_CREAT`, `O_DIRECTORY`, and the bit that distinguishes `O_TMPFILE` from the latter.
const O_CREAT: u32 = 0o100;
const O_DIRECTORY: u32 = 0o200_000;
const O_TMPFILE: u32 = 0o20_000_000;

/// System call number of creat.
const CREAT: u32 = 85;

/// Builds the event of an open.
pub(in crate::enrich) fn open(kind: EventKind, open: &Open, context: &mut ParameterContext<'_>) -> Built {
    let given =
        UserPath { directory_fd: open.directory_fd, directory: open.directory.clone(), given: open.given.clone() };
    let absolute = match &open.file {
        Some(file) if kind == kinds::OPEN_BY_HANDLE_AT => file.path.clone(),
        _ => files::absolute(&given, context),
    };
    let mut fd = descriptor(kind, open, absolute, context);
    let is_certain = open.file.is_some() && !open.uncertain;
    // The kernel reports no file for an io_uring request without completion, or if the descriptor was closed at once.
    if open.result >= 0
        && !is_certain
        && let Some(file) = links::opened_file(&given, context)
    {
        files::add_aliases(&mut fd, &file, context);
    }
    Built {
        kind,
        result: Some(open.result),
        parameters: parameters(kind, open, &given, &fd),
        fd: Some(fd),
        trust: if is_certain { Trust::Kernel } else { Trust::User },
    }
}

fn descriptor(kind: EventKind, open: &Open, name: Text, context: &mut ParameterContext<'_>) -> FileDescriptor {
    let mut fd = FileDescriptor { name, ..no_descriptor() };
    if kind != kinds::OPEN_BY_HANDLE_AT {
        fd.raw_name = files::raw_name(&open.given);
    }
    if open.result >= 0 {
        fd.number = open.result;
        fd.kind = Some(if open.flags & O_DIRECTORY != 0 { FdKind::Directory } else { FdKind::File });
    }
    if let Some(file) = &open.file {
        fd.device = file.device;
        fd.inode = file.inode;
        fd.upper_layer = file.upper_layer;
        fd.lower_layer = file.lower_layer;
        files::add_aliases(&mut fd, file, context);
    }
    if let Some(origin) = &open.origin {
        files::add_alias(&mut fd, origin);
    }
    fd
}

fn parameters(kind: EventKind, open: &Open, given: &UserPath, fd: &FileDescriptor) -> Parameters {
    let nothing = FileObject::default();
    let file = open.file.as_ref().unwrap_or(&nothing);
    let bits = ppm_open_flags(open.flags, open.created, file.upper_layer, file.lower_layer);
    let dirfd = files::directory_descriptor(given);
    let mut list = smallvec![new_fd("fd", open.result, fd)];
    match kind {
        kinds::OPEN_BY_HANDLE_AT => list.extend([
            used_fd("mountfd", i64::from(open.directory_fd), &dirfd),
            flags("flags", bits, FILE_FLAGS),
            parameter("path", ParameterValue::Path { given: fd.name.clone(), resolved: None }),
        ]),
        kinds::CREAT => list.extend([path("name", &given.given, || fd.name.clone()), mode(open)]),
        kinds::OPEN => {
            list.extend([path("name", &given.given, || fd.name.clone()), flags("flags", bits, FILE_FLAGS), mode(open)])
        }
        _ => list.extend([
            used_fd("dirfd", i64::from(open.directory_fd), &dirfd),
            path("name", &given.given, || fd.name.clone()),
            flags("flags", bits, FILE_FLAGS),
            mode(open),
        ]),
    }
    if kind == kinds::OPENAT2 {
        list.push(flags("resolve", ppm_openat2_resolve(u64::from(open.resolve)), OPENAT2_FLAGS));
    }
    list.extend([hex("dev", file.device), unsigned("ino", file.inode)]);
    if kind == kinds::CREAT {
        list.push(flags("creat_flags", ppm_creat_flags(file.upper_layer, file.lower_layer), CREAT_FLAGS));
    }
    list
}

/// The mode is used only if the call may create a file.
fn mode(open: &Open) -> Parameter {
    let is_used = open.syscall == CREAT || open.flags & (O_CREAT | O_TMPFILE) != 0;
    parameter("mode", ParameterValue::Octal(if is_used { u64::from(open.mode & 0o7777) } else { 0 }))
}
