//! Events for syscalls that take one or two paths, and for their file descriptor variants, such as
//! `fchmod`.

use tiercel_agent_capture::kernel_event::{PathCall, UserPath};
use tiercel_detection::event::flags::{
    FCHOWNAT_FLAGS, LINKAT_FLAGS, MOUNT_FLAGS, RENAMEAT2_FLAGS, UMOUNT_FLAGS, UNLINKAT_FLAGS,
    ppm_fchownat_flags, ppm_masked_flags,
};
use tiercel_detection::event::{
    EventKind, FileDescriptor, FlagTable, Parameter, ParameterValue, Parameters, Trust, kinds,
};

use super::{
    EventPayload, ParameterContext, errno, files, flags, hex, int, parameter, path, resolved_fd,
    text, uint, unknown_descriptor, unsigned,
};

/// Builds a path syscall event.
pub(crate) fn path_call(
    kind: EventKind,
    call: &PathCall,
    context: &mut ParameterContext<'_>,
) -> EventPayload {
    let fd = descriptor(kind, call, context);
    let by_descriptor = matches!(
        kind,
        kinds::FCHMOD | kinds::FCHOWN | kinds::FCHDIR | kinds::FTRUNCATE
    );
    let trust = if by_descriptor && call.file.is_some() {
        Trust::Kernel
    } else {
        Trust::User
    };
    EventPayload {
        kind,
        result: Some(call.result),
        parameters: parameters(kind, call, fd.as_ref(), context),
        fd,
        trust,
    }
}

/// Returns a call's `fd.*` fields, which describe its file or directory descriptor argument. As in
/// Falco, they aren't set for `renameat`, `renameat2` and `linkat`.
fn descriptor(
    kind: EventKind,
    call: &PathCall,
    context: &mut ParameterContext<'_>,
) -> Option<FileDescriptor> {
    match kind {
        kinds::FCHMOD
        | kinds::FCHOWN
        | kinds::FCHDIR
        | kinds::FTRUNCATE
        | kinds::FSETXATTR
        | kinds::FREMOVEXATTR => {
            let number = i64::from(int(call.arguments[0]));
            Some(match &call.file {
                Some(file) => files::descriptor(number, file, context),
                None => unknown_descriptor(number),
            })
        }
        kinds::UNLINKAT | kinds::MKDIRAT | kinds::MKNODAT | kinds::FCHMODAT | kinds::FCHOWNAT => {
            Some(files::directory_descriptor(&call.first))
        }
        kinds::SYMLINKAT => call.second.as_ref().map(files::directory_descriptor),
        _ => None,
    }
}

/// Builds the parameters for a syscall that takes a path or modifies a file by descriptor.
fn parameters(
    kind: EventKind,
    call: &PathCall,
    fd: Option<&FileDescriptor>,
    context: &ParameterContext<'_>,
) -> Parameters {
    match kind {
        kinds::UNLINK
        | kinds::UNLINKAT
        | kinds::RMDIR
        | kinds::TRUNCATE
        | kinds::CHROOT
        | kinds::CHDIR
        | kinds::FCHDIR => single_path_parameters(kind, call, fd, context),
        kinds::MKDIR | kinds::MKDIRAT | kinds::MKNOD | kinds::MKNODAT => {
            create_parameters(kind, call, context)
        }
        kinds::RENAME | kinds::RENAMEAT | kinds::RENAMEAT2 | kinds::LINK | kinds::LINKAT => {
            two_path_parameters(kind, call, context)
        }
        kinds::SYMLINK | kinds::SYMLINKAT => symlink_parameters(kind, call, context),
        kinds::CHMOD | kinds::FCHMOD | kinds::FCHMODAT | kinds::FCHMODAT2 => {
            chmod_parameters(kind, call, fd, context)
        }
        kinds::CHOWN | kinds::LCHOWN | kinds::FCHOWN | kinds::FCHOWNAT => {
            chown_parameters(kind, call, fd, context)
        }
        kinds::MOUNT | kinds::UMOUNT | kinds::UMOUNT2 | kinds::OPEN_TREE | kinds::MOVE_MOUNT => {
            mount_parameters(kind, call, context)
        }
        kinds::SETXATTR
        | kinds::LSETXATTR
        | kinds::FSETXATTR
        | kinds::SETXATTRAT
        | kinds::REMOVEXATTR
        | kinds::LREMOVEXATTR
        | kinds::FREMOVEXATTR => xattr_parameters(call, fd, context),
        kinds::UTIME | kinds::UTIMES | kinds::FUTIMESAT | kinds::UTIMENSAT => {
            utime_parameters(kind, call, context)
        }
        kinds::QUOTACTL => vec![
            errno("res", call.result),
            text("special", call.first.raw.clone()),
        ],
        _ => Parameters::new(),
    }
}

