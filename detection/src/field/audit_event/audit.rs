//! The `ka.*` fields, which describe the request in a Kubernetes audit event (`audit.k8s.io/v1`).

use std::borrow::Cow;
use std::net::IpAddr;

use serde_json::Value as Json;

use super::super::catalog::other_fields;
use super::super::{Argument, FieldId, FieldRef, Value};
use super::json::text;
use super::workload::{Workload, repository};

/// Where a field's value comes from.
enum FieldSource {
    /// The value at a path (a list of nested JSON keys).
    One(&'static [&'static str]),
    /// The items in the array at a path.
    Items(&'static [&'static str]),
    /// `Each(path, inner)` collects the value at `inner` from each item in the array at `path`. If
    /// the field has an index argument, only the item at that index is used. Nested arrays are
    /// flattened.
    Each(&'static [&'static str], &'static [&'static str]),
    /// Needs more than a path lookup. See [`computed_value`].
    Computed,
}

use FieldSource::{Computed, Each, Items, One};

const SPEC: &[&str] = &["requestObject", "spec"];
const CONTAINERS: &[&str] = &["requestObject", "spec", "containers"];
const VOLUMES: &[&str] = &["requestObject", "spec", "volumes"];
const RULES: &[&str] = &["requestObject", "rules"];
const SUBJECTS: &[&str] = &["requestObject", "subjects"];
const HOST_NETWORK: &[&str] = &["requestObject", "spec", "hostNetwork"];
const TARGET_NAME: &[&str] = &["objectRef", "name"];
const RESPONSE_NAME: &[&str] = &["responseObject", "metadata", "name"];

/// Extracts a field's value. Returns `None` if the JSON object isn't an audit event.
pub(super) fn value<'a>(event: &'a Json, field: &FieldRef) -> Option<Value<'a>> {
    event.get("auditID")?;

    // A pod's regular, init and ephemeral containers all have the same
    // `ka.req.pod.<list>.<attribute>` fields.
    let pod_field = field.field().name.strip_prefix("ka.req.pod.");
    if let Some((list, attribute)) = pod_field.and_then(|rest| rest.split_once('.'))
        && list != "volumes"
    {
        let containers = items(event, &["requestObject", "spec", list], &field.argument)?;
        return container_attribute(event, containers, attribute);
    }

    match field_source(field.id) {
        One(path) => get_path(event, path).map(|json| Value::Text(text(json))),
        Items(path) => list(get_path(event, path)?.as_array()?.iter().map(text)),
        Each(path, inner) => {
            let values =
                items(event, path, &field.argument)?.filter_map(|item| get_path(item, inner));
            list(values.flat_map(flatten_array).map(text))
        }
        Computed => computed_value(event, field),
    }
}

/// Collects one attribute from each container. `attribute` is the field name's suffix, such as
/// `privileged`.
fn container_attribute<'a>(
    event: &'a Json,
    containers: std::slice::Iter<'a, Json>,
    attribute: &str,
) -> Option<Value<'a>> {
    let path: &[&str] = match attribute {
        "image" => return list(images(containers)?.into_iter()),
        "image.repository" => return list(images(containers)?.into_iter().map(repository)),
        "host_port" => return list(host_ports(containers)),
        "eff_run_as_user" => return effective_ids(event, containers, "runAsUser"),
        "eff_run_as_group" => return effective_ids(event, containers, "runAsGroup"),
        "privileged" => &["securityContext", "privileged"],
        "allow_privilege_escalation" => &["securityContext", "allowPrivilegeEscalation"],
        "read_only_fs" => &["securityContext", "readOnlyRootFilesystem"],
        "run_as_user" => &["securityContext", "runAsUser"],
        "run_as_group" => &["securityContext", "runAsGroup"],
        "proc_mount" => &["securityContext", "procMount"],
        "add_capabilities" => &["securityContext", "capabilities", "add"],
        _ => &[attribute],
    };

    list(
        containers
            .filter_map(|container| get_path(container, path))
            .flat_map(flatten_array)
            .map(text),
    )
}

