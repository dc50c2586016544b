//! Extracts the `container.*` and `k8s.*` fields.

use tiercel_alert::{Text, truncate};

use super::super::catalog::other_fields;
use super::super::{Argument, FieldId, FieldRef, Value};
use super::event_view::EventView;
use crate::event::{Container, Mount};

/// The container ID, name and type that Falco reports for processes outside containers.
pub(super) const HOST: &str = "host";

pub(super) fn value<'a>(view: EventView<'a>, field: &FieldRef) -> Option<Value<'a>> {
    let started_at = view.event.process.pid_namespace_started_at.0;
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other fields depend on the container"
    )]
    match field.id {
        FieldId::ContainerStartTs if started_at != 0 => return Some(Value::Unsigned(started_at)),
        FieldId::ContainerDuration if started_at != 0 => {
            return Some(Value::Unsigned(
                view.event.time.0.saturating_sub(started_at),
            ));
        }
        _ => {}
    }
    match &view.event.process.container {
        Some(container) => container_value(container, field),
        None => host_value(field.id),
    }
}

/// Returns Falco's values for processes outside containers.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other fields are missing on the host"
)]
fn host_value<'a>(id: FieldId) -> Option<Value<'a>> {
    match id {
        FieldId::ContainerId
        | FieldId::ContainerFullId
        | FieldId::ContainerName
        | FieldId::ContainerType => Some(Value::text(HOST)),
        FieldId::ContainerImage
        | FieldId::ContainerImageRepository
        | FieldId::ContainerImageTag
        | FieldId::ContainerImageDigest
        | FieldId::ContainerImageId
        | FieldId::ContainerIp
        | FieldId::ContainerLabels
        | FieldId::ContainerCniJson
        | FieldId::ContainerMounts
        | FieldId::K8sPodCniJson
        | FieldId::K8sPodIp
        | FieldId::K8sPodLabels
        | FieldId::K8sPodSandboxId
        | FieldId::K8sPodFullSandboxId => Some(Value::text("")),
        FieldId::ContainerPrivileged
        | FieldId::ContainerHostPid
        | FieldId::ContainerHostNetwork
        | FieldId::ContainerHostIpc => Some(Value::Bool(false)),
        _ => None,
    }
}

/// Extracts a field for a containerized process. Fields such as the name and image are missing
/// until the container runtime provides the container's metadata. After that, some unset fields
/// default to empty or false.
fn container_value<'a>(container: &'a Container, field: &FieldRef) -> Option<Value<'a>> {
    let text = |text: &'a Option<Text>| text.as_deref().map(Value::text);
    match field.id {
        FieldId::ContainerId => Some(Value::text(&container.id)),
        FieldId::ContainerFullId => unless_pending(container, &container.full_id),
        FieldId::ContainerType => unless_pending(container, &container.engine),
        FieldId::ContainerName => text(&container.name),
        FieldId::ContainerImage => text(&container.image).or_else(|| repository_and_tag(container)),
        FieldId::ContainerImageId => text(&container.image_id),
        FieldId::ContainerImageRepository => text(&container.image_repository),
        FieldId::ContainerImageTag => text(&container.image_tag),
        FieldId::ContainerImageDigest => text(&container.image_digest),
        FieldId::ContainerPrivileged => container.privileged.map(Value::Bool),
        FieldId::ContainerIp => text(&container.ip),
        FieldId::ContainerCniJson | FieldId::K8sPodCniJson => default_text(container),
        FieldId::K8sPodIp => text(&container.pod_ip).or_else(|| default_text(container)),
        FieldId::K8sPodFullSandboxId => {
            text(&container.sandbox_id).or_else(|| default_text(container))
        }
        FieldId::K8sPodSandboxId => match &container.sandbox_id {
            Some(id) => Some(Value::text(short_id(id))),
            None => default_text(container),
        },
        FieldId::ContainerHostPid => flag_or_false(container, container.host_pid),
        FieldId::ContainerHostNetwork => flag_or_false(container, container.host_network),
        FieldId::ContainerHostIpc => flag_or_false(container, container.host_ipc),
        FieldId::ContainerMounts => {
            let mounts: Vec<String> = container
                .mounts
                .as_deref()?
                .iter()
                .map(format_mount)
                .collect();
            Some(Value::owned(mounts.join(",")))
        }
        FieldId::ContainerMount
        | FieldId::ContainerMountSource
        | FieldId::ContainerMountDest
        | FieldId::ContainerMountMode
        | FieldId::ContainerMountRdwr
        | FieldId::ContainerMountPropagation => mount_value(container, field),
        FieldId::ContainerLabel => label(container.labels.as_deref()?, &field.argument),
        FieldId::ContainerLabels => format_labels(container.labels.as_deref()?),
        FieldId::K8sPodName => text(&container.pod_name),
        FieldId::K8sNsName => text(&container.pod_namespace),
        FieldId::K8sPodUid | FieldId::K8sPodId => text(&container.pod_uid),
        FieldId::K8sPodLabel => label(pod_labels(container)?, &field.argument),
        FieldId::K8sPodLabels => match pod_labels(container) {
            Some(pod_labels) => format_labels(pod_labels),
            None => default_text(container),
        },
        // These don't depend on the container; see `value`.
        FieldId::ContainerStartTs | FieldId::ContainerDuration => None,
        other_fields!(Container) => None,
    }
}

