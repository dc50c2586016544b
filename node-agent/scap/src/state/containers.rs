//! Tracks container membership and metadata in a `.scap` file.

use std::sync::Arc;

use rustc_hash::FxHashMap;
use serde_json::Value;
use tiercel_alert::Text;
use tiercel_detection::event::cgroup::{Membership, membership, short_id};
use tiercel_detection::event::{Container, Mount};

use super::call::split_nul_terminated;

/// Capacity of the cgroup cache, which is cleared when full. A host needs about one entry per
/// service.
const CGROUP_CACHE_MAX: usize = 1024;

/// The cgroups of a thread.
#[derive(Debug, Clone, Default)]
pub(super) struct Cgroups {
    /// All cgroups as `subsystem=path`, separated by spaces.
    pub(super) text: Text,
    /// The container that the cgroups belong to, without its metadata.
    container: Option<Arc<Container>>,
}

impl Cgroups {
    /// Parses NUL-terminated `subsystem=path` strings.
    fn parse(bytes: &[u8]) -> Self {
        let lines: Vec<String> = split_nul_terminated(bytes)
            .iter()
            .map(|line| normalize_subsystem(line))
            .collect();
        let container = lines
            .iter()
            .find_map(|line| container_from_cgroup(line.split_once('=')?.1));
        Self {
            text: lines.join(" ").into(),
            container,
        }
    }
}

/// Replaces a legacy subsystem name in `subsystem=path` with the current name.
fn normalize_subsystem(line: &str) -> String {
    let Some((subsystem, path)) = line.split_once('=') else {
        return line.to_owned();
    };
    let subsystem = match subsystem.strip_suffix("_cgroup").unwrap_or(subsystem) {
        "perf" => "perf_event",
        "mem" => "memory",
        "io" => "blkio",
        name => name,
    };
    format!("{subsystem}={path}")
}

/// The containers on the captured host.
#[derive(Debug, Default)]
pub(super) struct Containers {
    /// Metadata from container events, keyed by short ID.
    by_id: FxHashMap<Text, Arc<Container>>,
    /// Parsed cgroups, keyed by their raw bytes.
    cgroup_cache: FxHashMap<Box<[u8]>, Cgroups>,
}

impl Containers {
    /// Parses a thread's cgroup list, caching the result.
    pub(super) fn cgroups(&mut self, bytes: &[u8]) -> Cgroups {
        if let Some(cached) = self.cgroup_cache.get(bytes) {
            return cached.clone();
        }
        if self.cgroup_cache.len() >= CGROUP_CACHE_MAX {
            self.cgroup_cache.clear();
        }
        self.cgroup_cache
            .entry(bytes.into())
            .or_insert(Cgroups::parse(bytes))
            .clone()
    }

    /// Returns the container that `cgroups` belong to.
    pub(super) fn for_cgroups<'a>(&'a self, cgroups: &'a Cgroups) -> Option<&'a Arc<Container>> {
        let container = cgroups.container.as_ref()?;
        Some(self.by_id.get(&container.id).unwrap_or(container))
    }

    /// Returns the container that a container event's JSON document refers to, if its metadata is
    /// known.
    pub(super) fn for_document(&self, document: &[u8]) -> Option<Arc<Container>> {
        let document = serde_json::from_slice::<Value>(strip_trailing_nul(document)).ok()?;
        self.by_id
            .get(document.get("container")?.get("id")?.as_str()?)
            .cloned()
    }

    /// Stores the metadata from a container event's JSON document.
    pub(super) fn add(&mut self, document: &[u8]) {
        let Ok(document) = serde_json::from_slice::<Value>(strip_trailing_nul(document)) else {
            return;
        };
        let Some(container) = document.get("container").and_then(parse_container) else {
            return;
        };
        self.by_id.insert(container.id.clone(), Arc::new(container));
    }
}

fn strip_trailing_nul(document: &[u8]) -> &[u8] {
    document.strip_suffix(b"\0").unwrap_or(document)
}

/// Returns the container that a cgroup belongs to, with only its ID set. The metadata arrives in a
/// container event.
fn container_from_cgroup(path: &str) -> Option<Arc<Container>> {
    let id = match membership(path) {
        Membership::Container { id, .. } => short_id(&id).into(),
        Membership::Host | Membership::Candidate(_) => containerd_id(path)?,
    };
    Some(Arc::new(Container {
        id,
        ..Container::default()
    }))
}

