//! Tests the parameters and file descriptors built from kernel events.
//!
//! The expected strings are Falco's output for the same syscalls. Falco uses its own flag values
//! and tags each descriptor with its type: `<f>` file, `<d>` directory, `<4t>` IPv4 TCP, `<4u>`
//! IPv4 UDP, `<u>` Unix socket, `<b>` BPF object, `<m>` memfd or `<o>` unknown.

use std::net::IpAddr;

use tiercel_agent_capture::kernel_event::{
    Address, Dup, Exec, Exit, FileObject, KernelEventData, Network, Open, PathCall, Scalar,
    SocketObject, UserPath,
};
use tiercel_agent_host::host_files::NamedFile;
use tiercel_detection::Event;
use tiercel_detection::event::{FdKind, L4Protocol, Role, Trust, kinds};

use super::test_host::*;
use crate::Enricher;

// Kernel events use x86-64 syscall numbers.
const SYS_OPEN: u32 = 2;
const SYS_DUP2: u32 = 33;
const SYS_SOCKET: u32 = 41;
const SYS_CONNECT: u32 = 42;
const SYS_SENDTO: u32 = 44;
const SYS_BIND: u32 = 49;
const SYS_LISTEN: u32 = 50;
const SYS_KILL: u32 = 62;
const SYS_TRUNCATE: u32 = 76;
const SYS_CHDIR: u32 = 80;
const SYS_RENAME: u32 = 82;
const SYS_MKDIR: u32 = 83;
const SYS_RMDIR: u32 = 84;
const SYS_CREAT: u32 = 85;
const SYS_UNLINK: u32 = 87;
const SYS_FCHMOD: u32 = 91;
const SYS_CHOWN: u32 = 92;
const SYS_PTRACE: u32 = 101;
const SYS_SETUID: u32 = 105;
const SYS_SETGID: u32 = 106;
const SYS_SETPGID: u32 = 109;
const SYS_SETSID: u32 = 112;
const SYS_SETRESUID: u32 = 117;
const SYS_PRCTL: u32 = 157;
const SYS_CHROOT: u32 = 161;
const SYS_MOUNT: u32 = 165;
const SYS_UMOUNT2: u32 = 166;
const SYS_DELETE_MODULE: u32 = 176;
const SYS_OPENAT: u32 = 257;
const SYS_UNLINKAT: u32 = 263;
const SYS_LINKAT: u32 = 265;
const SYS_SYMLINKAT: u32 = 266;
const SYS_FCHMODAT: u32 = 268;
const SYS_UNSHARE: u32 = 272;
const SYS_ACCEPT4: u32 = 288;
const SYS_PERF_EVENT_OPEN: u32 = 298;
const SYS_SETNS: u32 = 308;
const SYS_FINIT_MODULE: u32 = 313;
const SYS_RENAMEAT2: u32 = 316;
const SYS_MEMFD_CREATE: u32 = 319;
const SYS_BPF: u32 = 321;
const SYS_USERFAULTFD: u32 = 323;
const SYS_OPENAT2: u32 = 437;

/// The `dirfd` value that refers to the working directory.
const AT_FDCWD: i32 = -100;

fn setup() -> (TestHost, Enricher) {
    let host = TestHost::default();
    let enricher = enricher(&host);
    (host, enricher)
}

fn enrich(data: KernelEventData) -> Event {
    setup().1.handle(&kernel_event(100, data)).unwrap()
}

/// Compares the event name and parameters with Falco's output.
#[track_caller]
fn check(data: KernelEventData, expected: &str) {
    let event = enrich(data);
    assert_eq!(
        format!("{}: {}", event.kind.name(), format_arguments(&event)),
        expected
    );
}

fn user_path(directory_fd: i32, directory: &str, path: &str) -> UserPath {
    UserPath {
        directory_fd,
        directory: directory.into(),
        raw: path.into(),
    }
}

fn file(path: &str) -> FileObject {
    FileObject {
        path: path.into(),
        device: 0x801,
        inode: 77,
        links: 1,
        mode: 0o100_640,
        ..FileObject::default()
    }
}

fn path_call(
    syscall: u32,
    arguments: [u64; 6],
    first: UserPath,
    second: Option<UserPath>,
) -> KernelEventData {
    KernelEventData::Path(PathCall {
        syscall,
        arguments,
        first,
        second,
        ..PathCall::default()
    })
}

fn scalar(syscall: u32, result: i64, arguments: &[u64]) -> KernelEventData {
    let mut padded = [0; 6];
    padded[..arguments.len()].copy_from_slice(arguments);
    KernelEventData::Scalar(Scalar {
        syscall,
        result,
        arguments: padded,
        ..Scalar::default()
    })
}

