//! Docker and podman with private sockets and directories.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tiercel_tests::harness::{Daemon, Scratch, run_bounded, system_program, wait_for};

use super::image::IMAGE;

/// Time limit of a container. The storage driver of this setup copies the whole image.
pub(crate) const RUN_LIMIT: Duration = Duration::from_secs(60);

/// Time limit until an engine listens.
pub(crate) const LISTEN_LIMIT: Duration = Duration::from_secs(20);

/// Running engine.
pub(crate) struct Engine {
    pub(crate) name: &'static str,
    /// Command with its options.
    command: Vec<String>,
    pub(crate) socket: PathBuf,
    pub(crate) daemon: Daemon,
}

impl Engine {
    /// Starts the API service of Podman, with its socket and storage in the scratch directory.
    pub(crate) fn podman(scratch: &Scratch) -> anyhow::Result<Self> {
        let socket = scratch.join("podman.sock");
        let text = |path: PathBuf| path.display().to_string();
        let options = [
            "--storage-driver",
            "vfs",
            "--cgroup-manager",
            "cgroupfs",
            "--runtime",
            &system_program("runc"),
        ];

        // The service and all later `podman` commands need the same options.
        let mut command = vec!["--root".to_owned(), text(scratch.join("root"))];
        command.extend(["--runroot".to_owned(), text(scratch.join("run"))]);
        command.extend(options.map(str::to_owned));

        let url = format!("unix://{}", socket.display());
        let mut arguments: Vec<&str> = command.iter().map(String::as_str).collect();
        arguments.extend(["system", "service", "--time=0", &url]);
        let daemon = Daemon::start(
            "podman",
            Path::new("/usr/bin/podman"),
            &arguments,
            scratch.path(),
        )?;
        command.insert(0, "/usr/bin/podman".to_owned());
        Ok(Self {
            name: "podman",
            command,
            socket,
            daemon,
        })
    }

    /// Starts a Docker daemon with its files in the scratch directory, which leaves the network of
    /// the machine alone.
    pub(crate) fn docker(scratch: &Scratch) -> anyhow::Result<Self> {
        let socket = scratch.join("docker.sock");
        let url = format!("unix://{}", socket.display());
        let at = |name: &str| scratch.join(name).display().to_string();
        let (data, exec, pid) = (at("data"), at("exec"), at("docker.pid"));
        let arguments = [
            [
                "--data-root",
                &data,
                "--exec-root",
                &exec,
                "--pidfile",
                &pid,
                "-H",
                &url,
            ]
            .as_slice(),
            &[
                "--bridge=none",
                "--iptables=false",
                "--ip6tables=false",
                "--ip-forward=false",
                "--ip-masq=false",
            ],
            &["--storage-driver=vfs"],
        ]
        .concat();
        let daemon = Daemon::start(
            "dockerd",
            Path::new(&system_program("dockerd")),
            &arguments,
            scratch.path(),
        )?;
        Ok(Self {
            name: "docker",
            command: vec!["docker".to_owned(), "-H".to_owned(), url],
            socket,
            daemon,
        })
    }

    /// Runs a subcommand and returns its output or error.
    pub(crate) fn run(&self, arguments: &[&str]) -> Result<String, String> {
        let (program, options) = self.command.split_first().unwrap();
        let output = run_bounded(
            Command::new(program).args(options).args(arguments),
            RUN_LIMIT,
        );
        let output = output.map_err(|error| format!("{error:#}"))?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
        }
        Err(String::from_utf8_lossy(&output.stderr).trim().to_owned())
    }

    /// Waits for the engine, imports the image and runs it. Returns the reason if this machine does
    /// not support it.
    pub(crate) fn prepare(&self, archive: &Path) -> Result<(), String> {
        wait_for("the engine to listen", LISTEN_LIMIT, || {
            self.socket.exists().then_some(())
        })
        .map_err(|error| format!("{error:#}{}", self.daemon.log_tail()))?;
        self.run(&["import", archive.to_str().unwrap(), IMAGE])?;
        self.start(&["--network=none"], "/bin/true").map(drop)
    }

    /// Runs a container until its program exits.
    pub(crate) fn start(&self, options: &[&str], program: &str) -> Result<String, String> {
        // Podman's default limits are not permitted in a nested container.
        let limits = [
            "--ulimit",
            "nofile=1024:1024",
            "--ulimit",
            "nproc=1000:1000",
        ];
        self.run(
            &[
                ["run", "--rm"].as_slice(),
                &limits,
                options,
                &[IMAGE, program, "true"],
            ]
            .concat(),
        )
    }

    /// Returns the section `containers` of the agent configuration for this engine only.
    pub(crate) fn section(&self) -> Value {
        let mut sockets =
            json!({ "docker": [], "podman": [], "podman_rootless": false, "cri": [] });
        sockets[self.name] = json!([self.socket]);
        json!({ "metadata_timeout": "2s", "sockets": sockets })
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        // dockerd stops its child processes only on SIGTERM.
        if let Err(error) = self.daemon.terminate() {
            println!("failed to stop the engine: {error:#}");
        }
    }
}
