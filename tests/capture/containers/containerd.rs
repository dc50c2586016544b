//! A private containerd instance, driven through `ctr` and CRI.

use std::path::{Path, PathBuf};
use std::process::Command;

use tiercel_tests::harness::{Daemon, Scratch, run_with_timeout, wait_for};

use super::cri::Kubelet;
use super::engine::{LISTEN_TIMEOUT, RUN_TIMEOUT};
use super::image::{IMAGE, PROGRAM};

/// A running containerd daemon.
pub(crate) struct Containerd {
    pub(crate) socket: PathBuf,
    daemon: Daemon,
}

impl Containerd {
    /// Starts containerd and imports the image for `ctr` and Kubernetes. Fails with a skip reason
    /// if containerd can't run on this machine.
    pub(crate) fn start(scratch: &Scratch, image: &Path) -> Result<Self, String> {
        let socket = scratch.join("containerd.sock");
        let text = format!(
            "version = 2\nroot = {root:?}\nstate = {state:?}\n[grpc]\naddress = {socket:?}\n\
             [plugins.\"io.containerd.grpc.v1.cri\"]\nsandbox_image = {IMAGE:?}\nrestrict_oom_score_adj = true\n\
             [plugins.\"io.containerd.grpc.v1.cri\".containerd]\nsnapshotter = \"native\"\n\
             [plugins.\"io.containerd.grpc.v1.cri\".containerd.runtimes.runc]\nruntime_type = \"io.containerd.runc.v2\"\n",
            root = scratch.join("containerd-root"),
            state = scratch.join("containerd-state"),
        );
        let config = scratch
            .write("containerd.toml", &text)
            .map_err(|error| format!("{error:#}"))?;
        let arguments = ["--config", config.to_str().unwrap()];
        let daemon = Daemon::start(
            "containerd",
            Path::new("/usr/bin/containerd"),
            &arguments,
            scratch.path(),
        )
        .map_err(|error| format!("{error:#}"))?;
        let containerd = Self { socket, daemon };
        wait_for("containerd to listen", LISTEN_TIMEOUT, || {
            containerd.ctr(&["version"]).ok()
        })
        .map_err(|error| format!("{error:#}{}", containerd.daemon.log_tail()))?;
        for namespace in ["default", "k8s.io"] {
            containerd.ctr(&[
                "--namespace",
                namespace,
                "images",
                "import",
                "--snapshotter",
                "native",
                image.to_str().unwrap(),
            ])?;
        }
        Ok(containerd)
    }

    /// Runs a container with the given ID through `ctr`, outside any pod.
    pub(crate) fn run_container(&self, id: &str) -> Result<(), String> {
        let options = [
            "run",
            "--rm",
            "--snapshotter",
            "native",
            "--label",
            "tier=front",
        ];
        self.ctr(&[options.as_slice(), &[IMAGE, id, PROGRAM, "true"]].concat())
    }

    /// Runs a container in a pod, as the kubelet would.
    pub(crate) fn run_in_pod(&self, name: &str) -> Result<(), String> {
        let run = || {
            let mut kubelet = Kubelet::connect(&self.socket)?;
            let pod = kubelet.start_pod("web-0", "shop", "63b3ebfc-2890-11e9-8154-16bf8ef8d9dc")?;
            let start_result = kubelet.start_container(&pod, name, IMAGE, &[PROGRAM, "true"]);
            kubelet.stop_pod(&pod)?;
            start_result.map(drop)
        };
        run().map_err(|error: anyhow::Error| format!("{error:#}"))
    }

    fn ctr(&self, arguments: &[&str]) -> Result<(), String> {
        let output = run_with_timeout(
            Command::new("ctr")
                .arg("--address")
                .arg(&self.socket)
                .args(arguments),
            RUN_TIMEOUT,
        );
        let output = output.map_err(|error| format!("{error:#}"))?;
        if output.status.success() {
            Ok(())
        } else {
            Err(String::from_utf8_lossy(&output.stderr).trim().to_owned())
        }
    }
}

impl Drop for Containerd {
    fn drop(&mut self) {
        if let Err(error) = self.daemon.terminate() {
            println!("failed to stop containerd: {error:#}");
        }
    }
}