fn ip(address: &str, port: u16) -> Option<Address> {
    Some(Address::Ip(address.parse::<IpAddr>().unwrap(), port))
}

fn tcp(local: Option<Address>, remote: Option<Address>) -> SocketObject {
    SocketObject {
        family: 2,
        kind: 1,
        protocol: 6,
        local,
        remote,
        inode: 5,
        ..SocketObject::default()
    }
}

fn udp(local: Option<Address>) -> SocketObject {
    SocketObject {
        family: 2,
        kind: 2,
        protocol: 17,
        local,
        inode: 6,
        ..SocketObject::default()
    }
}

#[test]
fn open_parameters_match_falco() {
    // 0o1101 is `O_TRUNC | O_CREAT | O_WRONLY`, and 0o200000 is `O_DIRECTORY`.
    let open_shadow = |syscall, flags, directory_fd, directory: &str, path: &str| {
        KernelEventData::Open(Open {
            syscall,
            result: 3,
            directory_fd,
            directory: directory.into(),
            raw_path: path.into(),
            flags,
            mode: 0o644,
            file: Some(file("/etc/shadow")),
            ..Open::default()
        })
    };
    check(
        open_shadow(SYS_OPENAT, 0, AT_FDCWD, "", "/etc/shadow"),
        "openat: fd=3(<f>/etc/shadow) dirfd=-100(AT_FDCWD) name=/etc/shadow flags=1(O_RDONLY) mode=0 dev=801 ino=77",
    );
    check(
        open_shadow(SYS_OPEN, 0o1101, AT_FDCWD, "/tmp", "../etc/shadow"),
        "open: fd=3(<f>/etc/shadow) name=../etc/shadow(/etc/shadow) flags=262(O_TRUNC|O_CREAT|O_WRONLY) mode=644 dev=801 ino=77",
    );
    check(
        open_shadow(SYS_OPENAT2, 0o200_000, 7, "/etc", "shadow"),
        "openat2: fd=3(<d>/etc/shadow) dirfd=7(<d>/etc) name=shadow(/etc/shadow) flags=1025(O_DIRECTORY|O_RDONLY) mode=0 resolve=0 dev=801 ino=77",
    );
    check(
        open_shadow(SYS_CREAT, 0o1101, AT_FDCWD, "", "/etc/shadow"),
        "creat: fd=3(<f>/etc/shadow) name=/etc/shadow mode=644 dev=801 ino=77 creat_flags=0",
    );
}

#[test]
fn failed_open_has_a_name_but_no_descriptor() {
    let event = enrich(KernelEventData::Open(Open {
        syscall: SYS_OPENAT,
        result: -2,
        directory_fd: AT_FDCWD,
        raw_path: "//root//missing".into(),
        ..Open::default()
    }));
    assert_eq!(
        format_arguments(&event),
        "fd=-2 dirfd=-100(AT_FDCWD) name=//root//missing flags=1(O_RDONLY) mode=0 dev=0 ino=0"
    );
    let fd = event.fd.unwrap();
    assert_eq!(
        (fd.number, fd.kind, &*fd.name, &*fd.raw_name),
        (-1, None, "/root/missing", "/root/missing")
    );
    assert_eq!((event.result, event.trust), (Some(-2), Trust::User));
}

/// Opens `path`, which resolves to `file`, and returns `fd.name` followed by its aliases.
fn fd_names(enricher: &mut Enricher, path: &str, file: FileObject) -> Vec<String> {
    let data = KernelEventData::Open(Open {
        syscall: SYS_OPENAT,
        result: 3,
        directory_fd: AT_FDCWD,
        raw_path: path.into(),
        file: Some(file),
        ..Open::default()
    });
    let fd = enricher
        .handle(&kernel_event(100, data))
        .unwrap()
        .fd
        .unwrap();
    std::iter::once(&fd.name)
        .chain(&fd.aliases)
        .map(ToString::to_string)
        .collect()
}

