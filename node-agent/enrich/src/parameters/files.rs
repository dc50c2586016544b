//! The `fd.*` fields of files.

use tiercel_agent_capture::kernel_event::{FileObject, UserPath};
use tiercel_alert::Text;
use tiercel_detection::event::{
    FdKind, FileDescriptor, L4Protocol, Parameter, ParameterValue, path,
};

use super::{AT_FDCWD, EMPTY, ParameterContext, links, parameter, unknown_descriptor};

/// File types of `stat.h`.
const TYPE_MASK: u32 = 0o170_000;
const DIRECTORY: u32 = 0o040_000;
const FIFO: u32 = 0o010_000;

/// Names of anonymous files in the kernel, and their types.
const ANONYMOUS: [(&str, FdKind); 10] = [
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

    // A pipe has no name. The path of a memfd is `/memfd:NAME`, of which only NAME is used.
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

/// Adds further paths of a file: the path that the kernel has resolved, and the paths in rules that
/// refer to the same file.
pub(super) fn add_aliases(
    fd: &mut FileDescriptor,
    file: &FileObject,
    context: &mut ParameterContext<'_>,
) {
    let resolved = (file.path.starts_with('/') && !file.truncated).then_some(&file.path);
    let pids = || links::with_same_mounts(context.process, context.lineage);
    let in_rules = context
        .identities
        .paths_of(file, pids, context.now_ns, context.host);
    for alias in resolved.into_iter().chain(in_rules) {
        add_alias(fd, alias);
    }
}

/// Adds a path of a file, unless it is known.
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

/// Returns the type and the name of a directory argument such as `dirfd` of openat. The path of the
/// directory is captured only if the call has a relative path.
fn directory(fd: i32, path: &Text) -> (Option<FdKind>, Text) {
    if fd == AT_FDCWD || path.is_empty() {
        (None, EMPTY.clone())
    } else {
        (Some(FdKind::Directory), path.clone())
    }
}

/// Returns an absolute path. A relative one refers to the captured directory, or else to the
/// current directory.
pub(super) fn absolute(path: &UserPath, context: &ParameterContext<'_>) -> Text {
    if path::is_clean(&path.given) {
        return path.given.clone();
    }

    let from_cwd = path.directory.is_empty() && path.directory_fd == AT_FDCWD;
    let directory = if from_cwd {
        &context.process.cwd
    } else {
        &path.directory
    };
    path::absolute(directory, &path.given).into()
}

/// Returns the path as in `fd.nameraw`.
pub(super) fn raw_name(given: &Text) -> Text {
    match path::without_repeated_slashes(given) {
        std::borrow::Cow::Borrowed(_) => given.clone(),
        std::borrow::Cow::Owned(single) => single.into(),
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

/// Returns the type of an anonymous file, given its name in the kernel.
pub(crate) fn anonymous_kind(name: &str) -> Option<FdKind> {
    ANONYMOUS
        .iter()
        .find(|(prefix, _)| name.starts_with(prefix))
        .map(|(_, kind)| *kind)
}
