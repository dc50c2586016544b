//! Determines the container of a process, and its metadata.

mod cgroup;
mod describe;
mod image;
mod kubernetes;
mod lookup;
mod sockets;
mod specification;
mod state_files;
mod table;

pub use cgroup::container_id_in_path;
pub(super) use cgroup::{Membership, membership};
pub(super) use describe::from_id;
pub use describe::{ContainerDetails, ContainerMount, ContainerUpdate};
pub use kubernetes::{ApiServer, node_labels};
pub use lookup::{LookupCounts, Lookups, Runtime, cri_messages, runtimes};
pub use sockets::{ContainerOptions, Engine, RuntimeSockets, Socket};
pub(super) use state_files::find;
pub use table::TableCounts;
pub(super) use table::{Containers, ProcessOrigin};
