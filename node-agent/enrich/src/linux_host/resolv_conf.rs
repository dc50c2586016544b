//! Reads the DNS servers of the host and of containers from `resolv.conf`.

use std::fs::File;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use tiercel_agent_host::helper::Lookup;
use tiercel_agent_host::host_files::{host_proc, host_root_of};

use super::accounts::read_text;

const RESOLV_CONF: &str = "/etc/resolv.conf";

/// The file with the servers to which systemd-resolved forwards queries. A program that queries
/// systemd-resolved through its Unix socket sends no DNS packets, so only the answers of these
/// servers can name the connections of that program.
const UPSTREAM_OF_RESOLVED: &str = "/run/systemd/resolve/resolv.conf";

/// A container controls the size of its file, and the number of its servers.
const BYTES_MAX: u64 = 16 << 10;
const SERVERS_MAX: usize = 32;

/// Given process IDs, returns the servers of the first process that still runs. Given none, returns
/// the servers of the host.
pub(crate) const SERVERS: Lookup<Vec<u32>, Option<Vec<IpAddr>>> = Lookup {
    name: "resolvers",
    run: |pids| {
        if pids.is_empty() {
            return Some(of_host());
        }
        let mut roots = pids
            .iter()
            .map(|pid| host_proc().join(format!("{pid}/root")));
        let root = roots.find_map(|root| File::open(root).ok())?;
        Some(with_default(servers_in(&root, RESOLV_CONF)))
    },
};

fn of_host() -> Vec<IpAddr> {
    let read = |path| match File::open(host_root_of(Path::new(path))) {
        Ok(root) => servers_in(&root, path),
        Err(_) => Vec::new(),
    };
    [with_default(read(RESOLV_CONF)), read(UPSTREAM_OF_RESOLVED)].concat()
}

/// Without a server in the file, the C library asks the local host.
fn with_default(servers: Vec<IpAddr>) -> Vec<IpAddr> {
    if servers.is_empty() {
        vec![Ipv4Addr::LOCALHOST.into()]
    } else {
        servers
    }
}

fn servers_in(root: &File, path: &str) -> Vec<IpAddr> {
    parse(&read_text(root, path, BYTES_MAX).unwrap_or_default())
}

fn parse(text: &str) -> Vec<IpAddr> {
    let servers = text.lines().filter_map(|line| {
        let value = line.trim_start().strip_prefix("nameserver")?.trim_start();
        // A link-local address ends with its interface, as in `fe80::1%eth0`.
        let address = value.split([' ', '\t', '%', '#', ';']).next()?;
        Some(address.parse::<IpAddr>().ok()?.to_canonical())
    });
    servers.take(SERVERS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_servers_are_read() {
        let text = "# nameserver 192.0.2.9\nsearch example.org\nnameserver 10.96.0.10 # cluster\n\
            nameserver\tfe80::1%eth0\nnameserver nonsense\n";
        let expected: [IpAddr; 2] = ["10.96.0.10", "fe80::1"].map(|text| text.parse().unwrap());
        assert_eq!(parse(text), expected);
    }
}
