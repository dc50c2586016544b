//! Extracts `fs.key` and the `fs.path.*` fields, which hold the path arguments of successful
//! syscalls.

use super::super::catalog::other_fields;
use super::super::{FieldId, Value};
use super::event_view::EventView;
use super::{descriptor, generic};
use crate::event::{Event, EventKind, NODE_ROOT_LINK, ParameterValue, kinds};

/// Returns an `fs.*` field's value, or `None` if the event doesn't have it.
pub(super) fn value(view: EventView<'_>, id: FieldId) -> Option<Value<'_>> {
    if id.is_changed_path() {
        return changed_path(view, id);
    }
    if id == FieldId::FsChange {
        return Some(Value::text(view.event.context.file_change?.name()));
    }
    if id == FieldId::FsKey {
        return key(view);
    }
    if id == FieldId::FsNodePath {
        return node_path(view).map(Value::owned);
    }

    // The remaining fields are missing if the syscall failed.
    if !succeeded(view) {
        return None;
    }

    let kind = view.event.kind;
    // These two calls take a descriptor instead of a path.
    if matches!(kind, kinds::FCHMOD | kinds::FCHOWN)
        && matches!(id, FieldId::FsPathName | FieldId::FsPathNameraw)
    {
        return descriptor::name(view).map(Value::text);
    }

    // Raw fields use the path as the program passed it. The others use the resolved path.
    let (parameter, is_raw) = match id {
        FieldId::FsPathName => (path_parameter(kind)?, false),
        FieldId::FsPathNameraw => (path_parameter(kind)?, true),
        FieldId::FsPathSource => (source_and_target(kind)?.0, false),
        FieldId::FsPathSourceraw => (source_and_target(kind)?.0, true),
        FieldId::FsPathTarget => (source_and_target(kind)?.1, false),
        FieldId::FsPathTargetraw => (source_and_target(kind)?.1, true),
        // These were handled above.
        FieldId::FsChange
        | FieldId::FsKey
        | FieldId::FsNodePath
        | FieldId::FsPathWritten
        | FieldId::FsPathRemoved
        | FieldId::FsPathLinked => return None,
        other_fields!(Path) => return None,
    };
    path(view, parameter, is_raw)
}

/// Returns `fs.key`, which uniquely identifies the executed or opened file.
fn key(view: EventView<'_>) -> Option<Value<'_>> {
    let Event {
        kind,
        process,
        fd,
        result,
        ..
    } = view.event;
    let (device, inode, generation) = match *kind {
        kinds::EXECVE if *result == Some(0) => (
            process.exe_device,
            process.exe_inode,
            process.exe_generation,
        ),
        kinds::OPEN | kinds::OPENAT | kinds::OPENAT2 | kinds::OPEN_BY_HANDLE_AT | kinds::CREAT => {
            fd.as_ref().map(|fd| (fd.device, fd.inode, fd.generation))?
        }
        _ => return None,
    };

    (device != 0 && inode != 0).then(|| Value::owned(format!("{device}:{inode}:{generation}")))
}

fn node_path(view: EventView<'_>) -> Option<String> {
    let Event { process, fd, .. } = view.event;
    let container = process.container.as_deref()?;
    if let Some(path) = fd.as_ref().and_then(|fd| fd.resolved_name.as_ref()) {
        return process.node_path(path);
    }

    let Value::Text(path) = changed_path(view, FieldId::FsPathWritten)? else {
        return None;
    };
    // The kernel didn't resolve this path, so its PID 1 may be the container's.
    let is_own_root = path.starts_with(NODE_ROOT_LINK) && container.host_pid != Some(true);
    process.node_path(&path).filter(|_| !is_own_root)
}

/// Returns the path that was written, removed or linked to, regardless of which syscall was used.
/// Returns `None` if the syscall failed.
pub(super) fn changed_path(view: EventView<'_>, id: FieldId) -> Option<Value<'_>> {
    view.event.result.filter(|result| *result >= 0)?;
    let kind = view.event.kind;
    let is_written = id == FieldId::FsPathWritten;
    let modifies = |flags| flags & (generic::WRITE | generic::TRUNCATE) != 0;
    if is_written && (kind == kinds::CREAT || generic::open_flags(view).is_some_and(modifies)) {
        return descriptor::name(view).map(Value::text);
    }

    let parameter = changed_parameter(kind, id)?;
    path(view, parameter, false).filter(|_| !is_rename_in_place(view))
}

/// Anyone may rename a file to its own name, which succeeds and changes nothing. Different spellings
/// don't count, because links can make them lead to different files.
fn is_rename_in_place(view: EventView<'_>) -> bool {
    let kind = view.event.kind;
    if !matches!(kind, kinds::RENAME | kinds::RENAMEAT | kinds::RENAMEAT2) {
        return false;
    }
    let [old, new] = ["oldpath", "newpath"].map(|name| path(view, name, true));
    let is_absolute = matches!(&new, Some(Value::Text(path)) if path.starts_with('/'));
    old == new && (is_absolute || kind == kinds::RENAME)
}

/// Returns the name of the parameter that holds the written, removed or linked path, as selected by
/// `id`.
fn changed_parameter(kind: EventKind, id: FieldId) -> Option<&'static str> {
    use FieldId::{FsPathLinked, FsPathRemoved, FsPathWritten};
    Some(match (id, kind) {
        (
            FsPathWritten,
            kinds::RENAME | kinds::RENAMEAT | kinds::RENAMEAT2 | kinds::LINK | kinds::LINKAT,
        ) => "newpath",
        (FsPathWritten, kinds::SYMLINK | kinds::SYMLINKAT) => "linkpath",
        (
            FsPathWritten,
            kinds::MKDIR | kinds::MKDIRAT | kinds::MKNOD | kinds::MKNODAT | kinds::TRUNCATE,
        )
        | (FsPathRemoved, kinds::UNLINK | kinds::RMDIR) => "path",
        (FsPathRemoved, kinds::UNLINKAT) => "name",
        (FsPathRemoved, kinds::RENAME | kinds::RENAMEAT | kinds::RENAMEAT2)
        | (FsPathLinked, kinds::LINK | kinds::LINKAT) => "oldpath",
        (FsPathLinked, kinds::SYMLINK | kinds::SYMLINKAT) => "target",
        _ => return None,
    })
}

/// Returns whether the syscall succeeded. As in Falco, an open is only considered failed if it
/// returned -1.
fn succeeded(view: EventView<'_>) -> bool {
    match view.event.kind {
        kinds::OPEN | kinds::OPENAT | kinds::OPENAT2 => view.event.result != Some(-1),
        _ => view.event.result == Some(0),
    }
}

/// Returns the path parameter's name for a single-path syscall.
fn path_parameter(kind: EventKind) -> Option<&'static str> {
    Some(match kind {
        kinds::MKDIR
        | kinds::MKDIRAT
        | kinds::RMDIR
        | kinds::UNLINK
        | kinds::CHOWN
        | kinds::LCHOWN
        | kinds::SETXATTR
        | kinds::LSETXATTR
        | kinds::FSETXATTR
        | kinds::SETXATTRAT
        | kinds::REMOVEXATTR
        | kinds::LREMOVEXATTR
        | kinds::FREMOVEXATTR
        | kinds::UTIME
        | kinds::UTIMES
        | kinds::FUTIMESAT
        | kinds::UTIMENSAT => "path",
        kinds::UNLINKAT
        | kinds::UMOUNT
        | kinds::UMOUNT2
        | kinds::OPEN
        | kinds::OPENAT
        | kinds::OPENAT2 => "name",
        kinds::CHMOD | kinds::FCHMODAT | kinds::FCHMODAT2 => "filename",
        kinds::FCHOWNAT => "pathname",
        kinds::QUOTACTL => "special",
        _ => return None,
    })
}

/// Returns the names of the source and target path parameters.
fn source_and_target(kind: EventKind) -> Option<(&'static str, &'static str)> {
    Some(match kind {
        kinds::RENAME | kinds::RENAMEAT | kinds::RENAMEAT2 => ("oldpath", "newpath"),
        kinds::LINK | kinds::LINKAT => ("newpath", "oldpath"),
        kinds::SYMLINK | kinds::SYMLINKAT => ("linkpath", "target"),
        kinds::MOUNT => ("dev", "dir"),
        _ => return None,
    })
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other values are not paths"
)]
fn path<'a>(view: EventView<'a>, parameter: &str, is_raw: bool) -> Option<Value<'a>> {
    let value = &generic::find_parameter(view, parameter)?.value;
    let (given, resolved) = match value {
        ParameterValue::Path { given, resolved } => (given, resolved.as_ref()),
        ParameterValue::Text(text) => (text, None),
        _ => return None,
    };
    if is_raw {
        return Some(Value::text(given));
    }

    let alias = match (view.path_alias, parameter) {
        (Some(alias), "oldpath" | "target") => alias.old.as_ref(),
        (Some(alias), _) => alias.new.as_ref().or(alias.old.as_ref()),
        (None, _) => view.fd_alias.filter(|_| generic::is_fd_path(view, value)),
    };
    Some(match alias.or(resolved) {
        Some(path) => Value::text(path),
        None => generic::normalized(given),
    })
}
