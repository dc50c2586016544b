//! Shared validators for addresses, networks and files.

use std::fs::File;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::path::PathBuf;

use ipnet::IpNet;
use tiercel_config::{Document, Located};

/// Resolves `address:port`. Reports an error to `document` if that fails.
pub(super) fn address(text: &Located<String>, document: &mut Document) -> Option<SocketAddr> {
    let address = text
        .value
        .to_socket_addrs()
        .ok()
        .and_then(|mut addresses| addresses.next());
    if address.is_none() {
        document.error(
            text,
            format!("expected address:port, found `{}`", text.value),
        );
    }
    address
}

/// Returns the path. Reports an error to `document` if the file cannot be opened.
pub(super) fn existing_file(path: Located<PathBuf>, document: &mut Document) -> PathBuf {
    if let Err(error) = File::open(&path.value) {
        document.error(
            &path,
            format!("failed to open `{}`: {error}", path.value.display()),
        );
    }
    path.value
}

/// Parses a network, or a single address. Reports an error to `document` if that fails.
pub(super) fn network(text: &Located<String>, document: &mut Document) -> Option<IpNet> {
    let address = text.value.parse::<IpAddr>().map(IpNet::from);
    let network = address.or_else(|_| text.value.parse()).ok();
    if network.is_none() {
        document.error(
            text,
            "expected an address or a network, such as 10.96.0.0/24",
        );
    }
    network
}
