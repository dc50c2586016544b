//! Virtual network: one network namespace per host, connected by a router whose links can be cut.
//!
//! All namespaces belong to this process and its children, so that the network of the machine is
//! not changed and nothing remains after the process exits.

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
use super::wait::{run_bounded, wait_for};

/// Time limit for `ip`, `nft` and `tc`.
const COMMAND_LIMIT: Duration = Duration::from_secs(20);

/// Required programs and their packages.
const PROGRAMS: [(&str, &str); 4] = [
    ("ip", "iproute2"),
    ("tc", "iproute2"),
    ("nft", "nftables"),
    ("nsenter", "util-linux"),
];

/// nftables chain for cut links.
const CHAIN: &str = "add chain ip cuts forward { type filter hook forward priority 0 ; }";

/// Queueing discipline of a slow link.
const SLOW: &str = "netem delay 100ms loss 3%";

/// Alternative for kernels without `netem`: limits the link to 1 Mbit/s.
const NARROW: &str = "tbf rate 1mbit burst 4kb latency 300ms";

/// Hosts, and this process as router between them.
#[derive(Debug)]
pub struct Network {
    hosts: Vec<Host>,
    /// Processes that keep the namespaces of the hosts alive.
    _keepers: Vec<Daemon>,
}

impl Network {
    /// Returns what is missing to create networks, or `None`.
    pub fn missing_requirement() -> Option<String> {
        if !nix::unistd::geteuid().is_root() {
            return Some("network namespaces need root".to_owned());
        }
        let is_there = |program: &str| {
            std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default())
                .any(|path| path.join(program).is_file())
        };
        let missing = PROGRAMS.iter().find(|(program, _)| !is_there(program));
        missing.map(|(program, package)| format!("{program} is missing (package {package})"))
    }

    /// Moves this thread and its future child processes to a new network and mount namespace, and
    /// creates the hosts. File systems mounted later are private too.
    ///
    /// # Errors
    /// Fails if the kernel denies it or a command fails.
    pub fn create(hosts: u8, directory: &Path) -> anyhow::Result<Self> {
        unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS)
            .context("failed to create namespaces")?;

        // Without this, later mounts would propagate to the namespace of the machine.
        let only_here = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
        mount(None::<&str>, "/", None::<&str>, only_here, None::<&str>)
            .context("failed to make mounts private")?;

        // The new namespace is the router between the hosts.
        run("ip", "link set lo up")?;
        run("ip", &format!("address add {}/32 dev lo", Self::router()))?;
        fs::write("/proc/sys/net/ipv4/ip_forward", "1")
            .context("failed to enable IP forwarding")?;

        // Tests later cut the connections between hosts with firewall rules in this table. `CHAIN`
        // is the command that adds the chain for these rules.
        run("nft", "add table ip cuts")?;
        run("nft", CHAIN)?;

        // Each host is another network namespace, which exists as long as its keeper process runs.
        let keepers = (1..=hosts)
            .map(|number| keep_namespace(number, directory))
            .collect::<anyhow::Result<Vec<_>>>()?;
        let hosts = (1..=hosts)
            .zip(&keepers)
            .map(|(number, keeper)| connect(number, keeper));
        Ok(Self {
            hosts: hosts.collect::<anyhow::Result<_>>()?,
            _keepers: keepers,
        })
    }

    /// Returns the address of this process, which all hosts can always reach.
    pub fn router() -> IpAddr {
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

    /// Makes the link of a host slow.
    ///
    /// # Errors
    /// Fails if the kernel has no suitable queueing discipline.
    pub fn slow_down(&self, host: usize) -> anyhow::Result<()> {
        let set = |how: &str| {
            run(
                "tc",
                &format!("qdisc replace dev {} root {how}", link(host + 1)),
            )
        };
        set(SLOW).or_else(|_| set(NARROW)).map(drop)
    }

    /// Restores all links, and returns the number of packets that were dropped or delayed.
    ///
    /// # Errors
    /// Fails if a command fails.
    pub fn restore(&self) -> anyhow::Result<u64> {
        let mut affected = numbers_after(&run("nft", "list table ip cuts")?, "packets ");
        run("nft", "flush chain ip cuts forward")?;
        for link in (1..=self.hosts.len()).map(link) {
            let queue = run("tc", &format!("-s qdisc show dev {link}"))?;
            if queue.contains("netem") || queue.contains("tbf") {
                affected += numbers_after(&queue, "bytes ");
                run("tc", &format!("qdisc delete dev {link} root"))?;
            }
        }
        Ok(affected)
    }
}

/// Starts an idle process in a new network namespace.
fn keep_namespace(number: u8, directory: &Path) -> anyhow::Result<Daemon> {
    let name = format!("host-{number}");
    let keeper = Daemon::start(
        &name,
        Path::new("unshare"),
        &["--net", "--", "sleep", "infinity"],
        directory,
    )?;
    let own = fs::read_link("/proc/thread-self/ns/net")
        .context("failed to read the network namespace")?;
    let has_left = || fs::read_link(namespace(&keeper)).is_ok_and(|its| its != own);
    wait_for("a network namespace", COMMAND_LIMIT, || {
        has_left().then_some(())
    })?;
    Ok(keeper)
}

/// Connects the namespace of a host to the router with a pair of virtual Ethernet devices. `keeper`
/// is the process that keeps the namespace of the host with this `number` alive.
fn connect(number: u8, keeper: &Daemon) -> anyhow::Result<Host> {
    let link = link(usize::from(number));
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

    let inside = |command: &str| {
        run(
            "nsenter",
            &format!("--net={} ip {command}", network.display()),
        )
    };
    inside("link set lo up")?;
    inside(&format!("address add {host_address}/30 dev eth0"))?;
    inside("link set eth0 up")?;
    inside(&format!("route add default via {router_address}"))?;
    Ok(Host {
        address: host_address.into(),
        network: Some(network),
        disk: None,
    })
}

fn link(number: usize) -> String {
    format!("veth{number}")
}

fn namespace(keeper: &Daemon) -> PathBuf {
    PathBuf::from(format!("/proc/{}/ns/net", keeper.pid()))
}

/// Runs a command, whose arguments contain no spaces, and returns its output.
fn run(program: &str, arguments: &str) -> anyhow::Result<String> {
    let output = run_bounded(
        Command::new(program).args(arguments.split(' ')),
        COMMAND_LIMIT,
    )?;
    let error = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(
        output.status.success(),
        "failed to run {program} {arguments}: {}",
        error.trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Returns the sum of all numbers after a word.
fn numbers_after(text: &str, word: &str) -> u64 {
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
    fn packets_of_all_rules_are_summed() {
        let listed =
            "ip saddr 10.77.1.2 counter packets 12 bytes 720 drop\ncounter packets 3 bytes 9 drop";
        assert_eq!(numbers_after(listed, "packets "), 15);
        assert_eq!(
            numbers_after("Sent 1402 bytes 17 pkt (dropped 2, overlimits 0)", "bytes "),
            17
        );
        assert_eq!(numbers_after("nothing", "packets "), 0);
    }
}