/// Treats an empty string as missing until the runtime's metadata arrives.
fn unless_pending<'a>(container: &Container, text: &'a Text) -> Option<Value<'a>> {
    (!text.is_empty() || has_metadata(container)).then(|| Value::text(text))
}

fn repository_and_tag(container: &Container) -> Option<Value<'_>> {
    let repository = container.image_repository.as_deref()?;
    Some(
        match container.image_tag.as_deref().filter(|tag| !tag.is_empty()) {
            Some(tag) => Value::owned(format!("{repository}:{tag}")),
            None => Value::text(repository),
        },
    )
}

/// Extracts a field from the mount selected by index or pattern. Patterns match the mount source,
/// except in `container.mount.source`, where they match the destination.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "only called for mount fields"
)]
fn mount_value<'a>(container: &'a Container, field: &FieldRef) -> Option<Value<'a>> {
    let mounts = container.mounts.as_deref()?;
    let mount = match &field.argument {
        Argument::Index(index) => mounts.get(usize::try_from(*index).ok()?)?,
        Argument::Pattern(pattern) if field.id == FieldId::ContainerMountSource => mounts
            .iter()
            .find(|mount| pattern.is_match(&mount.destination))?,
        Argument::Pattern(pattern) => mounts
            .iter()
            .find(|mount| pattern.is_match(&mount.source))?,
        Argument::None | Argument::Key(_) => return None,
    };

    Some(match field.id {
        FieldId::ContainerMount => Value::owned(format_mount(mount)),
        FieldId::ContainerMountSource => Value::text(&mount.source),
        FieldId::ContainerMountDest => Value::text(&mount.destination),
        FieldId::ContainerMountMode => Value::text(&mount.mode),
        FieldId::ContainerMountRdwr => Value::text(if mount.writable { "true" } else { "false" }),
        _ => Value::text(&mount.propagation),
    })
}

fn format_mount(mount: &Mount) -> String {
    let Mount {
        source,
        destination,
        mode,
        writable,
        propagation,
    } = mount;
    format!("{source}:{destination}:{mode}:{writable}:{propagation}")
}

pub(super) fn label<'a>(labels: &'a [(Text, Text)], argument: &Argument) -> Option<Value<'a>> {
    let Argument::Key(key) = argument else {
        return None;
    };
    labels
        .iter()
        .find(|(name, _)| name == key)
        .map(|(_, value)| Value::text(value))
}

fn format_labels<'a>(labels: &[(Text, Text)]) -> Option<Value<'a>> {
    let labels: Vec<String> = labels
        .iter()
        .map(|(key, value)| format!("{key}:{value}"))
        .collect();
    Some(Value::owned(labels.join(",")))
}

/// Returns the pod labels, falling back to the container labels. Returns `None` if the container
/// isn't part of a pod.
pub(super) fn pod_labels(container: &Container) -> Option<&[(Text, Text)]> {
    container.pod_name.as_ref()?;
    container
        .pod_labels
        .as_deref()
        .or(container.labels.as_deref())
}

pub(super) fn has_metadata(container: &Container) -> bool {
    container.image_repository.is_some()
}

/// Returns the default for an unset string field: `None` until the metadata arrives, then an empty
/// string.
fn default_text<'a>(container: &Container) -> Option<Value<'a>> {
    has_metadata(container).then(|| Value::text(""))
}

/// Defaults an unset flag to false once the metadata has arrived.
fn flag_or_false<'a>(container: &Container, reported: Option<bool>) -> Option<Value<'a>> {
    reported
        .or_else(|| has_metadata(container).then_some(false))
        .map(Value::Bool)
}

/// Falco shortens sandbox IDs in the same way as container IDs.
fn short_id(id: &str) -> &str {
    const SHORT_ID_BYTES: usize = 12;
    truncate(id, SHORT_ID_BYTES)
}
