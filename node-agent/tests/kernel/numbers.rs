//! Numbers of system calls. arm64 lacks the older calls, and makes the newer ones with the same
//! effect instead.

pub(crate) use libc::*;
#[cfg(target_arch = "aarch64")]
pub(crate) use older::*;

/// The number is the same on both architectures, but libc lacks it.
#[expect(non_upper_case_globals, reason = "named as in libc")]
pub(crate) const SYS_setxattrat: i64 = 463;

/// Each older call with the one that replaces it.
const REPLACED: [(&str, &str); 16] = [
    ("open", "openat"),
    ("creat", "openat"),
    ("dup2", "dup3"),
    ("mkdir", "mkdirat"),
    ("rmdir", "unlinkat"),
    ("rename", "renameat"),
    ("mknod", "mknodat"),
    ("link", "linkat"),
    ("unlink", "unlinkat"),
    ("symlink", "symlinkat"),
    ("chmod", "fchmodat"),
    ("chown", "fchownat"),
    ("lchown", "fchownat"),
    ("utime", "utimensat"),
    ("utimes", "utimensat"),
    ("futimesat", "utimensat"),
];

/// Returns the name of the call that this architecture makes.
pub(crate) fn native_name(name: &str) -> &str {
    REPLACED
        .iter()
        .find(|(older, _)| cfg!(target_arch = "aarch64") && *older == name)
        .map_or(name, |(_, newer)| newer)
}

/// Compares lines that each begin with the name of a system call. `expected` has the x86-64 names.
#[track_caller]
pub(crate) fn check_calls(expected: &expect_test::Expect, actual: &str) {
    if cfg!(target_arch = "x86_64") {
        return expected.assert_eq(actual);
    }
    let lines = expected
        .data()
        .lines()
        .filter_map(|line| line.trim_start().split_once(' '));
    assert_eq!(
        actual,
        lines
            .map(|(name, rest)| format!("{} {rest}\n", native_name(name)))
            .collect::<String>()
    );
}

#[cfg(target_arch = "aarch64")]
#[expect(non_upper_case_globals, reason = "named as in libc")]
mod older {
    use crate::workload::AT_FDCWD;

    pub(crate) const SYS_open: i64 = -1;
    pub(crate) const SYS_creat: i64 = -2;
    pub(crate) const SYS_dup2: i64 = -3;
    pub(crate) const SYS_mkdir: i64 = -4;
    pub(crate) const SYS_rmdir: i64 = -5;
    pub(crate) const SYS_rename: i64 = -6;
    pub(crate) const SYS_mknod: i64 = -7;
    pub(crate) const SYS_link: i64 = -8;
    pub(crate) const SYS_unlink: i64 = -9;
    pub(crate) const SYS_symlink: i64 = -10;
    pub(crate) const SYS_chmod: i64 = -11;
    pub(crate) const SYS_chown: i64 = -12;
    pub(crate) const SYS_lchown: i64 = -13;
    pub(crate) const SYS_utime: i64 = -14;
    pub(crate) const SYS_utimes: i64 = -15;
    pub(crate) const SYS_futimesat: i64 = -16;
    pub(crate) const SYS_poll: i64 = libc::SYS_ppoll;
    // arm64 has this call, but libc lacks its number.
    pub(crate) const SYS_fchmodat2: i64 = 452;

    /// Translates an old system call that this architecture lacks, such as `open`, to its
    /// successor, such as `openat`. Returns the number and the arguments; other calls stay as they
    /// are.
    pub(crate) fn replaced(number: i64, arguments: [usize; 6]) -> (i64, [usize; 6]) {
        const CREATING: usize = (libc::O_CREAT | libc::O_WRONLY | libc::O_TRUNC) as usize;
        let [a, b, c, ..] = arguments;
        match number {
            SYS_open => (libc::SYS_openat, [AT_FDCWD, a, b, c, 0, 0]),
            SYS_creat => (libc::SYS_openat, [AT_FDCWD, a, CREATING, b, 0, 0]),
            SYS_dup2 => (libc::SYS_dup3, [a, b, 0, 0, 0, 0]),
            SYS_mkdir => (libc::SYS_mkdirat, [AT_FDCWD, a, b, 0, 0, 0]),
            SYS_rmdir => (
                libc::SYS_unlinkat,
                [AT_FDCWD, a, libc::AT_REMOVEDIR as usize, 0, 0, 0],
            ),
            SYS_rename => (libc::SYS_renameat, [AT_FDCWD, a, AT_FDCWD, b, 0, 0]),
            SYS_mknod => (libc::SYS_mknodat, [AT_FDCWD, a, b, c, 0, 0]),
            SYS_link => (libc::SYS_linkat, [AT_FDCWD, a, AT_FDCWD, b, 0, 0]),
            SYS_unlink => (libc::SYS_unlinkat, [AT_FDCWD, a, 0, 0, 0, 0]),
            SYS_symlink => (libc::SYS_symlinkat, [a, AT_FDCWD, b, 0, 0, 0]),
            SYS_chmod => (libc::SYS_fchmodat, [AT_FDCWD, a, b, 0, 0, 0]),
            SYS_chown => (libc::SYS_fchownat, [AT_FDCWD, a, b, c, 0, 0]),
            SYS_lchown => (
                libc::SYS_fchownat,
                [AT_FDCWD, a, b, c, libc::AT_SYMLINK_NOFOLLOW as usize, 0],
            ),
            SYS_utime | SYS_utimes => (libc::SYS_utimensat, [AT_FDCWD, a, b, 0, 0, 0]),
            SYS_futimesat => (libc::SYS_utimensat, [a, b, c, 0, 0, 0]),
            _ => (number, arguments),
        }
    }
}
