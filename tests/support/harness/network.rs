//! A virtual network with one network namespace per host, connected by a router whose links can be
//! cut.
//!
//! All namespaces belong to this process and its children, so the machine's own network is
//! untouched and nothing is left behind on exit.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};

use super::cluster::Host;
use super::daemon::Daemon;
use super::wait::{run_with_timeout, wait_for};

/// Timeout for `ip`, `nft` and `tc`.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);

/// Required programs and their packages.
const PROGRAMS: [(&str, &str); 4] = [
    ("ip", "iproute2"),
    ("tc", "iproute2"),
    ("nft", "nftables"),
    ("nsenter", "util-linux"),
];

/// Creates the nftables chain for the rules that cut links.
const ADD_CHAIN: &str = "add chain ip cuts forward { type filter hook forward priority 0 ; }";

/// Queuing discipline for a slow link.
const NETEM_QDISC: &str = "netem delay 100ms loss 3%";

/// Fallback for kernels without `netem`. Limits the link to 1 Mbit/s.
const TBF_QDISC: &str = "tbf rate 1mbit burst 4kb latency 300ms";

/// A set of hosts, with this process's namespace routing between them.
#[derive(Debug)]
pub struct Network {
    hosts: Vec<Host>,
    /// Processes that keep the host namespaces alive.
    _keepers: Vec<Daemon>,
}

impl Network {
    /// Returns the reason a network can't be created, if any.
    pub fn missing_requirement() -> Option<String> {
        if !nix::unistd::geteuid().is_root() {
            return Some("network namespaces need root".to_owned());
        }
        let is_installed = |program: &str| {
            std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default())
                .any(|path| path.join(program).is_file())
        };
        let missing = PROGRAMS.iter().find(|(program, _)| !is_installed(program));
        missing.map(|(program, package)| format!("{program} is missing (package {package})"))
    }

    /// Moves this thread and its future child processes into new network and mount namespaces, and
    /// creates the hosts. Filesystems mounted afterward are also private.
    ///
    /// # Errors
    /// Fails if the namespaces can't be created or a command fails.
    pub fn create(host_count: u8, directory: &Path) -> anyhow::Result<Self> {
        unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS)
            .context("failed to create namespaces")?;

        // Keep later mounts from propagating to the parent namespace.
        let private_flags = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
        mount(None::<&str>, "/", None::<&str>, private_flags, None::<&str>)
            .context("failed to make mounts private")?;

        // The new namespace is the router between the hosts.
        run("ip", "link set lo up")?;
        run(
            "ip",
            &format!("address add {}/32 dev lo", Self::router_address()),
        )?;
        fs::write("/proc/sys/net/ipv4/ip_forward", "1")
            .context("failed to enable IP forwarding")?;

        // Tests cut links between hosts by adding firewall rules to this table.
        run("nft", "add table ip cuts")?;
        run("nft", ADD_CHAIN)?;

        // Each host is a separate network namespace that lives as long as its keeper process.
        let keepers = (1..=host_count)
            .map(|number| spawn_keeper(number, directory))
            .collect::<anyhow::Result<Vec<_>>>()?;
        let hosts = (1..=host_count)
            .zip(&keepers)
            .map(|(number, keeper)| connect(number, keeper));
        Ok(Self {
            hosts: hosts.collect::<anyhow::Result<_>>()?,
            _keepers: keepers,
        })
    }

    /// Returns this process's address, which is always reachable from every host.
    pub fn router_address() -> IpAddr {
        Ipv4Addr::new(10, 77, 0, 1).into()
    }

    pub fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    /// Drops all packets from one host to another.
    ///
    /// # Errors
    /// Fails if the rule cannot be added.
    pub fn cut(&self, from: usize, to: usize) -> anyhow::Result<()> {
        let from = self.hosts[from].address;
        let to = self.hosts[to].address;
        run(
            "nft",
            &format!("add rule ip cuts forward ip saddr {from} ip daddr {to} counter drop"),
        )
        .map(drop)
    }

    /// Slows down a host's link.
    ///
    /// # Errors
    /// Fails if the kernel has no suitable queuing discipline.
    pub fn slow_down(&self, host: usize) -> anyhow::Result<()> {
        let set = |qdisc: &str| {
            run(
                "tc",
                &format!("qdisc replace dev {} root {qdisc}", link_name(host + 1)),
            )
        };
        set(NETEM_QDISC).or_else(|_| set(TBF_QDISC)).map(drop)
    }

    /// Restores all links, and returns the number of packets that were dropped or delayed.
    ///
    /// # Errors
    /// Fails if a command fails.
    pub fn restore(&self) -> anyhow::Result<u64> {
        let mut affected_packets =
            sum_numbers_after(&run("nft", "list table ip cuts")?, "packets ");
        run("nft", "flush chain ip cuts forward")?;
        for link in (1..=self.hosts.len()).map(link_name) {
            let queue = run("tc", &format!("-s qdisc show dev {link}"))?;
            if queue.contains("netem") || queue.contains("tbf") {
                affected_packets += sum_numbers_after(&queue, "bytes ");
                run("tc", &format!("qdisc delete dev {link} root"))?;
            }
        }
        Ok(affected_packets)
    }
}