/// Builds the parameters for calls with a single path or descriptor, such as `unlink` and `chdir`.
fn single_path_parameters(
    kind: EventKind,
    call: &PathCall,
    fd: Option<&FileDescriptor>,
    context: &ParameterContext<'_>,
) -> Parameters {
    let res = errno("res", call.result);
    match kind {
        kinds::CHDIR => vec![res, text("path", call.first.raw.clone())],
        kinds::FCHDIR => vec![res, descriptor_parameter("fd", fd)],
        kinds::UNLINKAT => vec![
            res,
            directory("dirfd", &call.first),
            path_parameter("name", &call.first, context),
            passthrough_flags("flags", call, 2, UNLINKAT_FLAGS),
        ],
        _ => vec![res, path_parameter("path", &call.first, context)],
    }
}

/// Builds the parameters for `mkdir`, `mknod` and their `*at` variants.
fn create_parameters(
    kind: EventKind,
    call: &PathCall,
    context: &ParameterContext<'_>,
) -> Parameters {
    let mut list: Parameters = vec![errno("res", call.result)];
    let has_dirfd = kind == kinds::MKDIRAT || kind == kinds::MKNODAT;
    if has_dirfd {
        list.push(directory("dirfd", &call.first));
    }
    list.push(path_parameter("path", &call.first, context));

    let mode = argument(call, if has_dirfd { 2 } else { 1 });
    if kind == kinds::MKDIR || kind == kinds::MKDIRAT {
        list.push(hex("mode", u64::from(mode)));
    } else {
        list.push(parameter("mode", ParameterValue::Mode(mode)));
        list.push(unsigned(
            "dev",
            u64::from(argument(call, if has_dirfd { 3 } else { 2 })),
        ));
    }
    list
}

/// Builds the parameters for `rename`, `link` and their variants.
fn two_path_parameters(
    kind: EventKind,
    call: &PathCall,
    context: &ParameterContext<'_>,
) -> Parameters {
    let missing = UserPath::default();
    let to = call.second.as_ref().unwrap_or(&missing);
    let res = errno("res", call.result);
    let old = path_parameter("oldpath", &call.first, context);
    let new = path_parameter("newpath", to, context);

    // The flags are the fifth argument to `linkat` and `renameat2`.
    let flags_index = 4;

    match kind {
        kinds::RENAME | kinds::LINK => vec![res, old, new],
        kinds::LINKAT => vec![
            res,
            directory("olddir", &call.first),
            old,
            directory("newdir", to),
            new,
            passthrough_flags("flags", call, flags_index, LINKAT_FLAGS),
        ],
        // The remaining calls are renameat and renameat2.
        _ => {
            let mut list: Parameters = vec![
                res,
                directory("olddirfd", &call.first),
                old,
                directory("newdirfd", to),
                new,
            ];
            if kind == kinds::RENAMEAT2 {
                list.push(passthrough_flags(
                    "flags",
                    call,
                    flags_index,
                    RENAMEAT2_FLAGS,
                ));
            }
            list
        }
    }
}

fn symlink_parameters(
    kind: EventKind,
    call: &PathCall,
    context: &ParameterContext<'_>,
) -> Parameters {
    let missing = UserPath::default();
    let link = call.second.as_ref().unwrap_or(&missing);
    let res = errno("res", call.result);
    let target = text("target", call.first.raw.clone());
    let path = path_parameter("linkpath", link, context);
    match kind {
        kinds::SYMLINK => vec![res, target, path],
        _ => vec![res, target, directory("linkdirfd", link), path],
    }
}

fn chmod_parameters(
    kind: EventKind,
    call: &PathCall,
    fd: Option<&FileDescriptor>,
    context: &ParameterContext<'_>,
) -> Parameters {
    let res = errno("res", call.result);
    let mode = |index| parameter("mode", ParameterValue::Mode(argument(call, index)));
    match kind {
        kinds::CHMOD => vec![
            res,
            path_parameter("filename", &call.first, context),
            mode(1),
        ],
        kinds::FCHMOD => vec![res, descriptor_parameter("fd", fd), mode(1)],
        _ => vec![
            res,
            directory("dirfd", &call.first),
            path_parameter("filename", &call.first, context),
            mode(2),
        ],
    }
}

