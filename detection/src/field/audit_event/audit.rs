//! `ka.*`: fields of a request in a Kubernetes audit event (`audit.k8s.io/v1`).

use std::borrow::Cow;

use serde_json::Value as Json;

use super::super::{Argument, FieldId, FieldRef, Value};
use super::json::text;

/// Where the value of a field is found.
enum FieldSource {
    /// The value at a path.
    One(&'static [&'static str]),
    /// The items of the list at a path.
    Items(&'static [&'static str]),
    /// `Each(list, member)` collects the value at the path `member` from each item of the list at
    /// the path `list`. If the field has an index, only that item is used. Nested lists are
    /// flattened.
    Each(&'static [&'static str], &'static [&'static str]),
    /// Calculated from several values.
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

/// Returns the value of a field; `None` if the JSON object is not an audit event.
pub(super) fn value<'a>(event: &'a Json, field: &FieldRef) -> Option<Value<'a>> {
    event.get("auditID")?;

    // The fields `ka.req.pod.<list>.<attribute>` are alike for the three lists of containers.
    let in_pod = field.field().name.strip_prefix("ka.req.pod.");
    if let Some((list, attribute)) = in_pod.and_then(|rest| rest.split_once('.'))
        && list != "volumes"
    {
        let containers = items(event, &["requestObject", "spec", list], &field.argument)?;
        return of_containers(event, containers, attribute);
    }

    match source_of(field.id) {
        One(path) => at(event, path).map(|found| Value::Text(text(found))),
        Items(path) => list(at(event, path)?.as_array()?.iter().map(text)),
        Each(path, inner) => {
            let found = items(event, path, &field.argument)?.filter_map(|item| at(item, inner));
            list(found.flat_map(flat).map(text))
        }
        Computed => computed(event, field),
    }
}

/// Returns the list of the values that the containers of a pod have for an attribute. `event` is
/// the Kubernetes audit event with the pod, and `attribute` is the end of the field's name, such as
/// `privileged`.
fn of_containers<'a>(
    event: &'a Json,
    containers: std::slice::Iter<'a, Json>,
    attribute: &str,
) -> Option<Value<'a>> {
    // Some attributes are computed. The others are found at a path in the JSON of each container.
    // An effective (`eff_`) ID is that of the container, or else that of the pod, or else 0.
    let path: &[&str] = match attribute {
        "image" => return list(images(containers)?.into_iter()),
        "image.repository" => return list(images(containers)?.into_iter().map(repository)),
        "host_port" => return list(host_ports(containers)),
        "eff_run_as_user" => return effective(event, containers, "runAsUser"),
        "eff_run_as_group" => return effective(event, containers, "runAsGroup"),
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
            .filter_map(|container| at(container, path))
            .flat_map(flat)
            .map(text),
    )
}

/// Returns where in an audit event the value of a field is found. `One` is the value at a path, and
/// `Items` is the list at a path. `Each` takes the list at the first path, and collects the value
/// at the second path from each of its items.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other fields of the class are calculated"
)]
fn source_of(id: FieldId) -> FieldSource {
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
        _ => Computed,
    }
}

/// Returns the value of a field that is not simply found at a path in the event.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other fields have a path or are never set"
)]
fn computed<'a>(event: &'a Json, field: &FieldRef) -> Option<Value<'a>> {
    let argument = &field.argument;
    match field.id {
        FieldId::KaUriParam => {
            query_parameter(event.get("requestURI")?.as_str()?, key(argument)?).map(Value::owned)
        }
        FieldId::KaTargetPodName => pod_name(event).map(|name| Value::Text(text(name))),
        // This field exists only for old rules, and is always true.
        FieldId::KaReqBindingSubjectHasName => Some(Value::text("true")),
        FieldId::KaReqBindingSubjectsUserNames => list(subjects(event, "User")?.filter_map(name)),
        FieldId::KaReqBindingSubjectsGroupNames => list(subjects(event, "Group")?.filter_map(name)),
        FieldId::KaReqBindingSubjectsServiceaccountNames => {
            list(subjects(event, "ServiceAccount")?.filter_map(name))
        }
        FieldId::KaReqBindingSubjectsServiceaccountNsNames => {
            list(subjects(event, "ServiceAccount")?.filter_map(name_in_namespace))
        }
        FieldId::KaReqContainerImage => first_image(event).map(Value::Text),
        FieldId::KaReqContainerImageRepository => {
            first_image(event).map(|image| Value::Text(repository(image)))
        }
        FieldId::KaReqContainerPrivileged => any_privileged(event).map(truth),
        FieldId::KaReqPodVolumesVolumeType => {
            // A volume has the key `name`, and a key for its type such as `hostPath`.
            let keys = items(event, VOLUMES, argument)?
                .filter_map(Json::as_object)
                .flat_map(|volume| volume.keys());
            list(
                keys.filter(|key| *key != "name")
                    .map(|key| Cow::Borrowed(key.as_str())),
            )
        }
        FieldId::KaReqVolumeHostpath => has_host_path(event, key(argument)?).map(truth),
        _ => None,
    }
}

fn at<'a>(value: &'a Json, path: &[&str]) -> Option<&'a Json> {
    path.iter().try_fold(value, |value, key| value.get(key))
}

/// Returns the items of the list at a path, or the item that the argument selects.
fn items<'a>(
    event: &'a Json,
    path: &[&str],
    argument: &Argument,
) -> Option<std::slice::Iter<'a, Json>> {
    let all = at(event, path)?.as_array()?;
    match argument {
        Argument::Index(index) => {
            let index = usize::try_from(*index).ok()?;
            Some(all.get(index..=index)?.iter())
        }
        Argument::None | Argument::Key(_) | Argument::Pattern(_) => Some(all.iter()),
    }
}

