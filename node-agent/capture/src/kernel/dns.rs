//! Attaches the DNS capture programs (`dns.bpf.c`) to the node's root cgroup.
//!
//! This requires `CAP_NET_ADMIN`, which the agent drops during startup. The programs are therefore
//! attached once, whether or not the rules need them, and can't be reattached.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::fd::OwnedFd;

use aya::Ebpf;
use aya::programs::{CgroupSkb, CgroupSockAddr};
use aya_obj::generated::bpf_attach_type;
use rustix::thread::{CapabilitySet, capabilities};
use tiercel_agent_host::host_files::cgroup_roots;
use tiercel_detection::event::kinds;

use super::link::{AttachError, attach_to_cgroup};
use super::loader::find_program;
use super::{kernel_support, standby};
use crate::{Backend, Hook, HookState, RequiredSyscalls};

/// Programs that record which process connects or sends to port 53.
const SOCKET_PROGRAMS: [(&str, bpf_attach_type); 4] = [
    ("dns_connect4", bpf_attach_type::BPF_CGROUP_INET4_CONNECT),
    ("dns_connect6", bpf_attach_type::BPF_CGROUP_INET6_CONNECT),
    ("dns_sendmsg4", bpf_attach_type::BPF_CGROUP_UDP4_SENDMSG),
    ("dns_sendmsg6", bpf_attach_type::BPF_CGROUP_UDP6_SENDMSG),
];

/// Programs that copy packets from the sockets that [`SOCKET_PROGRAMS`] recorded.
const PACKET_PROGRAMS: [(&str, bpf_attach_type); 2] = [
    ("dns_egress", bpf_attach_type::BPF_CGROUP_INET_EGRESS),
    ("dns_ingress", bpf_attach_type::BPF_CGROUP_INET_INGRESS),
];

/// Attaches the programs and returns the hook's state. The programs remain attached as long as the
/// file descriptors in `links` are open.
pub(super) fn attach(object: &mut Ebpf, links: &mut Vec<OwnedFd>) -> HookState {
    let effective = capabilities(None).map(|sets| sets.effective);
    if !effective.is_ok_and(|set| set.contains(CapabilitySet::NET_ADMIN)) {
        return HookState::Unsupported(
            "DNS is not captured because the agent was started without the NET_ADMIN capability",
        );
    }
    let Some(root) = cgroup_roots().find_map(|directory| File::open(directory).ok()) else {
        return HookState::Unsupported(
            "DNS is not captured because the agent cannot open the node's cgroup v2 root; in a \
             container, mount it at /sys/fs/cgroup",
        );
    };

    match attach_to(&root, object) {
        Ok(new_links) => {
            *links = new_links;
            HookState::Attached(Backend::Cgroup)
        }
        Err(AttachError::ExclusiveProgram) => HookState::Conflict(
            "DNS is not captured because another tool has attached an exclusive BPF program to the \
             root cgroup; find it with `bpftool cgroup tree`, then either upgrade or reconfigure \
             that tool or set `dns.capture: false`, and restart the agent",
        ),
        Err(AttachError::Program(error)) => HookState::Failed(format!(
            "DNS is not captured: {}",
            kernel_support::summarize_error(&error)
        )),
    }
}

fn attach_to(cgroup: &File, object: &mut Ebpf) -> Result<Vec<OwnedFd>, AttachError> {
    let mut links = Vec::new();
    for (name, attach_type) in PACKET_PROGRAMS {
        let program = find_program::<CgroupSkb>(object, name)?;
        program.load()?;
        links.push(attach_to_cgroup(program.fd()?, cgroup, attach_type)?);
    }
    for (name, attach_type) in SOCKET_PROGRAMS {
        let program = find_program::<CgroupSockAddr>(object, name)?;
        program.load()?;
        links.push(attach_to_cgroup(program.fd()?, cgroup, attach_type)?);
    }
    Ok(links)
}

/// Returns whether every DNS program's ID is in `attached`.
pub(super) fn is_attached(object: &Ebpf, attached: &BTreeSet<u32>) -> bool {
    let mut programs = SOCKET_PROGRAMS.iter().chain(&PACKET_PROGRAMS);
    programs.all(|(name, _)| standby::is_program_attached(object, name, attached))
}

/// Describes the DNS programs as a single hook.
pub(super) fn hook(state: HookState, syscalls: &RequiredSyscalls) -> Hook {
    Hook {
        name: "dns",
        purpose: "DNS queries and answers",
        needed_for: "DNS events and mapping addresses to names".to_owned(),
        is_essential: false,
        rules: syscalls
            .rules_matching(|used| used.contains(kinds::DNS) || used.contains(kinds::DNS_QUERY)),
        state,
    }
}
