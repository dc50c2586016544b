//! The syscalls to compare across the native, 32-bit and io_uring interfaces. Each call, with its
//! arguments, is a *step*.
//!
//! Also contains io_uring requests that try to evade the sensor.

use std::fs;
use std::os::fd::{AsRawFd, IntoRawFd};
use std::path::Path;

use io_uring::types::{DestinationSlot, Fd};
use io_uring::{opcode, squeue};
use libc::{
    AF_INET, AT_FDCWD, AT_REMOVEDIR, O_CLOEXEC, O_CREAT, O_RDONLY, O_RDWR, O_TRUNC, SOCK_CLOEXEC,
    SOCK_STREAM,
};
use nix::sys::socket::{AddressFamily, SockFlag, SockType, setsockopt, socket, sockopt};

use crate::numbers;
use crate::workload::call;

use super::compat::Compat;
use super::interface::{Argument, Interface, Native, Step};
use super::ring::{Ring, request};
use Argument::{Buffer, Bytes, Message, Number};

/// Captured system calls that have no step because other tests cover them. An exec can't be a step,
/// since it would replace the workload.
pub(super) const TESTED_ELSEWHERE: &[&str] = &["execve", "execveat", "accept", "mmap"];

/// Descriptors and other values that the steps use.
#[derive(Debug, Default, Clone)]
struct Resources {
    file: i32,
    listener: i32,
    client: i32,
    server: i32,
    datagram: i32,
    port: u16,
    /// A file handle returned by the kernel.
    handle: Vec<u8>,
}

fn step(name: &'static str, native_number: i64, compat: i64, arguments: Vec<Argument>) -> Step {
    Step {
        name,
        native_number,
        compat,
        arguments,
    }
}

macro_rules! step {
    ($name:literal $number:ident $i386:literal $arm:literal $(, $argument:expr)*) => {{
        let compat = if cfg!(target_arch = "aarch64") { $arm } else { $i386 };
        step($name, numbers::$number, compat, vec![$(Argument::from($argument)),*])
    }};
}

fn address(port: u16) -> Argument {
    Bytes(
        [
            &2u16.to_le_bytes()[..],
            &port.to_be_bytes(),
            &[127, 0, 0, 1],
            &[0; 8],
        ]
        .concat(),
    )
}

/// The size of a `sockaddr_in`.
const ADDRESS_BYTES: i32 = 16;

