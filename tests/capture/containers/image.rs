//! A minimal BusyBox container image.

#![expect(clippy::string_slice, reason = "a panic only fails the test")]

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;
use tiercel_tests::harness::{Scratch, run_with_timeout};

use super::engine::RUN_TIMEOUT;

/// The program that each container runs. Its name is unique to these tests, but must start with
/// `busybox` for BusyBox to accept it.
pub(crate) const PROGRAM: &str = "/bin/busybox-first";

/// Image name for all engines.
pub(crate) const IMAGE: &str = "localhost/shop/web:v1";

/// Creates the root filesystem.
pub(crate) fn build_rootfs(scratch: &Scratch) -> PathBuf {
    let directory = scratch.join("image");
    for name in ["bin", "dev", "etc", "proc", "sys", "tmp", "usr", "run"] {
        fs::create_dir_all(directory.join(name)).unwrap();
    }
    fs::write(directory.join("etc/os-release"), "ID=tiercel\n").unwrap();
    fs::copy("/usr/bin/busybox", directory.join("bin/busybox")).unwrap();
    fs::copy("/usr/bin/busybox", directory.join("bin/busybox-first")).unwrap();
    for name in ["seq", "sh", "sleep", "true"] {
        symlink("busybox", directory.join("bin").join(name)).unwrap();
    }
    directory
}

/// Creates a tar archive of the root filesystem, for `docker import`.
pub(crate) fn build_layer(scratch: &Scratch) -> PathBuf {
    let archive = scratch.join("layer.tar");
    tar(&build_rootfs(scratch), &archive);
    archive
}

/// Creates an image archive in `docker save` format. The image's default command sleeps, like a
/// pod's pause container.
pub(crate) fn build_archive(scratch: &Scratch, layer: &Path) -> PathBuf {
    let directory = scratch.join("saved");
    fs::create_dir(&directory).unwrap();
    fs::copy(layer, directory.join("layer.tar")).unwrap();
    let sum = run_with_timeout(Command::new("sha256sum").arg(layer), RUN_TIMEOUT)
        .unwrap()
        .stdout;
    let sum = String::from_utf8(sum).unwrap();
    let config = json!({
        "architecture": "amd64",
        "os": "linux",
        "config": { "Entrypoint": ["/bin/busybox", "sleep", "60"] },
        "rootfs": { "type": "layers", "diff_ids": [format!("sha256:{}", &sum[..64])] },
    });
    fs::write(directory.join("config.json"), config.to_string()).unwrap();
    let manifest =
        json!([{ "Config": "config.json", "RepoTags": [IMAGE], "Layers": ["layer.tar"] }]);
    fs::write(directory.join("manifest.json"), manifest.to_string()).unwrap();
    let archive = scratch.join("image.tar");
    tar(&directory, &archive);
    archive
}

fn tar(directory: &Path, archive: &Path) {
    run_with_timeout(
        Command::new("tar")
            .arg("-C")
            .arg(directory)
            .arg("-cf")
            .arg(archive)
            .arg("."),
        RUN_TIMEOUT,
    )
    .unwrap();
}