#[test]
fn indirect_opens_are_aliased_to_the_rule_path() {
    let (host, mut enricher) = setup();

    // A rule references `/etc/shadow`, which has the device and inode that `file(..)` uses by
    // default.
    host.edit(|data| {
        data.files.push(NamedFile {
            path: "/etc/shadow".into(),
            device: 0x801,
            inode: 77,
        })
    });
    enricher.set_paths(["/etc/shadow".into()]);
    assert_eq!(
        fd_names(&mut enricher, "/etc/shadow", file("/etc/shadow")),
        ["/etc/shadow"]
    );

    // A symlink, a hard link, a bind mount and a path through `/proc` all get the alias.
    assert_eq!(
        fd_names(&mut enricher, "/tmp/link", file("/etc/shadow")),
        ["/tmp/link", "/etc/shadow"]
    );
    assert_eq!(
        fd_names(&mut enricher, "/tmp/hard", file("/tmp/hard")),
        ["/tmp/hard", "/etc/shadow"]
    );
    assert_eq!(
        fd_names(&mut enricher, "/mnt/shadow", file("/mnt/shadow")),
        ["/mnt/shadow", "/etc/shadow"]
    );
    let through_proc = "/proc/self/root/etc/shadow";
    assert_eq!(
        fd_names(&mut enricher, through_proc, file("/etc/shadow")),
        [through_proc, "/etc/shadow"]
    );

    // Files with other inodes get no alias.
    let other = FileObject {
        inode: 78,
        ..file("/etc/hosts")
    };
    assert_eq!(fd_names(&mut enricher, "/etc/hosts", other), ["/etc/hosts"]);
    let pipe = FileObject {
        path: "pipe:[7]".into(),
        inode: 7,
        mode: 0o010_600,
        ..file("")
    };
    assert_eq!(
        fd_names(&mut enricher, "/dev/stdout", pipe),
        ["/dev/stdout"]
    );
}

#[test]
fn reused_inodes_get_no_stale_alias() {
    let (host, mut enricher) = setup();
    let shadow = |inode| {
        vec![NamedFile {
            path: "/etc/shadow".into(),
            device: 0x801,
            inode,
        }]
    };

    // `/etc/shadow` starts out with inode 77, the default for `file(..)`.
    host.edit(|data| data.files = shadow(77));
    enricher.set_paths(["/etc/shadow".into()]);
    assert_eq!(
        fd_names(&mut enricher, "/mnt/shadow", file("/mnt/shadow")),
        ["/mnt/shadow", "/etc/shadow"]
    );

    // Account tools replace two files: `/etc/shadow` gets inode 99, and `/etc/group` reuses 77.
    host.edit(|data| data.files = shadow(99));
    assert_eq!(
        fd_names(&mut enricher, "/etc/group", file("/etc/group")),
        ["/etc/group"]
    );

    // The new inode of `/etc/shadow` gets the alias.
    let replaced = FileObject {
        inode: 99,
        ..file("/mnt/shadow")
    };
    assert_eq!(
        fd_names(&mut enricher, "/mnt/shadow", replaced),
        ["/mnt/shadow", "/etc/shadow"]
    );

    // `/etc/shadow` is replaced again, and a directory and then a deleted file reuse inode 99.
    host.edit(|data| data.files = shadow(77));
    let directory = FileObject {
        inode: 99,
        links: 2,
        mode: 0o040_755,
        ..file("/tmp/directory")
    };
    assert_eq!(
        fd_names(&mut enricher, "/tmp/directory", directory),
        ["/tmp/directory"]
    );
    let deleted = FileObject {
        inode: 99,
        links: 0,
        ..file("/tmp/deleted")
    };
    assert_eq!(
        fd_names(&mut enricher, "/tmp/deleted", deleted),
        ["/tmp/deleted"]
    );
}

#[test]
fn unknown_hard_links_trigger_a_new_inode_lookup() {
    let (host, mut enricher) = setup();
    enricher.set_paths(["/etc/shadow".into()]);
    let hard_link = |inode| FileObject {
        inode,
        links: 2,
        ..file("/tmp/hard")
    };

    // `/etc/shadow` doesn't exist yet, so the hard link has no alias.
    assert_eq!(
        fd_names(&mut enricher, "/tmp/hard", hard_link(99)),
        ["/tmp/hard"]
    );

    // `/etc/shadow` now exists, with the same inode as the hard link.
    host.edit(|data| {
        data.files.push(NamedFile {
            path: "/etc/shadow".into(),
            device: 0x801,
            inode: 99,
        })
    });
    assert_eq!(
        fd_names(&mut enricher, "/tmp/hard", hard_link(99)),
        ["/tmp/hard"],
        "lookups are limited to one per second"
    );

    // One second later, the same open triggers a new lookup of `/etc/shadow` and gets the alias.
    let data = KernelEventData::Open(Open {
        syscall: SYS_OPEN,
        raw_path: "/tmp/hard".into(),
        file: Some(hard_link(99)),
        ..Open::default()
    });
    let mut later = kernel_event(100, data);
    later.boot_ns += SECOND_NS;
    let event = enricher.handle(&later).unwrap();
    assert_eq!(
        event
            .fd
            .unwrap()
            .aliases
            .iter()
            .map(|name| &**name)
            .collect::<Vec<_>>(),
        ["/etc/shadow"]
    );
    assert_eq!(host.take_queries(), ["files", "files"]);
}

