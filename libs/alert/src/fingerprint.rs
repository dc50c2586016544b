//! Alert fingerprinting: deciding which alerts belong to the same finding.
//!
//! Everything in an alert contributes to its fingerprint, except volatile values that change with
//! every occurrence. The fields in a rule's output therefore define what counts as one finding,
//! regardless of the event source. When in doubt, we treat an alert as a new finding: notification
//! grouping limits the extra noise, whereas an attack mistaken for a duplicate would go unnoticed.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;

use rustc_hash::FxHashSet;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::field_name::{Classification, FieldClass};
use super::hash_input::HashInput;
use super::normalize::{mask_hostname, mask_timestamps, normalize, words};
use super::origin::truncate;
use super::resource::without_random_suffix;
use super::{Alert, FieldValue, LIST_DEPTH_MAX, Origin, OriginKind, Priority, Text};

/// The start of Linux's ephemeral port range (`net.ipv4.ip_local_port_range`).
const EPHEMERAL_PORT_MIN: u64 = 32_768;

/// Event IDs up to this value identify an event type, as on Windows. Larger IDs are counters.
const EVENT_TYPE_ID_MAX: u64 = 99_999;

/// Maximum JSON nesting depth. Deeper objects are treated as plain text, so their volatile members
/// aren't excluded.
const JSON_DEPTH_MAX: usize = 4;

const IMAGE_FIELD: &str = "container.image.repository";

/// The ATT&CK technique for disabling security tools, such as the agent.
const TAMPERING_TAG: &str = "T1562.001";

/// Identifies a finding. All alerts in a finding have the same fingerprint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Fingerprint(pub u128);

impl std::fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl std::str::FromStr for Fingerprint {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        u128::from_str_radix(text, 16).map(Self)
    }
}

/// A fingerprint that ignores where the alert happened. The same activity has the same key on every
/// host and workload in a Kubernetes cluster, which shows how far it has spread.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SpreadKey(pub u128);

/// Identifies activity that recurs unattended: in one job or service on one host, or in any
/// container of one image and namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RepeatKey(pub u128);

/// Identifies an incident group. Incidents from Kubernetes workloads are grouped if they started
/// with the same activity. Other incidents are grouped if they started with the same rule and
/// program, and their origins differ only by host or are containers of the same image.
///
/// A script can start any number of exec sessions, so a workload's sessions are grouped if they
/// started with the same activity. Interactive sessions all start alike, and are never grouped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct IncidentGroupKey(pub u128);

/// The keys that determine which incident and finding an alert belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    pub origin: Origin,
    /// The group for an incident that starts with this alert.
    pub incident_group: IncidentGroupKey,
    /// Where the alert happened: a Kubernetes workload, a container on a host, or a host.
    pub resource: Text,
    pub fingerprint: Fingerprint,
    /// The resource-independent counterpart of `fingerprint`.
    pub spread_key: SpreadKey,
    /// `None` if people must hear of every occurrence.
    pub repeat_key: Option<RepeatKey>,
}

