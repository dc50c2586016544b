//! Shells and container runtimes, by the executable's file name. Anyone can choose a name, so check
//! where the program is installed before trusting it.

pub const SHELLS: &[&str] = &[
    "sh", "bash", "rbash", "dash", "ash", "zsh", "ksh", "ksh93", "mksh", "csh", "tcsh", "fish",
];

/// Returns whether the program is a shell, or BusyBox, which contains one.
pub fn may_be_shell(name: &str) -> bool {
    SHELLS.contains(&name) || name == "busybox"
}

/// A program's part in running containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContainerRuntime {
    /// Starts and signals a container's processes.
    Oci,
    /// Stays behind as a container's parent.
    Monitor,
    /// A daemon that manages containers.
    Engine,
    /// Containers depend on it, but it has other uses too. For example, users run `podman` and
    /// `k3s` as clients.
    Auxiliary,
}

impl ContainerRuntime {
    /// The names in each part. containerd's shims are also matched by their common prefix.
    pub const ALL: [(Self, &[&str]); 4] = [
        (Self::Oci, &["crun", "runc", "youki"]),
        (Self::Monitor, &["conmon", "containerd-shim"]),
        (Self::Engine, &["containerd", "crio", "dockerd", "kubelet"]),
        (
            Self::Auxiliary,
            &[
                "cri-dockerd",
                "docker-init",
                "docker-proxy",
                "k0s",
                "k3s",
                "kubelite",
                "nvidia-container-runtime",
                "podman",
                "rke2",
                "runsc",
            ],
        ),
    ];

    pub fn from_name(name: &str) -> Option<Self> {
        if name.starts_with("containerd-shim") {
            return Some(Self::Monitor);
        }
        let (runtime, _) = Self::ALL.iter().find(|(_, names)| names.contains(&name))?;
        Some(*runtime)
    }
}
