//! Calls that take a path.

use std::os::fd::{FromRawFd as _, OwnedFd};

use libc::{O_APPEND, O_CREAT, O_DIRECTORY, O_PATH, O_RDONLY, O_RDWR, O_TRUNC, O_WRONLY};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::Pid;
use rand::RngExt as _;
use rustix::fs::{OFlags, Stat, fcntl_getfl, fstat};

use super::Truth;
use super::caller::{Caller, Via};
use super::tree::Tree;
use crate::numbers;
use Parameter::{At, Created, Existing, File, Mode, Serial, Target, Times, Zero};

/// The event fields that must hold a path.
type Fields = &'static [&'static str];

#[derive(Clone, Copy)]
enum Parameter {
    /// The directory descriptor for the next path.
    At,
    /// A file, or a symlink that the call follows to it.
    File(Fields),
    /// A directory entry that the call may remove.
    Existing(Fields),
    Created(Fields),
    /// A new symlink's contents.
    Target,
    Mode,
    /// A number that no other call in the round uses, so that the call's effect is visible.
    Serial,
    Times,
    Zero,
}

const NAME: Fields = &["fs.path.name"];
const REMOVED: Fields = &["fs.path.name", "fs.path.removed"];
const MOVED_FROM: Fields = &["fs.path.source", "fs.path.removed"];
const MOVED_TO: Fields = &["fs.path.target", "fs.path.written"];
const LINKED: Fields = &["fs.path.target", "fs.path.linked"];
const NEW_LINK: Fields = &["fs.path.source", "fs.path.written"];

/// Each call's name, native number, i386 number and parameters.
#[rustfmt::skip]
const CHANGES: &[(&str, i64, i64, &[Parameter])] = &[
    ("fchmodat", libc::SYS_fchmodat, 306, &[At, File(NAME), Mode]),
    ("fchmodat2", libc::SYS_fchmodat2, 452, &[At, File(NAME), Mode, Zero]),
    ("fchownat", libc::SYS_fchownat, 298, &[At, File(NAME), Serial, Serial, Zero]),
    ("utimensat", libc::SYS_utimensat, 412, &[At, File(NAME), Times, Zero]),
    ("truncate", libc::SYS_truncate, 92, &[File(&["fs.path.written"]), Serial]),
    ("mkdirat", libc::SYS_mkdirat, 296, &[At, Created(&["fs.path.name", "fs.path.written"]), Mode]),
    ("unlinkat", libc::SYS_unlinkat, 301, &[At, Existing(REMOVED), Zero]),
    ("renameat2", libc::SYS_renameat2, 353, &[At, Existing(MOVED_FROM), At, Created(MOVED_TO), Zero]),
    ("linkat", libc::SYS_linkat, 303, &[At, Existing(LINKED), At, Created(NEW_LINK), Zero]),
    ("symlinkat", libc::SYS_symlinkat, 304, &[Target, At, Created(NEW_LINK)]),
    ("chmod", numbers::SYS_chmod, 15, &[File(NAME), Mode]),
    ("lchown", numbers::SYS_lchown, 198, &[Existing(NAME), Serial, Serial]),
    ("unlink", numbers::SYS_unlink, 10, &[Existing(REMOVED)]),
    ("rename", numbers::SYS_rename, 38, &[Existing(MOVED_FROM), Created(MOVED_TO)]),
];

/// Two files, one of which a call is about to use.
struct Twins {
    directory: &'static str,
    names: [String; 2],
    before: [Option<Stat>; 2],
}

impl Twins {
    fn new(tree: &Tree, directory: &'static str, stem: &str) -> Self {
        let names = [0, 1].map(|twin| format!("{stem}{twin}"));
        let before = names.each_ref().map(|name| tree.status(directory, name));
        Self {
            directory,
            names,
            before,
        }
    }

