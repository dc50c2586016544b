//! Programs that repeat one operation. Each starts when it receives a byte on standard input.

use std::path::Path;

use nix::libc;
use tiercel_ports::free_address;

use super::static_program::StaticProgram;

/// `AT_FDCWD` in a register.
const CURRENT_DIRECTORY: u64 = u64::MAX - 99;

/// Opens and closes a file.
pub fn open_loop(count: u64, path: &str) -> StaticProgram {
    let mut program = StaticProgram::default();
    let path = program.text(path);
    program.wait_for_start();
    program.repeat(count, |program| {
        program.call(libc::SYS_openat, &[CURRENT_DIRECTORY, path, 0, 0]);
        program.call(libc::SYS_close, &[3]);
    });
    program
}

/// Forks, executes an empty program and waits for it to exit. The empty program is written to
/// `path`.
///
/// # Errors
/// Fails if the program cannot be written.
pub fn exec_loop(count: u64, path: &Path) -> anyhow::Result<StaticProgram> {
    StaticProgram::default().write(path)?;
    let mut program = StaticProgram::default();
    let path = program.text(&path.to_string_lossy());
    let arguments = program.list(&[path]);
    let environment = program.list(&[]);
    program.wait_for_start();
    program.repeat(count, |program| {
        program.child(|program| program.call(libc::SYS_execve, &[path, arguments, environment]));
        program.wait_for_child(0);
    });
    Ok(program)
}

/// Returns a program that `count` times connects to its own listener over loopback, accepts, and
/// closes both ends. The client resets each connection, which frees its port immediately.
///
/// # Errors
/// Fails if no port is free.
pub fn connect_loop(count: u64) -> anyhow::Result<StaticProgram> {
    // The descriptors that the kernel will assign.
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

    // `program.bytes` adds data to the program and returns its address. These are a `sockaddr_in`
    // for 127.0.0.1, a `struct linger` of 8 bytes with a time of zero, and the 4-byte integer 1.
    let address = program.bytes(&[2, 0, port[0], port[1], 127, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0]);
    let reset = program.bytes(&[1, 0, 0, 0, 0, 0, 0, 0]);
    let yes = program.bytes(&[1, 0, 0, 0]);

    program.wait_for_start();
    program.call(libc::SYS_socket, &[AF_INET, SOCK_STREAM, 0]);
    // A port from `free_address` can be bound only with SO_REUSEADDR.
    program.call(
        libc::SYS_setsockopt,
        &[LISTENER, SOL_SOCKET, SO_REUSEADDR, yes, 4],
    );
    program.call(libc::SYS_bind, &[LISTENER, address, ADDRESS_BYTES]);
    program.call(libc::SYS_listen, &[LISTENER, BACKLOG]);

    program.repeat(count, |program| {
        program.call(libc::SYS_socket, &[AF_INET, SOCK_STREAM, 0]);
        program.call(
            libc::SYS_setsockopt,
            &[CLIENT, SOL_SOCKET, SO_LINGER, reset, 8],
        );
        program.call(libc::SYS_connect, &[CLIENT, address, ADDRESS_BYTES]);
        program.call(libc::SYS_accept4, &[LISTENER, 0, 0, 0]);
        program.call(libc::SYS_close, &[CLIENT]);
        program.call(libc::SYS_close, &[SERVER]);
    });
    Ok(program)
}

/// Starts idle processes that run until standard input is closed, and writes a byte after all have
/// started.
pub fn idle_processes(count: u64) -> StaticProgram {
    let mut program = StaticProgram::default();
    let buffer = program.bytes(&[0; 8]);
    let wait = |program: &mut StaticProgram| program.call(libc::SYS_read, &[0, buffer, 1]);
    program.repeat(count, |program| program.child(wait));
    program.call(libc::SYS_write, &[1, buffer, 1]);
    wait(&mut program);
    program.repeat(count, |program| program.wait_for_child(0));
    program
}
