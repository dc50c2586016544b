//! Builds the `fd.*` fields for files.

use tiercel_agent_capture::kernel_event::{FileObject, UserPath};
use tiercel_alert::Text;
use tiercel_detection::event::{
    FdKind, FileDescriptor, L4Protocol, Parameter, ParameterValue, path,
};

use super::{AT_FDCWD, EMPTY, ParameterContext, links, parameter, unknown_descriptor};

/// File type constants from `stat.h`.
const TYPE_MASK: u32 = 0o170_000;
const DIRECTORY: u32 = 0o040_000;
const FIFO: u32 = 0o010_000;

/// Maps the kernel's anonymous inode names to descriptor types.
const ANONYMOUS_INODES: [(&str, FdKind); 10] = [
    ("[eventfd]", FdKind::Event),
    ("[eventpoll]", FdKind::EventPoll),
    ("[signalfd]", FdKind::Signal),
    ("[timerfd]", FdKind::Timer),
    ("[userfaultfd]", FdKind::Userfaultfd),
    ("[io_uring]", FdKind::IoUring),
    ("[pidfd]", FdKind::Pidfd),
    ("pidfd:", FdKind::Pidfd),
    ("inotify", FdKind::Inotify),
    ("bpf", FdKind::Bpf),
];

/// Returns the `fd.*` fields of an open file.
pub(super) fn descriptor(
    number: i64,
    file: &FileObject,
    context: &mut ParameterContext<'_>,
) -> FileDescriptor {
    let kind = kind(file);

    // Pipes have no name. For a memfd, strip the `/memfd:` prefix.
    let name = if kind == FdKind::Pipe {
        EMPTY.clone()
    } else if kind == FdKind::Memfd {
        let name = file.path.trim_start_matches('/').strip_prefix("memfd:");
        name.unwrap_or(&file.path).into()
    } else {
        file.path.clone()
    };

    let mut fd = FileDescriptor {
        number,
        kind: Some(kind),
        name,
        raw_name: EMPTY.clone(),
        device: file.device,
        inode: file.inode,
        upper_layer: file.upper_layer,
        lower_layer: file.lower_layer,
        ..FileDescriptor::default()
    };
    add_aliases(&mut fd, file, context);
    fd
}

/// Adds a file's other paths as aliases: the path that the kernel resolved, and any paths named in
/// rules that lead to the same file.
pub(super) fn add_aliases(
    fd: &mut FileDescriptor,
    file: &FileObject,
    context: &mut ParameterContext<'_>,
) {
    let resolved = file.path.starts_with('/').then_some(&file.path);
    let pids = || links::pids_sharing_mounts(context.process, context.lineage);
    let rule_paths = context
        .identities
        .matching_paths(file, pids, context.now_ns, context.host);
    for alias in resolved.into_iter().chain(rule_paths) {
        add_alias(fd, alias);
    }
}

/// Adds an alias unless it's a duplicate.
pub(super) fn add_alias(fd: &mut FileDescriptor, alias: &Text) {
    if *alias != fd.name && !fd.aliases.contains(alias) {
        fd.aliases.push(alias.clone());
    }
}

/// Returns the `fd.*` fields of a directory argument.
pub(super) fn directory_descriptor(path: &UserPath) -> FileDescriptor {
    let (kind, name) = directory(path.directory_fd, &path.directory);
    FileDescriptor {
        kind,
        name,
        ..unknown_descriptor(path.directory_fd.into())
    }
}

/// Creates a parameter for a directory argument.
pub(super) fn directory_parameter(name: &'static str, fd: i32, path: &Text) -> Parameter {
    let (kind, path) = directory(fd, path);
    parameter(
        name,
        ParameterValue::Fd {
            number: fd.into(),
            kind,
            protocol: L4Protocol::Unknown,
            name: path,
        },
    )
}

/// Returns the type and name of a directory argument, such as `openat`'s `dirfd`. `path` is empty
/// unless the call uses a relative path, because the directory isn't captured otherwise.
fn directory(fd: i32, path: &Text) -> (Option<FdKind>, Text) {
    if fd == AT_FDCWD || path.is_empty() {
        (None, EMPTY.clone())
    } else {
        (Some(FdKind::Directory), path.clone())
    }
}

/// Makes a path absolute, using the captured directory or falling back to the working directory.
pub(super) fn absolute(path: &UserPath, context: &ParameterContext<'_>) -> Text {
    if path::is_normalized(&path.raw) {
        return path.raw.clone();
    }

    let from_cwd = path.directory.is_empty() && path.directory_fd == AT_FDCWD;
    let directory = if from_cwd {
        &context.process.cwd
    } else {
        &path.directory
    };
    path::absolute(directory, &path.raw).into()
}

/// Formats a path for `fd.nameraw`.
pub(super) fn raw_name(given: &Text) -> Text {
    match path::collapse_slashes(given) {
        std::borrow::Cow::Borrowed(_) => given.clone(),
        std::borrow::Cow::Owned(collapsed) => collapsed.into(),
    }
}

pub(super) fn kind(file: &FileObject) -> FdKind {
    let name = file.path.strip_prefix("anon_inode:").unwrap_or(&file.path);
    match file.mode & TYPE_MASK {
        DIRECTORY => FdKind::Directory,
        FIFO => FdKind::Pipe,
        _ if name.starts_with("memfd:") || name.starts_with("/memfd:") => FdKind::Memfd,
        _ if name.starts_with('/') => FdKind::File,
        _ => anonymous_kind(name).unwrap_or(FdKind::File),
    }
}

/// Returns the descriptor type for an anonymous inode name.
pub(crate) fn anonymous_kind(name: &str) -> Option<FdKind> {
    ANONYMOUS_INODES
        .iter()
        .find(|(prefix, _)| name.starts_with(prefix))
        .map(|(_, kind)| *kind)
}