impl Alert {
    /// Computes the alert's identity. `sender` is the sender's name as known to the cluster, for
    /// example from its certificate.
    ///
    /// Alerts from different kinds of senders never share an identity, because anyone can post an
    /// alert that looks like it came from an agent.
    pub fn identity(&self, sender_kind: &str, sender: &str) -> Identity {
        let resource = self.resource(sender);
        let host = self.host(sender);
        let workload = self.workload();
        let origin_parts = self
            .origin_parts(sender_kind, &host, workload.as_deref())
            .in_cluster(self.cluster());
        let mut origin = origin_parts.to_origin(sender_kind);
        let is_exec_session = origin.kind == OriginKind::ExecSession;
        if is_exec_session && let Some((namespace, pod)) = self.pod() {
            origin.name = truncate(&format!("{namespace}/{pod}"));
        }
        if origin.kind == OriginKind::KubernetesUser {
            origin.token_workload = truncate(&self.token_workload().unwrap_or_default());
        }

        let mut builder = FingerprintBuilder {
            alert: self,
            is_in_pod: self.pod().is_some(),
            has_connection: self
                .fields
                .iter()
                .any(|(_, value)| contains_connection(value)),
            activity: HashInput::default(),
            location: HashInput::default(),
        };

        builder.location.push(&resource);
        builder.location.bytes.extend(origin.key.0.to_le_bytes());
        for text in [sender_kind, &self.source, &self.rule] {
            builder.activity.push(text);
        }
        // Fields are normalized, which could make two cluster names equal.
        if !origin.cluster.is_empty() {
            builder.activity.push(&origin.cluster);
        }
        for (name, value) in &self.fields {
            // A session's ID is part of the location, through the origin's key.
            if is_exec_session && &**name == "origin.name" {
                continue;
            }
            let depth = 0;
            builder.add_field(name, value, depth);
        }

        // An agent rule's message is a fixed template filled in from the fields, so it adds no
        // information. For other alerts, the words in the message matter too.
        let is_from_agent_rule = sender_kind == "agent" && &*self.source == "syscall";
        if !is_from_agent_rule || self.fields.is_empty() {
            builder.add_message_words();
        }

        // The fingerprint covers what happened and where. The spread key covers only what happened.
        let FingerprintBuilder {
            activity,
            mut location,
            ..
        } = builder;
        let spread_key = activity.hash();
        location.bytes.extend(spread_key.to_le_bytes());

        let incident_group = if origin.kind == OriginKind::Workload {
            spread_key
        } else if is_exec_session {
            if self.is_true("origin.has_tty") || self.is_true("origin.is_debug") {
                origin.key.0
            } else {
                let mut group_input = HashInput::default();
                group_input.push(&resource);
                group_input.bytes.extend(spread_key.to_le_bytes());
                group_input.hash()
            }
        } else {
            let program = self.first_text(&["proc.exepath", "proc.name"]);
            let mut group_input = origin_parts
                .by_image(self.text(IMAGE_FIELD))
                .host_independent_hash_input(sender_kind);
            group_input.push(&self.rule);
            group_input.push(program.unwrap_or_default());
            group_input.hash()
        };

        let (fingerprint, spread_key) = (Fingerprint(location.hash()), SpreadKey(spread_key));
        Identity {
            repeat_key: (is_from_agent_rule && self.may_be_routine())
                .then(|| self.repeat_key(origin.kind, fingerprint, spread_key))
                .flatten(),
            origin,
            incident_group: IncidentGroupKey(incident_group),
            resource: resource.into(),
            fingerprint,
            spread_key,
        }
    }

    fn may_be_routine(&self) -> bool {
        !self.priority.is_at_least(Priority::Critical)
            && self.text("proc.server.role") != Some("command")
            && !self.tags.iter().any(|tag| **tag == *TAMPERING_TAG)
    }

    fn repeat_key(
        &self,
        origin: OriginKind,
        fingerprint: Fingerprint,
        spread_key: SpreadKey,
    ) -> Option<RepeatKey> {
        let is_container = matches!(origin, OriginKind::Workload | OriginKind::Container);
        if is_container && let Some(image) = self.text(IMAGE_FIELD) {
            let mut input = HashInput::default();
            input.push(image);
            input.push(self.pod().map_or("", |(namespace, _)| namespace));
            input.bytes.extend(spread_key.0.to_le_bytes());
            return Some(RepeatKey(input.hash()));
        }

        let is_unattended = is_container || matches!(origin, OriginKind::Job | OriginKind::Service);
        is_unattended.then_some(RepeatKey(fingerprint.0))
    }
}

/// Accumulates the hash inputs for an alert's fingerprint.
struct FingerprintBuilder<'a> {
    alert: &'a Alert,
    is_in_pod: bool,
    /// Whether any field contains both endpoints of a connection, which makes separate port fields
    /// redundant.
    has_connection: bool,
    /// What happened, independent of the resource.
    activity: HashInput,
    /// Where it happened.
    location: HashInput,
}

