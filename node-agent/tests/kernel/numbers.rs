//! Syscall numbers for x86-64 and arm64. Legacy syscalls such as `open` don't exist on arm64, so
//! tests use their modern equivalents there.

#[cfg(target_arch = "aarch64")]
pub(crate) use legacy::*;
pub(crate) use libc::*;

/// Not defined by libc. The number is the same on both architectures.
#[expect(non_upper_case_globals, reason = "matches libc naming")]
pub(crate) const SYS_setxattrat: i64 = 463;

/// Legacy syscalls and their replacements.
const REPLACEMENTS: [(&str, &str); 16] = [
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

/// Returns the name of the equivalent syscall on this architecture.
pub(crate) fn native_name(name: &str) -> &str {
    REPLACEMENTS
        .iter()
        .find(|(legacy, _)| cfg!(target_arch = "aarch64") && *legacy == name)
        .map_or(name, |(_, modern)| modern)
}

/// Asserts that `actual` matches `expected`, where each line starts with a syscall name. `expected`
/// uses the x86-64 names, which are translated on arm64.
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
#[expect(non_upper_case_globals, reason = "matches libc naming")]
mod legacy {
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

    /// Translates a legacy syscall such as `open` to its replacement, such as `openat`, and returns
    /// the new number and arguments. Other syscalls pass through unchanged.
    pub(crate) fn translate_legacy(number: i64, arguments: [usize; 6]) -> (i64, [usize; 6]) {
        const CREAT_FLAGS: usize = (libc::O_CREAT | libc::O_WRONLY | libc::O_TRUNC) as usize;
        let [a, b, c, ..] = arguments;
        match number {
            SYS_open => (libc::SYS_openat, [AT_FDCWD, a, b, c, 0, 0]),
            SYS_creat => (libc::SYS_openat, [AT_FDCWD, a, CREAT_FLAGS, b, 0, 0]),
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
