//! The identity of an alert: what tells its finding apart from others.
//!
//! Everything that an alert says is part of its identity, except what changes by itself at every
//! repetition. So the output of a rule decides what a finding is, for every source. In case of
//! doubt an alert is a new finding: grouping limits a surplus of notifications, but nothing reveals
//! an attack that was taken for a duplicate.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;

use rustc_hash::FxHashSet;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::field_name::{Analysis, Meaning};
use super::normalise::{normalise, without_hostname, without_times, words};
use super::parts::Parts;
use super::resource::without_random_suffix;
use super::{Alert, FieldValue, LIST_DEPTH_MAX, Origin, OriginKind, Text};

/// First port that Linux assigns to clients (`net.ipv4.ip_local_port_range`).
const CLIENT_PORT_MIN: u64 = 32_768;

/// An event ID up to this number names a kind of event, as on Windows. A larger one is a counter.
const EVENT_KIND_MAX: u64 = 99_999;

/// Limit for the depth of nested JSON. A deeper object is treated as plain text, so its changing
/// members are not left out.
const DEPTH_MAX: usize = 4;

/// Identity of a finding: all its alerts have the same fingerprint.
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

/// Identity of a finding without its resource: the same activity has the same key on all resources.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SpreadKey(pub u128);

/// Identity of an incident group. Incidents are one incident group if their origins differ only in the host,
/// and if they began with the same rule and program. Incidents of different workloads are one incident group
/// only if they began with the same activity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct IncidentGroupKey(pub u128);

/// The keys that decide to which incident and to which finding an alert belongs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    pub origin: Origin,
    /// The incident group of an incident that begins with this alert.
    pub incident_group: IncidentGroupKey,
    /// Where it happened: a Kubernetes workload, a container on a host, or a host.
    pub resource: Text,
    pub fingerprint: Fingerprint,
    /// Identity of the finding without its resource: the same on all resources.
    pub spread_key: SpreadKey,
}

impl Alert {
    /// Returns the identity of the alert. `sender` is the name that the cluster knows, for example
    /// from a certificate.
    ///
    /// Alerts from different kinds of senders never have the same identity, because anybody can
    /// post an alert that looks like one from an agent.
    pub fn identity(&self, sender_kind: &str, sender: &str) -> Identity {
        let resource = self.resource(sender);
        let host = self.host(sender);
        let workload = self.workload();
        let origin_parts = self.origin_parts(sender_kind, &host, workload.as_deref());
        let origin = origin_parts.to_origin(sender_kind);

        let mut description = Description {
            alert: self,
            is_in_pod: self.pod().is_some(),
            is_connected: self.fields.iter().any(|(_, value)| has_arrow(value)),
            activity: Parts::default(),
            place: Parts::default(),
        };

        description.place.push(&resource);
        description.place.bytes.extend(origin.key.0.to_le_bytes());
        for text in [sender_kind, &self.source, &self.rule] {
            description.activity.push(text);
        }
        for (name, value) in &self.fields {
            let depth = 0;
            description.add(name, value, depth);
        }

        // The message of an agent's rule consists of the fields and of words that never change, so
        // it adds nothing to the fields. For other alerts, the words of the message count too.
        let is_from_rule = sender_kind == "agent" && &*self.source == "syscall";
        if !is_from_rule || self.fields.is_empty() {
            description.add_unnamed_words();
        }

        // The fingerprint covers what happened and where. The spread key covers only what happened.
        let Description {
            activity,
            mut place,
            ..
        } = description;
        let spread_key = activity.hash();
        place.bytes.extend(spread_key.to_le_bytes());

        let incident_group = if origin.kind == OriginKind::Workload {
            spread_key
        } else {
            let program = self.first_text(&["proc.exepath", "proc.name"]);
            let mut beginning = origin_parts.on_any_host(sender_kind);
            beginning.push(&self.rule);
            beginning.push(program.unwrap_or_default());
            beginning.hash()
        };

        Identity {
            origin,
            incident_group: IncidentGroupKey(incident_group),
            resource: resource.into(),
            fingerprint: Fingerprint(place.hash()),
            spread_key: SpreadKey(spread_key),
        }
    }
}