/// Extracts a containerd short ID from a cgroup path, as Falco does. The ID follows the first
/// component that is a valid containerd namespace. Paths that end in `.service`, `.slice` or
/// `.scope` are excluded. In some older `.scap` files, paths have a trailing newline and therefore
/// bypass this check.
fn containerd_id(path: &str) -> Option<Text> {
    const SHORT_ID_BYTES: usize = 12;
    if [".service", ".slice", ".scope"]
        .iter()
        .any(|unit| path.ends_with(unit))
    {
        return None;
    }

    let mut rest = path
        .strip_prefix('/')
        .or_else(|| path.split_once('/').map(|(_, rest)| rest))?;
    loop {
        let (directory, tail) = rest.split_once('/')?;
        if is_namespace(directory) {
            let id = tiercel_alert::truncate(tail, SHORT_ID_BYTES);
            return (!id.is_empty()).then(|| id.into());
        }
        rest = tail;
    }
}

/// Returns whether `text` consists of alphanumeric parts separated by single dots, dashes or
/// underscores.
fn is_namespace(text: &str) -> bool {
    let is_alphanumeric =
        |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric());
    text.split(['.', '_', '-']).all(is_alphanumeric)
}

/// Parses a container's JSON metadata. Missing fields are treated as empty rather than unknown,
/// because Falco wrote the metadata after querying the container runtime.
fn parse_container(value: &Value) -> Option<Container> {
    let text = |key: &str| Text::from(value[key].as_str().unwrap_or_default());
    let id = text("id");
    if id.is_empty() {
        return None;
    }

    let labels = value["labels"].as_object().into_iter().flatten();
    let labels = labels.map(|(key, value)| {
        (
            Text::from(key.as_str()),
            value.as_str().unwrap_or_default().into(),
        )
    });
    let mounts = value["Mounts"].as_array().into_iter().flatten();

    Some(Container {
        id,
        full_id: text("full_id"),
        engine: engine_name(value["type"].as_u64().unwrap_or(u64::MAX)).into(),
        name: Some(text("name")),
        image: Some(text("image")),
        image_id: Some(text("imageid")),
        image_repository: Some(text("imagerepo")),
        image_tag: Some(text("imagetag")),
        image_digest: Some(text("imagedigest")),
        privileged: Some(value["privileged"].as_bool().unwrap_or_default()),
        mounts: Some(mounts.map(parse_mount).collect()),
        labels: Some(labels.collect()),
        ip: Some(text("ip")),
        ..Container::default()
    })
}

fn parse_mount(value: &Value) -> Mount {
    let text = |key: &str| value[key].as_str().unwrap_or_default().into();
    Mount {
        source: text("Source"),
        destination: text("Destination"),
        mode: text("Mode"),
        writable: value.get("RW").and_then(Value::as_bool).unwrap_or_default(),
        propagation: text("Propagation"),
    }
}

/// Returns Falco's name for a container engine type.
fn engine_name(number: u64) -> &'static str {
    match number {
        0 => "docker",
        1 => "lxc",
        2 => "libvirt-lxc",
        6 => "cri",
        7 => "containerd",
        8 => "cri-o",
        9 => "bpm",
        10 => "static",
        11 => "podman",
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn container_ids_match_falco() {
        for (path, expected) in [
            ("/", None),
            ("/init.scope", None),
            ("/system.slice/ssh.service", None),
            ("/system.slice/ssh.service\n", Some("ssh.service\n")),
            ("/system.slice/dev-hugepages.mount", Some("dev-hugepage")),
            (
                "/docker/cdde3b8b16ab96f1228c45ce23e9229ee50118a16d1cf2154562c5959680c012",
                Some("cdde3b8b16ab"),
            ),
            ("/default/web", Some("web")),
            ("/--/k8s.io/web", Some("web")),
            ("/default/", None),
        ] {
            assert_eq!(
                container_from_cgroup(path)
                    .map(|container| container.id.to_string())
                    .as_deref(),
                expected,
                "{path:?}"
            );
        }
    }
}
