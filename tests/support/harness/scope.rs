//! Restricts the agent under test to processes that the test started.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use serde_json::json;

/// The set of processes to monitor.
#[derive(Debug)]
pub enum Scope {
    /// A dedicated v2 cgroup.
    Cgroup {
        directory: PathBuf,
        /// The name of the cgroup, which is also its path in every hierarchy.
        name: String,
    },
    /// This process and its descendants. Used when a cgroup can't be created.
    ProcessTree,
}

impl Scope {
    /// Creates a cgroup for the test, or falls back to the process tree.
    ///
    /// # Errors
    /// Fails if the mount table cannot be read.
    pub fn create(test: &str) -> anyhow::Result<Self> {
        // Use a top-level cgroup, because agents derive container names from nested cgroup paths.
        let name = format!("tiercel-{test}-{}", std::process::id());
        let Some(mount) = cgroup_v2_mount_point()? else {
            return Ok(Self::ProcessTree);
        };
        let directory = mount.join(&name);
        match fs::create_dir(&directory) {
            Ok(()) => Ok(Self::Cgroup { directory, name }),
            Err(_) => Ok(Self::ProcessTree),
        }
    }

    /// Returns the agent's `capture.scope` configuration section.
    pub fn config_section(&self) -> serde_json::Value {
        match self {
            Self::Cgroup { directory, .. } => json!({ "cgroup": directory }),
            Self::ProcessTree => json!({ "process_tree": std::process::id() }),
        }
    }

    /// Returns a command that runs in the scope: a shell joins the cgroup and executes the program.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("/bin/sh");
        match self {
            Self::Cgroup { directory, .. } => {
                command
                    .args(["-c", r#"echo $$ > "$0/cgroup.procs" && exec "$@""#])
                    .arg(directory);
            }
            Self::ProcessTree => {
                command.args(["-c", r#"exec "$@""#, "sh"]);
            }
        }
        command.arg(program);
        command
    }

    /// Returns the cgroup path for a container in the scope. The container runtime creates the
    /// cgroup.
    pub fn container_path(&self, container_id: &str) -> String {
        self.child_path(&format!("docker-{container_id}.scope"))
    }

    /// Returns the path of a child cgroup in the scope.
    pub fn child_path(&self, child: &str) -> String {
        match self {
            Self::Cgroup { name, .. } => format!("/{name}/{child}"),
            Self::ProcessTree => format!("/{child}"),
        }
    }
}

impl Drop for Scope {
    fn drop(&mut self) {
        let Self::Cgroup { name, .. } = self else {
            return;
        };
        for hierarchy in cgroup_mount_points() {
            // Only empty cgroups can be removed, so this never affects a running process.
            drop(fs::remove_dir(hierarchy.join(&name)));
        }
    }
}

fn cgroup_v2_mount_point() -> anyhow::Result<Option<PathBuf>> {
    let mounts =
        fs::read_to_string("/proc/self/mounts").context("failed to read the mount table")?;
    Ok(mounts.lines().find_map(|line| {
        let mut fields = line.split(' ').skip(1);
        let directory = fields.next()?;
        let kind = fields.next()?;
        (kind == "cgroup2").then(|| PathBuf::from(directory))
    }))
}

fn cgroup_mount_points() -> Vec<PathBuf> {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let mount_points = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(1);
        let directory = fields.next()?;
        let kind = fields.next()?;
        (kind == "cgroup2" || kind == "cgroup").then(|| PathBuf::from(directory))
    });
    mount_points.collect()
}
