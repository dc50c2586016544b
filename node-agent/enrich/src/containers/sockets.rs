//! Options for container metadata, and the sockets of the runtimes.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tiercel_agent_host::host_files::{host_path, resolve_on_host};

use super::kubernetes::ApiServer;

/// Directory with the sockets of rootless podman: `/run/user/UID/podman/podman.sock`.
const USER_DIRECTORIES: &str = "/run/user";

/// Limit of users whose sockets are used.
const USERS_MAX: usize = 64;

/// Options for container metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerOptions {
    /// Time for which events of a new container wait for its metadata; zero disables waiting.
    pub metadata_timeout: Duration,
    /// Labels with longer values are omitted.
    pub label_max_len: usize,
    pub sockets: RuntimeSockets,
    /// The Kubernetes API server, if it is used.
    pub kubernetes_api: Option<ApiServer>,
}

impl Default for ContainerOptions {
    fn default() -> Self {
        // A runtime on a busy node answers within tens of milliseconds. 100 bytes per label is
        // Falco's default.
        Self {
            metadata_timeout: Duration::from_millis(500),
            label_max_len: 100,
            sockets: RuntimeSockets::default(),
            kubernetes_api: None,
        }
    }
}

/// Paths of the sockets of container runtimes, by protocol. Sockets that do not exist are ignored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuntimeSockets {
    /// Docker Engine API.
    pub docker: Vec<PathBuf>,
    /// Docker Engine API of podman.
    pub podman: Vec<PathBuf>,
    /// Also use the sockets of rootless podman.
    pub podman_rootless: bool,
    /// Container Runtime Interface (CRI) of Kubernetes.
    pub cri: Vec<PathBuf>,
}

impl Default for RuntimeSockets {
    fn default() -> Self {
        let paths = |paths: &[&str]| paths.iter().map(PathBuf::from).collect();
        Self {
            docker: paths(&["/var/run/docker.sock"]),
            podman: paths(&["/run/podman/podman.sock"]),
            podman_rootless: true,
            cri: paths(&[
                "/run/containerd/containerd.sock",
                "/run/crio/crio.sock",
                "/run/k3s/containerd/containerd.sock",
                "/run/host-containerd/containerd.sock",
                "/run/k0s/containerd.sock",
                "/var/snap/microk8s/common/run/containerd.sock",
            ]),
        }
    }
}

/// Protocol of a socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Engine {
    Docker,
    Podman,
    /// Container Runtime Interface (CRI) of Kubernetes.
    Cri,
}

impl Engine {
    /// Returns the name of the protocol, as in the configuration.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Returns whether this socket may know containers of the given engine. Docker and containerd
    /// use the same cgroup paths, also in pods.
    pub(super) fn may_know(self, engine: &str) -> bool {
        match self {
            Self::Podman => engine == "podman",
            Self::Docker => matches!(engine, "docker" | "containerd"),
            Self::Cri => matches!(engine, "docker" | "containerd" | "cri-o"),
        }
    }
}

/// A socket of a container runtime.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Socket {
    /// Protocol.
    pub engine: Engine,
    pub path: PathBuf,
}

impl RuntimeSockets {
    /// Returns the existing sockets, with the paths at which the agent can open them. The sockets
    /// of rootless podman are last, so that a user can only describe containers that no runtime of
    /// the system knows.
    pub(crate) fn existing(&self) -> Vec<Socket> {
        let rootless = if self.podman_rootless {
            rootless_sockets(Path::new(USER_DIRECTORIES))
        } else {
            Vec::new()
        };
        let candidates = [
            (Engine::Docker, &self.docker),
            (Engine::Podman, &self.podman),
            (Engine::Cri, &self.cri),
            (Engine::Podman, &rootless),
        ];

        let mut sockets = Vec::new();
        for (engine, paths) in candidates {
            for resolved in paths.iter().filter_map(|path| resolve_on_host(path)) {
                let path = host_path(&resolved);
                sockets.push(Socket { engine, path });
            }
        }
        sockets
    }

    /// Returns the sockets that may know containers of this engine.
    pub(super) fn for_engine(&self, engine: &str) -> Vec<Socket> {
        let mut sockets = self.existing();
        sockets.retain(|socket| socket.engine.may_know(engine));
        sockets
    }
}

/// Returns the path that the socket of rootless podman would have for each user in `directory`.
fn rootless_sockets(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(host_path(directory))
        .into_iter()
        .flatten()
        .take(USERS_MAX)
        .filter_map(Result::ok);
    let mut paths: Vec<_> = entries
        .map(|entry| directory.join(entry.file_name()).join("podman/podman.sock"))
        .collect();
    paths.sort();
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_existing_sockets_of_the_engine_are_used() {
        let directory = tempfile::tempdir().unwrap();
        let make = |name: &str| {
            let path = directory.path().join(name);
            fs::write(&path, "").unwrap();
            vec![path, directory.path().join("absent")]
        };
        let sockets = RuntimeSockets {
            docker: make("docker"),
            podman: make("podman"),
            podman_rootless: false,
            cri: make("cri"),
        };
        let used = |engine: &str| -> Vec<_> {
            sockets
                .for_engine(engine)
                .iter()
                .map(|socket| socket.engine.name())
                .collect()
        };
        assert_eq!(used("docker"), ["docker", "cri"]);
        assert_eq!(used("containerd"), ["docker", "cri"]);
        assert_eq!(used("podman"), ["podman"]);
        assert_eq!(used("lxc"), [""; 0]);
    }
}