/// Returns the items of a list, or the value itself.
fn flat(value: &Json) -> std::slice::Iter<'_, Json> {
    value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice)
        .iter()
}

/// Returns the texts as a list. As in Falco, an empty list counts as a missing field.
fn list<'a>(texts: impl Iterator<Item = Cow<'a, str>>) -> Option<Value<'a>> {
    let items: Vec<Value<'a>> = texts.map(Value::Text).collect();
    Some(Value::List(items)).filter(|list| *list != Value::List(Vec::new()))
}

fn truth<'a>(value: bool) -> Value<'a> {
    Value::text(if value { "true" } else { "false" })
}

fn key(argument: &Argument) -> Option<&str> {
    match argument {
        Argument::Key(key) => Some(key),
        Argument::None | Argument::Index(_) | Argument::Pattern(_) => None,
    }
}

/// Returns the first value of a query parameter. A `+` is decoded as a space.
fn query_parameter(uri: &str, wanted: &str) -> Option<String> {
    let query = uri.split_once('?')?.1;
    let query = query.split_once('#').map_or(query, |(query, _)| query);
    let parameters = query
        .split('&')
        .map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    parameters
        .into_iter()
        .find(|(name, _)| unescaped(name) == wanted)
        .map(|(_, value)| unescaped(value))
}

/// Decodes `%XX` and `+` in a part of a query.
fn unescaped(text: &str) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((first, tail)) = rest.split_first() {
        let escaped = tail
            .get(..2)
            .filter(|_| *first == b'%')
            .and_then(|digits| std::str::from_utf8(digits).ok());
        if let Some(byte) = escaped.and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            bytes.push(byte);
            rest = &tail[2..];
        } else {
            bytes.push(if *first == b'+' { b' ' } else { *first });
            rest = tail;
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Returns the pod name from the request, or from the response if the server generated it.
fn pod_name(event: &Json) -> Option<&Json> {
    let is_pod = at(event, &["objectRef", "resource"])? == "pods";
    let name = || at(event, TARGET_NAME).or_else(|| at(event, RESPONSE_NAME));
    is_pod.then(name).flatten()
}

fn subjects<'a>(event: &'a Json, kind: &'static str) -> Option<impl Iterator<Item = &'a Json>> {
    let all = at(event, SUBJECTS)?.as_array()?;
    Some(
        all.iter()
            .filter(move |subject| subject.get("kind").is_some_and(|found| found == kind)),
    )
}

fn name(object: &Json) -> Option<Cow<'_, str>> {
    object.get("name").map(text)
}

fn name_in_namespace(object: &Json) -> Option<Cow<'_, str>> {
    Some(format!("{}:{}", object.get("namespace").map(text)?, name(object)?).into())
}

/// Returns the images of the containers. As in Falco, the result is `None` if any container lacks
/// an image.
fn images(containers: std::slice::Iter<'_, Json>) -> Option<Vec<Cow<'_, str>>> {
    containers
        .map(|container| container.get("image").map(text))
        .collect()
}

fn first_image(event: &Json) -> Option<Cow<'_, str>> {
    images(items(event, CONTAINERS, &Argument::Index(0))?)?.pop()
}

/// Returns the image without tag and digest. A colon before a slash separates the port of the
/// registry.
fn repository(image: Cow<'_, str>) -> Cow<'_, str> {
    let end = image.find('@').unwrap_or(image.len());
    let name = image[..end].rfind('/').map_or(0, |slash| slash + 1);
    let end = image[name..end].find(':').map_or(end, |colon| name + colon);
    match image {
        Cow::Borrowed(image) => Cow::Borrowed(&image[..end]),
        Cow::Owned(image) => Cow::Owned(image[..end].to_owned()),
    }
}

fn any_privileged(event: &Json) -> Option<bool> {
    let mut containers = items(event, CONTAINERS, &Argument::None)?;
    Some(containers.any(|container| {
        at(container, &["securityContext", "privileged"]) == Some(&Json::Bool(true))
    }))
}

/// Returns the host ports of the containers. A port without a host port counts with its container
/// port, which is the host port if the pod uses the network of the host.
fn host_ports(containers: std::slice::Iter<'_, Json>) -> impl Iterator<Item = Cow<'_, str>> {
    let ports = containers
        .filter_map(|container| container.get("ports"))
        .flat_map(flat);
    ports.filter_map(|port| {
        port.get("hostPort")
            .or_else(|| port.get("containerPort"))
            .map(text)
    })
}

/// Returns the effective user or group ID of each container: the container's own setting, or else
/// the pod's setting, or else 0.
fn effective<'a>(
    event: &'a Json,
    containers: std::slice::Iter<'a, Json>,
    id: &str,
) -> Option<Value<'a>> {
    let of = |object: &'a Json| at(object, &["securityContext", id]).map(text);
    let of_pod = at(event, SPEC).and_then(of).unwrap_or(Cow::Borrowed("0"));
    list(containers.map(|container| of(container).unwrap_or_else(|| of_pod.clone())))
}

fn has_host_path(event: &Json, wanted: &str) -> Option<bool> {
    let mut paths = items(event, VOLUMES, &Argument::None)?
        .filter_map(|volume| at(volume, &["hostPath", "path"]))
        .filter_map(Json::as_str);
    Some(match wanted.strip_suffix('*') {
        Some(prefix) => paths.any(|path| path.starts_with(prefix)),
        None => paths.any(|path| path == wanted),
    })
}