/// Collects what tells an alert apart from others.
struct Description<'a> {
    alert: &'a Alert,
    is_in_pod: bool,
    /// Whether a field contains both ends of a connection. Separate fields with ports then add
    /// nothing.
    is_connected: bool,
    /// What happened: the same on all resources.
    activity: Parts,
    /// Where it happened.
    place: Parts,
}

impl Description<'_> {
    /// Adds a field to `activity`, the input of the hash that says what happened. The members of
    /// JSON objects are fields of their own, and `depth` is the number of lists and objects around
    /// the value.
    fn add(&mut self, key: &str, value: &FieldValue, depth: usize) {
        let analysis = Analysis::of(key);
        let name = &analysis.name;
        let number = number(value);
        let meaning = match number {
            Some(_) => analysis.meaning_of_number,
            None => analysis.meaning_of_text,
        };

        // Fields that differ between repetitions of one finding are left out. A small event ID is
        // kept, because it names a kind of event and not one occurrence.
        let is_left_out = match meaning {
            Meaning::Changing if name.is_event_id() => {
                number.is_none_or(|number| number > EVENT_KIND_MAX)
            }
            Meaning::Changing | Meaning::Instance => true,
            // The resource already identifies the pod or, outside a pod, the container.
            Meaning::Pod => self.is_in_pod,
            Meaning::Container => !self.is_in_pod,
            // A port is left out if another field has the whole connection, or if it is so high
            // that it is probably a client's.
            Meaning::Port => {
                self.is_connected || number.is_some_and(|port| port >= CLIENT_PORT_MIN)
            }
            // The name of an address is left out if the alert has the address itself.
            Meaning::HostName => {
                let address_field = key.trim_end_matches(".name");
                self.is_connected || self.alert.field(address_field).is_some()
            }
            Meaning::Image | Meaning::Identifier | Meaning::Command | Meaning::Other => false,
        };
        if is_left_out {
            return;
        }

        self.activity.push(name.as_str());
        match value {
            FieldValue::Missing => self.activity.bytes.push(0),
            FieldValue::List(items) => items.iter().for_each(|item| self.add(key, item, depth + 1)),
            FieldValue::Text(text) => self.add_text(key, meaning, text, depth),
            FieldValue::Bool(_)
            | FieldValue::Signed(_)
            | FieldValue::Unsigned(_)
            | FieldValue::Float(_) => {
                self.activity.push(&value.to_string());
            }
        }
    }

    /// Adds the text of the field `key`. It may be nested JSON, a connection, or any other text.
    fn add_text(&mut self, key: &str, meaning: Meaning, text: &str, depth: usize) {
        match json(text).filter(|_| depth < DEPTH_MAX) {
            Some(Value::Object(members)) => {
                // The members are sorted, so that their order does not change the fingerprint.
                let members: BTreeMap<String, Value> = members.into_iter().collect();
                for (member, value) in members {
                    let value = FieldValue::from_json(&value, LIST_DEPTH_MAX);
                    self.add(&format!("{key}.{member}"), &value, depth + 1);
                }
            }
            Some(array) => {
                let items = FieldValue::from_json(&array, LIST_DEPTH_MAX);
                self.add(key, &items, depth + 1);
            }
            None => match ends_of_connection(text) {
                Some((client, server)) => self.add_connection(client, server),
                None => self.add_without_hostname(&essence(meaning, text)),
            },
        }
    }

    /// Adds a text without the name of the host, which many commands contain. The resource already
    /// tells the hosts apart.
    fn add_without_hostname(&mut self, text: &str) {
        self.activity
            .push(&without_hostname(text, &self.alert.hostname));
    }

    /// Adds a connection to the input of the fingerprint, without the port of the client and
    /// without the address of the resource (the host, container or workload of the alert). `client`
    /// and `server` are the two sides of `ADDRESS:PORT->ADDRESS:PORT`.
    fn add_connection(&mut self, client: &str, server: &str) {
        // A Unix socket is written as two kernel addresses and a path. Only the path is stable.
        if let Some((_, path)) = server.split_once(' ') {
            return self.activity.push(&normalise(path));
        }

        let client = client
            .rsplit_once(':')
            .map_or(client, |(address, _)| address);
        let port = server.rsplit_once(':').map_or("", |(_, port)| port);

        // `fd.lport` is the local port and `fd.rport` the remote one. The field that has the port
        // of the server shows which end the resource is.
        let is_server_port = |name| {
            self.alert
                .field(name)
                .is_some_and(|value| value.to_string() == port)
        };

        match (is_server_port("fd.lport"), is_server_port("fd.rport")) {
            // The port of the server is the local one, so the alert is from the server.
            (true, false) => {
                self.activity.push(client);
                self.activity.push(port);
            }
            // The port of the server is the remote one, so the alert is from the client.
            (false, true) => self.activity.push(server),
            // It is unknown which end the alert is from. A private client address may be that of
            // the host or pod itself. So it goes to `place`, the part of the fingerprint that says
            // where the alert happened, and not to `activity`, which says what happened.
            (true, true) | (false, false) => {
                self.activity.push(server);
                if is_private(client) {
                    self.place.push(client)
                } else {
                    self.activity.push(client)
                }
            }
        }
    }

    /// Adds the words of the output that are not part of a field. Falco and the agents write
    /// everything into fields, but other programs may name the person or the object only in the
    /// text.
    fn add_unnamed_words(&mut self) {
        let Alert {
            hostname,
            rule,
            fields,
            ..
        } = self.alert;

        // Falco can leave out the fields. Then the text is all that the alert says, so its numbers
        // count too.
        if fields.is_empty() {
            return self.add_without_hostname(&normalise(self.alert.message()));
        }

        // `NA` comes from `<NA>`, which the output shows for a missing value.
        let mut known: FxHashSet<&str> = words(hostname).chain(words(rule)).chain(["NA"]).collect();
        for (_, value) in fields {
            known.extend(texts(value).into_iter().flat_map(words));
        }

        for word in words(self.alert.message()).filter(|word| !known.contains(word)) {
            let says_something =
                word.contains(char::is_alphabetic) || word.parse::<IpAddr>().is_ok();
            if says_something {
                self.activity.push(&normalise(word));
            }
        }
    }
}