impl FingerprintBuilder<'_> {
    /// Adds a field to `activity`. JSON object members are added as separate fields, and `depth` is
    /// the current nesting level.
    fn add_field(&mut self, key: &str, value: &FieldValue, depth: usize) {
        let classification = Classification::for_key(key);
        let name = &classification.name;
        let number = to_unsigned(value);
        let class = match number {
            Some(_) => classification.number_class,
            None => classification.text_class,
        };

        // Exclude fields that vary between occurrences of the same finding. A small event ID is
        // kept because it identifies an event type rather than an occurrence.
        let is_excluded = match class {
            FieldClass::Volatile if name.is_event_id() => {
                number.is_none_or(|number| number > EVENT_TYPE_ID_MAX)
            }
            FieldClass::Volatile | FieldClass::Instance => true,
            // The resource already identifies the pod or, outside a pod, the container.
            FieldClass::Pod => self.is_in_pod,
            FieldClass::Container => !self.is_in_pod,
            // Exclude a port if another field has the full connection, or if it's high enough to be
            // an ephemeral client port.
            FieldClass::Port => {
                self.has_connection || number.is_some_and(|port| port >= EPHEMERAL_PORT_MIN)
            }
            // Exclude a hostname if the alert also has the address.
            FieldClass::Hostname => {
                let address_field = key.trim_end_matches(".name");
                self.has_connection || self.alert.field(address_field).is_some()
            }
            FieldClass::Image
            | FieldClass::Identifier
            | FieldClass::Command
            | FieldClass::Other => false,
        };
        if is_excluded {
            return;
        }

        self.activity.push(name.as_str());
        match value {
            FieldValue::Missing => self.activity.bytes.push(0),
            FieldValue::List(items) => items
                .iter()
                .for_each(|item| self.add_field(key, item, depth + 1)),
            FieldValue::Text(text) => self.add_text(key, class, text, depth),
            FieldValue::Bool(_)
            | FieldValue::Signed(_)
            | FieldValue::Unsigned(_)
            | FieldValue::Float(_) => {
                self.activity.push(&value.to_string());
            }
        }
    }

    /// Adds a string value, which may be nested JSON, a connection or plain text.
    fn add_text(&mut self, key: &str, class: FieldClass, text: &str, depth: usize) {
        match parse_nested_json(text).filter(|_| depth < JSON_DEPTH_MAX) {
            Some(Value::Object(members)) => {
                // Sort the members so that their order doesn't affect the fingerprint.
                let members: BTreeMap<String, Value> = members.into_iter().collect();
                for (member, value) in members {
                    let value = FieldValue::from_json(&value, LIST_DEPTH_MAX);
                    self.add_field(&format!("{key}.{member}"), &value, depth + 1);
                }
            }
            Some(array) => {
                let items = FieldValue::from_json(&array, LIST_DEPTH_MAX);
                self.add_field(key, &items, depth + 1);
            }
            None => match split_connection(text) {
                Some((client, server)) => self.add_connection(client, server),
                None => self.add_with_hostname_masked(&stable_part(class, text)),
            },
        }
    }

    /// Adds a string with the alert's hostname masked. Many commands contain the hostname, and the
    /// resource already distinguishes hosts.
    fn add_with_hostname_masked(&mut self, text: &str) {
        self.activity
            .push(&mask_hostname(text, &self.alert.hostname));
    }

    /// Adds a connection, omitting the client port and, if it can be identified, the local address.
    /// `client` and `server` are the two sides of `ADDRESS:PORT->ADDRESS:PORT`.
    fn add_connection(&mut self, client: &str, server: &str) {
        // A Unix socket is written as two kernel addresses and a path. Only the path is stable.
        if let Some((_, path)) = server.split_once(' ') {
            return self.activity.push(&normalize(path));
        }

        let client = client
            .rsplit_once(':')
            .map_or(client, |(address, _)| address);
        let port = server.rsplit_once(':').map_or("", |(_, port)| port);

        // Determine which end raised the alert by checking whether the server port is the local or
        // the remote port.
        let is_server_port = |name| {
            self.alert
                .field(name)
                .is_some_and(|value| value.to_string() == port)
        };

        match (is_server_port("fd.lport"), is_server_port("fd.rport")) {
            // The alert is from the server.
            (true, false) => {
                self.activity.push(client);
                self.activity.push(port);
            }
            // The alert is from the client.
            (false, true) => self.activity.push(server),
            // The alert could be from either end. A private client address may belong to the host
            // or pod itself, so it's part of the location rather than the activity.
            (true, true) | (false, false) => {
                self.activity.push(server);
                if is_private(client) {
                    self.location.push(client)
                } else {
                    self.activity.push(client)
                }
            }
        }
    }

    /// Adds words from the output that don't appear in any field. Falco and the agents put
    /// everything in fields, but third-party senders may only mention the user or object in the
    /// message.
    fn add_message_words(&mut self) {
        let Alert {
            hostname,
            rule,
            fields,
            ..
        } = self.alert;

        // Falco can omit the fields. In that case the message is all we have, so its numbers matter
        // too.
        if fields.is_empty() {
            return self.add_with_hostname_masked(&normalize(self.alert.message()));
        }

        // `NA` comes from `<NA>`, which the output shows for a missing value.
        let mut known: FxHashSet<&str> = words(hostname).chain(words(rule)).chain(["NA"]).collect();
        for (_, value) in fields {
            known.extend(string_values(value).into_iter().flat_map(words));
        }

        for word in words(self.alert.message()).filter(|word| !known.contains(word)) {
            let is_significant =
                word.contains(char::is_alphabetic) || word.parse::<IpAddr>().is_ok();
            if is_significant {
                self.activity.push(&normalize(word));
            }
        }
    }
}

