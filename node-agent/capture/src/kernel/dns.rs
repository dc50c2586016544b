//! Attaches the programs that capture DNS (`dns.bpf.c`) to the root cgroup of the node.
//!
//! That needs `CAP_NET_ADMIN`, which the agent gives up during its start. So these programs are
//! attached once, whatever the rules need, and cannot be attached again.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::fd::OwnedFd;

use aya::Ebpf;
use aya::programs::{CgroupSkb, CgroupSockAddr, ProgramError};
use aya_obj::generated::bpf_attach_type;
use rustix::thread::{CapabilitySet, capabilities};
use tiercel_agent_host::host_files::cgroup_roots;
use tiercel_detection::event::kinds;

use super::cgroup_link::create_link;
use super::loader::find;
use super::{kernel_support, standby};
use crate::{BackEnd, Hook, HookState, RequiredSyscalls};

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
    let Some(root) = cgroup_roots().find_map(|directory| File::open(directory).ok()) else {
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
