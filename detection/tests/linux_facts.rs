//! Checks that the built-in rules agree with the facts in `tiercel-linux`.

#![expect(
    clippy::unwrap_used,
    reason = "tests should panic on the first failure"
)]

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::LazyLock;

use ipnet::IpNet;
use tiercel_config::yaml::{self, Node};
use tiercel_linux::{ContainerRuntime, Persistence, ProgramDirectory, SHELLS, is_private_address};

/// Every list, macro, rule and correlation.
static ITEMS: LazyLock<Vec<Node>> = LazyLock::new(|| {
    let files = fs::read_dir("rules").unwrap().map(Result::unwrap);
    let texts = files.map(|file| fs::read_to_string(file.path()).unwrap());
    let documents = texts.flat_map(|text| yaml::parse(&text).unwrap());
    documents
        .flat_map(|document| document.sequence().unwrap().to_vec())
        .collect()
});

fn text<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    node.get(key)?.scalar()
}

fn children<'a>(node: &'a Node, key: &str) -> &'a [Node] {
    node.get(key).and_then(Node::sequence).unwrap_or_default()
}

fn find_list(name: &str) -> Option<BTreeSet<&'static str>> {
    let list = ITEMS.iter().find(|item| text(item, "list") == Some(name))?;
    let items = children(list, "items").iter();
    let names = items.map(|item| item.scalar().unwrap().trim_matches('"'));
    let expanded = names.flat_map(|name| find_list(name).unwrap_or_else(|| [name].into()));
    Some(expanded.collect())
}

/// Returns a list's items, with nested lists expanded.
fn list(name: &str) -> BTreeSet<&'static str> {
    find_list(name).unwrap()
}

#[test]
fn shells_agree() {
    assert_eq!(list("shells"), SHELLS.iter().copied().collect());
}

#[test]
fn private_networks_agree() {
    let networks = list("private_networks").into_iter();
    let networks = Vec::from_iter(networks.map(|network| network.parse::<IpNet>().unwrap()));

    // One address for every possible first 16 bits, and both ends of each listed network.
    let samples = (0..=u16::MAX).flat_map(|prefix| {
        let v4 = Ipv4Addr::from_bits(u32::from(prefix) << 16 | 1);
        let v6 = Ipv6Addr::new(prefix, 0, 0, 0, 0, 0, 0, 1);
        [IpAddr::V4(v4), IpAddr::V6(v6)]
    });
    let ends = networks
        .iter()
        .flat_map(|network| [network.network(), network.broadcast()]);

    for address in samples.chain(ends) {
        let is_listed = networks.iter().any(|network| network.contains(&address));
        assert_eq!(is_private_address(address), is_listed, "{address}");
    }
}

#[test]
fn program_directories_agree() {
    let program_in = |directory: &&str| format!("{directory}/x");
    let anywhere = list("system_program_directories");
    let on_host = list("host_program_directories");

    // The code sees only resolved executables, so it doesn't need NixOS's link or dpkg's scripts.
    let unknown = anywhere
        .union(&on_host)
        .filter(|directory| !ProgramDirectory::Host.contains(&program_in(directory)));
    assert_eq!(
        Vec::from_iter(unknown.copied()),
        ["/run/current-system", "/var/lib/dpkg/info"]
    );
    for directory in &on_host {
        let is_trusted_in_containers = ProgramDirectory::AddOn.contains(&program_in(directory));
        assert!(!is_trusted_in_containers, "{directory}");
    }

    let untrusted = ProgramDirectory::ALL.into_iter().filter(|(class, path)| {
        let on_host = on_host.iter().filter(|_| *class == ProgramDirectory::Host);
        let mut trusted = anywhere.iter().chain(on_host);
        !trusted.any(|directory| path.starts_with(&format!("{directory}/")))
    });
    // These also have volumes and other data. The rules trust only parts of them, whereas the
    // responder must not kill a kubelet anywhere in them.
    assert_eq!(
        Vec::from_iter(untrusted.map(|(_, path)| path)),
        [
            "/home/kubernetes/",
            "/var/lib/k0s/",
            "/var/lib/minikube/",
            "/var/lib/rancher/"
        ]
    );
}

