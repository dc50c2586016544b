//! Container metadata options and runtime socket discovery.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tiercel_agent_host::host_files::{host_path, resolve_on_host};

use super::kubernetes::ApiServer;

/// The parent of the per-user runtime directories. A rootless Podman socket is at
/// `UID/podman/podman.sock` under it.
const RUN_USER_DIR: &str = "/run/user";

/// Maximum number of users to check for a socket.
const USERS_MAX: usize = 64;

/// Options for container metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerOptions {
    /// How long a new container's events wait for its metadata. Zero disables waiting.
    pub metadata_timeout: Duration,
    /// Maximum length of a label value, in bytes. Labels that exceed it are omitted.
    pub label_max_len: usize,
    pub sockets: RuntimeSockets,
    /// The Kubernetes API server, if it is used.
    pub kubernetes_api: Option<ApiServer>,
}

impl Default for ContainerOptions {
    fn default() -> Self {
        // Even on a busy node, runtimes respond within tens of milliseconds. The 100-byte label
        // limit is Falco's default.
        Self {
            metadata_timeout: Duration::from_millis(500),
            label_max_len: 100,
            sockets: RuntimeSockets::default(),
            kubernetes_api: None,
        }
    }
}

/// Container runtime socket paths, by engine. Missing sockets are ignored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuntimeSockets {
    /// Docker Engine API.
    pub docker: Vec<PathBuf>,
    /// Podman's Docker-compatible API.
    pub podman: Vec<PathBuf>,
    /// Whether to also use rootless Podman sockets.
    pub podman_rootless: bool,
    /// Kubernetes Container Runtime Interface (CRI).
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

/// The kind of container engine behind a socket, which determines the API to use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Engine {
    Docker,
    Podman,
    /// Kubernetes Container Runtime Interface (CRI).
    Cri,
}

impl Engine {
    /// Returns the engine's name, as used in the configuration.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Returns whether this kind of socket might have metadata for a container. `cgroup_engine` is
    /// the engine name inferred from the container's cgroup path. The inferred name may confuse
    /// Docker with containerd, because they use the same cgroup paths, even in pods.
    pub(super) fn may_serve(self, cgroup_engine: &str) -> bool {
        match self {
            Self::Podman => cgroup_engine == "podman",
            Self::Docker => matches!(cgroup_engine, "docker" | "containerd"),
            Self::Cri => matches!(cgroup_engine, "docker" | "containerd" | "cri-o"),
        }
    }
}

/// A container runtime socket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Socket {
    /// The kind of engine that listens on this socket.
    pub engine: Engine,
    pub path: PathBuf,
}

impl RuntimeSockets {
    /// Returns the sockets that exist, with paths that the agent can open. Rootless Podman sockets
    /// are last so that a user can't supply metadata for a system runtime's containers.
    pub(crate) fn existing(&self) -> Vec<Socket> {
        self.existing_with_users_in(Path::new(RUN_USER_DIR))
    }

    fn existing_with_users_in(&self, directory: &Path) -> Vec<Socket> {
        let rootless = if self.podman_rootless {
            rootless_sockets(directory)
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

    /// Returns the sockets that might have metadata for a container. See [`Engine::may_serve`].
    pub(super) fn for_engine(&self, cgroup_engine: &str) -> Vec<Socket> {
        let mut sockets = self.existing();
        sockets.retain(|socket| socket.engine.may_serve(cgroup_engine));
        sockets
    }
}

/// Returns the expected rootless Podman socket path for each user in `directory`. Skips symlinks,
/// which a user could point at a socket that only root may use.
fn rootless_sockets(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(host_path(directory))
        .into_iter()
        .flatten()
        .take(USERS_MAX)
        .filter_map(Result::ok);
    let mut paths: Vec<_> = entries
        .map(|entry| directory.join(entry.file_name()).join("podman/podman.sock"))
        .filter(|path| resolve_on_host(path).is_none_or(|resolved| resolved == *path))
        .collect();
    paths.sort();
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_existing_sockets_by_engine() {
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
        let sockets_for = |engine: &str| -> Vec<_> {
            sockets
                .for_engine(engine)
                .iter()
                .map(|socket| socket.engine.name())
                .collect()
        };
        assert_eq!(sockets_for("docker"), ["docker", "cri"]);
        assert_eq!(sockets_for("containerd"), ["docker", "cri"]);
        assert_eq!(sockets_for("podman"), ["podman"]);
        assert_eq!(sockets_for("lxc"), [""; 0]);
    }

    #[test]
    fn users_socket_is_asked_last_and_only_about_podman_containers() {
        let directory = tempfile::tempdir().unwrap();
        let users = directory.path().canonicalize().unwrap();
        let [system, forged, linked] = ["system", "1000", "1001"].map(|name| {
            fs::create_dir_all(users.join(name).join("podman")).unwrap();
            users.join(name).join("podman/podman.sock")
        });
        let system = system.with_file_name("root.sock");
        fs::write(&system, "").unwrap();
        fs::write(&forged, "").unwrap();
        std::os::unix::fs::symlink(&system, linked).unwrap();

        let configured = RuntimeSockets {
            docker: vec![system.clone()],
            podman: vec![system.clone()],
            podman_rootless: true,
            cri: vec![system.clone()],
        };
        let asked_about = |engine| {
            let sockets = configured.existing_with_users_in(&users).into_iter();
            let asked = sockets.filter(|socket| socket.engine.may_serve(engine));
            Vec::from_iter(asked.map(|socket| socket.path))
        };
        assert_eq!(
            asked_about("podman"),
            [host_path(&system), host_path(&forged)]
        );
        for engine in ["docker", "containerd", "cri-o"] {
            assert!(
                !asked_about(engine).contains(&host_path(&forged)),
                "{engine}"
            );
        }
    }
}
