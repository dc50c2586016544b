//! Programs that repeat one operation. Each `*_loop` program waits for a byte on standard input
//! before it starts.

use std::path::Path;

use nix::libc;
use tiercel_ports::free_address;

use super::static_program::StaticProgram;

/// The value -100, as it appears in an unsigned register.
const AT_FDCWD: u64 = u64::MAX - 99;

/// Returns a program that opens and closes a file `count` times.
pub fn open_loop(count: u64, path: &str) -> StaticProgram {
    let mut program = StaticProgram::default();
    let path = program.add_string(path);
    program.wait_for_start();
    program.repeat(count, |program| {
        program.syscall(libc::SYS_openat, &[AT_FDCWD, path, 0, 0]);
        program.syscall(libc::SYS_close, &[3]);
    });
    program
}

/// Returns a program that forks, execs an empty program and waits for it to exit, `count` times.
/// The empty program is written to `path`.
///
/// # Errors
/// Fails if the empty program cannot be written.
pub fn exec_loop(count: u64, path: &Path) -> anyhow::Result<StaticProgram> {
    StaticProgram::default().write(path)?;
    let mut program = StaticProgram::default();
    let path = program.add_string(&path.to_string_lossy());
    let arguments = program.add_pointer_array(&[path]);
    let environment = program.add_pointer_array(&[]);
    program.wait_for_start();
    program.repeat(count, |program| {
        program.fork(|program| program.syscall(libc::SYS_execve, &[path, arguments, environment]));
        program.wait_for_child(0);
    });
    Ok(program)
}

/// Returns a program that connects to its own loopback listener, accepts, and closes both ends,
/// `count` times. The client resets each connection, which frees its port immediately.
///
/// # Errors
/// Fails if no port is free.
pub fn connect_loop(count: u64) -> anyhow::Result<StaticProgram> {
    // The file descriptors that the kernel will assign.
    const LISTENER: u64 = 3;
    const CLIENT: u64 = 4;
    const SERVER: u64 = 5;

    const AF_INET: u64 = 2;
    const SOCK_STREAM: u64 = 1;
    const SOL_SOCKET: u64 = 1;
    const SO_REUSEADDR: u64 = 2;
    const SO_LINGER: u64 = 13;

    const ADDRESS_BYTES: u64 = 16;
    const BACKLOG: u64 = 16;

    let mut program = StaticProgram::default();
    let port = free_address()?.port().to_be_bytes();

    // A `sockaddr_in` for 127.0.0.1, an 8-byte `struct linger` with a zero timeout, and the 4-byte
    // integer 1.
    let address =
        program.add_bytes(&[2, 0, port[0], port[1], 127, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0]);
    let zero_linger = program.add_bytes(&[1, 0, 0, 0, 0, 0, 0, 0]);
    let yes = program.add_bytes(&[1, 0, 0, 0]);

    program.wait_for_start();
    program.syscall(libc::SYS_socket, &[AF_INET, SOCK_STREAM, 0]);
    // A port from `free_address` can be bound only with SO_REUSEADDR.
    program.syscall(
        libc::SYS_setsockopt,
        &[LISTENER, SOL_SOCKET, SO_REUSEADDR, yes, 4],
    );
    program.syscall(libc::SYS_bind, &[LISTENER, address, ADDRESS_BYTES]);
    program.syscall(libc::SYS_listen, &[LISTENER, BACKLOG]);

    program.repeat(count, |program| {
        program.syscall(libc::SYS_socket, &[AF_INET, SOCK_STREAM, 0]);
        program.syscall(
            libc::SYS_setsockopt,
            &[CLIENT, SOL_SOCKET, SO_LINGER, zero_linger, 8],
        );
        program.syscall(libc::SYS_connect, &[CLIENT, address, ADDRESS_BYTES]);
        program.syscall(libc::SYS_accept4, &[LISTENER, 0, 0, 0]);
        program.syscall(libc::SYS_close, &[CLIENT]);
        program.syscall(libc::SYS_close, &[SERVER]);
    });
    Ok(program)
}
