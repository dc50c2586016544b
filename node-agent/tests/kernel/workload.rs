//! Workloads for the kernel tests. A workload is a child process that runs one scenario, which is a
//! named sequence of syscalls.

use std::ffi::CString;
use std::io::{Read, Write};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, symlink};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{fs, io, net, thread};

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};

use crate::harness::{DIRECTORY_ENV, SCENARIO_ENV, TIMEOUT};
use crate::numbers;

/// Makes a raw syscall, bypassing libc wrappers that might substitute a different one.
pub(crate) fn call(number: i64, arguments: &[usize]) -> i64 {
    let mut registers = [0usize; 6];
    registers[..arguments.len()].copy_from_slice(arguments);
    #[cfg(target_arch = "aarch64")]
    let (number, registers) = numbers::translate_legacy(number, registers);
    // SAFETY: every pointer argument is null, is deliberately invalid, or points to a live buffer
    // of sufficient size.
    unsafe {
        libc::syscall(
            number,
            registers[0],
            registers[1],
            registers[2],
            registers[3],
            registers[4],
            registers[5],
        )
    }
}

pub(crate) const AT_FDCWD: usize = usize::MAX - 99;

pub(crate) fn c_string(path: impl AsRef<Path>) -> CString {
    CString::new(path.as_ref().as_os_str().as_encoded_bytes()).unwrap()
}

/// Returns a string's address, for use as an argument to [`call`].
pub(crate) fn ptr(text: &CString) -> usize {
    text.as_ptr() as usize
}

/// Runs a scenario if this process was started as a workload, and is a no-op otherwise.
#[test]
fn run() {
    let (Ok(scenario), Ok(directory)) = (std::env::var(SCENARIO_ENV), std::env::var(DIRECTORY_ENV))
    else {
        return;
    };
    let directory = PathBuf::from(directory).canonicalize().unwrap();

    // Wait for the test to send `go\n`.
    io::stdin().read_exact(&mut [0; 3]).unwrap();
    match scenario.as_str() {
        "exec" => exec(&directory),
        "exec from memfd" => exec_from_memfd(),
        "exec of privileged files" => exec_privileged(&directory),
        "exec with long arguments" => exec_with_long_arguments(),
        "open" => open(&directory),
        "open in a private mount namespace" => open_in_private_mounts(&directory),
        #[cfg(target_arch = "x86_64")]
        "open through int 0x80" => open_through_compat(&directory),
        "open with flags" => open_with_flags(&directory),
        "network" => network(&directory),
        "many messages" => many_messages(&directory),
        "slow connections" => slow_connections(&directory),
        "paths" => paths(&directory),
        "mounts" => mounts(&directory),
        "directories" => directories(&directory),
        "identity" => identity(),
        "descriptors" => descriptors(&directory),
        "privileged calls" => privileged_calls(),
        "overlay" => overlay(&directory),
        "pid namespace" => pid_namespace(),
        "threads" => threads(),
        "simultaneous exits" => simultaneous_exits(),
        "flood" => flood(),
        "flood of fchdir" => (0..50_000).for_each(|_| _ = call(libc::SYS_fchdir, &[9_999])),
        "flood until stopped" => flood_until_stopped(&directory),
        "forks and execs" => forks_and_execs(),
        "long-lived processes" => long_lived_processes(&directory),
        "orphan" => orphan(),
        "fork storm" => fork_storm(&directory),
        "process kinds" => process_kinds(&directory),
        "path change" => path_change(&directory),
        "clone flags" => crate::events::fork::clone_with_flags(),
        "user namespaces" => crate::events::fork::create_user_namespaces(),
        #[cfg(target_arch = "x86_64")]
        "legacy forks" => crate::events::fork::legacy_forks(),
        "many event types" => crate::events::parameters::many_event_types(),
        "high argument bits" => crate::events::parameters::high_argument_bits(),
        "cgroups" => crate::cgroups::run(),
        "datagrams" => crate::datagrams::change_peers(),
        "disguised datagrams" => crate::datagrams::disguise(),
        "dropped datagram" => crate::datagrams::overflow(&directory),
        "leave a container" => crate::kernel_filter::escape_container(&directory),
        "random tree" => crate::kernel_filter::random_tree(&directory),
        "mixed syscalls" => crate::kernel_filter::run(&directory),
        "model" => crate::model::run(&directory),
        "io_uring evasions" => crate::syscall_interfaces::evade(&directory),
        other => match other.strip_prefix("interface ") {
            Some(interface) => crate::syscall_interfaces::perform(interface, &directory),
            None => panic!("unknown scenario {other}"),
        },
    }
}

/// Fills the ring buffer with thousands of fork events, then runs a program 20 times.
fn forks_and_execs() {
    for _ in 0..3000 {
        thread::spawn(|| ()).join().unwrap();
    }
    for _ in 0..20 {
        assert!(
            Command::new("/usr/bin/true")
                .arg("marked")
                .status()
                .unwrap()
                .success()
        );
    }
}

/// Starts 100 long-lived processes, interleaved with many short-lived threads. A third of the
/// processes exec another program, and another third leave orphans behind. They all exit when their
/// stdin is closed.
fn long_lived_processes(directory: &Path) {
    let children: Vec<_> = (0..100)
        .map(|number| {
            // These threads' events fill the ring buffer.
            (0..30).for_each(|_| thread::spawn(|| ()).join().unwrap());

            // The shell either waits, execs `cat`, or exits and leaves orphans behind.
            let script = [
                "read line",
                "exec cat",
                "exec 3<&0; read line <&3 & cat <&3 & exit",
            ][number % 3];
            let mut command = Command::new("sh");
            command
                .args(["-c", script, &number.to_string()])
                .current_dir(directory)
                .stdin(Stdio::piped());
            let mut child = command.spawn().unwrap();
            if number % 3 == 2 {
                // The pipe stays open for the orphan.
                let input = child.stdin.take();
                assert!(child.wait().unwrap().success());
                child.stdin = input;
            }
            child
        })
        .collect();

    wait_for_execs(&children);
    let terminal = None;
    run_until_stopped(directory, children, terminal);
}

