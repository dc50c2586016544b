//! Reads host and container DNS servers from `resolv.conf`.

use std::fs::File;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use tiercel_agent_host::helper::Lookup;
use tiercel_agent_host::host_files::{host_proc, host_root_for};

use super::accounts::read_text;

const RESOLV_CONF: &str = "/etc/resolv.conf";

/// Lists systemd-resolved's upstream servers. Programs that query systemd-resolved over its Unix
/// socket don't send DNS packets, so upstream responses are the only source of hostnames for their
/// connections.
const UPSTREAM_RESOLV_CONF: &str = "/run/systemd/resolve/resolv.conf";

/// Containers control their own `resolv.conf`, so cap its size and server count.
const BYTES_MAX: u64 = 16 << 10;
const SERVERS_MAX: usize = 32;

/// Returns the DNS servers as seen by the first of the given processes that is still running, or
/// the host's servers if no PIDs are given.
pub(crate) const SERVERS: Lookup<Vec<u32>, Option<Vec<IpAddr>>> = Lookup {
    name: "resolvers",
    run: |pids| {
        if pids.is_empty() {
            return Some(host_servers());
        }
        let mut roots = pids
            .iter()
            .map(|pid| host_proc().join(format!("{pid}/root")));
        let root = roots.find_map(|root| File::open(root).ok())?;
        Some(or_localhost(servers_in(&root, RESOLV_CONF)))
    },
};

fn host_servers() -> Vec<IpAddr> {
    let read = |path| match File::open(host_root_for(Path::new(path))) {
        Ok(root) => servers_in(&root, path),
        Err(_) => Vec::new(),
    };
    [or_localhost(read(RESOLV_CONF)), read(UPSTREAM_RESOLV_CONF)].concat()
}

/// The C library falls back to localhost if no servers are configured.
fn or_localhost(servers: Vec<IpAddr>) -> Vec<IpAddr> {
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
        // Link-local addresses have an interface suffix, as in `fe80::1%eth0`.
        let address = value.split([' ', '\t', '%', '#', ';']).next()?;
        Some(address.parse::<IpAddr>().ok()?.to_canonical())
    });
    servers.take(SERVERS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_only_valid_nameserver_lines() {
        let text = "# nameserver 192.0.2.9\nsearch example.org\nnameserver 10.96.0.10 # cluster\n\
            nameserver\tfe80::1%eth0\nnameserver nonsense\n";
        let expected: [IpAddr; 2] = ["10.96.0.10", "fe80::1"].map(|text| text.parse().unwrap());
        assert_eq!(parse(text), expected);
    }
}