#[test]
fn exec_parameters_match_falco() {
    let (_, mut enricher) = setup();
    let event = enricher
        .handle(&exec(200, 100, "find /tmp/x -name id_rsa"))
        .unwrap();
    assert_eq!(
        format_arguments(&event),
        "res=0 exe=find args=/tmp/x.-name.id_rsa. tid=200(find) pid=200(find) ptid=100(bash) cwd=/root/ fdlimit=<NA> \
         pgft_maj=<NA> pgft_min=<NA> vm_size=<NA> vm_rss=<NA> vm_swap=<NA> comm=find cgroups=/ env=NULL tty=0 \
         vpgid=200(find) loginuid=-1(<NONE>) flags=1(EXE_WRITABLE) cap_inheritable=0 cap_permitted=0 cap_effective=0 \
         exe_ino=0 exe_ino_ctime=0 exe_ino_mtime=0 uid=0(root) trusted_exepath=/usr/bin/find pgid=200(find) \
         gid=0(root) filename=/usr/bin/find"
    );
    assert_eq!((event.kind, event.fd.is_none()), (kinds::EXECVE, true));
}

#[test]
fn failed_exec_leaves_the_process_unchanged() {
    let failed = |syscall| {
        KernelEventData::Exec(Box::new(Exec {
            syscall,
            result: -2,
            filename: "/nowhere".into(),
            ..Exec::default()
        }))
    };
    let event = enrich(failed(59));
    assert_eq!((&*event.process.name, event.result), ("bash", Some(-2)));
    assert!(format_arguments(&event).starts_with("res=-2 exe=/nowhere args=<NA> tid=100(bash)"));
    assert_eq!(enrich(failed(322)).kind, kinds::EXECVEAT);
}

#[test]
fn packet_sockets_have_an_unknown_descriptor_type() {
    // `socket(AF_PACKET, SOCK_RAW, htons(ETH_P_ALL))`
    let socket = SocketObject {
        family: 17,
        kind: 3,
        protocol: 768,
        inode: 9,
        ..SocketObject::default()
    };
    let data = KernelEventData::Network(Network {
        syscall: SYS_SOCKET,
        result: 3,
        fd: -1,
        arguments: [17, 3, 768, 0, 0, 0],
        socket: Some(socket),
        ..Network::default()
    });

    check(
        data.clone(),
        "socket: fd=3(<o>) domain=17(AF_PACKET) type=3 proto=768 flags=0(O_NONE)",
    );
    let fd = enrich(data).fd.unwrap();
    assert_eq!(
        (fd.number, fd.kind, &*fd.name, fd.socket),
        (3, Some(FdKind::Unknown), "", None)
    );
}

fn connect(result: i64, socket: SocketObject, to: Option<Address>) -> KernelEventData {
    KernelEventData::Network(Network {
        syscall: SYS_CONNECT,
        result,
        fd: 4,
        socket: Some(socket),
        address_argument: to,
        ..Network::default()
    })
}

#[test]
fn connection_names_start_with_the_client() {
    let socket = tcp(ip("127.0.0.1", 47192), ip("127.0.0.1", 80));
    let data = connect(-115, socket, ip("127.0.0.1", 80));
    check(
        data.clone(),
        "connect: res=-115 tuple=127.0.0.1:47192->127.0.0.1:80 fd=4(<4t>127.0.0.1:47192->127.0.0.1:80) addr=127.0.0.1:80",
    );
    let fd = enrich(data).fd.unwrap();
    let socket = fd.socket.unwrap();
    assert_eq!(
        (socket.role, socket.connected, socket.protocol),
        (Role::Client, true, L4Protocol::Tcp)
    );
    assert_eq!(
        (socket.server().unwrap().port, socket.client().unwrap().port),
        (80, 47192)
    );
    assert!(fd.name_changed);
}

#[test]
fn connected_peer_is_taken_from_the_kernel() {
    let socket = tcp(ip("10.0.0.1", 40000), ip("203.0.113.9", 443));
    let fd = enrich(connect(0, socket, ip("127.0.0.1", 443))).fd.unwrap();
    assert_eq!(&*fd.name, "10.0.0.1:40000->203.0.113.9:443");
}

#[test]
fn refused_connections_are_not_connected() {
    let fd = enrich(connect(
        -111,
        tcp(ip("10.0.0.1", 40000), None),
        ip("10.0.0.2", 80),
    ))
    .fd
    .unwrap();
    let socket = fd.socket.unwrap();
    assert_eq!(
        (socket.connected, socket.server().unwrap().port),
        (false, 80)
    );
}

