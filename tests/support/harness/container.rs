//! Containers that run under runc, using programs copied from the host.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use anyhow::Context;
use serde_json::{Value, json};

use super::scope::Scope;
use super::wait::run_with_timeout;

/// Timeout for `ldd`, `cp` and runc commands.
const TOOL_TIMEOUT: Duration = Duration::from_secs(30);

/// Directories to create in a root filesystem. /bin and /sbin are symlinks to /usr/bin.
const DIRECTORIES: [&str; 11] = [
    "dev",
    "etc/cron.d",
    "lib",
    "lib64",
    "proc",
    "root",
    "run",
    "tmp",
    "usr/bin",
    "usr/lib",
    "var/log",
];

/// A container's root filesystem.
#[derive(Debug)]
pub struct Rootfs {
    directory: PathBuf,
}

impl Rootfs {
    /// Builds a root filesystem containing the given system programs and their libraries.
    ///
    /// # Errors
    /// Fails if a program is missing or cannot be copied.
    pub fn build(directory: &Path, programs: &[&str]) -> anyhow::Result<Self> {
        for name in DIRECTORIES {
            fs::create_dir_all(directory.join(name))
                .context("failed to create a rootfs directory")?;
        }
        for name in ["bin", "sbin"] {
            symlink("usr/bin", directory.join(name))
                .context("failed to create a rootfs symlink")?;
        }

        let rootfs = Self {
            directory: directory.to_path_buf(),
        };
        for name in programs {
            let source = find_program(name).with_context(|| format!("{name} is not installed"))?;
            rootfs.copy_as(&source, &Path::new("/usr/bin").join(name))?;
            rootfs.copy_shared_libraries(&source)?;
        }

        rootfs.write("/etc/passwd", "root:x:0:0:root:/root:/bin/bash\n")?;
        rootfs.write("/etc/group", "root:x:0:\n")?;
        rootfs.write("/etc/shadow", "root:*:19000:0:99999:7:::\n")?;
        Ok(rootfs)
    }

    /// Copies a host directory tree to the same path in the container.
    ///
    /// # Errors
    /// Fails if the parent directory cannot be created, or if `cp` cannot be started or times out.
    pub fn copy_tree(&self, directory: &Path) -> anyhow::Result<()> {
        let target = self.host_path(directory);
        let parent = target.parent().context("directory has no parent")?;
        fs::create_dir_all(parent).context("failed to create a rootfs directory")?;
        run_with_timeout(
            Command::new("cp").arg("-a").arg(directory).arg(parent),
            TOOL_TIMEOUT,
        )?;
        Ok(())
    }

    /// Copies the standard library for /usr/bin/python3, and the shared libraries that `ctypes`
    /// needs.
    ///
    /// # Errors
    /// Fails if Python is not installed or cannot be copied.
    pub fn copy_python(&self) -> anyhow::Result<()> {
        let python = Path::new("/usr/bin/python3")
            .canonicalize()
            .context("python3 is not installed")?;
        let library =
            Path::new("/usr/lib").join(python.file_name().context("python3 has no file name")?);
        self.copy_tree(&library)?;

        for entry in
            fs::read_dir(library.join("lib-dynload")).context("failed to list Python modules")?
        {
            let module = entry.context("failed to list Python modules")?;
            if module.file_name().to_string_lossy().starts_with("_ctypes.") {
                self.copy_shared_libraries(&module.path())?;
            }
        }
        Ok(())
    }

    /// Copies the shared libraries that a program or library depends on.
    ///
    /// # Errors
    /// Fails if `ldd` cannot be run or a library cannot be copied.
    pub fn copy_shared_libraries(&self, program: &Path) -> anyhow::Result<()> {
        for library in shared_libraries(program)? {
            if !self.host_path(&library).exists() {
                self.copy_as(&library, &library)?;
            }
        }
        Ok(())
    }

    /// Writes `text` to `path` inside the root filesystem.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn write(&self, path: &str, text: &str) -> anyhow::Result<()> {
        fs::write(self.host_path(Path::new(path)), text)
            .with_context(|| format!("failed to write {path} in the rootfs"))
    }

    /// Converts a container path to a host path.
    pub fn host_path(&self, path: &Path) -> PathBuf {
        self.directory.join(path.strip_prefix("/").unwrap_or(path))
    }

    fn copy_as(&self, source: &Path, target: &Path) -> anyhow::Result<()> {
        let target = self.host_path(target);
        let parent = target.parent().context("file has no parent directory")?;
        fs::create_dir_all(parent).context("failed to create a rootfs directory")?;
        // `copy` follows symbolic links, so the copy has the link's name and its target's content.
        fs::copy(source, &target)
            .with_context(|| format!("failed to copy {}", source.display()))?;
        Ok(())
    }
}

/// runc's default state directory.
const RUNC_STATE_DIR: &str = "/run/runc";

/// A container that runs one command with all of this process's capabilities, like a privileged
/// Docker container.
#[derive(Debug)]
pub struct Container {
    id: String,
    bundle: PathBuf,
    state_dir: PathBuf,
}

impl Container {
    /// Writes an OCI bundle to the `bundle` directory for a container that runs in a Docker-style
    /// cgroup. `id` must be 64 hexadecimal digits.
    ///
    /// # Errors
    /// Fails if the bundle cannot be written.
    pub fn prepare(
        bundle: &Path,
        id: &str,
        rootfs: &Rootfs,
        scope: &Scope,
        command: &[&str],
    ) -> anyhow::Result<Self> {
        let spec = oci_spec(&rootfs.directory, &scope.container_path(id), command);
        Self::write_bundle(bundle, id, &spec, bundle.join("state"))
    }