/// Returns the part of a field's text that belongs to the identity of the alert. `normalise`
/// removes the most: all times, process IDs, generated names and numbers without a meaning.
fn essence(meaning: Meaning, text: &str) -> Cow<'_, str> {
    match meaning {
        Meaning::Identifier | Meaning::HostName => text.into(),
        // Docker names the containers of Kubernetes `k8s_CONTAINER_POD_NAMESPACE_UID_ATTEMPT`. Only
        // `CONTAINER` is kept.
        Meaning::Container => text
            .strip_prefix("k8s_")
            .and_then(|rest| rest.split('_').next())
            .unwrap_or(text)
            .into(),
        // An image counts without its digest and tag. A colon before a slash is that of a port.
        Meaning::Image => {
            let image = text.split('@').next().unwrap_or(text);
            image
                .rsplit_once(':')
                .filter(|(_, tag)| !tag.contains('/'))
                .map_or(image, |(name, _)| name)
                .into()
        }
        Meaning::Command => normalise(text),
        // A value that is a single word names an object. Its numbers and UUIDs are therefore kept,
        // and only times and random suffixes are removed.
        _ if text.bytes().all(|byte| byte.is_ascii_digit()) => text.into(),
        _ if is_word(text) => without_times(without_random_suffix(text).unwrap_or(text)),
        Meaning::Changing | Meaning::Instance | Meaning::Pod | Meaning::Port | Meaning::Other => {
            normalise(text)
        }
    }
}

