//! Docker and Podman instances with private sockets and directories.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tiercel_tests::harness::{Daemon, Scratch, run_with_timeout, system_program, wait_for};

use super::image::IMAGE;

/// Timeout for running a container. It is generous because the `vfs` storage driver copies the
/// whole image for each container.
pub(crate) const RUN_TIMEOUT: Duration = Duration::from_secs(60);

/// How long to wait for an engine to start listening.
pub(crate) const LISTEN_TIMEOUT: Duration = Duration::from_secs(20);

/// A running container engine.
pub(crate) struct Engine {
    pub(crate) name: &'static str,
    /// The client command and its global options.
    command: Vec<String>,
    pub(crate) socket: PathBuf,
    pub(crate) daemon: Daemon,
}

impl Engine {
    /// Starts the Podman API service with its socket and storage in the temporary directory.
    pub(crate) fn podman(scratch: &Scratch) -> anyhow::Result<Self> {
        let socket = scratch.join("podman.sock");
        let path_string = |path: PathBuf| path.display().to_string();
        let options = [
            "--storage-driver",
            "vfs",
            "--cgroup-manager",
            "cgroupfs",
            "--runtime",
            &system_program("runc"),
        ];

        // The service and all later `podman` commands need the same options.
        let mut command = vec!["--root".to_owned(), path_string(scratch.join("root"))];
        command.extend(["--runroot".to_owned(), path_string(scratch.join("run"))]);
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

    /// Starts a Docker daemon that keeps its files in the temporary directory and doesn't touch the
    /// host's network configuration.
    pub(crate) fn docker(scratch: &Scratch) -> anyhow::Result<Self> {
        let socket = scratch.join("docker.sock");
        let url = format!("unix://{}", socket.display());
        let path = |name: &str| scratch.join(name).display().to_string();
        let (data, exec, pid) = (path("data"), path("exec"), path("docker.pid"));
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
        let output = run_with_timeout(
            Command::new(program).args(options).args(arguments),
            RUN_TIMEOUT,
        );
        let output = output.map_err(|error| format!("{error:#}"))?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
        }
        Err(String::from_utf8_lossy(&output.stderr).trim().to_owned())
    }

    /// Waits for the engine to listen, then imports the test image and runs it once. Fails with a
    /// skip reason if the engine can't run containers on this machine.
    pub(crate) fn prepare(&self, archive: &Path) -> Result<(), String> {
        wait_for("the engine to listen", LISTEN_TIMEOUT, || {
            self.socket.exists().then_some(())
        })
        .map_err(|error| format!("{error:#}{}", self.daemon.log_tail()))?;
        self.run(&["import", archive.to_str().unwrap(), IMAGE])?;
        self.run_container(&["--network=none"], "/bin/true")
            .map(drop)
    }

    /// Runs a container until its program exits.
    pub(crate) fn run_container(&self, options: &[&str], program: &str) -> Result<String, String> {
        // Podman's default ulimits aren't allowed in a nested container.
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

    /// Returns a `containers` section for the agent configuration that enables only this engine.
    pub(crate) fn config_section(&self) -> Value {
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