/// Returns the part of a string value that contributes to the alert's identity. Commands and free
/// text go through `normalize`, which masks timestamps, PIDs, generated names and incidental
/// numbers.
fn stable_part(class: FieldClass, text: &str) -> Cow<'_, str> {
    match class {
        FieldClass::Identifier | FieldClass::Hostname => text.into(),
        // Docker names Kubernetes containers `k8s_CONTAINER_POD_NAMESPACE_UID_ATTEMPT`. Keep only
        // `CONTAINER`.
        FieldClass::Container => text
            .strip_prefix("k8s_")
            .and_then(|rest| rest.split('_').next())
            .unwrap_or(text)
            .into(),
        // Strip the digest and tag. A colon before a slash introduces a registry port, not a tag.
        FieldClass::Image => {
            let image = text.split('@').next().unwrap_or(text);
            image
                .rsplit_once(':')
                .filter(|(_, tag)| !tag.contains('/'))
                .map_or(image, |(name, _)| name)
                .into()
        }
        FieldClass::Command => normalize(text),
        // A single word is treated as a name, such as a bucket name. Keep its numbers and UUIDs,
        // and strip only timestamps and random suffixes.
        _ if text.bytes().all(|byte| byte.is_ascii_digit()) => text.into(),
        _ if is_word(text) => mask_timestamps(without_random_suffix(text).unwrap_or(text)),
        FieldClass::Volatile
        | FieldClass::Instance
        | FieldClass::Pod
        | FieldClass::Port
        | FieldClass::Other => normalize(text),
    }
}

/// Splits a `client->server` string into its endpoints.
fn split_connection(text: &str) -> Option<(&str, &str)> {
    // Fast path: most strings aren't connections, and searching for `>` is much faster than
    // searching for `->`.
    if !text.contains('>') {
        return None;
    }
    text.split_once("->").filter(|(client, _)| is_word(client))
}

fn is_word(text: &str) -> bool {
    !text.contains(|character: char| "/[".contains(character) || character.is_whitespace())
}

/// Parses `text` if it's a JSON object or array.
fn parse_nested_json(text: &str) -> Option<Value> {
    let value = text
        .starts_with(['{', '['])
        .then(|| serde_json::from_str::<Value>(text).ok())??;
    (value.is_object() || value.is_array()).then_some(value)
}