#[test]
fn ipv4_mapped_sockets_are_ipv4() {
    let mut socket = tcp(ip("10.0.0.1", 40000), ip("10.0.0.2", 80));
    socket.family = 10;
    assert_eq!(
        enrich(connect(0, socket, None)).fd.unwrap().kind,
        Some(FdKind::Ipv4)
    );
    let mut socket = tcp(ip("::1", 40000), ip("::1", 80));
    socket.family = 10;
    let fd = enrich(connect(0, socket, None)).fd.unwrap();
    assert_eq!(
        (fd.kind, &*fd.name),
        (Some(FdKind::Ipv6), "::1:40000->::1:80")
    );
}

#[test]
fn unix_socket_names_include_both_addresses_and_the_path() {
    let path = Some(Address::Unix("/run/app.sock".into()));
    let socket = SocketObject {
        family: 1,
        kind: 1,
        unix_pointers: [0xab, 0xcd],
        inode: 8,
        ..SocketObject::default()
    };
    check(
        connect(0, socket.clone(), path.clone()),
        "connect: res=0 tuple=ab->cd /run/app.sock fd=4(<u>ab->cd /run/app.sock) addr=/run/app.sock",
    );
    let unconnected = SocketObject {
        unix_pointers: [0xab, 0],
        ..socket
    };
    check(
        connect(-2, unconnected, path),
        "connect: res=-2 tuple=ab->0 /run/app.sock fd=4(<u>) addr=/run/app.sock",
    );
}

#[test]
fn symlinked_unix_sockets_are_aliased_to_the_real_path() {
    let remote = Some(Address::Unix("/run/docker.sock".into()));
    let socket = SocketObject {
        family: 1,
        kind: 1,
        remote,
        unix_pointers: [0xab, 0xcd],
        inode: 8,
        ..SocketObject::default()
    };
    let fd = enrich(connect(0, socket, Some(Address::Unix("/tmp/x".into()))))
        .fd
        .unwrap();
    assert_eq!(&*fd.name, "ab->cd /tmp/x");
    assert_eq!(
        fd.aliases.iter().map(|alias| &**alias).collect::<Vec<_>>(),
        ["ab->cd /run/docker.sock"]
    );
}

/// Values read from process memory have `Trust::User` because the process can change them during
/// the syscall. Values read from kernel objects have `Trust::Kernel`.
#[test]
fn events_with_user_supplied_data_have_user_trust() {
    // A datagram's destination is read from process memory.
    let to = ip("198.51.100.7", 53);
    let send = Network {
        syscall: SYS_SENDTO,
        result: 1,
        socket: Some(udp(None)),
        address_argument: to,
        ..Network::default()
    };
    assert_eq!(enrich(KernelEventData::Network(send)).trust, Trust::User);

    // An established connection's peer is read from the kernel.
    let connected = connect(
        0,
        tcp(ip("10.0.0.1", 40_000), ip("10.0.0.2", 80)),
        ip("10.0.0.2", 80),
    );
    assert_eq!(enrich(connected).trust, Trust::Kernel);

    // The `chdir` path is read from process memory.
    assert_eq!(
        enrich(path_call(
            SYS_CHDIR,
            [0; 6],
            user_path(AT_FDCWD, "/", "tmp"),
            None
        ))
        .trust,
        Trust::User,
        "chdir"
    );
}

#[test]
fn server_sockets_are_tracked_from_bind_to_accept() {
    let (_, mut enricher) = setup();

    let mut call = |syscall, result, fd, arguments, socket, address_argument| {
        let network = Network {
            syscall,
            result,
            fd,
            arguments,
            socket: Some(socket),
            address_argument,
            ..Network::default()
        };
        enricher
            .handle(&kernel_event(100, KernelEventData::Network(network)))
            .unwrap()
    };

    // The server binds fd 3 and listens.
    let listening = tcp(ip("0.0.0.0", 8080), None);
    let event = call(
        SYS_BIND,
        0,
        3,
        [0; 6],
        listening.clone(),
        ip("0.0.0.0", 8080),
    );
    assert_eq!(
        format_arguments(&event),
        "res=0 addr=0.0.0.0:8080 fd=3(<4t>0.0.0.0:8080)"
    );
    let event = call(SYS_LISTEN, 0, 3, [3, 5, 0, 0, 0, 0], listening, None);
    assert_eq!(
        format_arguments(&event),
        "res=0 fd=3(<4t>0.0.0.0:8080) backlog=5"
    );

    // The server accepts a connection as fd 6. The client address comes first in the name.
    let accepted = SocketObject {
        inode: 55,
        ..tcp(ip("127.0.0.1", 8080), ip("127.0.0.1", 40556))
    };
    let event = call(
        SYS_ACCEPT4,
        6,
        3,
        [3, 0, 0, 0, 0, 0],
        accepted.clone(),
        None,
    );
    assert_eq!(
        format_arguments(&event),
        "fd=6(<4t>127.0.0.1:40556->127.0.0.1:8080) tuple=127.0.0.1:40556->127.0.0.1:8080 queuepct=<NA> queuelen=<NA> queuemax=<NA> flags=0"
    );

    // After `dup2(6, 0)`, stdin is still recognized as the server side.
    let dup = KernelEventData::Dup(Dup {
        descriptors: None,
        syscall: SYS_DUP2,
        result: 0,
        arguments: [6, 0, 0, 0, 0, 0],
        socket: Some(accepted),
        file: None,
    });
    let event = enricher.handle(&kernel_event(100, dup)).unwrap();
    assert_eq!(
        format_arguments(&event),
        "res=0(<4t>127.0.0.1:40556->127.0.0.1:8080) oldfd=6(<4t>127.0.0.1:40556->127.0.0.1:8080) newfd=0(<4t>127.0.0.1:40556->127.0.0.1:8080)"
    );
    assert_eq!(
        (
            event.fd.as_ref().unwrap().number,
            event.fd.unwrap().socket.unwrap().role
        ),
        (0, Role::Server)
    );
}

