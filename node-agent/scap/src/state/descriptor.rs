//! Per-process file descriptor tables.

use std::collections::BTreeMap;

use rustc_hash::FxHashSet;
use tiercel_alert::Text;
use tiercel_detection::event::{Endpoint, FdKind, L4Protocol, Role};

use super::address::{format_endpoints, unmapped};
use super::call::text;
use super::interfaces::Interfaces;
use crate::file::{DescriptorEntry, DescriptorTarget, L4};

/// Maximum number of file descriptors tracked per process, as in Falco.
const DESCRIPTORS_MAX: usize = 4096;

/// Falco's open flags that mark a file as being in the upper or lower layer of an overlayfs mount.
pub(super) const UPPER_LAYER: u32 = 0x8000;
pub(super) const LOWER_LAYER: u32 = 0x1_0000;

/// Endpoints of an IP socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Endpoints {
    /// Neither connected nor bound.
    None,
    Bound(Endpoint),
    /// Client and server if the role is known, otherwise source and destination.
    Pair(Endpoint, Endpoint),
}

/// The object that a file descriptor refers to.
#[derive(Debug, Clone)]
pub(super) struct Descriptor {
    pub(super) kind: FdKind,
    pub(super) name: Text,
    pub(super) raw_name: Text,
    pub(super) open_flags: u32,
    pub(super) device: u64,
    pub(super) inode: u64,
    pub(super) l4: L4Protocol,
    pub(super) endpoints: Endpoints,
    pub(super) role: Role,
    pub(super) connected: bool,
}

impl Descriptor {
    pub(super) fn new(kind: FdKind) -> Self {
        Self::named(kind, Text::default())
    }

    pub(super) fn named(kind: FdKind, name: Text) -> Self {
        Self {
            kind,
            name,
            raw_name: Text::default(),
            open_flags: 0,
            device: 0,
            inode: 0,
            l4: L4Protocol::Unknown,
            endpoints: Endpoints::None,
            role: Role::Unknown,
            connected: false,
        }
    }

    /// Returns whether the file descriptor is an IP socket.
    pub(super) fn is_ip(&self) -> bool {
        matches!(self.kind, FdKind::Ipv4 | FdKind::Ipv6)
    }

    /// Returns the transport protocol that Falco would report. Except for bound and raw sockets,
    /// it's unknown until the socket has a role.
    pub(super) fn reported_l4(&self) -> L4Protocol {
        match self.endpoints {
            Endpoints::Bound(_) => self.l4,
            Endpoints::None | Endpoints::Pair(..) if self.l4 == L4Protocol::Raw => L4Protocol::Raw,
            Endpoints::None | Endpoints::Pair(..) if self.role == Role::Unknown => {
                L4Protocol::Unknown
            }
            Endpoints::None | Endpoints::Pair(..) => self.l4,
        }
    }

    /// Returns the socket's port if it's bound but not connected.
    pub(super) fn listening_port(&self) -> Option<u16> {
        match self.endpoints {
            Endpoints::Bound(endpoint) => Some(endpoint.port),
            Endpoints::None | Endpoints::Pair(..) => None,
        }
    }

    /// Infers the role of an IPv4 socket that connected before the capture started.
    pub(super) fn infer_role(&mut self, listening_ports: &FxHashSet<u16>) {
        let Endpoints::Pair(source, destination) = self.endpoints else {
            return;
        };
        if self.kind != FdKind::Ipv4 {
            return;
        }

        let is_server = listening_ports.contains(&source.port);
        self.role = if is_server {
            Role::Server
        } else {
            Role::Client
        };
        if is_server {
            self.endpoints = Endpoints::Pair(destination, source);
            self.name = format_endpoints(destination, source).into();
        }
    }

