//! File descriptors and sockets: the `fd.*` fields.

use std::net::IpAddr;

use smallvec::SmallVec;
use tiercel_alert::Text;

/// A file descriptor's type (`fd.type`, `fd.typechar`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize, serde::Deserialize)]
pub enum FdKind {
    /// A regular file, a device or another object with a path.
    File,
    Directory,
    /// An IPv4 socket.
    Ipv4,
    /// An IPv6 socket.
    Ipv6,
    /// A Unix domain socket.
    Unix,
    /// A netlink socket.
    Netlink,
    /// A pipe or FIFO.
    Pipe,
    /// An eventfd.
    Event,
    /// A signalfd.
    Signal,
    /// An epoll instance.
    EventPoll,
    /// An inotify instance.
    Inotify,
    /// A timerfd.
    Timer,
    /// A BPF map, program or link.
    Bpf,
    Userfaultfd,
    IoUring,
    /// Anonymous memory created by memfd_create.
    Memfd,
    Pidfd,
    /// Anything else, such as a packet socket or perf event.
    #[default]
    Unknown,
}

impl FdKind {
    /// Returns Falco's one-character type code (`fd.typechar`).
    pub fn type_char(self) -> &'static str {
        match self {
            Self::File => "f",
            Self::Directory => "d",
            Self::Ipv4 => "4",
            Self::Ipv6 => "6",
            Self::Unix => "u",
            Self::Netlink => "n",
            Self::Pipe => "p",
            Self::Event => "e",
            Self::Signal => "s",
            Self::EventPoll => "l",
            Self::Inotify => "i",
            Self::Timer => "t",
            Self::Bpf => "b",
            Self::Userfaultfd => "u",
            Self::IoUring => "r",
            Self::Memfd => "m",
            Self::Pidfd => "P",
            Self::Unknown => "o",
        }
    }

    /// Returns Falco's name for the type (`fd.type`).
    pub fn name(self) -> &'static str {
        match self {
            Self::File => "file",
            Self::Directory => "directory",
            Self::Ipv4 => "ipv4",
            Self::Ipv6 => "ipv6",
            Self::Unix => "unix",
            Self::Netlink => "netlink",
            Self::Pipe => "pipe",
            Self::Event => "event",
            Self::Signal => "signalfd",
            Self::EventPoll => "eventpoll",
            Self::Inotify => "inotify",
            Self::Timer => "timerfd",
            Self::Bpf => "bpf",
            Self::Userfaultfd => "userfaultfd",
            Self::IoUring => "io_uring",
            Self::Memfd => "memfd",
            Self::Pidfd => "pidfd",
            Self::Unknown => "<NA>",
        }
    }
}

/// Transport protocol of a socket (`fd.l4proto`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum L4Protocol {
    Tcp,
    Udp,
    /// ICMP or ICMPv6.
    Icmp,
    /// A raw IP socket.
    Raw,
    /// Unknown, or not an IP socket.
    #[default]
    Unknown,
}

impl L4Protocol {
    /// Returns Falco's name for the protocol.
    pub fn name(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Icmp => "icmp",
            Self::Raw => "raw",
            Self::Unknown => "<NA>",
        }
    }
}

/// Which side of a connection the process is on (`fd.is_server`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Role {
    /// The process initiated the connection.
    Client,
    /// The process accepted the connection or is listening.
    Server,
    #[default]
    Unknown,
}

/// An IP address with a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Endpoint {
    /// IPv4-mapped IPv6 addresses are stored as IPv4.
    pub address: IpAddr,
    /// The port in host byte order.
    pub port: u16,
}

/// `ip:port`, without brackets, as in Falco.
impl std::fmt::Display for Endpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.address, self.port)
    }
}

