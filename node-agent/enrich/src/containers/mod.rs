//! Container and pod metadata from container runtimes and the Kubernetes API.

pub(crate) mod describe;
mod image;
mod kubernetes;
mod lookup;
mod oci_spec;
mod sockets;
mod state_files;

pub use tiercel_detection::event::cgroup::{ContainerCandidate, container_id_in_path};

pub use describe::{ContainerDetails, ContainerMount, ContainerUpdate, RuntimeContainer};
pub use kubernetes::{ApiServer, node_labels};
pub use lookup::{LookupCounts, Lookups, Runtime, probe_runtimes};
pub use sockets::{ContainerOptions, Engine, RuntimeSockets, Socket};
pub(crate) use state_files::find;
