//! Attaches the programs that capture DNS (`dns.bpf.c`) to the root cgroup of the node.
//!
//! That needs `CAP_NET_ADMIN`, which the agent gives up during its start. So these programs are
//! attached once, whatever the rules need, and cannot be attached again.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::path::{Path, PathBuf};

use aya::Ebpf;
use aya::programs::{CgroupSkb, CgroupSockAddr, ProgramError, ProgramFd};
use aya_obj::generated::{bpf_attach_type, bpf_cmd};
use nix::errno::Errno;
use rustix::thread::{CapabilitySet, capabilities};
use tiercel_detection::event::kinds;

use super::loader::find;
use super::{kernel_support, standby};
use crate::capture::{BackEnd, Hook, HookState, RequiredSyscalls};
use crate::host_files::{host_proc, nested_pid_namespace};

/// The programs that note which process directs a socket to port 53.
const ON_DESTINATIONS: [(&str, bpf_attach_type); 4] = [
    ("dns_connect4", bpf_attach_type::BPF_CGROUP_INET4_CONNECT),
    ("dns_connect6", bpf_attach_type::BPF_CGROUP_INET6_CONNECT),
    ("dns_sendmsg4", bpf_attach_type::BPF_CGROUP_UDP4_SENDMSG),
    ("dns_sendmsg6", bpf_attach_type::BPF_CGROUP_UDP6_SENDMSG),
];

/// The programs that copy the packets of these sockets.
const ON_PACKETS: [(&str, bpf_attach_type); 2] = [
    ("dns_egress", bpf_attach_type::BPF_CGROUP_INET_EGRESS),
    ("dns_ingress", bpf_attach_type::BPF_CGROUP_INET_INGRESS),
];

/// Attaches the programs, and returns the state of the hook. The programs stay attached for as long
/// as the descriptors in `links` are open.
pub(super) fn attach(object: &mut Ebpf, links: &mut Vec<OwnedFd>) -> HookState {
    let held = capabilities(None).map(|sets| sets.effective);
    if !held.is_ok_and(|held| held.contains(CapabilitySet::NET_ADMIN)) {
        return HookState::Unsupported(
            "DNS is not captured, because the agent was started without the capability NET_ADMIN",
        );
    }
    let Some(root) = root_cgroup() else {
        return HookState::Unsupported(
            "DNS is not captured, because the agent cannot open the root of cgroup v2 of this node; \
             in a container, mount it at /sys/fs/cgroup",
        );
    };

    match attach_to(&root, object) {
        Ok(created) => {
            *links = created;
            HookState::Attached(BackEnd::Cgroup)
        }
        Err(error) => HookState::Failed(format!(
            "DNS is not captured: {}",
            kernel_support::reason(&error)
        )),
    }
}

fn attach_to(cgroup: &File, object: &mut Ebpf) -> Result<Vec<OwnedFd>, ProgramError> {
    let mut links = Vec::new();
    for (name, attach_type) in ON_PACKETS {
        let program = find::<CgroupSkb>(object, name)?;
        program.load()?;
        links.push(create_link(program.fd()?, cgroup, attach_type)?);
    }
    for (name, attach_type) in ON_DESTINATIONS {
        let program = find::<CgroupSockAddr>(object, name)?;
        program.load()?;
        links.push(create_link(program.fd()?, cgroup, attach_type)?);
    }
    Ok(links)
}

/// Attaches a program beside those that the cgroup has.
///
/// aya decides by the version of the kernel whether it creates a link. On a kernel with backports,
/// such as that of RHEL 8, it would replace the programs of others, and ours would outlive the agent.
fn create_link(
    program: &ProgramFd,
    cgroup: &File,
    attach_type: bpf_attach_type,
) -> io::Result<OwnedFd> {
    // These are the first members of `link_create` in `union bpf_attr`.
    let attributes: [i32; 3] = [
        program.as_fd().as_raw_fd(),
        cgroup.as_raw_fd(),
        attach_type as i32,
    ];

    // SAFETY: the kernel reads the given number of bytes, which is the size of `attributes`.
    let result = unsafe {
        libc::syscall(
            libc::SYS_bpf,
            bpf_cmd::BPF_LINK_CREATE as libc::c_int,
            &raw const attributes,
            size_of_val(&attributes),
        )
    };
    let link = RawFd::try_from(Errno::result(result)?).map_err(io::Error::other)?;
    // SAFETY: the call has returned a new descriptor, which nothing else owns.
    Ok(unsafe { OwnedFd::from_raw_fd(link) })
}

/// Returns whether all programs are among the `attached` ones, which are IDs of programs.
pub(super) fn is_attached(object: &Ebpf, attached: &BTreeSet<u32>) -> bool {
    let mut programs = ON_DESTINATIONS.iter().chain(&ON_PACKETS);
    programs.all(|(name, _)| standby::is_among(object, name, attached))
}

/// Describes all programs together as one hook.
pub(super) fn hook(state: HookState, calls: &RequiredSyscalls) -> Hook {
    Hook {
        name: "dns",
        purpose: "DNS queries and answers",
        needed_for: "events of DNS and the names of addresses".to_owned(),
        is_essential: false,
        rules: calls
            .rules_with(|used| used.contains(kinds::DNS) || used.contains(kinds::DNS_QUERY)),
        state,
    }
}

/// Opens the cgroup that contains all processes of the node.
///
/// In a container, `/sys/fs/cgroup` is often only the cgroup of that container. Programs there
/// would be attached without an error, and would see no other process.
fn root_cgroup() -> Option<File> {
    let init = host_proc().join("1");
    // Every cgroup but the root of the kernel has a type. A node that is itself a container has
    // another root, which is the one that its init sees.
    let is_root = |directory: &PathBuf| !directory.join("cgroup.type").exists();
    let is_nested = nested_pid_namespace().is_some();

    let of_init = cgroup_mounts(&init).filter(|directory| is_nested || is_root(directory));
    let own = cgroup_mounts(Path::new("/proc/self")).filter(is_root);
    of_init
        .chain(own)
        .filter(|directory| directory.join("cgroup.controllers").exists())
        .find_map(|directory| File::open(directory).ok())
}

/// Returns paths to the mounts of cgroup v2 that a process has, given its directory in /proc.
fn cgroup_mounts(process: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let mounts = fs::read_to_string(process.join("mounts")).unwrap_or_default();
    let mut directories = Vec::new();
    for line in mounts.lines() {
        if let [_, directory, "cgroup2", ..] = Vec::from_iter(line.split(' '))[..] {
            directories.push(process.join("root").join(directory.trim_start_matches('/')));
        }
    }

    // A cgroup further down can be mounted too, which makes a longer path.
    directories.sort_by_key(|directory| directory.as_os_str().len());
    directories.into_iter()
}