#[test]
fn failed_accept_has_no_descriptor() {
    let data = KernelEventData::Network(Network {
        syscall: SYS_ACCEPT4,
        result: -11,
        fd: 3,
        ..Network::default()
    });
    check(
        data,
        "accept4: fd=-11 tuple=NULL queuepct=<NA> queuelen=<NA> queuemax=<NA> flags=0",
    );
}

#[test]
fn unconnected_udp_sockets_are_named_after_their_latest_peer() {
    let (_, mut enricher) = setup();

    // Returns `(parameters, name_changed, connected)`.
    let mut send = |to| {
        let call = Network {
            syscall: SYS_SENDTO,
            result: 6,
            fd: 3,
            arguments: [3, 0, 6, 0, 0, 0],
            socket: Some(udp(ip("10.0.0.1", 5353))),
            address_argument: to,
            data: b"Testme".to_vec(),
            destination_unreadable: false,
        };
        let event = enricher
            .handle(&kernel_event(100, KernelEventData::Network(call)))
            .unwrap();
        let fd = event.fd.as_ref().unwrap();
        (
            format_arguments(&event),
            fd.name_changed,
            fd.socket.as_ref().is_some_and(|socket| socket.connected),
        )
    };

    // Only the first datagram to a peer changes the name. The socket is never connected.
    let first = "res=6 data=Testme fd=3(<4u>10.0.0.1:5353->10.0.0.2:53) size=6 tuple=10.0.0.1:5353->10.0.0.2:53";
    assert_eq!(send(ip("10.0.0.2", 53)), (first.to_owned(), true, false));
    assert_eq!(send(ip("10.0.0.2", 53)), (first.to_owned(), false, false));

    // A datagram to another peer changes the name again.
    let (second, changed, _) = send(ip("10.0.0.3", 53));
    assert!(second.contains("->10.0.0.3:53") && changed);
}

#[test]
fn untracked_socket_role_is_inferred_from_ports() {
    let outbound = tcp(ip("10.0.0.1", 51000), ip("203.0.113.9", 4444));
    let data = KernelEventData::Dup(Dup {
        descriptors: None,
        syscall: SYS_DUP2,
        result: 0,
        arguments: [5, 0, 0, 0, 0, 0],
        socket: Some(outbound),
        file: None,
    });
    let fd = enrich(data).fd.unwrap();
    assert_eq!(
        (fd.socket.unwrap().role, &*fd.name),
        (Role::Client, "10.0.0.1:51000->203.0.113.9:4444")
    );
}

