//! Reads runc and containerd state files to identify containers whose cgroup has a plain name, such
//! as `web`, instead of a container ID.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use tiercel_agent_host::host_files::host_path;

use super::describe::convert_labels;
use super::oci_spec::{OciSpec, is_privileged};
use super::{ContainerCandidate, RuntimeContainer};

const RUNC_STATE_DIR: &str = "/run/runc";

/// Holds one runc state directory per containerd namespace.
const CONTAINERD_RUNC_STATE_DIR: &str = "/run/containerd/runc";

/// Holds containerd's OCI bundles, in one subdirectory per namespace.
const CONTAINERD_BUNDLES_DIR: &str = "/run/containerd/io.containerd.runtime.v2.task";

/// Maximum state file size. A typical file is 20 KiB.
const STATE_BYTES_MAX: u64 = 4 << 20;

/// Checks the containerd and runc state files for a container that owns the candidate cgroup.
pub(crate) fn find(candidate: &ContainerCandidate) -> Option<RuntimeContainer> {
    read_containerd_bundle(&host_path(Path::new(CONTAINERD_BUNDLES_DIR)), candidate)
        .or_else(|| read_runc_state(&host_path(Path::new(RUNC_STATE_DIR)), candidate))
        .or_else(|| {
            find_in_any_namespace(&host_path(Path::new(CONTAINERD_RUNC_STATE_DIR)), candidate)
        })
}

/// Finds a containerd container whose cgroup isn't named after its namespace, such as
/// `/podruntime/kubelet` on Talos.
fn find_in_any_namespace(
    state_dir: &Path,
    candidate: &ContainerCandidate,
) -> Option<RuntimeContainer> {
    std::fs::read_dir(state_dir)
        .ok()?
        .flatten()
        .find_map(|namespace| read_runc_state(&namespace.path(), candidate))
}

/// Reads a candidate's runc state file. Returns `None` unless the file lists the candidate's
/// cgroup.
fn read_runc_state(state_dir: &Path, candidate: &ContainerCandidate) -> Option<RuntimeContainer> {
    let state: RuncState = read_json(&state_dir.join(&*candidate.name).join("state.json"))?;
    let has_matching_cgroup = state
        .cgroup_paths
        .values()
        .any(|path| path.ends_with(&*candidate.cgroup));
    if !has_matching_cgroup {
        return None;
    }

    let config = state.config;
    let capabilities = config.capabilities.unwrap_or_default();
    let privileged = is_privileged(
        capabilities.bounding.as_ref(),
        config.mask_paths.as_ref(),
        config.readonly_paths.as_ref(),
    );
    let labels = config
        .labels
        .iter()
        .flatten()
        .filter_map(|label| label.split_once('='))
        .map(|(key, value)| (key.to_owned(), value.to_owned()));

    Some(RuntimeContainer {
        id: state.id.into(),
        engine: "runc".into(),
        privileged: Some(privileged),
        labels: convert_labels(labels.collect()),
    })
}

fn read_containerd_bundle(
    bundles: &Path,
    candidate: &ContainerCandidate,
) -> Option<RuntimeContainer> {
    let namespace = candidate.namespace.as_ref()?;
    let directory = bundles.join(&**namespace).join(&*candidate.name);
    let spec: OciSpec = read_json(&directory.join("config.json"))?;
    Some(RuntimeContainer {
        id: candidate.name.clone(),
        engine: "containerd".into(),
        privileged: Some(spec.is_privileged()),
        labels: convert_labels(spec.annotations),
    })
}

/// Reads a JSON file; `None` if it is missing or invalid.
pub(super) fn read_json<T: DeserializeOwned>(path: &Path) -> Option<T> {
    let mut text = String::new();
    File::open(path)
        .ok()?
        .take(STATE_BYTES_MAX)
        .read_to_string(&mut text)
        .ok()?;
    serde_json::from_str(&text)
        .inspect_err(|error| tracing::debug!(%error, ?path, "failed to parse container state file"))
        .ok()
}