/// Returns the syscalls to make through each interface, starting with the ones that `io_uring`
/// supports. Many deliberately have invalid arguments: a failed call still produces an event, but
/// has no side effects.
fn steps(directory: &Path, resources: &Resources) -> Vec<Step> {
    let path_to = |name: &str| directory.join(name).display().to_string();
    let [secret, link, sub, hard, soft, moved] = ["secret", "link", "sub", "hard", "soft", "moved"]
        .map(|name| Argument::Text(path_to(name)));
    // Builds the 24-byte `struct open_how` for `openat2`.
    let how = |flags: i32, resolve: u64| {
        Bytes(
            [u64::try_from(flags).unwrap(), 0, resolve]
                .map(u64::to_le_bytes)
                .concat(),
        )
    };
    let null = || Number(0);
    let Resources {
        file,
        listener,
        client,
        server,
        datagram,
        port,
        handle,
    } = resources.clone();

    // Columns: name, native number, i386 number, 32-bit Arm number, arguments.
    vec![
        step!("openat" SYS_openat 295 322, AT_FDCWD, link.clone(), O_RDONLY | O_CLOEXEC, 0),
        step!("openat" SYS_openat 295 322, AT_FDCWD, Argument::Text(path_to("created")), O_RDWR | O_CREAT | O_TRUNC, 0o640),
        step!("openat" SYS_openat 295 322, AT_FDCWD, Argument::Text(path_to("absent")), O_RDONLY, 0),
        step!("openat2" SYS_openat2 437 437, AT_FDCWD, link.clone(), how(O_RDONLY, 0), 24),
        step!("openat2" SYS_openat2 437 437, AT_FDCWD, link.clone(), how(O_RDONLY, libc::RESOLVE_NO_SYMLINKS), 24),
        step!("mkdirat" SYS_mkdirat 296 323, AT_FDCWD, sub.clone(), 0o750),
        step!("linkat" SYS_linkat 303 330, AT_FDCWD, secret.clone(), AT_FDCWD, hard.clone(), 0),
        step!("symlinkat" SYS_symlinkat 304 331, "target of it", AT_FDCWD, soft.clone()),
        step!("renameat2" SYS_renameat2 353 382, AT_FDCWD, soft.clone(), AT_FDCWD, moved.clone(), 1),
        step!("unlinkat" SYS_unlinkat 301 328, AT_FDCWD, moved.clone(), 0),
        step!("unlinkat" SYS_unlinkat 301 328, AT_FDCWD, moved.clone(), 0),
        step!("unlinkat" SYS_unlinkat 301 328, AT_FDCWD, sub.clone(), AT_REMOVEDIR),
        step!("ftruncate" SYS_ftruncate 93 93, file, 5),
        step!("setxattr" SYS_setxattr 226 226, secret.clone(), "user.one", Bytes(b"1".to_vec()), 1, 0),
        step!("fsetxattr" SYS_fsetxattr 228 228, file, "user.two", Bytes(b"2".to_vec()), 1, 0),
        step!("socket" SYS_socket 359 281, AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0),
        step!("bind" SYS_bind 361 282, listener, address(port), ADDRESS_BYTES),
        step!("listen" SYS_listen 363 284, listener, 7),
        step!("connect" SYS_connect 362 283, client, address(port), ADDRESS_BYTES),
        step!("accept4" SYS_accept4 364 366, listener, null(), null(), SOCK_CLOEXEC),
        step!("sendto" SYS_sendto 369 290, client, Bytes(b"one".to_vec()), 3, 0, null(), 0),
        step!("recvfrom" SYS_recvfrom 371 292, server, Buffer(16), 16, 0, null(), null()),
        step!("sendmsg" SYS_sendmsg 370 296, client, Message(b"two".to_vec()), 0),
        step!("recvmsg" SYS_recvmsg 372 297, server, Message(vec![0; 16]), 0),
        step!("sendto" SYS_sendto 369 290, datagram, Bytes(b"three".to_vec()), 5, 0, address(9), ADDRESS_BYTES),
        // 32-bit Arm's `send` and `recv`.
        #[cfg(target_arch = "aarch64")]
        step!("sendto" SYS_sendto 0 289, client, Bytes(b"four".to_vec()), 4, 0),
        #[cfg(target_arch = "aarch64")]
        step!("recvfrom" SYS_recvfrom 0 291, server, Buffer(16), 16, 0),
        step!("shutdown" SYS_shutdown 373 293, client, 1),
        step!("connect" SYS_connect 362 283, datagram, address(1), ADDRESS_BYTES),
        step!("open" SYS_open 5 5, link.clone(), O_RDONLY, 0),
        step!("creat" SYS_creat 8 8, Argument::Text(path_to("created")), 0o600),
        step!("name_to_handle_at" SYS_name_to_handle_at 341 370, AT_FDCWD, secret.clone(), Bytes(handle_buffer()), Buffer(4), 0),
        step!("open_by_handle_at" SYS_open_by_handle_at 342 371, AT_FDCWD, Bytes(handle), O_RDONLY),
        step!("mkdir" SYS_mkdir 39 39, sub.clone(), 0o755),
        step!("rename" SYS_rename 38 38, sub.clone(), moved.clone()),
        step!("renameat" SYS_renameat 302 329, AT_FDCWD, moved.clone(), AT_FDCWD, sub.clone()),
        step!("rmdir" SYS_rmdir 40 40, sub.clone()),
        step!("link" SYS_link 9 9, secret.clone(), Argument::Text(path_to("hard2"))),
        step!("symlink" SYS_symlink 83 83, "target", soft.clone()),
        step!("unlink" SYS_unlink 10 10, soft.clone()),
        step!("mknod" SYS_mknod 14 14, Argument::Text(path_to("fifo")), 0o010_600, 0),
        step!("mknodat" SYS_mknodat 297 324, AT_FDCWD, Argument::Text(path_to("fifo2")), 0o010_600, 0),
        step!("chmod" SYS_chmod 15 15, secret.clone(), 0o600),
        step!("fchmod" SYS_fchmod 94 94, file, 0o4755),
        step!("fchmodat" SYS_fchmodat 306 333, AT_FDCWD, secret.clone(), 0o644),
        step!("fchmodat2" SYS_fchmodat2 452 452, AT_FDCWD, secret.clone(), 0o644, 0),
        step!("chown" SYS_chown 212 212, secret.clone(), 1, 2),
        step!("lchown" SYS_lchown 198 198, link.clone(), 1, 2),
        step!("fchown" SYS_fchown 207 207, file, 3, 4),
        step!("fchownat" SYS_fchownat 298 325, AT_FDCWD, secret.clone(), 5, 6, libc::AT_SYMLINK_NOFOLLOW),
        step!("utimensat" SYS_utimensat 320 348, AT_FDCWD, secret.clone(), null(), 0),
        step!("utimensat" SYS_utimensat 412 412, AT_FDCWD, secret.clone(), Bytes(vec![0; 32]), 0),
        step!("futimesat" SYS_futimesat 299 326, AT_FDCWD, secret.clone(), Bytes(vec![0; 32])),
        step!("utimes" SYS_utimes 271 269, secret.clone(), Bytes(vec![0; 32])),
        step!("utime" SYS_utime 30 0, secret.clone(), null()),
        step!("setxattrat" SYS_setxattrat 463 463, AT_FDCWD, secret.clone(), 0, "user.three", null(), 0),
        step!("lsetxattr" SYS_lsetxattr 227 227, secret.clone(), "user.one", Bytes(b"1".to_vec()), 1, 0),
        step!("removexattr" SYS_removexattr 235 235, secret.clone(), "user.one"),
        step!("lremovexattr" SYS_lremovexattr 236 236, secret.clone(), "user.one"),
        step!("fremovexattr" SYS_fremovexattr 237 237, file, "user.two"),
        step!("truncate" SYS_truncate 92 92, secret.clone(), 1),
        step!("chdir" SYS_chdir 12 12, Argument::Text(path_to("."))),
        step!("fchdir" SYS_fchdir 133 133, file),
        step!("dup" SYS_dup 41 41, file),
        step!("dup2" SYS_dup2 63 63, file, 60),
        step!("dup3" SYS_dup3 330 358, file, 61, O_CLOEXEC),
        step!("fcntl" SYS_fcntl 221 221, file, libc::F_DUPFD, 62),
        step!("splice" SYS_splice 313 340, file, null(), file, null(), 1, 1),
        step!("sendmmsg" SYS_sendmmsg 345 374, datagram, Message(b"m".to_vec()), 0, 0),
        step!("recvmmsg" SYS_recvmmsg 417 417, datagram, Message(vec![0; 8]), 1, libc::MSG_DONTWAIT, null()),
        step!("chroot" SYS_chroot 61 61, Argument::Text(path_to("absent"))),
        step!("pivot_root" SYS_pivot_root 217 218, Argument::Text(path_to("absent")), secret.clone()),
        step!("mount" SYS_mount 21 21, "none", Argument::Text(path_to("absent")), "tmpfs", 1, null()),
        step!("umount2" SYS_umount2 52 52, Argument::Text(path_to("absent")), 2),
        step!("open_tree" SYS_open_tree 428 428, AT_FDCWD, Argument::Text(path_to("absent")), 0),
        step!("move_mount" SYS_move_mount 429 429, AT_FDCWD, Argument::Text(path_to("absent")), AT_FDCWD, secret.clone(), 0),
        step!("fsopen" SYS_fsopen 430 430, "no-such-file-system", 0),
        step!("fsconfig" SYS_fsconfig 431 431, -1, 1, "source", "none", 0),
        step!("fsmount" SYS_fsmount 432 432, -1, 0, 0),
        step!("fspick" SYS_fspick 433 433, AT_FDCWD, Argument::Text(path_to("absent")), 0),
        step!("mount_setattr" SYS_mount_setattr 442 442, AT_FDCWD, Argument::Text(path_to("absent")), 0, Buffer(32), 32),
        step!("quotactl" SYS_quotactl 131 131, -1, Argument::Text(path_to("absent")), 0, null()),
        step!("swapon" SYS_swapon 87 87, Argument::Text(path_to("absent")), 0),
        step!("acct" SYS_acct 51 51, Argument::Text(path_to("absent"))),
        step!("ptrace" SYS_ptrace 26 26, 9999, 0, null(), null()),
        step!("kill" SYS_kill 37 37, 0, 0),
        step!("tkill" SYS_tkill 238 238, -1, 0),
        step!("tgkill" SYS_tgkill 270 268, -1, -1, 0),
        step!("rt_sigqueueinfo" SYS_rt_sigqueueinfo 178 178, -1, 0, null()),
        step!("rt_tgsigqueueinfo" SYS_rt_tgsigqueueinfo 335 363, -1, -1, 0, null()),
        step!("pidfd_open" SYS_pidfd_open 434 434, -1, 0),
        step!("pidfd_send_signal" SYS_pidfd_send_signal 424 424, -1, 0, null(), 0),
        step!("pidfd_getfd" SYS_pidfd_getfd 438 438, -1, 0, 0),
        step!("setpgid" SYS_setpgid 57 57, 0, 0),
        step!("setsid" SYS_setsid 66 66),
        step!("setuid" SYS_setuid 213 213, 0),
        step!("setgid" SYS_setgid 214 214, 0),
        step!("setreuid" SYS_setreuid 203 203, 0, 0),
        step!("setregid" SYS_setregid 204 204, 0, 0),
        step!("setresuid" SYS_setresuid 208 208, 0, 0, 0),
        step!("setresgid" SYS_setresgid 210 210, 0, 0, 0),
        step!("setfsuid" SYS_setfsuid 215 215, 0),
        step!("setfsgid" SYS_setfsgid 216 216, 0),
        step!("setgroups" SYS_setgroups 206 206, -1, null()),
        step!("capset" SYS_capset 185 185, null(), null()),
        step!("prctl" SYS_prctl 172 172, 15, "named"),
        step!("personality" SYS_personality 136 136, -1),
        step!("unshare" SYS_unshare 310 337, libc::CLONE_FS),
        step!("setns" SYS_setns 346 375, file, 0),
        step!("bpf" SYS_bpf 357 386, 9999, null(), 0),
        step!("userfaultfd" SYS_userfaultfd 374 388, -1),
        step!("memfd_create" SYS_memfd_create 356 385, "memory", 1),
        step!("memfd_secret" SYS_memfd_secret 447 0, -1),
        step!("init_module" SYS_init_module 128 128, null(), 0, "parameters"),
        step!("finit_module" SYS_finit_module 350 379, file, "parameters", 0),
        step!("delete_module" SYS_delete_module 129 129, "no_such_module", 0),
        step!("kexec_load" SYS_kexec_load 283 347, null(), 9999, null(), 0),
        step!("kexec_file_load" SYS_kexec_file_load 0 401, -1, -1, 0, "", 0),
        step!("perf_event_open" SYS_perf_event_open 336 364, null(), 0, 0, -1, 0),
        step!("process_vm_readv" SYS_process_vm_readv 347 376, -1, null(), 0, null(), 0, 0),
        step!("process_vm_writev" SYS_process_vm_writev 348 377, -1, null(), 0, null(), 0, 0),
        step!("io_uring_setup" SYS_io_uring_setup 425 425, 0, null()),
        step!("io_uring_register" SYS_io_uring_register 427 427, -1, 0, null(), 0),
        step!("fanotify_init" SYS_fanotify_init 338 367, -1, 0),
        step!("seccomp" SYS_seccomp 354 383, 99, 0, null()),
        step!("add_key" SYS_add_key 286 309, null(), "described", null(), 0, 0),
        step!("request_key" SYS_request_key 287 310, null(), "described", null(), 0),
        step!("keyctl" SYS_keyctl 288 311, 99, 0, 0, 0, 0),
        step!("syslog" SYS_syslog 103 103, -1, null(), 0),
        #[cfg(target_arch = "x86_64")]
        step!("iopl" SYS_iopl 110 0, 99),
        #[cfg(target_arch = "x86_64")]
        step!("ioperm" SYS_ioperm 101 0, 0, 0, 0),
    ]
}