fn chown_parameters(
    kind: EventKind,
    call: &PathCall,
    fd: Option<&FileDescriptor>,
    context: &ParameterContext<'_>,
) -> Parameters {
    let res = errno("res", call.result);

    let id = |name, index| unsigned(name, u64::from(argument(call, index)));
    match kind {
        kinds::FCHOWN => vec![
            res,
            descriptor_parameter("fd", fd),
            id("uid", 1),
            id("gid", 2),
        ],
        kinds::FCHOWNAT => vec![
            res,
            directory("dirfd", &call.first),
            path_parameter("pathname", &call.first, context),
            id("uid", 2),
            id("gid", 3),
            flags(
                "flags",
                ppm_fchownat_flags(call.arguments[4]),
                FCHOWNAT_FLAGS,
            ),
        ],
        _ => vec![
            res,
            path_parameter("path", &call.first, context),
            id("uid", 1),
            id("gid", 2),
        ],
    }
}

/// Builds the parameters for setting or removing an extended attribute. Falco doesn't define any
/// for these calls.
fn xattr_parameters(
    call: &PathCall,
    fd: Option<&FileDescriptor>,
    context: &ParameterContext<'_>,
) -> Parameters {
    let file = match fd {
        Some(fd) => super::plain_path("path", &fd.name),
        None => normalized_path("path", &call.first, context),
    };
    vec![
        errno("res", call.result),
        file,
        text("name", call.text.clone()),
    ]
}

/// Builds the parameters for setting file timestamps. Falco doesn't define any for these calls. The
/// `times` parameter is `"given"` if the caller passed explicit timestamps, and `"now"` otherwise.
fn utime_parameters(
    kind: EventKind,
    call: &PathCall,
    context: &ParameterContext<'_>,
) -> Parameters {
    let has_dirfd = matches!(kind, kinds::FUTIMESAT | kinds::UTIMENSAT);
    let pointer = call.arguments[if has_dirfd { 2 } else { 1 }];
    vec![
        errno("res", call.result),
        normalized_path("path", &call.first, context),
        text("times", if pointer == 0 { "now" } else { "given" }),
    ]
}

/// Builds the parameters for `mount`, `umount`, `umount2` and the new mount API. In the new API,
/// `open_tree` specifies a bind mount's source and `move_mount` specifies its target.
fn mount_parameters(
    kind: EventKind,
    call: &PathCall,
    context: &ParameterContext<'_>,
) -> Parameters {
    let res = errno("res", call.result);
    match kind {
        kinds::MOUNT => {
            let missing = UserPath::default();
            let mount_point = call.second.as_ref().unwrap_or(&missing);
            vec![
                res,
                text("dev", call.first.raw.clone()),
                path_parameter("dir", mount_point, context),
                text("type", call.text.clone()),
                passthrough_flags("flags", call, 3, MOUNT_FLAGS),
            ]
        }
        // Without this flag, the call only opens the path.
        kinds::OPEN_TREE if argument(call, 2) & libc::OPEN_TREE_CLONE == 0 => vec![res],
        kinds::OPEN_TREE => vec![res, normalized_path("dev", &call.first, context)],
        kinds::MOVE_MOUNT => {
            let mount_point = call.second.iter();
            let dir = mount_point.map(|point| normalized_path("dir", point, context));
            std::iter::once(res).chain(dir).collect()
        }
        kinds::UMOUNT2 => {
            vec![
                res,
                path_parameter("name", &call.first, context),
                passthrough_flags("flags", call, 1, UMOUNT_FLAGS),
            ]
        }
        _ => vec![res, path_parameter("name", &call.first, context)],
    }
}

fn path_parameter(
    name: &'static str,
    user_path: &UserPath,
    context: &ParameterContext<'_>,
) -> Parameter {
    path(name, &user_path.raw, || files::absolute(user_path, context))
}

/// Creates a parameter with an absolute, normalized path. An empty path refers to the directory
/// descriptor itself.
fn normalized_path(
    name: &'static str,
    user_path: &UserPath,
    context: &ParameterContext<'_>,
) -> Parameter {
    super::plain_path(name, &files::absolute(user_path, context))
}

fn argument(call: &PathCall, index: usize) -> u32 {
    uint(call.arguments[index])
}

/// Creates a parameter for flags that have the same values in Linux and Falco.
fn passthrough_flags(
    name: &'static str,
    call: &PathCall,
    index: usize,
    table: &'static FlagTable,
) -> Parameter {
    flags(name, ppm_masked_flags(call.arguments[index], table), table)
}

fn directory(name: &'static str, user_path: &UserPath) -> Parameter {
    files::directory_parameter(name, user_path.directory_fd, &user_path.directory)
}

fn descriptor_parameter(name: &'static str, fd: Option<&FileDescriptor>) -> Parameter {
    fd.map_or_else(|| super::empty(name), |fd| resolved_fd(name, fd.number, fd))
}
