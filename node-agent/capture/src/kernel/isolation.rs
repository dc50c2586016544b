//! Isolates cgroups from the network by attaching the `isolation.bpf.c` programs to them. Used by
//! the responder, the helper process that performs response actions.

use std::fs::File;
use std::net::IpAddr;
use std::os::fd::OwnedFd;

use anyhow::Context as _;
use aya::Ebpf;
use aya::maps::lpm_trie::{Key, LpmTrie};
use aya::programs::CgroupSkb;
use aya_obj::generated::bpf_attach_type;

use super::link::attach_to_cgroup;
use super::loader::find_program;

const PROGRAMS: [(&str, bpf_attach_type); 2] = [
    ("isolate_egress", bpf_attach_type::BPF_CGROUP_INET_EGRESS),
    ("isolate_ingress", bpf_attach_type::BPF_CGROUP_INET_INGRESS),
];

/// Prefix length of an IPv4-mapped IPv6 address.
const IPV4_MAPPED_PREFIX_BITS: u32 = 96;

/// The BPF links that isolate a cgroup. Isolation lasts only while these file descriptors are open,
/// so it can't outlive the responder.
pub type Links = Vec<OwnedFd>;

/// The loaded programs.
#[derive(Debug)]
pub struct Isolation(Ebpf);

impl Isolation {
    pub fn load(allowed_networks: &[(IpAddr, u8)]) -> anyhow::Result<Self> {
        let mut object = Ebpf::load(tiercel_ebpf::ISOLATION.portable())?;

        let map = object
            .map_mut("allowed_networks")
            .context("the `allowed_networks` map is missing")?;
        let mut allowed = LpmTrie::<_, [u8; 16], u8>::try_from(map)?;
        for (address, prefix_bits) in allowed_networks {
            let prefix_bits = u32::from(*prefix_bits);
            let key = match address {
                IpAddr::V4(ipv4) => Key::new(
                    IPV4_MAPPED_PREFIX_BITS + prefix_bits,
                    ipv4.to_ipv6_mapped().octets(),
                ),
                IpAddr::V6(ipv6) => Key::new(prefix_bits, ipv6.octets()),
            };
            allowed.insert(&key, &1, 0)?;
        }

        for (name, _) in PROGRAMS {
            find_program::<CgroupSkb>(&mut object, name)?.load()?;
        }
        Ok(Self(object))
    }

    pub fn attach(&mut self, cgroup: &File) -> anyhow::Result<Links> {
        let mut links = Vec::new();
        for (name, attach_type) in PROGRAMS {
            let program = find_program::<CgroupSkb>(&mut self.0, name)?;
            links.push(attach_to_cgroup(program.fd()?, cgroup, attach_type)?);
        }
        Ok(links)
    }
}