/// Returns the value as an unsigned number. Strings are parsed, and a signed integer loses its
/// sign.
fn to_unsigned(value: &FieldValue) -> Option<u64> {
    match value {
        FieldValue::Unsigned(number) => Some(*number),
        FieldValue::Signed(number) => Some(number.unsigned_abs()),
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "only compared with ports"
        )]
        FieldValue::Float(number) => Some(*number as u64),
        FieldValue::Text(text) => text.parse().ok(),
        FieldValue::Missing | FieldValue::Bool(_) | FieldValue::List(_) => None,
    }
}

/// Whether the value or any of its items contains the `->` that separates connection endpoints.
fn contains_connection(value: &FieldValue) -> bool {
    if let FieldValue::List(items) = value {
        return items.iter().any(contains_connection);
    }
    matches!(value, FieldValue::Text(text) if text.contains("->"))
}

fn string_values(value: &FieldValue) -> Vec<&str> {
    match value {
        FieldValue::Text(text) => vec![text],
        FieldValue::List(items) => items.iter().flat_map(string_values).collect(),
        FieldValue::Missing
        | FieldValue::Bool(_)
        | FieldValue::Signed(_)
        | FieldValue::Unsigned(_)
        | FieldValue::Float(_) => Vec::new(),
    }
}

fn is_private(address: &str) -> bool {
    let address = address.trim_matches(['[', ']']);
    address.parse().is_ok_and(tiercel_linux::is_private_address)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the identities of two alerts from the same rule, each given as a hostname and JSON
    /// output fields.
    #[track_caller]
    fn identities(left: (&str, &str), right: (&str, &str)) -> [Identity; 2] {
        [left, right].map(|(hostname, fields)| {
            let alert = format!(
                r#"{{"hostname":"{hostname}","rule":"r","priority":"Debug","time":"2026-01-05T08:00:00Z","output_fields":{fields}}}"#
            );
            Alert::from_falco_json(&alert).unwrap().identity("agent", "")
        })
    }

    #[track_caller]
    fn check_same_fingerprint(expect_equal: bool, left: &str, right: &str) {
        let [first, second] = identities(("a", left), ("a", right));
        assert_eq!(
            first.fingerprint == second.fingerprint,
            expect_equal,
            "{left} and {right}"
        );
    }

    fn repeat_key(hostname: &str, priority: &str, fields: &Value) -> Option<RepeatKey> {
        let alert = serde_json::json!({
            "hostname": hostname, "rule": "r", "priority": priority, "source": "syscall",
            "time": "2026-01-05T08:00:00Z", "output_fields": fields,
        });
        let alert = Alert::from_falco_json(&alert.to_string()).unwrap();
        alert.identity("agent", "").repeat_key
    }

    #[test]
    fn only_unattended_work_can_repeat() {
        for (priority, fields, can_repeat) in [
            ("Error", r#"{"origin.kind":"job"}"#, true),
            ("Error", r#"{"origin.kind":"service"}"#, true),
            ("Critical", r#"{"origin.kind":"job"}"#, false),
            (
                "Error",
                r#"{"origin.kind":"login","container.image.repository":"a"}"#,
                false,
            ),
            (
                "Error",
                r#"{"origin.kind":"exec","origin.name":"1"}"#,
                false,
            ),
            (
                "Error",
                r#"{"origin.kind":"service","proc.server.role":"command"}"#,
                false,
            ),
            ("Error", r#"{"proc.name":"cat"}"#, false),
        ] {
            let key = repeat_key("a", priority, &serde_json::from_str(fields).unwrap());
            assert_eq!(key.is_some(), can_repeat, "{priority} {fields}");
        }
    }

    #[test]
    fn new_container_is_a_repeat_but_new_host_of_a_job_is_not() {
        let in_pod = |hostname, namespace, pod, image, file| {
            let fields = serde_json::json!({
                "k8s.ns.name": namespace, "k8s.pod.name": pod,
                "container.image.repository": image, "fd.name": file,
            });
            repeat_key(hostname, "Warning", &fields).unwrap()
        };
        let first = in_pod("n1", "ci", "job-aaaa1111", "builder", "/etc/one");
        assert_eq!(
            first,
            in_pod("n2", "ci", "job-bbbb2222", "builder", "/etc/one")
        );
        assert_ne!(
            first,
            in_pod("n1", "shop", "job-aaaa1111", "builder", "/etc/one")
        );
        assert_ne!(
            first,
            in_pod("n1", "ci", "job-aaaa1111", "other", "/etc/one")
        );
        assert_ne!(
            first,
            in_pod("n1", "ci", "job-aaaa1111", "builder", "/etc/two")
        );

        let job = serde_json::json!({"origin.kind": "job"});
        assert_ne!(
            repeat_key("n1", "Warning", &job),
            repeat_key("n2", "Warning", &job)
        );
    }

    #[test]
    fn volatile_values_do_not_affect_fingerprint() {
        // Each pair differs only in volatile values: PIDs, timestamps, client ports, event or
        // request IDs, generated container and pod names, image tags, and bare numbers in arguments
        // or pipe names.
        for (left, right) in [
            (
                r#"{"proc.pid":7,"evt.time":1,"fd.name":"/proc/12/environ"}"#,
                r#"{"proc.pid":8,"evt.time":2,"fd.name":"/proc/977/environ"}"#,
            ),
            (
                r#"{"fd.name":"10.0.0.1:4000->1.1.1.1:443"}"#,
                r#"{"fd.name":"10.0.0.1:5000->1.1.1.1:443"}"#,
            ),
            (
                r#"{"fd.sip":"1.1.1.1","fd.lport":40001}"#,
                r#"{"fd.sip":"1.1.1.1","fd.lport":50001}"#,
            ),
            (
                r#"{"user":"eve","eventID":"100001","eventTime":"08:00"}"#,
                r#"{"user":"eve","eventID":"100002","eventTime":"09:00"}"#,
            ),
            (
                r#"{"user":"eve","when":"2026-01-05T08:00:00Z"}"#,
                r#"{"user":"eve","when":"2026-01-05T09:30:01Z"}"#,
            ),
            (
                r#"{"container.name":"happy_turing","container.image.repository":"x"}"#,
                r#"{"container.name":"zen_curie2","container.image.repository":"x"}"#,
            ),
            (
                r#"{"container.image":"x/a:1"}"#,
                r#"{"container.image":"x/a:2"}"#,
            ),
            (
                r#"{"ka.target.name":"web-676b6c5bbc-4xc6t"}"#,
                r#"{"ka.target.name":"web-676b6c5bbc-vwjgc"}"#,
            ),
            (r#"{"proc.args":"5"}"#, r#"{"proc.args":"6"}"#),
            (
                r#"{"fd.name":"pipe:[4711]"}"#,
                r#"{"fd.name":"pipe:[977]"}"#,
            ),
            (
                r#"{"event":{"user":{"id":"8"},"items":[{"requestId":"1"}]}}"#,
                r#"{"event":{"user":{"id":"8"},"items":[{"requestId":"2"}]}}"#,
            ),
        ] {
            let expect_equal = true;
            check_same_fingerprint(expect_equal, left, right);
        }
    }

    #[test]
    fn optional_context_does_not_split_finding() {
        check_same_fingerprint(
            true,
            r#"{"proc.exepath":"/a","proc.exe.sha256":"ab","proc.script.sha256":"cd"}"#,
            r#"{"proc.exepath":"/a"}"#,
        );
        check_same_fingerprint(
            true,
            r#"{"fd.sip":"192.0.2.7","fd.sip.name":"a.test"}"#,
            r#"{"fd.sip":"192.0.2.7","fd.sip.name":null}"#,
        );
        check_same_fingerprint(
            true,
            r#"{"dns.name":"a.test","dns.type":"A"}"#,
            r#"{"dns.name":"a.test","dns.type":"AAAA"}"#,
        );

        // Without the address, only the hostname identifies the destination.
        check_same_fingerprint(
            false,
            r#"{"fd.sip.name":"a.test"}"#,
            r#"{"fd.sip.name":"b.test"}"#,
        );
        check_same_fingerprint(
            false,
            r#"{"dns.name":"a.test"}"#,
            r#"{"dns.name":"b.test"}"#,
        );
    }

    #[test]
    fn meaningful_differences_change_fingerprint() {
        // Each pair differs in the actor, source or target, if only by one digit. Small event IDs
        // such as 4624 matter too, because they identify event types on Windows.
        for (left, right) in [
            (
                r#"{"ct.user":"anna","ct.srcip":"192.0.2.10"}"#,
                r#"{"ct.user":"zoe","ct.srcip":"192.0.2.10"}"#,
            ),
            (
                r#"{"ct.user":"anna","ct.srcip":"192.0.2.10"}"#,
                r#"{"ct.user":"anna","ct.srcip":"192.0.2.11"}"#,
            ),
            (
                r#"{"recipientAccountId":"123456789012"}"#,
                r#"{"recipientAccountId":"210987654321"}"#,
            ),
            (
                r#"{"okta.actor.id":"8d9c4b1e-44a2-4b5c-9f0e-0123456789ab"}"#,
                r#"{"okta.actor.id":"8d9c4b1e-44a2-4b5c-9f0e-0123456789ac"}"#,
            ),
            (r#"{"github.repo":"shop1"}"#, r#"{"github.repo":"shop2"}"#),
            (
                r#"{"gcp.storage.bucket":"b-1"}"#,
                r#"{"gcp.storage.bucket":"b-2"}"#,
            ),
            (
                r#"{"ka.user.name":"eve","ka.target.name":"db-7"}"#,
                r#"{"ka.user.name":"eve","ka.target.name":"db-8"}"#,
            ),
            (
                r#"{"proc.cmdline":"cat /etc/shadow"}"#,
                r#"{"proc.cmdline":"cat /etc/passwd"}"#,
            ),
            (r#"{"EventID":4624}"#, r#"{"EventID":4625}"#),
            (
                r#"{"winlog.event_id":"4624"}"#,
                r#"{"winlog.event_id":"4625"}"#,
            ),
            (r#"{"user.uid":1001}"#, r#"{"user.uid":1002}"#),
            (
                r#"{"fd.name":"10.0.0.1:4000->1.1.1.1:443"}"#,
                r#"{"fd.name":"10.0.0.1:4000->1.1.1.1:444"}"#,
            ),
            (
                r#"{"fd.name":"10.0.0.1:4000->10.0.0.9:22"}"#,
                r#"{"fd.name":"10.0.0.2:4000->10.0.0.9:22"}"#,
            ),
            (r#"{"proc.name":"a"}"#, r#"{"proc.name":"a","fd.name":""}"#),
            (
                r#"{"container.name":"app-1"}"#,
                r#"{"container.name":"app-2"}"#,
            ),
            (
                r#"{"event":{"user":{"id":"8"}}}"#,
                r#"{"event":{"user":{"id":"9"}}}"#,
            ),
            (
                r#"{"ct.request":"{\"keyId\":\"a1\"}"}"#,
                r#"{"ct.request":"{\"keyId\":\"a2\"}"}"#,
            ),
            (
                r#"{"gcp.storage.bucket":"logs-prd24"}"#,
                r#"{"gcp.storage.bucket":"logs-prd25"}"#,
            ),
        ] {
            let expect_equal = false;
            check_same_fingerprint(expect_equal, left, right);
        }
    }

    #[test]
    fn message_words_outside_fields_affect_fingerprint() {
        // Timestamps in the output don't affect the fingerprint, but names and addresses do.
        let with_fields = |output: &str| {
            let alert = format!(
                r#"{{"rule":"r","priority":"Debug","time":"2026-01-05T08:00:00Z","output":"{output}","output_fields":{{"pid":7}}}}"#
            );
            Alert::from_falco_json(&alert)
                .unwrap()
                .identity("http_input", "")
                .fingerprint
        };
        assert_eq!(
            with_fields("08:00:00.1: Debug anna signed in at 08:00:00 (pid=7)"),
            with_fields("09:00:00.2: Debug anna signed in at 09:10:00 (pid=7)")
        );
        assert_ne!(with_fields("anna signed in"), with_fields("zoe signed in"));
        assert_ne!(
            with_fields("sign-in from 192.0.2.1"),
            with_fields("sign-in from 192.0.2.2")
        );

        // Without fields, numbers in the output matter too, except for timestamps and PIDs.
        let without_fields = |output: &str| {
            let alert = format!(
                r#"{{"rule":"r","priority":"Debug","hostname":"web-1","output":"{output}"}}"#
            );
            Alert::from_falco_json(&alert)
                .unwrap()
                .identity("http_input", "")
                .fingerprint
        };
        assert_ne!(
            without_fields("export by customer 4711"),
            without_fields("export by customer 4712")
        );
        assert_ne!(
            without_fields("Shell (uid=0 pid=7)"),
            without_fields("Shell (uid=1001 pid=7)")
        );
        assert_eq!(
            without_fields("08:00:00.1: Debug Shell (uid=0 pid=7)"),
            without_fields("08:00:01.1: Debug Shell (uid=0 pid=8)")
        );
    }

    #[test]
    fn replicas_share_a_resource_but_hosts_do_not() {
        // Two pods in the same workload have the same identity, even on different nodes.
        let pod = |name: &str| {
            format!(
                r#"{{"k8s.ns.name":"shop","k8s.pod.name":"{name}","container.id":"{name}","proc.name":"sh"}}"#
            )
        };
        let [first, second] = identities(
            ("node-1", &pod("web-676b6c5bbc-4xc6t")),
            ("node-2", &pod("web-676b6c5bbc-vwjgc")),
        );
        assert_eq!(first, second);
        assert_eq!(&*first.resource, "shop/web");

        // The workload that Kubernetes reports takes precedence over the pod name.
        let pod_with_workload =
            |name| pod(name).replace('}', r#","k8smeta.workload.name":"report-2"}"#);
        let [first, second] = identities(
            ("node-1", &pod_with_workload("one")),
            ("node-2", &pod_with_workload("other")),
        );
        assert_eq!(first, second);
        assert_eq!(
            [&*first.resource, &*first.origin.name],
            ["shop/report-2"; 2]
        );

        // The same activity on two hosts produces two findings with the same spread key.
        let fields = r#"{"proc.name":"sh","fd.name":"10.0.0.1:4000->1.1.1.1:443"}"#;
        let [first, second] = identities(("web-1", fields), ("web-2", fields));
        assert_ne!(first.fingerprint, second.fingerprint);
        assert_eq!(first.spread_key, second.spread_key);

        // The same is true if the command line contains the hostname.
        let renew =
            |host: &str| format!(r#"{{"proc.cmdline":"renew --domain {host}.example.org"}}"#);
        let [first, second] = identities(("web-1", &renew("web-1")), ("web-2", &renew("web-2")));
        assert_ne!(first.fingerprint, second.fingerprint);
        assert_eq!(first.spread_key, second.spread_key);

        // Outside Kubernetes, a container is a separate resource from its host.
        let container = r#"{"container.id":"5892b41bcf46","container.name":"db","proc.name":"sh"}"#;
        let [first, second] = identities(
            ("web-1", container),
            ("web-1", r#"{"container.id":"host","proc.name":"sh"}"#),
        );
        assert_eq!(
            (&*first.resource, &*second.resource),
            ("db on web-1", "web-1")
        );
    }

    #[test]
    fn sender_affects_identity() {
        let alert = r#"{"hostname":"web-1","rule":"r","priority":"Debug","time":"2026-01-05T08:00:00Z","output_fields":{"a":1}}"#;
        let alert = Alert::from_falco_json(alert).unwrap();
        let agent = alert.identity("agent", "web-1");
        assert_ne!(
            agent.spread_key,
            alert.identity("http_input", "").spread_key
        );
        assert_eq!(agent, alert.identity("agent", ""));
        assert_eq!(
            &*alert.identity("agent", "web-1.example.org").resource,
            "web-1.example.org"
        );
        assert_eq!(&*alert.identity("agent", "db-7").resource, "web-1 (db-7)");
    }
}