#[test]
fn path_syscall_parameters_match_falco() {
    let in_tmp = |path: &str| user_path(AT_FDCWD, "/tmp", path);

    // Falco prints the `mkdir` mode in hex, so 0o755 appears as `1ED`.
    check(
        path_call(SYS_RMDIR, [0; 6], in_tmp("/usr/bin/fb"), None),
        "rmdir: res=0 path=/usr/bin/fb",
    );
    check(
        path_call(SYS_TRUNCATE, [0; 6], in_tmp("/var/log/wtmp"), None),
        "truncate: res=0 path=/var/log/wtmp",
    );
    check(
        path_call(SYS_UNLINK, [0; 6], in_tmp("./a"), None),
        "unlink: res=0 path=./a(/tmp/a)",
    );
    check(
        path_call(
            SYS_UNLINKAT,
            [0, 0, 512, 0, 0, 0],
            user_path(5, "/var", "log"),
            None,
        ),
        "unlinkat: res=0 dirfd=5(<d>/var) name=log(/var/log) flags=512(AT_REMOVEDIR)",
    );
    check(
        path_call(SYS_MKDIR, [0, 0o755, 0, 0, 0, 0], in_tmp("d"), None),
        "mkdir: res=0 path=d(/tmp/d) mode=1ED",
    );
    check(
        path_call(
            SYS_LINKAT,
            [0, 0, 0, 0, 0x400, 0],
            in_tmp("/etc/shadow"),
            Some(in_tmp("/tmp/hl")),
        ),
        "linkat: res=0 olddir=-100(AT_FDCWD) oldpath=/etc/shadow newdir=-100(AT_FDCWD) newpath=/tmp/hl flags=1024(AT_SYMLINK_FOLLOW)",
    );
    check(
        path_call(
            SYS_SYMLINKAT,
            [0; 6],
            user_path(0, "", "/etc/shadow"),
            Some(in_tmp("l")),
        ),
        "symlinkat: res=0 target=/etc/shadow linkdirfd=-100(AT_FDCWD) linkpath=l(/tmp/l)",
    );
    check(
        path_call(SYS_RENAME, [0; 6], in_tmp("a"), Some(in_tmp("/b"))),
        "rename: res=0 oldpath=a(/tmp/a) newpath=/b",
    );
    check(
        path_call(
            SYS_RENAMEAT2,
            [0, 0, 0, 0, 2, 0],
            in_tmp("/a"),
            Some(in_tmp("/b")),
        ),
        "renameat2: res=0 olddirfd=-100(AT_FDCWD) oldpath=/a newdirfd=-100(AT_FDCWD) newpath=/b flags=2(RENAME_EXCHANGE)",
    );
    check(
        path_call(SYS_FCHMODAT, [0, 0, 0o4755, 0, 0, 0], in_tmp("x"), None),
        "fchmodat: res=0 dirfd=-100(AT_FDCWD) filename=x(/tmp/x) mode=04755",
    );
    check(
        path_call(SYS_CHOWN, [0, 7, 8, 0, 0, 0], in_tmp("/x"), None),
        "chown: res=0 path=/x uid=7 gid=8",
    );
    check(
        path_call(SYS_CHROOT, [0; 6], in_tmp("/jail"), None),
        "chroot: res=0 path=/jail",
    );
    let mount = PathCall {
        syscall: SYS_MOUNT,
        arguments: [0, 0, 0, 0x1000, 0, 0],
        first: in_tmp("/dev/sda1"),
        second: Some(in_tmp("/mnt")),
        text: "ext4".into(),
        ..PathCall::default()
    };
    check(
        KernelEventData::Path(mount),
        "mount: res=0 dev=/dev/sda1 dir=/mnt type=ext4 flags=4096(BIND)",
    );
    check(
        path_call(SYS_UMOUNT2, [0, 2, 0, 0, 0, 0], in_tmp("/mnt"), None),
        "umount2: res=0 name=/mnt flags=2(DETACH)",
    );
}

#[test]
fn descriptor_is_set_if_it_is_the_first_argument() {
    let fd_fields = |data| {
        enrich(data)
            .fd
            .map(|fd| (fd.number, fd.kind, fd.name.to_string()))
    };

    // `AT_FDCWD` (-100) as the first argument is a descriptor without a kind or a name.
    let absolute = user_path(AT_FDCWD, "", "/tmp/.bash_history");
    assert_eq!(
        fd_fields(path_call(SYS_UNLINKAT, [0; 6], absolute.clone(), None)),
        Some((-100, None, String::new()))
    );

    // `rmdir` takes no descriptor. `linkat` does, but we ignore it to match Falco.
    assert_eq!(
        fd_fields(path_call(SYS_RMDIR, [0; 6], absolute.clone(), None)),
        None
    );
    assert_eq!(
        fd_fields(path_call(
            SYS_LINKAT,
            [0; 6],
            absolute.clone(),
            Some(absolute.clone())
        )),
        None
    );

    // An open directory or file is reported with its kind and name.
    let in_directory = user_path(5, "/var", "log");
    let expected = Some((5, Some(FdKind::Directory), "/var".to_owned()));
    assert_eq!(
        fd_fields(path_call(SYS_UNLINKAT, [0; 6], in_directory, None)),
        expected
    );
    let fchmod = PathCall {
        syscall: SYS_FCHMOD,
        arguments: [4, 0o600, 0, 0, 0, 0],
        file: Some(file("/x")),
        ..PathCall::default()
    };
    assert_eq!(
        fd_fields(KernelEventData::Path(fchmod)),
        Some((4, Some(FdKind::File), "/x".to_owned()))
    );

    // The first argument to `kill` is a number, but not a descriptor.
    assert_eq!(fd_fields(scalar(SYS_KILL, 0, &[1, 9])), None);
}

