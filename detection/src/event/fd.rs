//! File descriptors and sockets: the `fd.*` fields.

use std::net::IpAddr;

use smallvec::SmallVec;
use tiercel_alert::Text;

/// What a descriptor refers to (`fd.type`, `fd.typechar`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize, serde::Deserialize)]
pub enum FdKind {
    /// A regular file, a device or another object with a path.
    File,
    Directory,
    /// An IPv4 socket.
    Ipv4,
    /// An IPv6 socket.
    Ipv6,
    /// A unix domain socket.
    Unix,
    /// A netlink socket.
    Netlink,
    /// A pipe or fifo.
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
    /// Another type (packet socket, perf event, ...).
    #[default]
    Unknown,
}

impl FdKind {
    /// Returns Falco's character for the type (`fd.typechar`).
    pub fn character(self) -> &'static str {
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

    /// Returns Falco's name of the type (`fd.type`).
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
    /// Returns Falco's name of the protocol.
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

/// Whether the process is the client or the server of a connection (`fd.is_server`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Role {
    /// The process has connected.
    Client,
    /// The process has accepted the connection, or listens.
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

/// The socket of a descriptor. As in Falco, the client is the end that connected.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Socket {
    /// Transport protocol.
    pub protocol: L4Protocol,
    /// Whether the process is the client or the server.
    pub role: Role,
    /// The local end, as the kernel has it.
    pub local: Option<Endpoint>,
    /// The remote end, as the kernel has it; `None` for bound and listening sockets.
    pub remote: Option<Endpoint>,
    /// The name for which DNS has returned the remote address (`fd.rip.name`).
    pub remote_name: Option<Text>,
    /// Whether the server's address belongs to this host (`fd.is_server`). This is `None` if the
    /// addresses of the host are unknown, and the field is then derived from the role.
    pub server_is_local: Option<bool>,
    /// Whether connect returned 0 or EINPROGRESS, or the connection was accepted (`fd.connected`).
    pub connected: bool,
}

impl Socket {
    /// Returns the end that connected (`fd.cip`, `fd.cport`); `None` if the role is unknown or
    /// there is no peer.
    pub fn client(&self) -> Option<Endpoint> {
        match self.role {
            Role::Client => self.remote.and(self.local),
            Role::Server => self.remote,
            Role::Unknown => None,
        }
    }

    /// Returns the end that listens (`fd.sip`, `fd.sport`); `None` if the role is unknown.
    pub fn server(&self) -> Option<Endpoint> {
        match self.role {
            Role::Client => self.remote,
            Role::Server => self.local,
            Role::Unknown => None,
        }
    }

    /// Returns `end` only if the socket has a peer and a known role. Otherwise the fields for the
    /// local and the remote end (`fd.lip`, `fd.rip`, ...) are missing.
    pub(crate) fn if_ends_are_known(&self, end: Option<Endpoint>) -> Option<Endpoint> {
        end.filter(|_| self.remote.is_some() && self.role != Role::Unknown)
    }
}

#[derive(Debug, Clone, Default)]
pub struct FileDescriptor {
    /// Descriptor number (`fd.num`); negative if the call that should have created it failed.
    pub number: i64,
    /// Type of the descriptor; `None` if unknown, for example after a failed call.
    pub kind: Option<FdKind>,
    /// The given path, made absolute and normalised as text (as in Falco), or the addresses of a
    /// socket (`fd.name`).
    pub name: Text,
    /// The path exactly as the program passed it (`fd.nameraw`); empty if the descriptor was not
    /// opened by path.
    pub raw_name: Text,
    /// Other names of the same file: the path that the kernel resolved, and the canonical path of
    /// its device and inode. Rules are evaluated for each name and match if one of them matches.
    pub aliases: SmallVec<[Text; 2]>,
    /// Device number of the file system, encoded as in `stat` (`fd.dev`); 0 if unknown.
    pub device: u64,
    /// Inode number (`fd.ino`); 0 if unknown.
    pub inode: u64,
    /// The generation of the inode, which distinguishes an opened file from deleted files with the
    /// same inode number (`fs.key`); 0 if unknown.
    pub generation: u32,
    /// Whether the file is in the upper layer of an overlay (`fd.is_upper_layer`).
    pub upper_layer: bool,
    /// Whether the file is in a lower layer of an overlay (`fd.is_lower_layer`).
    pub lower_layer: bool,
    /// Whether the event changed the name of the descriptor (`fd.name_changed`): an unconnected UDP
    /// socket used a new peer.
    pub name_changed: bool,
    /// Addresses and protocol of an IP socket.
    pub socket: Option<Socket>,
}

impl FileDescriptor {
    /// Creates a descriptor of which only number and names are known.
    #[inline]
    pub fn named(number: i64, name: Text, raw_name: Text) -> Self {
        Self {
            number,
            kind: None,
            name,
            raw_name,
            aliases: SmallVec::new(),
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