    /// Returns the path of the one that has changed.
    fn changed(&self, tree: &Tree) -> Option<String> {
        let summary = |status: Option<Stat>| {
            status.map(|file| {
                (
                    file.st_mode,
                    file.st_uid,
                    file.st_size,
                    file.st_mtime,
                    file.st_nlink,
                )
            })
        };
        let (name, _) = self.names.iter().zip(self.before).find(|(name, before)| {
            summary(tree.status(self.directory, name)) != summary(*before)
        })?;
        Some(tree.absolute(self.directory, name))
    }
}

/// Changes a file's name or attributes.
pub(super) fn change(caller: &mut Caller, tree: &Tree) -> Truth {
    let (name, native, compat, parameters) = caller.pick(CHANGES);
    let serial = i64::try_from(caller.index).unwrap() + 100;

    let mut arguments = Vec::new();
    let mut paths = Vec::new();
    let mut has_dirfd = false;
    for parameter in parameters {
        let directory = tree.pick_directory(caller);
        let (stem, fields) = match *parameter {
            At => {
                has_dirfd = true;
                continue;
            }
            File(fields) => ("file".to_owned(), fields),
            Existing(fields) => {
                let stem = format!("old-{serial}-");
                (0..2).for_each(|twin| tree.create(directory, &format!("{stem}{twin}")));
                (stem, fields)
            }
            Created(fields) => (format!("new-{serial}-"), fields),
            other => {
                arguments.push(match other {
                    Target => caller.store_path("file0"),
                    Mode => caller.random.random_range(0..0o1000),
                    Serial => serial,
                    Times => {
                        caller.store(&[serial, 0, serial, 0].map(i64::to_le_bytes).concat(), &[])
                    }
                    _ => 0,
                });
                continue;
            }
        };

        let given = if stem == "file" {
            caller.pick(&["file", "link"])
        } else {
            &stem
        };
        let (fd, path) = tree.spell(caller, directory, &format!("{given}0"), has_dirfd);
        arguments.extend(has_dirfd.then_some(fd));
        arguments.push(caller.store_path(&path));
        paths.push((Twins::new(tree, directory, &stem), fields));
    }

    let (_, mut truth) = caller.call(numbers::native_name(name), native, compat, &arguments);
    truth.is_forgeable = caller.via != Via::IoUring;
    for (twins, fields) in paths {
        if let Some(path) = twins.changed(tree) {
            fields.iter().for_each(|field| truth.set(field, &path));
        }
    }
    truth
}

pub(super) fn open(caller: &mut Caller, tree: &Tree) -> Truth {
    let (name, native, compat) = caller.pick(&[
        (numbers::native_name("open"), numbers::SYS_open, 5),
        ("openat", libc::SYS_openat, 295),
        ("openat2", libc::SYS_openat2, 437),
    ]);
    let extra_flags = [0, 0, O_TRUNC, O_APPEND, O_CREAT, O_CREAT | O_TRUNC, O_PATH];
    let flags = caller.pick(&[O_RDONLY, O_WRONLY, O_RDWR]) | caller.pick(&extra_flags);
    let mode = if flags & O_CREAT == 0 {
        0
    } else {
        caller.pick(&[0o600, 0o700])
    };

    let directory = tree.pick_directory(caller);
    let is_new = flags & O_CREAT != 0 && caller.random.random();
    let stem = if is_new {
        &format!("new-{}-open-", caller.index)
    } else {
        "file"
    };
    let twins = Twins::new(tree, directory, stem);
    let given = if is_new {
        stem
    } else {
        caller.pick(&["file", "link"])
    };
    let (fd, path) = tree.spell(caller, directory, &format!("{given}0"), compat != 5);
    let path = caller.store_path(&path);

    let arguments = match name {
        "openat2" => {
            // The kernel's `struct open_how` holds the flags, the mode and the resolve flags.
            let races =
                [(0, O_WRONLY), (0, O_TRUNC), (0, O_DIRECTORY), (8, 0o100)].map(|(field, bit)| {
                    let byte = bit.ilog2() / 8;
                    (field + byte as usize, bit.to_le_bytes()[byte as usize])
                });
            let how = [flags.into(), mode, 0].map(i64::to_le_bytes).concat();
            vec![fd, path, caller.store(&how, &races), 24]
        }
        _ if compat == 5 => vec![path, flags.into(), mode],
        _ => vec![fd, path, flags.into(), mode],
    };
    let (result, mut truth) = caller.call(name, native, compat, &arguments);
    if result >= 0 {
        describe_open(&mut truth, result, tree, &twins);
        truth.is_forgeable &= name == "openat2" && caller.via != Via::IoUring;
    }
    truth
}