    /// Like [`Self::prepare`], with a plain name as the ID. Uses runc's default state directory,
    /// which is where the agent checks whether a container is privileged.
    ///
    /// # Errors
    /// Fails if the bundle cannot be written.
    pub fn prepare_named(
        bundle: &Path,
        name: &str,
        rootfs: &Rootfs,
        scope: &Scope,
        command: &[&str],
    ) -> anyhow::Result<Self> {
        let spec = oci_spec(&rootfs.directory, &scope.child_path(name), command);
        Self::write_bundle(bundle, name, &spec, PathBuf::from(RUNC_STATE_DIR))
    }

    fn write_bundle(
        bundle: &Path,
        id: &str,
        spec: &Value,
        state_dir: PathBuf,
    ) -> anyhow::Result<Self> {
        fs::create_dir_all(bundle).context("failed to create the bundle")?;
        let spec =
            serde_json::to_string_pretty(spec).context("failed to serialize the OCI spec")?;
        fs::write(bundle.join("config.json"), spec).context("failed to write config.json")?;
        Ok(Self {
            id: id.to_owned(),
            bundle: bundle.to_path_buf(),
            state_dir,
        })
    }

    /// Runs the container until the command exits.
    ///
    /// # Errors
    /// Fails if runc cannot be started or the command times out.
    pub fn run(&self, timeout: Duration) -> anyhow::Result<Output> {
        let mut command = self.runc();
        run_with_timeout(
            command
                .arg("run")
                .arg("--bundle")
                .arg(&self.bundle)
                .arg(&self.id),
            timeout,
        )
    }

    /// Kills and removes the container, if it is running.
    pub(crate) fn stop(&self) {
        drop(run_with_timeout(
            self.runc().args(["delete", "--force"]).arg(&self.id),
            TOOL_TIMEOUT,
        ));
    }

    fn runc(&self) -> Command {
        let mut command = Command::new("runc");
        command.arg("--root").arg(&self.state_dir);
        command
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        self.stop();
    }
}

fn find_program(name: &str) -> Option<PathBuf> {
    let directories = ["/usr/bin", "/bin", "/usr/sbin", "/sbin"];
    directories
        .iter()
        .map(|directory| Path::new(directory).join(name))
        .find(|path| path.is_file())
}

fn shared_libraries(program: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let output = run_with_timeout(Command::new("ldd").arg(program), TOOL_TIMEOUT)?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let paths = text
        .lines()
        .filter_map(|line| line.split_whitespace().find(|word| word.starts_with('/')));
    Ok(paths.map(PathBuf::from).collect())
}

fn effective_capabilities() -> Vec<String> {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let effective = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let bits = effective
        .and_then(|hex| u64::from_str_radix(hex.trim(), 16).ok())
        .unwrap_or_default();
    let enabled = CAPABILITIES
        .iter()
        .enumerate()
        .filter(|(bit, _)| bits >> bit & 1 == 1);
    enabled.map(|(_, name)| format!("CAP_{name}")).collect()
}

fn oci_spec(rootfs: &Path, cgroup: &str, command: &[&str]) -> Value {
    let capabilities = effective_capabilities();
    let namespaces = ["pid", "network", "ipc", "uts", "mount"].map(|kind| json!({ "type": kind }));
    json!({
        "ociVersion": "1.0.2",
        "process": {
            "terminal": false,
            "user": { "uid": 0, "gid": 0 },
            "args": command,
            "env": ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root"],
            "cwd": "/tmp",
            "capabilities": { "bounding": capabilities, "effective": capabilities, "permitted": capabilities },
            "noNewPrivileges": false,
        },
        "root": { "path": rootfs, "readonly": false },
        "hostname": "box",
        "mounts": [
            { "destination": "/proc", "type": "proc", "source": "proc" },
            { "destination": "/dev", "type": "tmpfs", "source": "tmpfs", "options": ["nosuid", "strictatime", "mode=755", "size=65536k"] },
        ],
        "linux": { "cgroupsPath": cgroup, "namespaces": namespaces },
    })
}

/// All capabilities up to kernel 5.9, in bit order.
const CAPABILITIES: [&str; 41] = [
    "CHOWN",
    "DAC_OVERRIDE",
    "DAC_READ_SEARCH",
    "FOWNER",
    "FSETID",
    "KILL",
    "SETGID",
    "SETUID",
    "SETPCAP",
    "LINUX_IMMUTABLE",
    "NET_BIND_SERVICE",
    "NET_BROADCAST",
    "NET_ADMIN",
    "NET_RAW",
    "IPC_LOCK",
    "IPC_OWNER",
    "SYS_MODULE",
    "SYS_RAWIO",
    "SYS_CHROOT",
    "SYS_PTRACE",
    "SYS_PACCT",
    "SYS_ADMIN",
    "SYS_BOOT",
    "SYS_NICE",
    "SYS_RESOURCE",
    "SYS_TIME",
    "SYS_TTY_CONFIG",
    "MKNOD",
    "LEASE",
    "AUDIT_WRITE",
    "AUDIT_CONTROL",
    "SETFCAP",
    "MAC_OVERRIDE",
    "MAC_ADMIN",
    "SYSLOG",
    "WAKE_ALARM",
    "BLOCK_SUSPEND",
    "AUDIT_READ",
    "PERFMON",
    "BPF",
    "CHECKPOINT_RESTORE",
];