    /// Converts an entry from the capture's initial file descriptor list.
    pub(super) fn from_entry(entry: &DescriptorEntry, interfaces: &Interfaces) -> Self {
        let mut descriptor = Self::new(fd_kind(entry.kind));
        descriptor.inode = entry.inode;

        match &entry.target {
            DescriptorTarget::Connection {
                source,
                destination,
                l4,
            } => {
                descriptor.set_connection(
                    endpoint(*source),
                    endpoint(*destination),
                    protocol(*l4),
                    interfaces,
                );
            }
            DescriptorTarget::Server { address, l4 } => {
                descriptor.l4 = protocol(*l4);
                // Clients bind UDP sockets too, so a UDP socket's role is inferred later, from its
                // first message.
                descriptor.role = if descriptor.l4 == L4Protocol::Tcp {
                    Role::Server
                } else {
                    Role::Unknown
                };
                descriptor.endpoints = Endpoints::Bound(endpoint(*address));
                descriptor.name = endpoint(*address).to_string().into();
            }
            DescriptorTarget::Unix { path, .. } => {
                descriptor.name = text(path).into();

                // Assume that a socket with a path is a server, since clients rarely bind to a
                // path.
                descriptor.role = if descriptor.name.is_empty() {
                    Role::Client
                } else {
                    Role::Server
                };
            }
            DescriptorTarget::File {
                flags,
                name,
                device,
            } => {
                descriptor.open_flags = *flags;
                descriptor.name = text(name).into();
                descriptor.device = u64::from(*device);
            }
            DescriptorTarget::Other { name } => descriptor.name = text(name).into(),
        }
        descriptor
    }

    /// Sets the endpoints of a socket that connected before the capture started.
    fn set_connection(
        &mut self,
        mut source: Endpoint,
        mut destination: Endpoint,
        l4: L4Protocol,
        interfaces: &Interfaces,
    ) {
        let is_ipv4 = |endpoint: Endpoint| endpoint.address.to_canonical().is_ipv4();
        if is_ipv4(source) && is_ipv4(destination) {
            self.kind = FdKind::Ipv4;
            (source, destination) =
                interfaces.fill_unspecified(unmapped(source), unmapped(destination));
        } else {
            self.kind = FdKind::Ipv6;
        }

        self.l4 = l4;
        self.endpoints = Endpoints::Pair(source, destination);
        self.connected = l4 == L4Protocol::Tcp;
        self.name = format_endpoints(source, destination).into();
    }
}

fn endpoint((address, port): (std::net::IpAddr, u16)) -> Endpoint {
    Endpoint { address, port }
}

fn protocol(l4: L4) -> L4Protocol {
    match l4 {
        L4::Unknown => L4Protocol::Unknown,
        L4::Tcp => L4Protocol::Tcp,
        L4::Udp => L4Protocol::Udp,
        L4::Icmp => L4Protocol::Icmp,
        L4::Raw => L4Protocol::Raw,
    }
}

/// Decodes a `.scap` file descriptor type.
fn fd_kind(number: u8) -> FdKind {
    match number {
        1 | 16 => FdKind::File,
        2 => FdKind::Directory,
        3 | 5 => FdKind::Ipv4,
        4 | 6 => FdKind::Ipv6,
        7 => FdKind::Pipe,
        8 => FdKind::Unix,
        9 => FdKind::Event,
        11 => FdKind::Signal,
        12 => FdKind::EventPoll,
        13 => FdKind::Inotify,
        14 => FdKind::Timer,
        15 => FdKind::Netlink,
        17 => FdKind::Bpf,
        18 => FdKind::Userfaultfd,
        19 => FdKind::IoUring,
        20 => FdKind::Memfd,
        21 => FdKind::Pidfd,
        _ => FdKind::Unknown,
    }
}

/// File descriptors by number.
#[derive(Debug, Clone, Default)]
pub(super) struct DescriptorTable(BTreeMap<i64, Descriptor>);

impl DescriptorTable {
    pub(super) fn get(&self, fd: i64) -> Option<&Descriptor> {
        self.0.get(&fd)
    }

    pub(super) fn get_mut(&mut self, fd: i64) -> Option<&mut Descriptor> {
        self.0.get_mut(&fd)
    }

    /// Adds or replaces a file descriptor. New descriptors are ignored once the table is full.
    pub(super) fn insert(&mut self, fd: i64, descriptor: Descriptor) {
        if self.0.len() < DESCRIPTORS_MAX || self.0.contains_key(&fd) {
            self.0.insert(fd, descriptor);
        }
    }

    pub(super) fn remove(&mut self, fd: i64) {
        self.0.remove(&fd);
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&Descriptor) -> bool) {
        self.0.retain(|_, descriptor| keep(descriptor));
    }

    pub(super) fn for_each_mut(&mut self, update: impl Fn(&mut Descriptor)) {
        self.0.values_mut().for_each(update);
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns all file descriptors in ascending order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Descriptor> {
        self.0.values()
    }
}