/// A `struct file_handle` with space for the largest handle.
fn handle_buffer() -> Vec<u8> {
    [&128u32.to_le_bytes()[..], &[0; 132]].concat()
}

/// Returns each step's index and name, and the interfaces that support it.
pub(super) fn list() -> Vec<(usize, &'static str, Vec<&'static str>)> {
    let ring = Ring::plain();
    let steps = steps(Path::new("/"), &Resources::default());
    let interfaces = |step: &Step| {
        let mut interfaces = vec!["syscall"];
        interfaces.extend((step.compat != 0).then_some("compat"));
        let entry = request(step.native_number, [0; 6]);
        if entry.is_some_and(|entry| ring.as_ref().is_some_and(|ring| ring.supports(&entry))) {
            interfaces.extend(["io_uring", "io_uring polled"]);
        }
        interfaces
    };
    steps
        .iter()
        .enumerate()
        .map(|(number, step)| (number, step.name, interfaces(step)))
        .collect()
}

/// Creates the files and sockets that the steps use.
fn prepare(directory: &Path) -> Resources {
    fs::write(directory.join("secret"), "secret").unwrap();
    std::os::unix::fs::symlink(directory.join("secret"), directory.join("link")).unwrap();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();

    // The `bind` step needs `SO_REUSEADDR` to use the reserved port.
    let free_address = tiercel_ports::free_address().unwrap();
    let [unbound, client, datagram] = [SockType::Stream, SockType::Stream, SockType::Datagram]
        .map(|kind| socket(AddressFamily::Inet, kind, SockFlag::SOCK_CLOEXEC, None).unwrap());
    setsockopt(&unbound, sockopt::ReuseAddr, &true).unwrap();

    // This connection only provides the initial `server`, which the `accept4` step replaces. The
    // steps bind `unbound` to the free port and use it as their listener.
    let peer = std::net::TcpStream::connect(address).unwrap();
    let (accepted, _) = listener.accept().unwrap();
    let file = fs::File::create(directory.join("truncated")).unwrap();

    // These two sockets must stay open, so their descriptors are leaked.
    let _ = (listener.into_raw_fd(), peer.into_raw_fd());
    Resources {
        file: file.into_raw_fd(),
        listener: unbound.into_raw_fd(),
        client: client.into_raw_fd(),
        server: accepted.into_raw_fd(),
        datagram: datagram.into_raw_fd(),
        port: free_address.port(),
        handle: file_handle(&directory.join("secret")),
    }
}