#[test]
fn failed_module_load_has_no_file() {
    let data = scalar(SYS_FINIT_MODULE, -38, &[u64::from(u32::MAX), 0, 0]);
    check(data.clone(), "finit_module: res=-38 fd=-1 uargs= flags=0");
    let fd = enrich(data).fd.unwrap();
    assert_eq!((fd.number, fd.kind, &*fd.name), (-1, None, ""));
}

#[test]
fn scalar_syscall_parameters_match_falco() {
    check(
        scalar(SYS_PTRACE, 0, &[0, 0, 0, 0]),
        "ptrace: res=0 addr=0 data=0 request=1(PTRACE_TRACEME) pid=0",
    );
    check(
        scalar(SYS_PTRACE, 0, &[16, 1, 0, 0]),
        "ptrace: res=0 addr=0 data=0 request=11(PTRACE_ATTACH) pid=1(init)",
    );
    check(
        scalar(SYS_SETUID, -1, &[1000]),
        "setuid: res=-1 uid=1000(alice)",
    );
    check(
        scalar(
            SYS_SETRESUID,
            0,
            &[u64::from(u32::MAX), 0, u64::from(u32::MAX)],
        ),
        "setresuid: res=0 ruid=-1(<NONE>) euid=0(root) suid=-1(<NONE>)",
    );
    check(
        scalar(SYS_SETGID, 0, &[1000]),
        "setgid: res=0 gid=1000(staff)",
    );
    check(
        scalar(SYS_KILL, 0, &[100, 9]),
        "kill: res=0 pid=100(bash) sig=9(SIGKILL)",
    );
    check(
        scalar(SYS_UNSHARE, 0, &[0x1000_0000]),
        "unshare: res=0 flags=1048576(CLONE_NEWUSER)",
    );
    check(
        scalar(SYS_BPF, 5, &[5]),
        "bpf: fd=5(<b>) cmd=5(BPF_PROG_LOAD)",
    );
    check(
        scalar(SYS_USERFAULTFD, 4, &[0o2_000_000]),
        "userfaultfd: res=4 flags=4096(O_CLOEXEC)",
    );
    check(scalar(SYS_SETSID, 100, &[]), "setsid: res=100(bash)");
    check(
        scalar(SYS_SETPGID, 0, &[0, 100]),
        "setpgid: res=0 pid=0 pgid=100(bash)",
    );
    check(
        scalar(SYS_PRCTL, 0, &[38, 1]),
        "prctl: res=0 option=38(PR_SET_NO_NEW_PRIVS) arg2_str=<NA> arg2_int=1",
    );

    // These syscalls also take a string argument.
    let with_string = |syscall, result, arguments, text: &str| {
        KernelEventData::Scalar(Scalar {
            syscall,
            result,
            arguments,
            text: text.into(),
            ..Scalar::default()
        })
    };
    check(
        with_string(SYS_MEMFD_CREATE, 3, [0, 1, 0, 0, 0, 0], "payload"),
        "memfd_create: fd=3(<m>payload) name=payload flags=1(MFD_CLOEXEC)",
    );
    check(
        with_string(SYS_PRCTL, 0, [15, 0, 0, 0, 0, 0], "kworker"),
        "prctl: res=0 option=15(PR_SET_NAME) arg2_str=kworker arg2_int=0",
    );
    check(
        with_string(SYS_DELETE_MODULE, 0, [0, 0o4000, 0, 0, 0, 0], "nf_tables"),
        "delete_module: res=0 name=nf_tables flags=2(O_NONBLOCK)",
    );
    let setns = Scalar {
        syscall: SYS_SETNS,
        arguments: [3, 0, 0, 0, 0, 0],
        file: Some(file("uts:[4026531838]")),
        ..Scalar::default()
    };
    check(
        KernelEventData::Scalar(setns),
        "setns: res=0 fd=3(<f>uts:[4026531838]) nstype=0",
    );
}

#[test]
fn exit_status_is_decoded() {
    check(
        KernelEventData::Exit(Exit {
            status: 0x8b,
            last_thread: true,
            reaper_pid: 1,
        }),
        "procexit: status=139 ret=0 sig=11(SIGSEGV) core=1 reaper_tid=1(init)",
    );
    check(
        KernelEventData::Exit(Exit {
            status: 2 << 8,
            ..Exit::default()
        }),
        "procexit: status=512 ret=2 sig=0 core=0 reaper_tid=0",
    );
}

#[test]
fn syscalls_without_a_schema_have_no_parameters() {
    check(scalar(SYS_PERF_EVENT_OPEN, 3, &[]), "perf_event_open: ");
    let (_, mut enricher) = setup();
    assert!(
        enricher
            .handle(&kernel_event(100, scalar(9_999, 0, &[])))
            .is_none()
    );
    assert_eq!(enricher.counters().unknown_syscalls, 1);
}