fn field_source(id: FieldId) -> FieldSource {
    match id {
        FieldId::KaAuditid => One(&["auditID"]),
        FieldId::KaStage => One(&["stage"]),
        FieldId::KaVerb => One(&["verb"]),
        FieldId::KaUri => One(&["requestURI"]),
        FieldId::KaUseragent => One(&["userAgent"]),
        FieldId::KaSourceips => Each(&["sourceIPs"], &[]),
        FieldId::KaAuthDecision => One(&["annotations", "authorization.k8s.io/decision"]),
        FieldId::KaAuthReason => One(&["annotations", "authorization.k8s.io/reason"]),
        FieldId::KaAuthOpenshiftDecision => {
            One(&["annotations", "authentication.openshift.io/decision"])
        }
        FieldId::KaAuthOpenshiftUsername => {
            One(&["annotations", "authentication.openshift.io/username"])
        }
        FieldId::KaValidationsAdmissionPolicyFailure => One(&[
            "annotations",
            "validation.policy.admission.k8s.io/validation_failure",
        ]),
        FieldId::KaSecurityPodViolations => {
            One(&["annotations", "pod-security.kubernetes.io/audit-violations"])
        }
        FieldId::KaUserName => One(&["user", "username"]),
        FieldId::KaUserGroups => Items(&["user", "groups"]),
        FieldId::KaImpuserName => One(&["impersonatedUser", "username"]),
        FieldId::KaTargetName | FieldId::KaReqConfigmapName => One(TARGET_NAME),
        FieldId::KaTargetNamespace => One(&["objectRef", "namespace"]),
        FieldId::KaTargetResource => One(&["objectRef", "resource"]),
        FieldId::KaTargetSubresource => One(&["objectRef", "subresource"]),
        FieldId::KaReqBindingSubjects => Items(SUBJECTS),
        FieldId::KaReqBindingRole => One(&["requestObject", "roleRef", "name"]),
        FieldId::KaReqConfigmapObj => One(&["requestObject", "data"]),
        FieldId::KaReqPodHostIpc => One(&["requestObject", "spec", "hostIPC"]),
        FieldId::KaReqPodHostNetwork | FieldId::KaReqContainerHostNetwork => One(HOST_NETWORK),
        FieldId::KaReqPodHostPid => One(&["requestObject", "spec", "hostPID"]),
        FieldId::KaReqPodRunAsUser => {
            One(&["requestObject", "spec", "securityContext", "runAsUser"])
        }
        FieldId::KaReqPodRunAsGroup => {
            One(&["requestObject", "spec", "securityContext", "runAsGroup"])
        }
        FieldId::KaReqPodFsGroup => One(&["requestObject", "spec", "securityContext", "fsGroup"]),
        FieldId::KaReqPodSupplementalGroups => Items(&[
            "requestObject",
            "spec",
            "securityContext",
            "supplementalGroups",
        ]),
        FieldId::KaReqPodVolumesHostpath => Each(VOLUMES, &["hostPath", "path"]),
        FieldId::KaReqPodVolumesFlexvolumeDriver => Each(VOLUMES, &["flexVolume", "driver"]),
        FieldId::KaReqRoleRules => Items(RULES),
        FieldId::KaReqRoleRulesApiGroups => Each(RULES, &["apiGroups"]),
        FieldId::KaReqRoleRulesNonResourceURLs => Each(RULES, &["nonResourceURLs"]),
        FieldId::KaReqRoleRulesVerbs => Each(RULES, &["verbs"]),
        FieldId::KaReqRoleRulesResources => Each(RULES, &["resources"]),
        FieldId::KaReqServiceType => One(&["requestObject", "spec", "type"]),
        FieldId::KaReqServicePorts => Each(&["requestObject", "spec", "ports"], &[]),
        FieldId::KaRespName => One(RESPONSE_NAME),
        FieldId::KaResponseCode => One(&["responseStatus", "code"]),
        FieldId::KaResponseReason => One(&["responseStatus", "reason"]),
        FieldId::KaUriParam
        | FieldId::KaClientNet
        | FieldId::KaUserPodName
        | FieldId::KaUserPodUid
        | FieldId::KaReqExecCommand
        | FieldId::KaTargetPodName
        | FieldId::KaReqBindingSubjectHasName
        | FieldId::KaReqBindingSubjectsUserNames
        | FieldId::KaReqBindingSubjectsGroupNames
        | FieldId::KaReqBindingSubjectsServiceaccountNames
        | FieldId::KaReqBindingSubjectsServiceaccountNsNames
        | FieldId::KaReqContainerImage
        | FieldId::KaReqContainerImageRepository
        | FieldId::KaReqContainerPrivileged
        | FieldId::KaReqPodVolumesVolumeType
        | FieldId::KaReqVolumeHostpath
        | FieldId::KaReqWorkloadHostDirectories
        | FieldId::KaReqWorkloadHostPaths
        | FieldId::KaReqWorkloadImages
        | FieldId::KaReqWorkloadPrivileges => Computed,
        // The view knows the cluster.
        FieldId::KaClusterName | other_fields!(KubernetesAudit) => Computed,
    }
}