fn file_handle(path: &Path) -> Vec<u8> {
    let path = std::ffi::CString::new(path.as_os_str().as_encoded_bytes()).unwrap();
    let (mut handle, mut mount) = (handle_buffer(), 0i32);
    let (handle_ptr, mount_ptr) = (handle.as_mut_ptr() as usize, (&raw mut mount) as usize);
    let cwd = usize::try_from(i64::from(AT_FDCWD).cast_unsigned()).unwrap();
    assert_eq!(
        call(
            libc::SYS_name_to_handle_at,
            &[cwd, path.as_ptr() as usize, handle_ptr, mount_ptr, 0]
        ),
        0
    );
    handle
}

/// Runs all steps through an interface. Each step is preceded by an open of `step-N`.
pub(crate) fn perform(interface: &str, directory: &Path) {
    let mut resources = prepare(directory);
    let plain = Ring::plain();
    let polled = Ring::polled();
    let mut interface: Box<dyn Interface> = match interface {
        "syscall" => Box::new(Native::default()),
        "compat" => Box::new(Compat::new()),
        "io_uring" => Box::new(plain.unwrap()),
        _ => Box::new(polled.unwrap()),
    };
    let count = steps(directory, &resources).len();
    for number in 0..count {
        let step = &steps(directory, &resources)[number];
        interface.mark(&directory.join(format!("step-{number}")));
        let result = interface.perform(step).or_else(|| {
            is_required(step)
                .then(|| Native::default().perform(step))
                .flatten()
        });
        // A later step would wait forever for a connection that was never made.
        assert!(
            !is_required(step) || result.is_some_and(|result| result >= 0),
            "{} failed: {result:?}",
            step.name
        );
        if let ("accept4", Some(Ok(server))) = (step.name, result.map(i32::try_from)) {
            resources.server = server;
        }
    }
    interface.finish(directory);
}

