//! Containers in a `.scap` file: which threads belong to them, and their metadata.

use std::sync::Arc;

use rustc_hash::FxHashMap;
use serde_json::Value;
use tiercel_alert::Text;
use tiercel_detection::event::cgroup::{Membership, membership, short_id};
use tiercel_detection::event::{Container, Mount};

use super::call::split_zero_terminated;

/// Limit of the cache of parsed cgroups, which is emptied when it is full. A host has about one
/// entry for each service.
const PARSED_MAX: usize = 1024;

/// The cgroups of a thread.
#[derive(Debug, Clone, Default)]
pub(super) struct Cgroups {
    /// All cgroups as `subsystem=path`, separated by spaces.
    pub(super) text: Text,
    /// The container that the cgroups belong to, without its metadata.
    container: Option<Arc<Container>>,
}

impl Cgroups {
    /// Parses zero-terminated texts of the form `subsystem=path`, and converts old names of
    /// subsystems.
    fn parse(bytes: &[u8]) -> Self {
        let lines: Vec<String> = split_zero_terminated(bytes)
            .iter()
            .map(|line| with_current_subsystem(line))
            .collect();
        let container = lines
            .iter()
            .find_map(|line| by_cgroup(line.split_once('=')?.1));
        Self {
            text: lines.join(" ").into(),
            container,
        }
    }
}

/// Replaces an old name of the subsystem in `subsystem=path` with its current name.
fn with_current_subsystem(line: &str) -> String {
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

/// The containers of the captured host.
#[derive(Debug, Default)]
pub(super) struct Containers {
    /// The containers that an event has described, by short ID.
    described: FxHashMap<Text, Arc<Container>>,
    /// A cache of parsed cgroups, by their bytes in the file.
    parsed: FxHashMap<Box<[u8]>, Cgroups>,
}

impl Containers {
    /// Returns the cgroups in the description of a thread.
    pub(super) fn cgroups(&mut self, bytes: &[u8]) -> Cgroups {
        if let Some(known) = self.parsed.get(bytes) {
            return known.clone();
        }
        if self.parsed.len() >= PARSED_MAX {
            self.parsed.clear();
        }
        self.parsed
            .entry(bytes.into())
            .or_insert(Cgroups::parse(bytes))
            .clone()
    }

    /// Returns the container of a thread.
    pub(super) fn of<'a>(&'a self, cgroups: &'a Cgroups) -> Option<&'a Arc<Container>> {
        let found = cgroups.container.as_ref()?;
        Some(self.described.get(&found.id).unwrap_or(found))
    }

    /// Returns the container that a JSON document refers to, if its metadata is known.
    pub(super) fn in_document(&self, document: &[u8]) -> Option<Arc<Container>> {
        let document = serde_json::from_slice::<Value>(trimmed(document)).ok()?;
        self.described
            .get(document.get("container")?.get("id")?.as_str()?)
            .cloned()
    }

    /// Stores the metadata in a JSON document.
    pub(super) fn add(&mut self, document: &[u8]) {
        let Ok(document) = serde_json::from_slice::<Value>(trimmed(document)) else {
            return;
        };
        let Some(container) = document.get("container").and_then(parse) else {
            return;
        };
        self.described
            .insert(container.id.clone(), Arc::new(container));
    }
}

/// Removes the zero byte at the end of a document.
fn trimmed(document: &[u8]) -> &[u8] {
    document.strip_suffix(b"\0").unwrap_or(document)
}

/// Returns the container that a cgroup belongs to. Only its ID is known until an event describes
/// it.
fn by_cgroup(path: &str) -> Option<Arc<Container>> {
    let id = match membership(path) {
        Membership::Container { id, .. } => short_id(&id).into(),
        Membership::Host | Membership::Candidate(_) => name_in_path(path)?,
    };
    Some(Arc::new(Container {
        id,
        ..Container::default()
    }))
}

/// Extracts the short ID of a containerd container from a cgroup path, as Falco does. The ID
/// follows the first directory whose name is a valid containerd namespace. Systemd units are
/// excluded, unless a line feed follows their name, as in some older files.
fn name_in_path(path: &str) -> Option<Text> {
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
        let (directory, below) = rest.split_once('/')?;
        if is_namespace(directory) {
            let end = below.floor_char_boundary(SHORT_ID_BYTES);
            return (end > 0).then(|| below[..end].into());
        }
        rest = below;
    }
}

/// Returns whether the text consists of letters and digits, with single dots, dashes and
/// underscores in between.
fn is_namespace(text: &str) -> bool {
    let plain =
        |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric());
    text.split(['.', '_', '-']).all(plain)
}

/// Parses the JSON description of a container. A missing field counts as empty and not as unknown,
/// because Falco wrote the description after it had asked the container runtime.
fn parse(value: &Value) -> Option<Container> {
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
        engine: engine(value["type"].as_u64().unwrap_or(u64::MAX)).into(),
        name: Some(text("name")),
        image: Some(text("image")),
        image_id: Some(text("imageid")),
        image_repository: Some(text("imagerepo")),
        image_tag: Some(text("imagetag")),
        image_digest: Some(text("imagedigest")),
        privileged: Some(value["privileged"].as_bool().unwrap_or_default()),
        mounts: Some(mounts.map(mount).collect()),
        labels: Some(labels.collect()),
        ip: Some(text("ip")),
        ..Container::default()
    })
}

fn mount(value: &Value) -> Mount {
    let text = |key: &str| value[key].as_str().unwrap_or_default().into();
    Mount {
        source: text("Source"),
        destination: text("Destination"),
        mode: text("Mode"),
        writable: value.get("RW").and_then(Value::as_bool).unwrap_or_default(),
        propagation: text("Propagation"),
    }
}

/// Returns Falco's name of an engine.
fn engine(number: u64) -> &'static str {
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
    fn container_ids_are_determined_as_in_falco() {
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
                by_cgroup(path).map(|it| it.id.to_string()).as_deref(),
                expected,
                "{path:?}"
            );
        }
    }
}