/// Extracts a field that needs more than a path lookup.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other fields have a path or are never set"
)]
fn computed_value<'a>(event: &'a Json, field: &FieldRef) -> Option<Value<'a>> {
    let argument = &field.argument;
    match field.id {
        FieldId::KaUriParam => query_values(event, key(argument)?)?
            .into_iter()
            .next()
            .map(Value::owned),
        FieldId::KaClientNet => client_address(event).map(Value::Address),
        FieldId::KaUserPodName => user_extra(event, "authentication.kubernetes.io/pod-name"),
        FieldId::KaUserPodUid => user_extra(event, "authentication.kubernetes.io/pod-uid"),
        FieldId::KaReqExecCommand => Some(Value::owned(query_values(event, "command")?.join(" "))),
        FieldId::KaTargetPodName => pod_name(event).map(|name| Value::Text(text(name))),
        // Always true. Kept for compatibility with legacy rules.
        FieldId::KaReqBindingSubjectHasName => Some(Value::text("true")),
        FieldId::KaReqBindingSubjectsUserNames => list(subjects(event, "User")?.filter_map(name)),
        FieldId::KaReqBindingSubjectsGroupNames => list(subjects(event, "Group")?.filter_map(name)),
        FieldId::KaReqBindingSubjectsServiceaccountNames => {
            list(subjects(event, "ServiceAccount")?.filter_map(name))
        }
        FieldId::KaReqBindingSubjectsServiceaccountNsNames => {
            list(subjects(event, "ServiceAccount")?.filter_map(namespaced_name))
        }
        FieldId::KaReqContainerImage => first_image(event).map(Value::Text),
        FieldId::KaReqContainerImageRepository => {
            first_image(event).map(|image| Value::Text(repository(image)))
        }
        FieldId::KaReqContainerPrivileged => any_privileged(event).map(bool_text),
        FieldId::KaReqPodVolumesVolumeType => {
            // Besides `name`, a volume has one key that names its type, such as `hostPath`.
            let keys = items(event, VOLUMES, argument)?
                .filter_map(Json::as_object)
                .flat_map(|volume| volume.keys());
            list(
                keys.filter(|key| *key != "name")
                    .map(|key| Cow::Borrowed(key.as_str())),
            )
        }
        FieldId::KaReqVolumeHostpath => has_host_path(event, key(argument)?).map(bool_text),
        FieldId::KaReqWorkloadHostDirectories => {
            let directories = Workload::from_event(event)?.host_directories();
            list(directories.into_iter().map(Cow::Owned))
        }
        FieldId::KaReqWorkloadHostPaths => {
            list(Workload::from_event(event)?.host_paths().map(Cow::Owned))
        }
        FieldId::KaReqWorkloadImages => Workload::from_event(event)?.images().map(Value::owned),
        FieldId::KaReqWorkloadPrivileges => list(
            Workload::from_event(event)?
                .privileges()
                .map(|name| name.into()),
        ),
        _ => None,
    }
}

/// Returns the last source address. The others come from headers, which a client can set.
fn client_address(event: &Json) -> Option<IpAddr> {
    let address = event.get("sourceIPs")?.as_array()?.last()?.as_str()?;
    address.parse().ok()
}

fn user_extra<'a>(event: &'a Json, key: &str) -> Option<Value<'a>> {
    let values = get_path(event, &["user", "extra", key])?;
    values.get(0)?.as_str().map(Value::text)
}

fn get_path<'a>(value: &'a Json, path: &[&str]) -> Option<&'a Json> {
    path.iter().try_fold(value, |value, key| value.get(key))
}

/// Iterates over the array at `path`, or over the single item that `argument` selects.
fn items<'a>(
    event: &'a Json,
    path: &[&str],
    argument: &Argument,
) -> Option<std::slice::Iter<'a, Json>> {
    let all = get_path(event, path)?.as_array()?;
    match argument {
        Argument::Index(index) => {
            let index = usize::try_from(*index).ok()?;
            Some(all.get(index..=index)?.iter())
        }
        Argument::None | Argument::Key(_) | Argument::Pattern(_) => Some(all.iter()),
    }
}

/// Iterates over an array's items, or over the value itself if it isn't an array.
fn flatten_array(value: &Json) -> std::slice::Iter<'_, Json> {
    value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice)
        .iter()
}

/// Collects strings into a list. As in Falco, an empty list is treated as a missing field.
fn list<'a>(strings: impl Iterator<Item = Cow<'a, str>>) -> Option<Value<'a>> {
    let items: Vec<Value<'a>> = strings.map(Value::Text).collect();
    Some(Value::List(items)).filter(|list| *list != Value::List(Vec::new()))
}