/// Socket details for a file descriptor. As in Falco, the client is the side that initiated the
/// connection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Socket {
    /// Transport protocol.
    pub protocol: L4Protocol,
    /// Whether the process is the client or the server.
    pub role: Role,
    /// The local endpoint, as reported by the kernel.
    pub local: Option<Endpoint>,
    /// The remote endpoint, as reported by the kernel. `None` for bound and listening sockets.
    pub remote: Option<Endpoint>,
    /// The DNS name that resolved to the remote address (`fd.rip.name`).
    pub remote_name: Option<Text>,
    /// Whether the server address belongs to this host (`fd.is_server`). `None` if the host's
    /// addresses are unknown, in which case `fd.is_server` is derived from `role`.
    pub server_is_local: Option<bool>,
    /// Whether connect returned 0 or EINPROGRESS, or the connection was accepted (`fd.connected`).
    pub connected: bool,
}

impl Socket {
    /// Returns the client endpoint (`fd.cip`, `fd.cport`), or `None` if the role is unknown or
    /// there is no peer.
    pub fn client(&self) -> Option<Endpoint> {
        match self.role {
            Role::Client => self.remote.and(self.local),
            Role::Server => self.remote,
            Role::Unknown => None,
        }
    }

    /// Returns the server endpoint (`fd.sip`, `fd.sport`), or `None` if the role is unknown.
    pub fn server(&self) -> Option<Endpoint> {
        match self.role {
            Role::Client => self.remote,
            Role::Server => self.local,
            Role::Unknown => None,
        }
    }

    /// Returns `endpoint` only if the socket has a peer and a known role. The local and remote
    /// fields (`fd.lip`, `fd.rip`, ...) require both.
    pub(crate) fn if_endpoints_known(&self, endpoint: Option<Endpoint>) -> Option<Endpoint> {
        endpoint.filter(|_| self.remote.is_some() && self.role != Role::Unknown)
    }
}

#[derive(Debug, Clone, Default)]
pub struct FileDescriptor {
    /// Descriptor number (`fd.num`); negative if the call that should have created it failed.
    pub number: i64,
    /// `None` if unknown, for example after a failed syscall.
    pub kind: Option<FdKind>,
    /// The path, made absolute and lexically normalized as in Falco, or the socket addresses
    /// (`fd.name`).
    pub name: Text,
    /// The path exactly as the program passed it (`fd.nameraw`); empty if the descriptor was not
    /// opened by path.
    pub raw_name: Text,
    /// Other names for the same file: the kernel-resolved path, and the canonical path for its
    /// device and inode. A rule matches if it matches any of the names.
    pub aliases: SmallVec<[Text; 2]>,
    /// For a file that a container's process opened, the path that the kernel resolved. It starts
    /// with [`NODE_ROOT_LINK`](super::NODE_ROOT_LINK) if it's outside the process's mount namespace
    /// and in the node's.
    pub resolved_name: Option<Text>,
    /// The filesystem's device number, encoded as in `stat` (`fd.dev`); 0 if unknown.
    pub device: u64,
    /// Inode number (`fd.ino`); 0 if unknown.
    pub inode: u64,
    /// Inode generation, which distinguishes the file from deleted files that had the same inode
    /// number (`fs.key`); 0 if unknown.
    pub generation: u32,
    /// Whether the file is in the upper layer of an overlay (`fd.is_upper_layer`).
    pub upper_layer: bool,
    /// Whether the file is in a lower layer of an overlay (`fd.is_lower_layer`).
    pub lower_layer: bool,
    /// Whether the event changed the descriptor's name, which happens when an unconnected UDP
    /// socket switches peers (`fd.name_changed`).
    pub name_changed: bool,
    /// Addresses and protocol of an IP socket.
    pub socket: Option<Socket>,
}

impl FileDescriptor {
    /// Creates a descriptor with only its number and names set.
    #[inline]
    pub fn named(number: i64, name: Text, raw_name: Text) -> Self {
        Self {
            number,
            kind: None,
            name,
            raw_name,
            aliases: SmallVec::new(),
            resolved_name: None,
            device: 0,
            inode: 0,
            generation: 0,
            upper_layer: false,
            lower_layer: false,
            name_changed: false,
            socket: None,
        }
    }
}