type StringMap = std::collections::BTreeMap<String, String>;

#[derive(Deserialize)]
struct RuncState {
    id: String,
    config: RuncConfig,
    #[serde(default)]
    cgroup_paths: StringMap,
}

#[derive(Deserialize)]
struct RuncConfig {
    capabilities: Option<RuncCapabilities>,
    mask_paths: Option<Vec<String>>,
    readonly_paths: Option<Vec<String>>,
    labels: Option<Vec<String>>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase")]
struct RuncCapabilities {
    bounding: Option<Vec<String>>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidate(cgroup: &str) -> ContainerCandidate {
        ContainerCandidate {
            cgroup: cgroup.into(),
            name: "web".into(),
            namespace: Some("default".into()),
        }
    }

    fn write(directory: &Path, file: &str, text: &str) {
        std::fs::create_dir_all(directory).unwrap();
        std::fs::write(directory.join(file), text).unwrap();
    }

    #[test]
    fn runc_state_must_list_the_cgroup() {
        let state_dir = tempfile::tempdir().unwrap();
        let text = r#"{"id": "web", "init_process_pid": 7,
            "cgroup_paths": {"": "/sys/fs/cgroup/unified/web", "memory": "/sys/fs/cgroup/memory/process_api/web"},
            "config": {"capabilities": {"Bounding": ["CAP_KILL"], "Ambient": null},
                       "mask_paths": ["/proc/kcore"], "readonly_paths": null,
                       "labels": ["bundle=/b", "a.b=c=d"]}}"#;
        write(&state_dir.path().join("web"), "state.json", text);
        let found = read_runc_state(state_dir.path(), &candidate("/web")).unwrap();
        assert_eq!(&*found.id, "web");
        assert_eq!(found.privileged, Some(false));
        assert_eq!(
            found.labels,
            [("a.b".into(), "c=d".into()), ("bundle".into(), "/b".into())]
        );
        assert!(read_runc_state(state_dir.path(), &candidate("/process_api/web")).is_some());
        assert_eq!(
            read_runc_state(state_dir.path(), &candidate("/system/web")),
            None
        );
    }

    #[test]
    fn finds_container_in_any_namespace() {
        let state_dir = tempfile::tempdir().unwrap();
        let text =
            r#"{"id": "web", "config": {}, "cgroup_paths": {"": "/sys/fs/cgroup/podruntime/web"}}"#;
        write(&state_dir.path().join("system/web"), "state.json", text);

        let found = find_in_any_namespace(state_dir.path(), &candidate("/podruntime/web"));
        assert_eq!(&*found.unwrap().id, "web");
        assert_eq!(
            find_in_any_namespace(state_dir.path(), &candidate("/other/web")),
            None
        );
    }

    #[test]
    fn finds_container_in_containerd_bundle() {
        let bundles = tempfile::tempdir().unwrap();
        let all: Vec<_> = (0..41).map(|n| format!("\"CAP_{n}\"")).collect();
        let text = format!(
            r#"{{"ociVersion": "1.0", "process": {{"capabilities": {{"bounding": [{}]}}}},
                 "linux": {{"maskedPaths": []}}, "annotations": {{"io.kubernetes.pod.name": "web-0"}}}}"#,
            all.join(",")
        );
        write(&bundles.path().join("default/web"), "config.json", &text);
        let found = read_containerd_bundle(bundles.path(), &candidate("/default/web")).unwrap();
        assert_eq!(
            (&*found.engine, found.privileged),
            ("containerd", Some(true))
        );
        assert_eq!(
            found.labels,
            [("io.kubernetes.pod.name".into(), "web-0".into())]
        );
    }

    #[test]
    fn missing_or_invalid_state_files_are_ignored() {
        let state_dir = tempfile::tempdir().unwrap();
        assert_eq!(read_runc_state(state_dir.path(), &candidate("/web")), None);
        write(&state_dir.path().join("web"), "state.json", "{\"id\": ");
        assert_eq!(read_runc_state(state_dir.path(), &candidate("/web")), None);
    }
}