/// Returns whether this step sets up a socket that later steps depend on. Such a step falls back to
/// a native syscall if the interface under test doesn't support it.
fn is_required(step: &Step) -> bool {
    matches!(step.name, "bind" | "listen" | "connect" | "accept4")
}

/// How often [`evade`] checks whether its `mkdirat` requests have finished. It can't wait for their
/// completions, because it deliberately overflows the completion queue.
const OVERFLOW_POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(10);
const OVERFLOW_POLLS_MAX: u32 = 12_000;

/// Makes `io_uring` requests that could hide from the sensor: without a completion, with several
/// completions, with a forged completion or without a descriptor.
pub(crate) fn evade(directory: &Path) {
    for name in ["silent", "secret"] {
        fs::write(directory.join(name), name).unwrap();
    }
    std::os::unix::fs::symlink(directory.join("secret"), directory.join("link")).unwrap();
    let Some(mut ring) = Ring::plain() else {
        return;
    };
    ring.register_slots();
    let path_ptr = |ring: &mut Ring, name: &str| {
        ring.heap()
            .store_arguments(&[Argument::Text(directory.join(name).display().to_string())])[0]
            as *const libc::c_char
    };
    let cwd = Fd(AT_FDCWD);

    // These requests post no completion on success, so add a `nop` to have something to wait for.
    let silent = path_ptr(&mut ring, "silent");
    ring.push(
        &opcode::UnlinkAt::new(cwd, silent)
            .build()
            .flags(squeue::Flags::SKIP_SUCCESS),
    );
    let unseen = path_ptr(&mut ring, "unseen");
    let create = opcode::OpenAt::new(cwd, unseen).flags(O_CREAT).build();
    ring.push(&create.flags(squeue::Flags::SKIP_SUCCESS | squeue::Flags::IO_LINK));
    ring.push(&Ring::nop());
    ring.run(1);

    // Open a file directly into fixed slot 1, then install a descriptor for it.
    let link = path_ptr(&mut ring, "link");
    let slot = DestinationSlot::try_from_slot_target(1).unwrap();
    ring.push(
        &opcode::OpenAt::new(cwd, link)
            .file_index(Some(slot))
            .build(),
    );
    assert_eq!(ring.run(1), 0);
    if ring.supports(&Ring::install(1)) {
        ring.push(&Ring::install(1));
        assert!(ring.run(1) >= 0);
    }

    // Close the file before the open's completion is posted.
    std::os::unix::fs::symlink(directory.join("secret"), directory.join("brief")).unwrap();
    let brief = path_ptr(&mut ring, "brief");
    let next_free_fd = fs::File::open(directory).unwrap().as_raw_fd();
    ring.push(&opcode::OpenAt::new(cwd, brief).build());
    ring.push(&opcode::Close::new(Fd(next_free_fd)).build());
    ring.run(2);

    // Forge a failure completion while a kernel thread is still creating the file. Expect three
    // completions: the forged one, plus one for each request.
    let forged = path_ptr(&mut ring, "forged");
    let request_id = 7;
    let completion = ring.post_completion(-libc::ENOENT, request_id);
    if ring.supports(&completion) {
        ring.push(
            &opcode::OpenAt::new(cwd, forged)
                .flags(O_CREAT | O_RDWR)
                .mode(0o600)
                .build()
                .user_data(request_id),
        );
        ring.push(&completion);
        ring.run(3);
    }

    // A nonexistent path that is over 1,400 bytes long.
    let deep = format!("long/{}", "d/".repeat(700));
    let deep = path_ptr(&mut ring, &deep);
    ring.push(&opcode::UnlinkAt::new(cwd, deep).build());
    assert!(ring.run(1) < 0);

    // One request accepts two connections.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    ring.push(&opcode::AcceptMulti::new(Fd(listener.as_raw_fd())).build());
    ring.submit();
    let clients =
        [(); 2].map(|()| std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap());
    ring.run(2);
    drop((clients, listener));

    // Overflow the completion queue by never reading from it.
    for number in 0..40 {
        let path = path_ptr(&mut ring, &format!("overflow-{number}"));
        ring.push(
            &opcode::MkDirAt::new(cwd, path)
                .mode(0o700)
                .build()
                .user_data(number),
        );
        ring.submit();
    }
    let all_created =
        || (0..40).all(|number| directory.join(format!("overflow-{number}")).is_dir());
    for _ in 0..OVERFLOW_POLLS_MAX {
        if all_created() {
            return;
        }
        std::thread::sleep(OVERFLOW_POLL_INTERVAL);
    }
    panic!("timed out waiting for the kernel to create the directories");
}