/// Creates the `complete` file and keeps the children running until the [`STOP`] file exists. The
/// children exit when their stdin (a pipe or the terminal) is closed.
fn run_until_stopped(directory: &Path, children: Vec<Child>, terminal: Option<OwnedFd>) {
    const LIFETIME_MAX: std::time::Duration = std::time::Duration::from_secs(600);
    let started = std::time::Instant::now();
    fs::write(directory.join("complete"), "").unwrap();
    while !directory.join(STOP).exists() && started.elapsed() < LIFETIME_MAX {
        // Keep generating events, so that the test can tell when it has read all earlier ones.
        open_missing_file(1);
        thread::sleep(std::time::Duration::from_millis(10));
    }
    drop(terminal);
    for mut child in children {
        drop(child.stdin.take());
        child.wait().unwrap();
    }
}

/// A shell starts a second shell in the background and exits. The orphaned shell then starts a
/// process that opens a file. The escape sequence in the orphan's arguments simulates an attacker
/// trying to manipulate terminal output.
fn orphan() {
    let script = "exec 3<&0; sh -c 'read line; cat /dev/null; :' 'second\u{1b}[31m' <&3 & exit";
    let mut shell = Command::new("sh")
        .args(["-c", script, "first"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let (input, output) = (shell.stdin.take(), shell.stdout.take());
    assert!(shell.wait().unwrap().success());
    drop(input);
    output.unwrap().read_to_end(&mut Vec::new()).unwrap();
}

/// Starts processes that vary in the attributes tracked by the process table.
fn process_kinds(directory: &Path) {
    fs::set_permissions(directory, fs::Permissions::from_mode(0o755)).unwrap();
    fs::create_dir(directory.join("sub")).unwrap();
    let start = |script: &str, prepare: &dyn Fn(&mut Command)| {
        let mut command = Command::new("sh");
        command
            .args(["-c", script])
            .current_dir(directory)
            .stdin(Stdio::piped());
        prepare(&mut command);
        command.spawn().unwrap()
    };

    // Runs a command in a new session with a controlling terminal.
    let (terminal, slave) = open_terminal();
    let on_terminal = |command: &mut Command| {
        command.stdin(slave.try_clone().unwrap());
        // SAFETY: both calls are safe between fork and exec; descriptor 0 is the terminal by then.
        unsafe {
            command.pre_exec(|| {
                nix::unistd::setsid()?;
                nix::errno::Errno::result(libc::ioctl(0, libc::TIOCSCTTY, 0))
                    .map(drop)
                    .map_err(io::Error::from)
            });
        }
    };

    // Each process waits for input. They differ in program, directory, children, login user,
    // process group, user (65534 is `nobody`) and terminal.
    let mut children = vec![
        start("read line", &|_| ()),
        start("exec cat", &|_| ()),
        start("cd sub; read line", &|_| ()),
        start("exec 3<&0; read line <&3 & wait", &|_| ()),
        start(
            "echo 4242 2>/dev/null >/proc/self/loginuid; exec cat",
            &|_| (),
        ),
        start("read line", &|command| _ = command.process_group(0)),
        start("read line", &|command| _ = command.uid(65534).gid(65534)),
        start("read line", &on_terminal),
    ];

    // The last process is in a new PID namespace.
    unshare(CloneFlags::CLONE_NEWPID).unwrap();
    children.push(start("read line", &|_| ()));
    children
        .iter()
        .for_each(|child| wait_until_idle(child.id()));
    run_until_stopped(directory, children, Some(terminal));
}

/// Opens a pseudo-terminal and returns its master and slave ends.
fn open_terminal() -> (OwnedFd, OwnedFd) {
    let (mut master, mut slave) = (0, 0);
    // SAFETY: openpty writes both descriptors, which have no other owner.
    unsafe {
        assert_eq!(
            libc::openpty(
                &mut master,
                &mut slave,
                std::ptr::null_mut(),
                std::ptr::null(),
                std::ptr::null()
            ),
            0
        );
        libc::fcntl(master, libc::F_SETFD, libc::FD_CLOEXEC);
        (OwnedFd::from_raw_fd(master), OwnedFd::from_raw_fd(slave))
    }
}

/// Waits until a process is blocked waiting for input or for a child.
fn wait_until_idle(pid: u32) {
    use numbers::{SYS_poll, SYS_read, SYS_rt_sigsuspend, SYS_sendfile, SYS_splice, SYS_wait4};
    let blocking_calls = [
        SYS_read,
        SYS_poll,
        SYS_sendfile,
        SYS_splice,
        SYS_wait4,
        SYS_rt_sigsuspend,
    ];
    let is_idle = || {
        let call = fs::read_to_string(format!("/proc/{pid}/syscall")).unwrap();
        call.split(' ')
            .next()
            .and_then(|number| number.parse().ok())
            .is_some_and(|number| blocking_calls.contains(&number))
    };
    let started = std::time::Instant::now();
    while !is_idle() {
        assert!(started.elapsed() < TIMEOUT, "process {pid} is still busy");
        thread::sleep(std::time::Duration::from_millis(1));
    }
}

/// Waits until every `exec cat` child from `long_lived_processes` has finished its exec.
fn wait_for_execs(children: &[Child]) {
    for child in children.iter().skip(1).step_by(3) {
        let comm_path = format!("/proc/{}/comm", child.id());
        while fs::read_to_string(&comm_path).unwrap().trim_end() != "cat" {
            thread::sleep(std::time::Duration::from_millis(1));
        }
    }
}

/// Forks from four shells in parallel. Each forked process opens the `marker` file twice.
fn fork_storm(directory: &Path) {
    fs::write(directory.join("marker"), "").unwrap();
    let fork_loop = "n=0; while [ $n -lt 250 ]; do ( : <marker; ( : <marker; : <marker ); : <marker ); n=$((n+1)); done";
    let script = format!("for family in 1 2 3 4; do ( {fork_loop} ) & done; wait");
    assert!(
        Command::new("/bin/sh")
            .args(["-c", &script])
            .current_dir(directory)
            .status()
            .unwrap()
            .success()
    );
}

fn exec(directory: &Path) {
    // Setting loginuid requires a capability that containers may not have.
    if fs::write("/proc/self/loginuid", "4242").is_err() {
        eprintln!("failed to set loginuid; comparing the unset value instead");
    }
    if let Ok(loginuid) = fs::read("/proc/self/loginuid") {
        fs::write(directory.join("loginuid"), loginuid).unwrap();
    }
    symlink("/usr/bin/true", directory.join("link")).unwrap();
    let mut command = Command::new(directory.join("link"));
    command
        .args(["one", "two three", "", "ünï"])
        .env_clear()
        .env("COLOR", "blue")
        .current_dir(directory);
    assert!(command.status().unwrap().success());
    assert!(
        Command::new(directory.join("no-such-program"))
            .status()
            .is_err()
    );
}

fn exec_with_long_arguments() {
    Command::new("/usr/bin/true")
        .args(vec!["0123456789"; 1000])
        .status()
        .unwrap();
}

fn exec_from_memfd() {
    let name = CString::new("quiet").unwrap();
    let fd = i32::try_from(call(libc::SYS_memfd_create, &[ptr(&name), 0])).unwrap();
    // SAFETY: the descriptor was created above and has no other owner.
    let mut file = fs::File::from(unsafe { OwnedFd::from_raw_fd(fd) });
    file.write_all(&fs::read("/usr/bin/true").unwrap()).unwrap();
    Command::new(format!("/proc/self/fd/{}", file.as_raw_fd()))
        .arg("x")
        .status()
        .unwrap();
}

/// Opens files in various ways to exercise path resolution.
fn open(directory: &Path) {
    let secret = directory.join("secret");
    fs::write(&secret, "s").unwrap();
    fs::create_dir(directory.join("sub")).unwrap();
    symlink(&secret, directory.join("symlink")).unwrap();
    fs::hard_link(&secret, directory.join("hardlink")).unwrap();

    // Open the same file through three other names.
    fs::File::open(directory.join("symlink")).unwrap();
    fs::File::open(directory.join("hardlink")).unwrap();
    fs::File::open(format!(
        "/proc/self/root{}/sub/../secret",
        directory.display()
    ))
    .unwrap();

    // Create a file, and fail to open a missing one.
    fs::OpenOptions::new()
        .append(true)
        .create_new(true)
        .mode(0o640)
        .open(directory.join("new"))
        .unwrap();
    fs::File::open(directory.join("absent")).unwrap_err();

    // Open a path relative to a directory descriptor.
    let (sub, relative) = (
        fs::File::open(directory.join("sub")).unwrap(),
        c_string("../secret"),
    );
    call(
        libc::SYS_openat,
        &[sub.as_raw_fd() as usize, ptr(&relative), 0],
    );

    // `openat2` fails, because its `struct open_how` (flags, mode, resolve) forbids symbolic links.
    let how = [
        u64::from(libc::O_CLOEXEC as u32),
        0,
        libc::RESOLVE_NO_SYMLINKS,
    ];
    call(
        libc::SYS_openat2,
        &[
            AT_FDCWD,
            ptr(&c_string(directory.join("symlink"))),
            how.as_ptr() as usize,
            size_of_val(&how),
        ],
    );

    // Use the remaining system calls that open a file.
    call(
        numbers::SYS_open,
        &[ptr(&c_string(&secret)), libc::O_RDWR as usize, 0],
    );
    call(
        numbers::SYS_creat,
        &[ptr(&c_string(directory.join("created"))), 0o600],
    );
    open_by_handle(&directory.join("created"));

    // Open a deleted file through its descriptor. The fixed descriptor number keeps the path stable
    // across runs.
    let deleted = directory.join("gone");
    let file = fs::File::create(&deleted).unwrap();
    fs::remove_file(&deleted).unwrap();
    call(numbers::SYS_dup2, &[file.as_raw_fd() as usize, 50]);
    fs::File::open("/proc/self/fd/50").unwrap();

    open_deep(directory);
}

/// Tries to open a missing file with each flag whose value depends on the architecture.
fn open_with_flags(directory: &Path) {
    let large_file = if cfg!(target_arch = "aarch64") {
        0o400_000
    } else {
        0o100_000
    };
    for flags in [
        libc::O_DIRECT,
        large_file,
        libc::O_DIRECTORY,
        libc::O_NOFOLLOW,
        libc::O_TMPFILE,
    ] {
        call(
            libc::SYS_openat,
            &[
                AT_FDCWD,
                ptr(&c_string(directory.join("absent"))),
                usize::try_from(flags).unwrap(),
            ],
        );
    }
}

fn open_by_handle(path: &Path) {
    // The handle is looked up in the working directory's filesystem.
    std::env::set_current_dir(path.parent().unwrap()).unwrap();

    // `struct file_handle`: size, type, handle.
    let mut handle = [0u32; 34];
    handle[0] = 128;
    let mut mount = 0i32;
    let path = c_string(path);
    let (handle_ptr, mount_ptr) = (handle.as_mut_ptr() as usize, (&raw mut mount) as usize);
    assert_eq!(
        call(
            libc::SYS_name_to_handle_at,
            &[AT_FDCWD, ptr(&path), handle_ptr, mount_ptr, 0]
        ),
        0
    );
    assert!(
        call(
            libc::SYS_open_by_handle_at,
            &[AT_FDCWD, handle_ptr, libc::O_RDONLY as usize]
        ) >= 0
    );
}

/// Creates a file nested deeper than the BPF programs can resolve.
fn open_deep(directory: &Path) {
    let mut deep = directory.to_path_buf();
    deep.extend((0..70).map(|level| format!("d{level}")));
    fs::create_dir_all(&deep).unwrap();
    fs::write(deep.join("deep-file"), "").unwrap();
}

/// Executes and opens one file from each layer of an overlay filesystem.
fn overlay(directory: &Path) {
    let [lower, upper, work, merged] =
        ["lower", "upper", "work", "merged"].map(|name| directory.join(name));
    for path in [&lower, &upper, &work, &merged] {
        fs::create_dir(path).unwrap();
    }
    fs::copy("/usr/bin/true", lower.join("below")).unwrap();
    enter_private_mount_namespace();
    let options = format!(
        "lowerdir={},upperdir={},workdir={}",
        lower.display(),
        upper.display(),
        work.display()
    );
    mount(
        Some("overlay"),
        &merged,
        Some("overlay"),
        MsFlags::empty(),
        Some(options.as_str()),
    )
    .unwrap();
    fs::copy("/usr/bin/true", merged.join("above")).unwrap();
    for name in ["below", "above"] {
        Command::new(merged.join(name)).status().unwrap();
        fs::File::open(merged.join(name)).unwrap();
    }
}

/// Starts the first process of a new PID namespace.
fn pid_namespace() {
    unshare(CloneFlags::CLONE_NEWPID).unwrap();
    Command::new("/usr/bin/true").status().unwrap();
}

fn enter_private_mount_namespace() {
    unshare(CloneFlags::CLONE_NEWNS).unwrap();
    mount(
        None::<&str>,
        "/",
        None::<&str>,
        MsFlags::MS_REC | MsFlags::MS_PRIVATE,
        None::<&str>,
    )
    .unwrap();
}

/// Opens a file through a bind mount and directly, and creates a file in a new tmpfs. Only this
/// process sees the mounts.
fn open_in_private_mounts(directory: &Path) {
    let (secret, bound) = (directory.join("secret"), directory.join("bound"));
    fs::write(&secret, "s").unwrap();
    fs::write(&bound, "").unwrap();
    fs::create_dir(directory.join("mounted")).unwrap();

    enter_private_mount_namespace();
    mount(
        Some(&secret),
        &bound,
        None::<&str>,
        MsFlags::MS_BIND,
        None::<&str>,
    )
    .unwrap();
    fs::File::open(&bound).unwrap();
    fs::File::open(&secret).unwrap();

    mount(
        Some("tmpfs"),
        &directory.join("mounted"),
        Some("tmpfs"),
        MsFlags::empty(),
        None::<&str>,
    )
    .unwrap();
    fs::write(directory.join("mounted/inside"), "").unwrap();
}

/// Calls `open` and `socketcall` through the 32-bit interface, `int 0x80`.
#[cfg(target_arch = "x86_64")]
fn open_through_compat(directory: &Path) {
    fs::write(directory.join("secret"), "s").unwrap();
    let path = c_string(directory.join("secret"));
    let bytes = path.as_bytes_with_nul();
    // SAFETY: a new private mapping below 4 GiB, larger than the path.
    let low = unsafe {
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_32BIT;
        let low = libc::mmap(
            std::ptr::null_mut(),
            8192,
            libc::PROT_READ | libc::PROT_WRITE,
            flags,
            -1,
            0,
        );
        assert_ne!(low, libc::MAP_FAILED);
        low.cast::<u8>()
            .copy_from_nonoverlapping(bytes.as_ptr(), bytes.len());
        low as u64
    };

    // `rax` holds the syscall number (5 is `open`) on entry and the result on return.
    let mut rax: u64 = 5;
    // SAFETY: makes the 32-bit syscall open(path, O_RDONLY). rbx is restored, and the other
    // registers that the kernel changes are declared as clobbers.
    unsafe {
        std::arch::asm!(
            "xchg rbx, {path}", "int 0x80", "xchg rbx, {path}",
            path = inout(reg) low => _, inout("rax") rax, in("rcx") 0, in("rdx") 0,
            out("r8") _, out("r9") _, out("r10") _, out("r11") _,
        );
    }
    assert!(
        i32::try_from(rax).is_ok_and(|fd| fd >= 0),
        "32-bit system calls are disabled"
    );

    // `socketcall` takes a subcall number and a pointer to the subcall's arguments.
    let socketcall: u64 = 102;
    let words: [u32; 6] = [libc::AF_UNIX as u32, libc::SOCK_DGRAM as u32, 0, 0, 0, 0];
    // SAFETY: as above, for socketcall(SYS_SOCKET = 1, words). The words are in the second page of
    // the mapping.
    unsafe {
        let words_ptr = (low + 4096) as *mut u32;
        words_ptr.copy_from_nonoverlapping(words.as_ptr(), words.len());
        std::arch::asm!(
            "xchg rbx, {one}", "int 0x80", "xchg rbx, {one}",
            one = inout(reg) 1u64 => _, inout("rax") socketcall => _, in("rcx") low + 4096, in("rdx") 0,
            out("r8") _, out("r9") _, out("r10") _, out("r11") _,
        );
    }
}

/// Changes a syscall's path argument while the syscall is blocked on a file lease.
fn path_change(directory: &Path) {
    const TIME_TO_BLOCK: std::time::Duration = std::time::Duration::from_millis(300);
    for name in ["calm", "wild"] {
        fs::write(directory.join(name), name).unwrap();
    }
    let mut path = c_string(directory.join("calm")).into_bytes_with_nul();
    let path_address = path.as_mut_ptr() as usize;
    let name_offset = path.len() - b"calm\0".len();

    // While this process holds a lease on the file, `truncate` blocks in the kernel.
    let leased = fs::File::open(directory.join("calm")).unwrap();
    // SAFETY: ignores SIGIO, which the kernel sends to the lease holder and which would kill the
    // process.
    unsafe {
        libc::signal(libc::SIGIO, libc::SIG_IGN);
        assert_eq!(
            libc::fcntl(leased.as_raw_fd(), libc::F_SETLEASE, libc::F_RDLCK),
            0
        );
    }

    // While another thread is blocked truncating `calm`, overwrite the name in its path buffer.
    let blocked_thread = thread::spawn(move || call(libc::SYS_truncate, &[path_address, 1]));
    thread::sleep(TIME_TO_BLOCK);
    path[name_offset..name_offset + 4].copy_from_slice(b"wild");
    // SAFETY: releases the lease.
    unsafe {
        assert_eq!(
            libc::fcntl(leased.as_raw_fd(), libc::F_SETLEASE, libc::F_UNLCK),
            0
        )
    };
    assert_eq!(blocked_thread.join().unwrap(), 0);

    // As a control, the second call's path doesn't change.
    call(libc::SYS_truncate, &[path.as_ptr() as usize, 1]);
}

/// Uses TCP, UDP and Unix sockets, and saves the ports to the `ports` file. See
/// `addresses_are_read_from_the_socket` for the expected events.
fn network(directory: &Path) {
    let listener = net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut client = net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let (mut server, _) = listener.accept().unwrap();
    let message = b"hello".to_vec();
    call(
        libc::SYS_sendto,
        &[
            client.as_raw_fd() as usize,
            message.as_ptr() as usize,
            message.len(),
            0,
            0,
            0,
        ],
    );
    server.read_exact(&mut [0; 5]).unwrap();
    client.write_all(b"not recorded").unwrap();

    // Send a datagram that exceeds the event payload limit.
    let (sender, receiver) = (
        net::UdpSocket::bind("127.0.0.1:0").unwrap(),
        net::UdpSocket::bind("127.0.0.1:0").unwrap(),
    );
    sender
        .send_to(&[b'u'; 200], receiver.local_addr().unwrap())
        .unwrap();
    receiver.recv_from(&mut [0; 300]).unwrap();

    let socket = directory.join("socket");
    let unix = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    let _peer = std::os::unix::net::UnixStream::connect(&socket).unwrap();
    unix.accept().unwrap();
    use_sendmsg_and_recvmsg();

    // Nothing listens on this port.
    net::TcpStream::connect("127.0.0.1:1").unwrap_err();

    let ports = [
        listener.local_addr(),
        client.local_addr(),
        sender.local_addr(),
        receiver.local_addr(),
    ];
    let ports: Vec<String> = ports
        .map(|address| address.unwrap().port().to_string())
        .into();
    fs::write(directory.join("ports"), ports.join(" ")).unwrap();
}

/// How long to wait before interfering with a pending connect. This must be less than one second,
/// after which the kernel retransmits the SYN.
const CONNECT_WAIT: Duration = Duration::from_millis(300);

/// Connects to a server with a full backlog. One pending connect has its descriptor replaced, and
/// another is interrupted by a signal. The last connection uses TCP Fast Open.
fn slow_connections(directory: &Path) {
    use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, sigaction};

    extern "C" fn noop_handler(_: i32) {}

    // Install a handler so that SIGUSR1 interrupts a syscall instead of killing the process.
    //
    // SAFETY: the handler does nothing.
    unsafe {
        sigaction(
            Signal::SIGUSR1,
            &SigAction::new(
                SigHandler::Handler(noop_handler),
                SaFlags::empty(),
                SigSet::empty(),
            ),
        )
        .unwrap();
    }

    // With a backlog of 0, one queued connection makes subsequent connects to `server` block.
    let [server, other] = [(); 2].map(|()| net::TcpListener::bind("127.0.0.1:0").unwrap());
    call(libc::SYS_listen, &[server.as_raw_fd() as usize, 0]);
    let ports = [&server, &other].map(|listener| listener.local_addr().unwrap().port());
    fs::write(
        directory.join("ports"),
        ports.map(|port| port.to_string()).join(" "),
    )
    .unwrap();

    // The `sockaddr_in` for `server`.
    let [port, _] = ports.map(u16::to_be_bytes);
    let address = [
        2, 0, port[0], port[1], 127, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0u8,
    ];
    let socket = || {
        usize::try_from(call(
            libc::SYS_socket,
            &[libc::AF_INET as usize, libc::SOCK_STREAM as usize, 0],
        ))
        .unwrap()
    };
    let connect = |socket| {
        call(
            libc::SYS_connect,
            &[socket, address.as_ptr() as usize, address.len()],
        )
    };

    // While `connect` is blocked on the `swapped` descriptor, another thread points that descriptor
    // at a harmless connection. The `dup` keeps the original socket open, and the `accept` lets the
    // connect finish.
    let _queued = net::TcpStream::connect(server.local_addr().unwrap()).unwrap();
    let harmless = net::TcpStream::connect(other.local_addr().unwrap()).unwrap();
    let swapped = socket();
    thread::scope(|scope| {
        scope.spawn(|| {
            thread::sleep(CONNECT_WAIT);
            call(libc::SYS_dup, &[swapped]);
            call(numbers::SYS_dup2, &[harmless.as_raw_fd() as usize, swapped]);
            server.accept().unwrap();
        });
        assert_eq!(connect(swapped), 0);
    });

    // The backlog is full again, and a signal interrupts the next connect.
    let interrupted = socket();
    let connecting_tid = usize::try_from(call(libc::SYS_gettid, &[])).unwrap();
    thread::scope(|scope| {
        scope.spawn(|| {
            thread::sleep(CONNECT_WAIT);
            let pid = std::process::id() as usize;
            assert_eq!(
                call(
                    libc::SYS_tgkill,
                    &[pid, connecting_tid, Signal::SIGUSR1 as usize]
                ),
                0
            );
        });
        assert_eq!(connect(interrupted), -1);
    });

    // Connect to `other` with TCP Fast Open.
    let sender = socket();
    let other_port = other.local_addr().unwrap().port().to_be_bytes();
    let address = [
        2,
        0,
        other_port[0],
        other_port[1],
        127,
        0,
        0,
        1,
        0,
        0,
        0,
        0,
        0,
        0,
        0,
        0u8,
    ];
    let data = b"hello";
    let to = [address.as_ptr() as usize, address.len()];
    let sendto_arguments = [
        sender,
        data.as_ptr() as usize,
        data.len(),
        libc::MSG_FASTOPEN as usize,
        to[0],
        to[1],
    ];
    assert_eq!(call(libc::SYS_sendto, &sendto_arguments), 5);
}

/// Sends the maximum number of datagrams in a single syscall. The last datagram goes to a different
/// port, which is saved to the `port` file.
fn many_messages(directory: &Path) {
    use nix::sys::socket::{MsgFlags, MultiHeaders, SockaddrIn, sendmmsg};

    let messages_max = 1024;
    let [from, to, last] = [(); 3].map(|()| net::UdpSocket::bind("127.0.0.1:0").unwrap());
    let port = last.local_addr().unwrap().port();
    let mut receivers = vec![
        Some(SockaddrIn::new(
            127,
            0,
            0,
            1,
            to.local_addr().unwrap().port()
        ));
        messages_max
    ];
    receivers[messages_max - 1] = Some(SockaddrIn::new(127, 0, 0, 1, port));

    let data = vec![[io::IoSlice::new(b"x")]; messages_max];
    let mut headers = MultiHeaders::preallocate(messages_max, None);
    let no_control_messages = Vec::<nix::sys::socket::ControlMessage<'_>>::new();
    let sent = sendmmsg(
        from.as_raw_fd(),
        &mut headers,
        &data,
        &receivers,
        &no_control_messages,
        MsgFlags::empty(),
    )
    .unwrap();
    assert_eq!(sent.count(), messages_max);
    fs::write(directory.join("port"), port.to_string()).unwrap();
}

/// Sends and receives one datagram.
fn use_sendmsg_and_recvmsg() {
    use nix::sys::socket::{MsgFlags, SockaddrIn, recvmsg, sendmsg};
    let (sender, receiver) = (
        net::UdpSocket::bind("127.0.0.1:0").unwrap(),
        net::UdpSocket::bind("127.0.0.1:0").unwrap(),
    );
    let to = SockaddrIn::new(127, 0, 0, 1, receiver.local_addr().unwrap().port());
    sendmsg(
        sender.as_raw_fd(),
        &[io::IoSlice::new(b"message")],
        &[],
        MsgFlags::empty(),
        Some(&to),
    )
    .unwrap();
    let mut buffer = [0u8; 64];
    let mut slices = [io::IoSliceMut::new(&mut buffer)];
    recvmsg::<SockaddrIn>(receiver.as_raw_fd(), &mut slices, None, MsgFlags::empty()).unwrap();
}

/// Creates, modifies and removes files by relative path or by descriptor. Modes and owners are
/// arbitrary.
fn paths(directory: &Path) {
    std::env::set_current_dir(directory).unwrap();
    let dir = fs::File::open(directory).unwrap();
    let fd = dir.as_raw_fd() as usize;
    let [a, b, c, d] = ["a", "b", "c", "d"].map(c_string);

    // Create, remove and rename directories. The second `rmdir` fails. The `renameat2` flag is
    // RENAME_NOREPLACE.
    call(numbers::SYS_mkdir, &[ptr(&a), 0o755]);
    call(libc::SYS_mkdirat, &[fd, ptr(&b), 0o700]);
    call(numbers::SYS_rmdir, &[ptr(&a)]);
    call(numbers::SYS_rmdir, &[ptr(&a)]);
    call(numbers::SYS_rename, &[ptr(&b), ptr(&a)]);
    call(libc::SYS_renameat, &[AT_FDCWD, ptr(&a), fd, ptr(&b)]);
    call(libc::SYS_renameat2, &[fd, ptr(&b), AT_FDCWD, ptr(&a), 1]);

    // Create FIFOs and links.
    call(
        numbers::SYS_mknod,
        &[ptr(&c), (libc::S_IFIFO | 0o600) as usize, 0],
    );
    call(numbers::SYS_link, &[ptr(&c), ptr(&d)]);
    call(numbers::SYS_unlink, &[ptr(&d)]);
    call(libc::SYS_linkat, &[fd, ptr(&c), AT_FDCWD, ptr(&d), 0]);
    call(libc::SYS_unlinkat, &[fd, ptr(&d), 0]);
    call(
        numbers::SYS_symlink,
        &[ptr(&c_string("/absent/target")), ptr(&d)],
    );
    call(libc::SYS_symlinkat, &[ptr(&c_string("../up")), fd, ptr(&b)]);
    call(
        libc::SYS_mknodat,
        &[
            fd,
            ptr(&c_string("fifo")),
            (libc::S_IFIFO | 0o600) as usize,
            0,
        ],
    );

    // Change modes and owners.
    call(numbers::SYS_chmod, &[ptr(&c), 0o4755]);
    call(libc::SYS_fchmod, &[fd, 0o755]);
    call(libc::SYS_fchmodat, &[fd, ptr(&c), 0o600]);
    call(numbers::SYS_fchmodat2, &[AT_FDCWD, ptr(&c), 0o644, 0]);
    call(numbers::SYS_chown, &[ptr(&c), 1, 2]);
    call(libc::SYS_fchown, &[fd, 0, 0]);
    call(numbers::SYS_lchown, &[ptr(&d), 3, 4]);
    call(libc::SYS_fchownat, &[fd, ptr(&c), 0, 0, 0]);

    // These calls fail: a FIFO and a directory cannot be truncated, and 1 is an invalid pointer.
    call(libc::SYS_truncate, &[ptr(&c), 0]);
    call(libc::SYS_ftruncate, &[fd, 0]);
    call(numbers::SYS_unlink, &[1]);
}

/// Mounts a tmpfs, clones and unmounts it, and attaches the clone in its place. The last two calls
/// fail, because their path does not exist.
fn mounts(directory: &Path) {
    let target = directory.join("mounted");
    fs::create_dir(&target).unwrap();
    enter_private_mount_namespace();
    mount(
        Some("none"),
        &target,
        Some("tmpfs"),
        MsFlags::MS_NOEXEC,
        None::<&str>,
    )
    .unwrap();

    let open_tree_clone = 1;
    let move_mount_empty_path = 4;
    let (target, empty) = (c_string(target), c_string(""));
    let tree = call(
        libc::SYS_open_tree,
        &[AT_FDCWD, ptr(&target), open_tree_clone],
    );
    call(
        libc::SYS_umount2,
        &[ptr(&target), libc::MNT_DETACH as usize],
    );
    call(
        libc::SYS_move_mount,
        &[
            usize::try_from(tree).unwrap(),
            ptr(&empty),
            AT_FDCWD,
            ptr(&target),
            move_mount_empty_path,
        ],
    );

    let absent = c_string("/absent");
    call(libc::SYS_pivot_root, &[ptr(&absent), ptr(&target)]);
    call(libc::SYS_umount2, &[ptr(&absent), 0]);
}

fn directories(directory: &Path) {
    fs::create_dir(directory.join("real")).unwrap();
    symlink("real", directory.join("link")).unwrap();
    std::env::set_current_dir(directory.join("link")).unwrap();
    std::env::set_current_dir("absent").unwrap_err();
    let parent = fs::File::open(directory).unwrap();
    nix::unistd::fchdir(&parent).unwrap();
    nix::unistd::chroot("real").unwrap();
    // Despite the chroot, the sensor reports this file's path from the root of the mount namespace.
    fs::write("/in-jail", "").unwrap();
}

/// Changes the process's credentials, process group, name and namespaces, then runs a program as
/// `nobody`.
fn identity() {
    // Passing -1 leaves an ID unchanged.
    const UNCHANGED: usize = u32::MAX as usize;

    // Change the effective user to 7 and back, and the effective group to 8 and back.
    call(libc::SYS_setresuid, &[UNCHANGED, 7, UNCHANGED]);
    call(libc::SYS_setresuid, &[UNCHANGED, 0, UNCHANGED]);
    call(libc::SYS_setresgid, &[UNCHANGED, 8, UNCHANGED]);
    call(libc::SYS_setregid, &[UNCHANGED, 0]);
    call(libc::SYS_setreuid, &[UNCHANGED, UNCHANGED]);
    call(libc::SYS_setuid, &[0]);
    call(libc::SYS_setgid, &[0]);

    // `setsid` fails for a process group leader, and `capset` fails on null pointers.
    call(libc::SYS_setpgid, &[0, 0]);
    call(libc::SYS_setsid, &[]);
    call(libc::SYS_capset, &[0, 0]);

    // Rename the thread, read an attribute (which produces no event), and change two namespaces.
    let name = c_string("renamed");
    call(libc::SYS_prctl, &[libc::PR_SET_NAME as usize, ptr(&name)]);
    call(libc::SYS_prctl, &[libc::PR_GET_DUMPABLE as usize]);
    call(libc::SYS_unshare, &[libc::CLONE_NEWUTS as usize]);
    let namespace = fs::File::open("/proc/self/ns/net").unwrap();
    call(
        libc::SYS_setns,
        &[namespace.as_raw_fd() as usize, libc::CLONE_NEWNET as usize],
    );

    Command::new("/usr/bin/true")
        .uid(65534)
        .gid(65534)
        .status()
        .unwrap();
}

/// Executes the same program as an unprivileged user from three files: a plain one, one with the
/// setuid bit and one with a capability.
fn exec_privileged(directory: &Path) {
    fs::set_permissions(directory, fs::Permissions::from_mode(0o755)).unwrap();
    for (name, mode) in [("plain", 0o755), ("setuid", 0o4755), ("capable", 0o755)] {
        fs::copy("/usr/bin/true", directory.join(name)).unwrap();
        fs::set_permissions(directory.join(name), fs::Permissions::from_mode(mode)).unwrap();
    }
    // `struct vfs_cap_data`, version 2, with CAP_NET_RAW permitted and effective.
    let words = [0x0200_0001_u32, 1 << 13, 0, 0, 0];
    let value: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
    let (file, name) = (
        c_string(directory.join("capable")),
        c_string("security.capability"),
    );
    let result = call(
        libc::SYS_setxattr,
        &[
            ptr(&file),
            ptr(&name),
            value.as_ptr() as usize,
            value.len(),
            0,
        ],
    );
    assert_eq!(result, 0, "{}", io::Error::last_os_error());
    for name in ["plain", "setuid", "capable"] {
        Command::new(directory.join(name))
            .uid(65534)
            .gid(65534)
            .status()
            .unwrap();
    }
}

fn descriptors(directory: &Path) {
    let file = fs::File::create(directory.join("file")).unwrap();
    let fd = file.as_raw_fd() as usize;
    call(libc::SYS_dup, &[fd]);
    call(numbers::SYS_dup2, &[fd, 100]);
    call(libc::SYS_dup3, &[fd, 101, libc::O_CLOEXEC as usize]);
    call(libc::SYS_fcntl, &[fd, libc::F_DUPFD_CLOEXEC as usize, 102]);
    call(libc::SYS_fcntl, &[fd, libc::F_GETFD as usize]);
    let listener = net::TcpListener::bind("127.0.0.1:0").unwrap();
    call(numbers::SYS_dup2, &[listener.as_raw_fd() as usize, 0]);
    call(libc::SYS_dup, &[9999]);
    fs::write(
        directory.join("port"),
        listener.local_addr().unwrap().port().to_string(),
    )
    .unwrap();
}

fn privileged_calls() {
    let pid = std::process::id() as usize;
    let [name, quiet] = [c_string("no_such_module"), c_string("quiet")];
    call(libc::SYS_ptrace, &[libc::PTRACE_PEEKDATA as usize, pid]);
    call(
        libc::SYS_memfd_create,
        &[ptr(&quiet), libc::MFD_CLOEXEC as usize],
    );
    call(libc::SYS_kill, &[pid, 0]);
    call(libc::SYS_tkill, &[pid, 0]);
    call(libc::SYS_tgkill, &[pid, pid, 0]);
    call(libc::SYS_bpf, &[9999, 0, 0]);
    call(libc::SYS_init_module, &[0, 0, ptr(&quiet)]);
    call(libc::SYS_finit_module, &[usize::MAX, ptr(&quiet), 0]);
    call(
        libc::SYS_delete_module,
        &[ptr(&name), libc::O_NONBLOCK as usize],
    );
    call(libc::SYS_userfaultfd, &[usize::MAX]);
    call(libc::SYS_io_uring_setup, &[1, 0]);
    call(libc::SYS_process_vm_writev, &[pid, 0, 0, 0, 0, 0]);
    call(libc::SYS_perf_event_open, &[0, 0, 0, 0, 0]);
    call(libc::SYS_pidfd_getfd, &[usize::MAX, 0, 0]);
}

fn threads() {
    thread::Builder::new()
        .name("worker".to_owned())
        .spawn(|| fs::metadata("/"))
        .unwrap()
        .join()
        .unwrap()
        .unwrap();
    let status = Command::new("/bin/sh")
        .args(["-c", "exit 3"])
        .status()
        .unwrap();
    assert_eq!(status.code(), Some(3));
}

/// Starts processes that exit with all their threads still running.
fn simultaneous_exits() {
    for _ in 0..400 {
        // SAFETY: the process's only other thread is waiting for this one and holds no locks.
        match unsafe { nix::unistd::fork() }.unwrap() {
            nix::unistd::ForkResult::Parent { child } => {
                nix::sys::wait::waitpid(child, None).unwrap();
            }
            nix::unistd::ForkResult::Child => {
                (0..4).for_each(|_| drop(thread::spawn(thread::park)));
                call(libc::SYS_exit_group, &[0]);
            }
        }
    }
}

/// A missing file that the flood workloads try to open.
pub(crate) const MISSING_FILE: &str = "/absent/file";
/// The test creates this file to stop a workload.
pub(crate) const STOP: &str = "stop";

fn flood() {
    open_missing_file(20_000);
}

/// Opens a missing file until stopped, then saves the number of attempts to the `count` file.
fn flood_until_stopped(directory: &Path) {
    const OPENS_MAX: usize = 10_000_000;
    const OPENS_PER_ROUND: usize = 100;
    let mut count = 0;
    while count < OPENS_MAX && !directory.join(STOP).exists() {
        open_missing_file(OPENS_PER_ROUND);
        count += OPENS_PER_ROUND;
    }
    fs::write(directory.join("count"), count.to_string()).unwrap();
}

fn open_missing_file(times: usize) {
    let absent = c_string(MISSING_FILE);
    for _ in 0..times {
        call(libc::SYS_openat, &[AT_FDCWD, ptr(&absent), 0]);
    }
}
