//! System and temporary directories.

const TEMPORARY_PREFIXES: [&str; 5] = ["/tmp/", "/var/tmp/", "/dev/shm/", "/memfd:", "memfd:"];

/// A class of directories where only root can install programs, from narrowest to widest. Being in
/// one grants trust, so use the narrowest class that works.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProgramDirectory {
    /// Managed by the distribution's package manager.
    Packaged,
    /// Also has what the administrator installed, such as `/usr/local`.
    System,
    /// Also has third-party software, whose installers may hand it to a service account.
    AddOn,
    /// Also has the directories of particular distributions and Kubernetes installers. Use it only
    /// on the host, because a container can mount a writable volume at any of these paths.
    Host,
}

impl ProgramDirectory {
    /// Each directory, with the narrowest class that has it.
    pub const ALL: [(Self, &str); 24] = [
        (Self::Packaged, "/usr/bin/"),
        (Self::Packaged, "/usr/sbin/"),
        (Self::Packaged, "/usr/lib/"),
        (Self::Packaged, "/usr/lib64/"),
        (Self::Packaged, "/usr/libexec/"),
        (Self::Packaged, "/usr/share/"),
        (Self::Packaged, "/bin/"),
        (Self::Packaged, "/sbin/"),
        (Self::Packaged, "/lib/"),
        (Self::Packaged, "/lib64/"),
        (Self::System, "/usr/"),
        (Self::System, "/nix/store/"),
        (Self::AddOn, "/opt/"),
        (Self::Host, "/aarch64-bottlerocket-linux-gnu/sys-root/usr/"),
        (Self::Host, "/x86_64-bottlerocket-linux-gnu/sys-root/usr/"),
        (Self::Host, "/home/kubernetes/"),
        (Self::Host, "/oem/bin/"),
        (Self::Host, "/run/wrappers/"),
        (Self::Host, "/snap/"),
        (Self::Host, "/var/lib/k0s/"),
        (Self::Host, "/var/lib/minikube/"),
        (Self::Host, "/var/lib/rancher/"),
        (Self::Host, "/var/lib/snapd/snap/"),
        (Self::Host, "/var/usrlocal/"),
    ];

    /// Returns whether `path` is in a directory of this class or a narrower one.
    #[inline]
    pub fn contains(self, path: &str) -> bool {
        Self::ALL
            .iter()
            .take_while(|(class, _)| *class <= self)
            .any(|(_, directory)| path.starts_with(directory))
    }
}

/// Returns whether `path` is where packages install programs, or is one of the `update-motd.d`
/// scripts that run on every login. The hash of such a program is unlikely to identify an
/// intrusion. The location doesn't prove that it's harmless, because root can put any file there.
pub fn is_packaged_program(path: &str) -> bool {
    ProgramDirectory::Packaged.contains(path) || path.starts_with("/etc/update-motd.d/")
}

/// Returns whether `path` is in a `bin` or `sbin` directory of installed software.
pub fn is_command(path: &str) -> bool {
    let directory = path.rsplit('/').nth(1);
    matches!(directory, Some("bin" | "sbin")) && ProgramDirectory::AddOn.contains(path)
}

/// Returns whether `path` is in a temporary directory or only in memory.
pub fn is_temporary_file(path: &str) -> bool {
    TEMPORARY_PREFIXES
        .iter()
        .any(|prefix| path.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::ProgramDirectory::{self, AddOn, Host, Packaged, System};

    #[test]
    fn each_class_has_only_its_own_and_narrower_directories() {
        for (narrowest, directory) in ProgramDirectory::ALL {
            for class in [Packaged, System, AddOn, Host] {
                let is_inside = class.contains(&format!("{directory}x"));
                assert_eq!(is_inside, class >= narrowest, "{class:?} {directory}");
            }
        }
        assert!(!Host.contains("/usrx/a") && !Host.contains("/tmp/usr/bin/a"));
    }
}