/// Starts an idle process in a new network namespace.
fn spawn_keeper(number: u8, directory: &Path) -> anyhow::Result<Daemon> {
    let name = format!("host-{number}");
    let keeper = Daemon::start(
        &name,
        Path::new("unshare"),
        &["--net", "--", "sleep", "infinity"],
        directory,
    )?;
    let own_namespace = fs::read_link("/proc/thread-self/ns/net")
        .context("failed to read the network namespace")?;
    let has_unshared =
        || fs::read_link(namespace(&keeper)).is_ok_and(|target| target != own_namespace);
    wait_for("a network namespace", COMMAND_TIMEOUT, || {
        has_unshared().then_some(())
    })?;
    Ok(keeper)
}

/// Connects a host's namespace to the router with a veth pair.
fn connect(number: u8, keeper: &Daemon) -> anyhow::Result<Host> {
    let link = link_name(usize::from(number));
    let network = namespace(keeper);
    let router_address = Ipv4Addr::new(10, 77, number, 1);
    let host_address = Ipv4Addr::new(10, 77, number, 2);

    run(
        "ip",
        &format!(
            "link add {link} type veth peer name eth0 netns {}",
            keeper.pid()
        ),
    )?;
    run("ip", &format!("address add {router_address}/30 dev {link}"))?;
    run("ip", &format!("link set {link} up"))?;

    let ip_in_host = |command: &str| {
        run(
            "nsenter",
            &format!("--net={} ip {command}", network.display()),
        )
    };
    ip_in_host("link set lo up")?;
    ip_in_host(&format!("address add {host_address}/30 dev eth0"))?;
    ip_in_host("link set eth0 up")?;
    ip_in_host(&format!("route add default via {router_address}"))?;
    Ok(Host {
        address: host_address.into(),
        network_namespace: Some(network),
        disk: None,
    })
}

fn link_name(number: usize) -> String {
    format!("veth{number}")
}

fn namespace(keeper: &Daemon) -> PathBuf {
    PathBuf::from(format!("/proc/{}/ns/net", keeper.pid()))
}

/// Runs a command with space-separated arguments and returns its output.
fn run(program: &str, arguments: &str) -> anyhow::Result<String> {
    let output = run_with_timeout(
        Command::new(program).args(arguments.split(' ')),
        COMMAND_TIMEOUT,
    )?;
    let error = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(
        output.status.success(),
        "failed to run {program} {arguments}: {}",
        error.trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Sums the numbers that follow each occurrence of `word`.
fn sum_numbers_after(text: &str, word: &str) -> u64 {
    let digits = |rest: &str| {
        rest.chars()
            .take_while(char::is_ascii_digit)
            .collect::<String>()
    };
    text.split(word)
        .skip(1)
        .filter_map(|rest| digits(rest).parse::<u64>().ok())
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_packets_across_rules() {
        let listing =
            "ip saddr 10.77.1.2 counter packets 12 bytes 720 drop\ncounter packets 3 bytes 9 drop";
        assert_eq!(sum_numbers_after(listing, "packets "), 15);
        assert_eq!(
            sum_numbers_after("Sent 1402 bytes 17 pkt (dropped 2, overlimits 0)", "bytes "),
            17
        );
        assert_eq!(sum_numbers_after("nothing", "packets "), 0);
    }
}