/// Inspects a new descriptor and closes it.
fn describe_open(truth: &mut Truth, fd: i64, tree: &Tree, twins: &Twins) {
    // SAFETY: the call just returned this descriptor.
    let file = unsafe { OwnedFd::from_raw_fd(fd.try_into().unwrap()) };
    let (path, status) = (tree.path_of(fd), fstat(&file).unwrap());
    let flags = fcntl_getfl(&file).unwrap();
    let before = twins.before[usize::from(path.ends_with('1'))];

    let can_read = [OFlags::RDONLY, OFlags::RDWR].contains(&(flags & OFlags::ACCMODE));
    let can_write = [OFlags::WRONLY, OFlags::RDWR].contains(&(flags & OFlags::ACCMODE));
    let is_changed = can_write || before.is_some_and(|before| before.st_size > status.st_size);

    truth.set("fd.name", &path);
    truth.set("fs.path.name", &path);
    truth.set("fd.num", fd);
    truth.set("fd.ino", status.st_ino);
    truth.set("fd.typechar", "f");
    // Falco reports the requested access for `O_PATH`, although the kernel ignores it.
    if flags.contains(OFlags::PATH) {
        truth.matches_rules = false;
        return;
    }

    truth.set("evt.is_open_read", can_read);
    truth.set("evt.is_open_write", can_write);
    truth.set("evt.is_open_create", before.is_none());
    if before.is_none() && status.st_mode & 0o100 != 0 {
        truth.set("evt.is_open_exec", true);
    }
    if is_changed {
        truth.set("fs.path.written", &path);
    }
    truth.matches_rules =
        (can_read && path.contains("/secret/")) || (is_changed && path.contains("/plain/"));
    truth.is_forgeable = before.is_some() && status.st_size == 0;

    // Let the next truncation be visible.
    if can_write {
        rustix::io::write(&file, b"contents").unwrap();
    }
}

pub(super) fn change_directory(caller: &mut Caller, tree: &mut Tree) -> Truth {
    match caller.random.random_range(0..6) {
        0 => tree.enter_chroot(),
        1 | 2 => tree.leave_chroot(),
        _ => {}
    }

    let directory = tree.pick_directory(caller);
    let (_, path) = tree.spell(caller, directory, "here", false);
    let path = caller.store_path(&path);
    let (_, mut truth) = caller.call("chdir", libc::SYS_chdir, 12, &[path]);
    // Only the new directory comes from the kernel, and `proc.cwd` is never excused.
    truth.matches_rules = false;
    truth
}

/// Runs a copy of `true` or `false` in a child that shares this process's memory until the exec.
pub(super) fn execute(caller: &mut Caller, tree: &Tree) -> Truth {
    let directory = tree.pick_directory(caller);
    let (_, path) = tree.spell(caller, directory, "program0", false);
    let path = caller.store_path(&path);
    let argument = caller.store(b"argument\0", &[]);
    let argv = [path, argument, 0];

    let (status, mut truth) = caller.race("execve", |_| {
        let (mut pid, null) = (0, std::ptr::null::<libc::c_void>());
        // SAFETY: the strings are in the caller's arena, and `argv` ends with a null pointer.
        let error = unsafe {
            libc::posix_spawn(
                &raw mut pid,
                path as _,
                null.cast(),
                null.cast(),
                argv.as_ptr().cast(),
                null.cast(),
            )
        };
        assert_eq!(error, 0);
        match waitpid(Pid::from_raw(pid), None).unwrap() {
            WaitStatus::Exited(_, status) => status.into(),
            other => panic!("{other:?}"),
        }
    });
    truth.set(
        "proc.exepath",
        tree.absolute(directory, &format!("program{status}")),
    );
    truth.set("proc.args", "argument");
    truth
}