#[test]
fn container_runtimes_agree() {
    let listed = list("container_runtimes");
    let known = BTreeSet::from_iter(
        ContainerRuntime::ALL
            .iter()
            .flat_map(|(_, names)| *names)
            .copied(),
    );
    let join = |names: Vec<&&str>| Vec::from_iter(names.into_iter().copied()).join(" ");

    // Protected from a kill, but not exempt from any rule.
    assert_eq!(
        join(known.difference(&listed).collect()),
        "k0s kubelite nvidia-container-runtime rke2 runsc"
    );
    // Exempt from some rules, but not protected: clients, builders, the tools of system containers
    // and names that no executable has.
    assert_eq!(
        join(listed.difference(&known).collect()),
        "buildah buildkit-runc buildkitd conmonrs ctr docker incusd k3s-agent k3s-server \
         lxc-attach lxc-start lxd nerdctl runc:[0:PARENT] runc:[1:CHILD] runc:[2:INIT] \
         systemd-nspawn"
    );

    let low_level = list("low_level_runtimes");
    for name in known {
        let is_oci = ContainerRuntime::from_name(name) == Some(ContainerRuntime::Oci);
        assert_eq!(low_level.contains(name), is_oci, "{name}");
    }
}

#[test]
fn listed_files_have_their_kind_of_persistence() {
    use Persistence::{
        Account, AtJob, Crontab, PeriodicJob, Program, ServiceHook, Startup, TransientUnit, Unit,
    };

    // A list's item is a file or a directory, so either of two paths may have the kind.
    let check = |name, path: &str, kinds: &[Persistence]| {
        for item in list(name) {
            let paths = [item.to_owned(), path.replace('*', item)];
            let found = paths.map(|path| Persistence::from_path(&path));
            let has_kind = found.iter().flatten().any(|kind| kinds.contains(kind));
            // A write to sysrq-trigger acts at once, and leaves nothing behind.
            assert!(
                has_kind || item == "/proc/sysrq-trigger",
                "{item}: {found:?}"
            );
        }
    };

    check("account_files", "*", &[Account]);
    check("binary_directories", "*/x", &[Program]);
    check("cron_paths", "*/x", &[AtJob, Crontab, PeriodicJob]);
    check("global_shell_startup_files", "*/x", &[Startup]);
    check("kernel_helper_files", "*", &[Startup]);
    check("library_directories", "*/libx.so.1", &[Program]);
    check("user_shell_startup_files", "/home/ann/*", &[Startup]);
    check("web_roots", "*/x.php", &[Program]);
    check(
        "developer_automation_paths",
        "/src*x",
        &[Persistence::Configuration],
    );
    check(
        "unit_directories",
        "*/x.service",
        &[Unit, TransientUnit, ServiceHook, Startup, Program],
    );
}

#[test]
fn every_file_that_a_persistence_rule_reports_is_persistence() {
    let rules = ITEMS.iter().filter(|item| {
        let mut tags = children(item, "tags").iter();
        tags.any(|tag| tag.scalar() == Some("mitre_persistence"))
    });

    let mut paths = BTreeSet::new();
    for example in rules.flat_map(|rule| children(rule.get("examples").unwrap(), "fires")) {
        // A correlation's example is a list of events, and its alert reports the last one.
        let event = example
            .sequence()
            .and_then(<[Node]>::last)
            .unwrap_or(example);
        let is_write = text(event, "evt.is_open_write") == Some("true");
        let opened = text(event, "fd.name").filter(|_| is_write);
        let written = text(event, "fs.node_path").or(text(event, "fs.path.written"));
        paths.extend(written.or(opened));
    }
    assert!(paths.len() > 30, "found only {paths:?}");

    paths.retain(|path| Persistence::from_path(path).is_none());
    assert!(paths.is_empty(), "not persistence: {paths:?}");
}
