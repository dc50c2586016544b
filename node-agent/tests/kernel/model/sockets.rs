//! Calls that take or return a socket address. A race changes the address from 127.0.0.2 to
//! 127.0.0.3, or removes it.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};

use rand::RngExt as _;
use rustix::net::{AddressFamily, SocketType, getpeername, getsockname, socket};

use super::Truth;
use super::caller::{Caller, Via, is_kernel_at_least};

const HOSTS: [Ipv4Addr; 2] = [Ipv4Addr::new(127, 0, 0, 2), Ipv4Addr::new(127, 0, 0, 3)];
const ADDRESS_BYTES: u8 = 16;
/// Changing one byte turns this into port 0.
const BOUND_PORT: u16 = 0x4500;
const SOCKETCALL: i64 = 102;

/// A call's name, native number, i386 number and `socketcall` operation.
type Call = (&'static str, i64, i64, i64);

const BIND: Call = ("bind", libc::SYS_bind, 361, 2);
const CONNECT: Call = ("connect", libc::SYS_connect, 362, 3);
const SENDTO: Call = ("sendto", libc::SYS_sendto, 369, 11);
const RECVFROM: Call = ("recvfrom", libc::SYS_recvfrom, 371, 12);
const SENDMSG: Call = ("sendmsg", libc::SYS_sendmsg, 370, 16);
const ACCEPT4: Call = ("accept4", libc::SYS_accept4, 364, 18);

/// One for each of the [`HOSTS`], with the same port.
pub(super) struct Listeners([TcpListener; 2]);

impl Listeners {
    pub(super) fn bind() -> Self {
        let first = TcpListener::bind((HOSTS[0], 0)).unwrap();
        let second = TcpListener::bind((HOSTS[1], first.local_addr().unwrap().port())).unwrap();
        Self([first, second])
    }

    fn address(&self) -> SocketAddr {
        self.0[0].local_addr().unwrap()
    }
}

pub(super) fn call(caller: &mut Caller, listeners: &Listeners) -> Truth {
    match caller.random.random_range(0..8) {
        0 => bind(caller),
        1 => accept(caller, listeners),
        2 => receive(caller),
        _ => reach_peer(caller, listeners),
    }
}

/// Makes the call, sometimes through `socketcall`, where the descriptor is in memory too.
fn perform(
    caller: &mut Caller,
    (name, native, compat, operation): Call,
    arguments: &[i64],
) -> (i64, Truth) {
    if caller.via != Via::Compat || caller.random.random() {
        return caller.call(name, native, compat, arguments);
    }
    let arguments = caller.store_words(arguments, &[(0, 0x80)]);
    let (result, mut truth) = caller.call(name, native, SOCKETCALL, &[operation, arguments]);
    truth.is_forgeable = true;
    truth.description += " through socketcall";
    (result, truth)
}

fn store_address(caller: &mut Caller, port: u16, races: &[(usize, u8)]) -> i64 {
    let family = u16::try_from(libc::AF_INET).unwrap().to_ne_bytes();
    let address = [
        &family[..],
        &port.to_be_bytes(),
        &HOSTS[0].octets(),
        &[0; 8],
    ]
    .concat();
    caller.store(&address, &[races, &[(7, 1)]].concat())
}

/// Stores the buffer and the length for an address that the kernel returns.
fn store_returned_address(caller: &mut Caller) -> [i64; 2] {
    [
        store_address(caller, 0, &[]),
        caller.store(&[ADDRESS_BYTES, 0, 0, 0], &[(0, ADDRESS_BYTES)]),
    ]
}

fn local_address(socket: &OwnedFd) -> SocketAddr {
    getsockname(socket).unwrap().try_into().unwrap()
}

fn peer_address(socket: &OwnedFd) -> Option<SocketAddr> {
    getpeername(socket).ok()??.try_into().ok()
}

fn bind(caller: &mut Caller) -> Truth {
    let socket = socket(AddressFamily::INET, SocketType::DGRAM, None).unwrap();
    let address = store_address(caller, BOUND_PORT, &[(2, BOUND_PORT.to_be_bytes()[0])]);
    let arguments = [socket.as_raw_fd().into(), address, ADDRESS_BYTES.into()];

    let (result, mut truth) = perform(caller, BIND, &arguments);
    if result >= 0 {
        // Falco reports the port only if the process chose it.
        let mut local = local_address(&socket);
        if local.port() != BOUND_PORT {
            local.set_port(0);
        }
        truth.set("fd.name", local);
    }
    truth
}

/// Connects a socket, either explicitly or with TCP Fast Open, or sends a datagram.
fn reach_peer(caller: &mut Caller, listeners: &Listeners) -> Truth {
    let is_tcp: bool = caller.random.random();
    let kind = if is_tcp {
        SocketType::STREAM
    } else {
        SocketType::DGRAM
    };
    let socket = socket(AddressFamily::INET, kind, None).unwrap();

    let (fd, length) = (socket.as_raw_fd().into(), ADDRESS_BYTES.into());
    let address = store_address(caller, listeners.address().port(), &[]);
    let data = caller.store(b"x", &[]);
    let flags = if is_tcp { libc::MSG_FASTOPEN.into() } else { 0 };
    let call = caller.pick(&[CONNECT, SENDTO, SENDMSG]);
    let arguments = match call {
        CONNECT => vec![fd, address, length],
        SENDTO => vec![fd, data, 1, flags, address, length],
        _ => {
            let iovec = caller.store_words(&[data, 1], &[]);
            let header = [address, length, iovec, 1, 0, 0, 0];
            vec![
                fd,
                caller.store_words(&header, &[(1, ADDRESS_BYTES)]),
                flags,
            ]
        }
    };

    let (result, mut truth) = perform(caller, call, &arguments);
    let peer = peer_address(&socket);
    if let Some(peer) = peer.filter(|_| is_tcp) {
        listeners.0[usize::from(peer.ip() == HOSTS[1])]
            .accept()
            .unwrap();
    }
    if result < 0 {
        return truth;
    }

    if is_tcp && call == CONNECT && is_kernel_at_least(5, 15) {
        truth.is_forgeable = false;
    }
    truth.is_forgeable |= !is_tcp && call != CONNECT;
    let peer = peer.unwrap_or(listeners.address());
    truth.set("fd.sip", peer.ip());
    truth.set("fd.sport", peer.port());
    truth.set("fd.cport", local_address(&socket).port());
    truth
}

fn accept(caller: &mut Caller, listeners: &Listeners) -> Truth {
    let _client = TcpStream::connect(listeners.address()).unwrap();
    let [address, length] = store_returned_address(caller);
    let arguments = [listeners.0[0].as_raw_fd().into(), address, length, 0];

    let (result, mut truth) = perform(caller, ACCEPT4, &arguments);
    if result < 0 {
        listeners.0[0].accept().unwrap();
        return truth;
    }
    // SAFETY: the call just returned this descriptor.
    let socket = unsafe { OwnedFd::from_raw_fd(result.try_into().unwrap()) };
    let (client, server) = (peer_address(&socket).unwrap(), local_address(&socket));
    truth.set("fd.name", format!("{client}->{server}"));
    truth
}

fn receive(caller: &mut Caller) -> Truth {
    let [receiver, sender] = HOSTS.map(|host| UdpSocket::bind((host, 0)).unwrap());
    sender
        .send_to(b"x", receiver.local_addr().unwrap())
        .unwrap();
    let buffer = caller.store(&[0], &[]);
    let [address, length] = store_returned_address(caller);
    // io_uring's equivalent doesn't return the address.
    if caller.via == Via::IoUring {
        caller.via = Via::Syscall;
    }

    let arguments = [receiver.as_raw_fd().into(), buffer, 1, 0, address, length];
    let (result, mut truth) = perform(caller, RECVFROM, &arguments);
    if result >= 0 {
        let [local, peer] = [receiver, sender].map(|socket| socket.local_addr().unwrap());
        // As in Falco, a socket that was bound to port 0 counts as a client.
        truth.set("fd.name", format!("{local}->{peer}"));
        truth.is_forgeable = true;
    }
    truth
}