/// Returns the client and the server if the text is a connection.
fn ends_of_connection(text: &str) -> Option<(&str, &str)> {
    // Most texts are not connections. Searching for `>` rules them out much faster than searching
    // for `->`.
    if !text.contains('>') {
        return None;
    }
    text.split_once("->").filter(|(client, _)| is_word(client))
}

fn is_word(text: &str) -> bool {
    !text.contains(|character: char| "/[".contains(character) || character.is_whitespace())
}

/// Parses a text that is a JSON object or array.
fn json(text: &str) -> Option<Value> {
    let value = text
        .starts_with(['{', '['])
        .then(|| serde_json::from_str::<Value>(text).ok())??;
    (value.is_object() || value.is_array()).then_some(value)
}

/// Returns the value as a number without a sign, also if it is written as text.
fn number(value: &FieldValue) -> Option<u64> {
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

/// Whether a value, or an item of it, has the arrow that stands between the ends of a connection.
fn has_arrow(value: &FieldValue) -> bool {
    if let FieldValue::List(items) = value {
        return items.iter().any(has_arrow);
    }
    matches!(value, FieldValue::Text(text) if text.contains("->"))
}

fn texts(value: &FieldValue) -> Vec<&str> {
    match value {
        FieldValue::Text(text) => vec![text],
        FieldValue::List(items) => items.iter().flat_map(texts).collect(),
        FieldValue::Missing
        | FieldValue::Bool(_)
        | FieldValue::Signed(_)
        | FieldValue::Unsigned(_)
        | FieldValue::Float(_) => Vec::new(),
    }
}

fn is_private(address: &str) -> bool {
    match address.trim_matches(['[', ']']).parse() {
        Ok(IpAddr::V4(address)) => {
            address.is_private() || address.is_loopback() || address.is_link_local()
        }
        Ok(IpAddr::V6(address)) => {
            address.is_unique_local() || address.is_loopback() || address.is_unicast_link_local()
        }
        Err(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two alerts of one rule, each as host name and output fields in JSON.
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
    fn check(is_same: bool, left: &str, right: &str) {
        let [first, second] = identities(("a", left), ("a", right));
        assert_eq!(
            first.fingerprint == second.fingerprint,
            is_same,
            "{left} and {right}"
        );
    }

    #[test]
    fn what_changes_by_itself_does_not_change_the_finding() {
        // Each pair is the output fields of two alerts, which must have the same fingerprint. They
        // differ only in what is new at each repetition: PIDs, times, ports of clients, IDs of
        // single events or requests, generated names of containers and pods, tags of images, and
        // bare numbers in arguments or names of pipes.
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
            let is_same = true;
            check(is_same, left, right);
        }
    }

    #[test]
    fn context_that_can_be_missing_does_not_split_a_finding() {
        check(
            true,
            r#"{"proc.exepath":"/a","proc.exe.sha256":"ab","proc.script.sha256":"cd"}"#,
            r#"{"proc.exepath":"/a"}"#,
        );
        check(
            true,
            r#"{"fd.sip":"192.0.2.7","fd.sip.name":"a.test"}"#,
            r#"{"fd.sip":"192.0.2.7","fd.sip.name":null}"#,
        );
        check(
            true,
            r#"{"dns.name":"a.test","dns.type":"A"}"#,
            r#"{"dns.name":"a.test","dns.type":"AAAA"}"#,
        );

        // Without the address, only the name says where a connection went.
        check(
            false,
            r#"{"fd.sip.name":"a.test"}"#,
            r#"{"fd.sip.name":"b.test"}"#,
        );
        check(
            false,
            r#"{"dns.name":"a.test"}"#,
            r#"{"dns.name":"b.test"}"#,
        );
    }

    #[test]
    fn what_a_person_would_tell_apart_are_two_findings() {
        // Each pair is the output fields of two alerts, which must have different fingerprints.
        // They differ in who acted, from where, or on what, even if only by one digit. Event IDs as
        // small as 4624 count too, because on Windows they name kinds of events.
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
            let is_same = false;
            check(is_same, left, right);
        }
    }

    #[test]
    fn text_counts_as_far_as_the_fields_do_not_contain_it() {
        // `say` returns the fingerprint of an alert with this output and one field. Times in the
        // output do not change the fingerprint, but names and addresses do.
        let say = |output: &str| {
            let alert = format!(
                r#"{{"rule":"r","priority":"Debug","time":"2026-01-05T08:00:00Z","output":"{output}","output_fields":{{"pid":7}}}}"#
            );
            Alert::from_falco_json(&alert)
                .unwrap()
                .identity("http_input", "")
                .fingerprint
        };
        assert_eq!(
            say("08:00:00.1: Debug anna signed in at 08:00:00 (pid=7)"),
            say("09:00:00.2: Debug anna signed in at 09:10:00 (pid=7)")
        );
        assert_ne!(say("anna signed in"), say("zoe signed in"));
        assert_ne!(say("sign-in from 192.0.2.1"), say("sign-in from 192.0.2.2"));

        // `bare` does the same for an alert without fields. Then numbers in the output count too,
        // except for times and PIDs.
        let bare = |output: &str| {
            let alert = format!(
                r#"{{"rule":"r","priority":"Debug","hostname":"web-1","output":"{output}"}}"#
            );
            Alert::from_falco_json(&alert)
                .unwrap()
                .identity("http_input", "")
                .fingerprint
        };
        assert_ne!(
            bare("export by customer 4711"),
            bare("export by customer 4712")
        );
        assert_ne!(bare("Shell (uid=0 pid=7)"), bare("Shell (uid=1001 pid=7)"));
        assert_eq!(
            bare("08:00:00.1: Debug Shell (uid=0 pid=7)"),
            bare("08:00:01.1: Debug Shell (uid=0 pid=8)")
        );
    }

    #[test]
    fn replicas_are_one_resource_and_hosts_are_several() {
        // `identities` takes two alerts of one rule, each as its host name and its output fields.
        // Two pods of one workload have the same identity, even on different nodes.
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

        // If the alert names the workload, that is the resource. The origin still follows the names
        // of the pods, so these are two incidents in one incident group.
        let owned = |name| pod(name).replace('}', r#","k8smeta.workload.name":"report-2"}"#);
        let [first, second] = identities(("node-1", &owned("one")), ("node-2", &owned("other")));
        assert_eq!(
            (&*first.resource, first.spread_key, first.incident_group),
            ("shop/report-2", second.spread_key, second.incident_group)
        );

        // The same activity on two hosts is two findings. They have one spread key, which is the
        // fingerprint without the resource.
        let fields = r#"{"proc.name":"sh","fd.name":"10.0.0.1:4000->1.1.1.1:443"}"#;
        let [first, second] = identities(("web-1", fields), ("web-2", fields));
        assert_ne!(first.fingerprint, second.fingerprint);
        assert_eq!(first.spread_key, second.spread_key);

        // That also holds if the command line contains the host's own name.
        let renew =
            |host: &str| format!(r#"{{"proc.cmdline":"renew --domain {host}.example.org"}}"#);
        let [first, second] = identities(("web-1", &renew("web-1")), ("web-2", &renew("web-2")));
        assert_ne!(first.fingerprint, second.fingerprint);
        assert_eq!(first.spread_key, second.spread_key);

        // A container outside of Kubernetes is another resource than its host.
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
    fn senders_tell_findings_apart() {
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