fn bool_text<'a>(value: bool) -> Value<'a> {
    Value::text(if value { "true" } else { "false" })
}

fn key(argument: &Argument) -> Option<&str> {
    match argument {
        Argument::Key(key) => Some(key),
        Argument::None | Argument::Index(_) | Argument::Pattern(_) => None,
    }
}

/// Returns a query parameter's values. Like the API server, skips malformed pairs and gives `#` no
/// special meaning. Otherwise, a client could show rules a different command than it runs.
fn query_values(event: &Json, parameter: &str) -> Option<Vec<String>> {
    let (_, query) = event.get("requestURI")?.as_str()?.split_once('?')?;
    let values: Vec<String> = query
        .split('&')
        .filter(|pair| !pair.contains(';'))
        .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
        .filter(|(name, _)| url_decode(name).as_deref() == Some(parameter))
        .filter_map(|(_, value)| url_decode(value))
        .collect();
    (!values.is_empty()).then_some(values)
}

/// Decodes `%XX` and `+` in a query string component.
fn url_decode(text: &str) -> Option<String> {
    let mut decoded = Vec::with_capacity(text.len());
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        let mut digit = || char::from(bytes.next()?).to_digit(16);
        decoded.push(match byte {
            b'%' => u8::try_from(digit()? * 16 + digit()?).ok()?,
            b'+' => b' ',
            _ => byte,
        });
    }
    Some(String::from_utf8_lossy(&decoded).into_owned())
}

/// Returns the pod name from the request, or from the response if the API server generated the
/// name.
fn pod_name(event: &Json) -> Option<&Json> {
    let is_pod = get_path(event, &["objectRef", "resource"])? == "pods";
    let name = || get_path(event, TARGET_NAME).or_else(|| get_path(event, RESPONSE_NAME));
    is_pod.then(name).flatten()
}

fn subjects<'a>(event: &'a Json, kind: &'static str) -> Option<impl Iterator<Item = &'a Json>> {
    let all = get_path(event, SUBJECTS)?.as_array()?;
    Some(all.iter().filter(move |subject| {
        subject
            .get("kind")
            .is_some_and(|subject_kind| subject_kind == kind)
    }))
}

fn name(object: &Json) -> Option<Cow<'_, str>> {
    object.get("name").map(text)
}

fn namespaced_name(object: &Json) -> Option<Cow<'_, str>> {
    Some(format!("{}:{}", object.get("namespace").map(text)?, name(object)?).into())
}

/// Returns the container images. As in Falco, returns `None` if any container is missing its image.
fn images(containers: std::slice::Iter<'_, Json>) -> Option<Vec<Cow<'_, str>>> {
    containers
        .map(|container| container.get("image").map(text))
        .collect()
}

fn first_image(event: &Json) -> Option<Cow<'_, str>> {
    images(items(event, CONTAINERS, &Argument::Index(0))?)?.pop()
}

fn any_privileged(event: &Json) -> Option<bool> {
    let mut containers = items(event, CONTAINERS, &Argument::None)?;
    Some(containers.any(|container| {
        get_path(container, &["securityContext", "privileged"]) == Some(&Json::Bool(true))
    }))
}

/// Returns the containers' host ports. Falls back to `containerPort`, which is the host port when
/// the pod uses host networking.
fn host_ports(containers: std::slice::Iter<'_, Json>) -> impl Iterator<Item = Cow<'_, str>> {
    let ports = containers
        .filter_map(|container| container.get("ports"))
        .flat_map(flatten_array);
    ports.filter_map(|port| {
        port.get("hostPort")
            .or_else(|| port.get("containerPort"))
            .map(text)
    })
}

/// Returns each container's effective UID or GID, falling back to the pod's setting and then to 0.
fn effective_ids<'a>(
    event: &'a Json,
    containers: std::slice::Iter<'a, Json>,
    id_key: &str,
) -> Option<Value<'a>> {
    let get_id = |object: &'a Json| get_path(object, &["securityContext", id_key]).map(text);
    let pod_default = get_path(event, SPEC)
        .and_then(get_id)
        .unwrap_or(Cow::Borrowed("0"));
    list(containers.map(|container| get_id(container).unwrap_or_else(|| pod_default.clone())))
}

fn has_host_path(event: &Json, pattern: &str) -> Option<bool> {
    let mut paths = items(event, VOLUMES, &Argument::None)?
        .filter_map(|volume| get_path(volume, &["hostPath", "path"]))
        .filter_map(Json::as_str);
    Some(match pattern.strip_suffix('*') {
        Some(prefix) => paths.any(|path| path.starts_with(prefix)),
        None => paths.any(|path| path == pattern),
    })
}
