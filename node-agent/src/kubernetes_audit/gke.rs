//! Converts GKE's Cloud Logging entries back to Kubernetes audit events.

use serde_json::{Value as Json, json};

/// The HTTP status for each `google.rpc.Code`.
const HTTP_STATUSES: [u16; 17] = [
    200, 499, 500, 400, 504, 404, 409, 403, 429, 400, 409, 400, 501, 500, 503, 500, 401,
];

/// Subresources whose requests switch protocols.
const STREAMS: [&str; 3] = ["exec", "attach", "portforward"];

/// Returns `None` if the entry doesn't describe a Kubernetes API request.
pub(super) fn to_event(mut entry: Json) -> Option<Json> {
    let mut take = |pointer| {
        entry
            .pointer_mut(pointer)
            .map(Json::take)
            .unwrap_or_default()
    };
    let request = take("/protoPayload/request");
    let response = take("/protoPayload/response");

    // The method for a custom resource starts with its own API group.
    let payload = &entry["protoPayload"];
    let method = payload["methodName"].as_str()?;
    if payload["serviceName"] != "k8s.io" && !method.starts_with("io.k8s.") {
        return None;
    }
    let (method_prefix, verb) = method.rsplit_once('.')?;

    // Requests for paths such as `/readyz` have methods such as `io.k8s.get`.
    let name = payload["resourceName"]
        .as_str()
        .unwrap_or_default()
        .trim_start_matches('/');
    let target = object_reference(name)
        .filter(|_| method_prefix != "io.k8s")
        .unwrap_or_default();
    let mut uri = match name.strip_prefix("core/") {
        _ if target.is_null() => format!("/{name}"),
        Some(rest) => format!("/api/{rest}"),
        None => format!("/apis/{name}"),
    };
    if entry["labels"]["command.gke.io/dryRun"] == "All" {
        uri.push_str("?dryRun=All");
    }

    let is_stream = STREAMS.iter().any(|name| target["subresource"] == *name);
    let status = http_status(&entry).map(|status| match status {
        200 if is_stream => 101,
        200 if verb == "create" => 201,
        other => other,
    });

    // A long-running request has a first and a last entry. Rules look for the start of a stream, so
    // a single entry counts as that.
    let operation = &entry["operation"];
    let is_start = match (operation["first"] == true, operation["last"] == true) {
        (true, false) => true,
        (false, true) => false,
        (true, true) | (false, false) => status == Some(101),
    };
    let stage = if is_start {
        "ResponseStarted"
    } else {
        "ResponseComplete"
    };

    let caller = &payload["requestMetadata"];
    let address = caller.get("callerIp").or(caller.get("callerIP"));
    let user = ["principalEmail", "principalSubject", "authoritySelector"]
        .into_iter()
        .find_map(|key| payload["authenticationInfo"].get(key));

    let mut event = json!({
        "kind": "Event",
        "apiVersion": "audit.k8s.io/v1",
        "auditID": operation.get("id").or(entry.get("insertId")),
        "stage": stage,
        "requestURI": uri,
        "verb": verb,
        "user": user.map(|name| json!({"username": name})),
        "sourceIPs": address.map(|address| [address]),
        "userAgent": caller["callerSuppliedUserAgent"],
        "objectRef": target,
        "responseStatus": status.map(|code| json!({"code": code})),
        "stageTimestamp": entry["timestamp"],
        "annotations": entry["labels"],
    });
    event["requestObject"] = request;
    event["responseObject"] = response;
    Some(without_nulls(event))
}

/// Parses `GROUP/VERSION[/namespaces/NAMESPACE]/RESOURCE[/NAME[/SUBRESOURCE]]`.
fn object_reference(resource_name: &str) -> Option<Json> {
    let segments: Vec<_> = resource_name.split('/').take(7).collect();
    let ([group, version], path) = segments.split_first_chunk()?;
    let (namespace, path) = match path {
        ["namespaces", name] | ["namespaces", name, "status" | "finalize"] => (Some(name), path),
        ["namespaces", name, rest @ ..] => (Some(name), rest),
        _ => (None, path),
    };
    let resource = path.first()?;

    Some(without_nulls(json!({
        "resource": resource,
        "namespace": namespace,
        "name": path.get(1),
        "apiGroup": (*group != "core").then_some(group),
        "apiVersion": version,
        "subresource": path.get(2),
    })))
}

/// Returns `None` if the entry shows neither success nor failure. Cloud Logging omits fields that
/// are zero or false.
fn http_status(entry: &Json) -> Option<u16> {
    let payload = &entry["protoPayload"];
    let code = &payload["status"]["code"];
    if !code.is_null() && *code != 0 {
        let known = code
            .as_u64()
            .and_then(|code| HTTP_STATUSES.get(usize::try_from(code).ok()?));
        return Some(known.copied().unwrap_or(500));
    }

    let decision = &entry["labels"]["authorization.k8s.io/decision"];
    let checks = || {
        payload["authorizationInfo"]
            .as_array()
            .into_iter()
            .flatten()
    };
    if decision == "forbid" || checks().any(|check| check["granted"] == false) {
        return Some(403);
    }
    (decision == "allow" || *code == 0 || checks().all(|check| check["granted"] == true))
        .then_some(200)
}

fn without_nulls(mut object: Json) -> Json {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    object
}
