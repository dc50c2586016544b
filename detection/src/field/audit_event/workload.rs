//! The `ka.req.workload.*` fields. Unlike Falco's `ka.req.pod.*` fields, they also cover pod
//! templates and patches.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::path::Path;

use serde_json::{Value as Json, json};
use tiercel_alert::truncate;

const HOST_NAMESPACES: [&str; 3] = ["hostIPC", "hostNetwork", "hostPID"];

/// Bounds the nesting that a JSON Patch path can create. The deepest setting that matters, a
/// CronJob container's `privileged`, is at depth 9.
const PATCH_DEPTH_MAX: usize = 16;

/// Public files that ordinary pods share with their node.
const PUBLIC_HOST_PATHS: [&str; 9] = [
    "/etc/hostname",
    "/etc/localtime",
    "/etc/machine-id",
    "/etc/os-release",
    "/etc/pki/tls/certs",
    "/etc/ssl/certs",
    "/etc/timezone",
    "/usr/share/ca-certificates",
    "/usr/share/zoneinfo",
];

/// Bounds the number of directories that one long path yields.
const DIRECTORY_DEPTH_MAX: usize = 4;

/// The pod spec that a request creates or changes.
pub(super) struct Workload {
    /// The whole spec, or the parts of it that a patch contains.
    specs: Vec<Json>,
    container_lists: &'static [&'static str],
}

impl Workload {
    pub(super) fn from_event(event: &Json) -> Option<Self> {
        let target = &event["objectRef"];
        let pointer = match target["resource"].as_str()? {
            "pods" => "/spec",
            "cronjobs" => "/spec/jobTemplate/spec/template/spec",
            _ => "/spec/template/spec",
        };
        let spec_of = |object: &Json| object.pointer(pointer).cloned();

        let request = &event["requestObject"];
        let mut specs = match request.as_array() {
            Some(operations) => {
                let objects = operations.iter().filter_map(to_partial_object);
                objects.filter_map(|object| spec_of(&object)).collect()
            }
            None => Vec::from_iter(spec_of(request)),
        };

        // A patch can replace a privileged container's command without mentioning its privileges.
        if event["verb"] == "patch"
            && (!specs.is_empty() || request.is_null())
            && let Some(result) = spec_of(&event["responseObject"])
        {
            specs = vec![result];
        }

        Some(Self {
            specs,
            container_lists: if target["subresource"] == "ephemeralcontainers" {
                &["ephemeralContainers"]
            } else {
                &["containers", "initContainers"]
            },
        })
    }

    pub(super) fn privileges(&self) -> impl Iterator<Item = &'static str> {
        let is_privileged = self
            .containers()
            .any(|container| container["securityContext"]["privileged"] == true);
        let shared = HOST_NAMESPACES
            .into_iter()
            .filter(|key| self.specs.iter().any(|spec| spec[*key] == true));
        shared.chain(is_privileged.then_some("privileged"))
    }

    pub(super) fn host_paths(&self) -> impl Iterator<Item = String> {
        self.items("volumes").filter_map(host_path)
    }

    /// Returns the directories that contain a host path or are one, other than `/`.
    pub(super) fn host_directories(&self) -> BTreeSet<String> {
        let volumes = self
            .items("volumes")
            .filter(|volume| !self.is_public(volume));
        let mut directories = BTreeSet::new();
        for path in volumes.filter_map(host_path) {
            let mut directory = String::new();
            for name in path.split_terminator('/').skip(1).take(DIRECTORY_DEPTH_MAX) {
                directory = format!("{directory}/{name}");
                directories.insert(directory.clone());
            }
        }
        directories
    }

    /// Returns whether a volume only lets the pod read public files.
    fn is_public(&self, volume: &Json) -> bool {
        let path = host_path(volume).unwrap_or_default();
        let mut mounts = self
            .containers()
            .filter_map(|container| container["volumeMounts"].as_array())
            .flatten();
        PUBLIC_HOST_PATHS
            .iter()
            .any(|root| Path::new(&path).starts_with(root))
            && mounts.all(|mount| mount["name"] != volume["name"] || mount["readOnly"] == true)
    }

    /// Returns one string, so that a silence can require exactly this set of images.
    pub(super) fn images(&self) -> Option<String> {
        let images: BTreeSet<_> = self
            .containers()
            .filter_map(|container| Some(repository(container["image"].as_str()?.into())))
            .collect();
        (!images.is_empty()).then(|| Vec::from_iter(images).join(","))
    }

    fn containers(&self) -> impl Iterator<Item = &Json> {
        self.container_lists.iter().flat_map(|key| self.items(key))
    }

    fn items(&self, key: &'static str) -> impl Iterator<Item = &Json> {
        let specs = self.specs.iter();
        specs.filter_map(move |spec| spec[key].as_array()).flatten()
    }
}

fn host_path(volume: &Json) -> Option<String> {
    // The API server rejects `..`.
    let names = volume["hostPath"]["path"].as_str()?.split('/');
    let names = Vec::from_iter(names.filter(|name| !matches!(*name, "" | ".")));
    Some(format!("/{}", names.join("/")))
}

/// Converts a JSON Patch operation to an object that contains only what the operation changes.
fn to_partial_object(operation: &Json) -> Option<Json> {
    let value = match operation["op"].as_str()? {
        "test" => return None,
        // The value isn't in the request, so assume that it turns the setting on.
        "copy" | "move" => Json::Bool(true),
        _ => operation["value"].clone(),
    };

    let keys = operation["path"].as_str()?.split('/').skip(1);
    let keys = Vec::from_iter(keys.take(PATCH_DEPTH_MAX));
    Some(keys.into_iter().rfold(value, |inner, key| {
        if key == "-" || key.parse::<i64>().is_ok() {
            json!([inner])
        } else {
            json!({key: inner})
        }
    }))
}

/// Strips the tag and digest from an image reference. A colon before a slash introduces the
/// registry port, not a tag.
pub(super) fn repository(image: Cow<'_, str>) -> Cow<'_, str> {
    let tagged = image.split_once('@').map_or(&*image, |(tagged, _)| tagged);
    let name = tagged.rsplit_once('/').map_or(tagged, |(_, name)| name);
    let end = tagged.len() - name.find(':').map_or(0, |colon| name.len() - colon);
    match image {
        Cow::Borrowed(image) => Cow::Borrowed(truncate(image, end)),
        Cow::Owned(image) => Cow::Owned(truncate(&image, end).to_owned()),
    }
}
