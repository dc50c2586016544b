//! The scope of an alert: what the alerts of one attack have in common.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::resource::workload;
use super::{Alert, ProcessSummary, Text};

/// The seed of the hash that makes a [`ScopeKey`].
const KEY_SEED: u64 = 1;

/// Limit for names in bytes. Senders choose them, and the replicated state keeps them.
const NAME_BYTES_MAX: usize = 200;

/// The tactics of MITRE ATT&CK in the order of an attack, as tags name them after `mitre_`. Their
/// positions are stored, so new tactics must be added at the end.
const TACTICS: [&str; 14] = [
    "reconnaissance",
    "resource_development",
    "initial_access",
    "execution",
    "persistence",
    "privilege_escalation",
    "defense_evasion",
    "credential_access",
    "discovery",
    "lateral_movement",
    "collection",
    "command_and_control",
    "exfiltration",
    "impact",
];

/// Identity of a [`Scope`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ScopeKey(pub u128);

/// Alerts with the same scope at about the same time are one incident.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scope {
    pub key: ScopeKey,
    /// The name that people see, such as `shop/checkout`, `web-3, service nginx` or
    /// `db-2, login of carol from 192.0.2.7`.
    pub name: Text,
    /// The pod within a workload; otherwise empty.
    pub pod: Text,
}

impl Scope {
    /// Returns the name of the scope of a pod.
    pub fn of_pod(namespace: &str, pod: &str) -> String {
        format!("{namespace}/{}", workload(pod))
    }

    /// Returns user and address, such as `carol from 192.0.2.7`, if `name` is the name of the scope
    /// of a login.
    pub fn login(name: &str) -> Option<&str> {
        name.split_once(", ")?.1.strip_prefix("login of ")
    }
}

/// A set of tactics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tactics(u16);

impl Tactics {
    /// Returns the set of these tactics. Unknown names are ignored, because Falco's rules also have
    /// tags such as `mitre_port_knocking`.
    pub fn of<'a>(names: impl IntoIterator<Item = &'a str>) -> Self {
        let positions = names
            .into_iter()
            .filter_map(|name| TACTICS.iter().position(|known| *known == name));
        Self(positions.fold(0, |set, position| set | 1 << position))
    }

    pub fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns the names of the tactics, in the order of an attack.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        (0..)
            .zip(TACTICS)
            .filter(move |(position, _)| self.0 & 1 << position != 0)
            .map(|(_, name)| name)
    }
}

impl Alert {
    /// Returns the scope of the alert: its workload, Kubernetes user, container, login, service or
    /// host. Internal alerts and alerts of other plugins have none, because their host says nothing
    /// about the event.
    ///
    /// `sender_kind` and `sender` are as for [`Self::identity`]. `process` is the process that
    /// caused the alert.
    pub fn scope(
        &self,
        sender_kind: &str,
        sender: &str,
        _process: Option<&ProcessSummary>,
    ) -> Option<Scope> {
        // `scope` takes a `kind` and an `id`, which identify the scope, and then a `name` and a
        // `pod`, which are only shown. `pod` is empty outside of Kubernetes workloads.
        let scope = |kind: &str, id: &str, name: &str, pod: &str| {
            let identity = [sender_kind, kind, id].join("\0");
            let key = xxh3_128_with_seed(identity.as_bytes(), KEY_SEED);
            let [name, pod] =
                [name, pod].map(|text| text[..text.floor_char_boundary(NAME_BYTES_MAX)].into());
            Some(Scope {
                key: ScopeKey(key),
                name,
                pod,
            })
        };

        let is_audit = match &*self.source {
            "k8s_audit" => true,
            // The HTTP input fills in `syscalls` for a missing source, as falcosidekick does.
            "syscall" | "syscalls" | "" => false,
            _ => return None,
        };

        // The workload is always guessed from the pod's name, because audit events do not name it.
        // This gives the audit events and the system calls of a pod the same scope.
        let pod = if is_audit {
            self.target_pod()
        } else {
            self.pod()
        };
        if let Some((namespace, pod)) = pod {
            let name = Scope::of_pod(namespace, pod);
            return scope("workload", &name, &name, pod);
        }
        if is_audit {
            let user = self.text("ka.user.name")?;
            return scope("user", user, &format!("Kubernetes user {user}"), "");
        }
        if self.container().is_some() {
            let resource = self.resource(sender);
            return scope("container", &resource, &resource, "");
        }

        // Outside of containers, each login and each service of a host has its own scope.
        let host = self.host(sender);

        let [user, address, origin] = ["origin.user", "origin.address", "origin.name"]
            .map(|field| self.text(field).unwrap_or_default());
        let name = match self.text("origin.kind") {
            Some("login") if address.is_empty() => format!("{host}, login of {user}"),
            Some("login") => format!("{host}, login of {user} from {address}"),
            Some(kind) => format!("{host}, {kind} {origin}"),
            None => return scope("host", &host, &host, ""),
        };
        let id = [&*name, user, origin].join("\0");
        scope("processes", &id, &name, "")
    }

    /// Namespace and name of the pod that an audit event is about.
    pub fn target_pod(&self) -> Option<(&str, &str)> {
        let is_pod = match self.text("ka.target.resource") {
            Some(resource) => resource == "pods",
            None => matches!(
                self.text("ka.target.subresource"),
                Some("exec" | "attach" | "portforward")
            ),
        };
        let name = || {
            self.first_text(&["ka.target.name", "ka.resp.name"])
                .filter(|_| is_pod)
        };
        Some((
            self.text("ka.target.namespace")?,
            self.text("ka.target.pod.name").or_else(name)?,
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POD: &str = r#""k8s.ns.name": "shop", "k8s.pod.name": "cart-7d9f6c5b8d-x2kqp", "container.name": "cart""#;

    fn scope(kind: &str, source: &str, fields: &str) -> Option<Scope> {
        let json = format!(
            r#"{{"rule": "r", "priority": "Warning", "hostname": "web-3", "source": "{source}", "output": "",
                "time": "2026-11-23T10:33:53Z", "output_fields": {{{fields}}}}}"#
        );
        Alert::from_falco_json(&json)
            .unwrap()
            .scope(kind, "web-3", None)
    }

    #[test]
    fn logins_from_different_addresses_have_different_scopes() {
        let login = |address: &str| {
            let fields = format!(
                r#""origin.kind": "login", "origin.user": "carol", "origin.address": "{address}""#
            );
            scope("agent", "syscall", &fields).unwrap()
        };
        assert_eq!(
            &*login("192.0.2.7").name,
            "web-3, login of carol from 192.0.2.7"
        );
        assert_ne!(login("192.0.2.7").key, login("192.0.2.8").key);
    }

    #[test]
    fn audit_event_about_a_pod_has_the_scope_of_its_workload() {
        // `scope` returns the scope of an alert with this kind of sender, source, output fields and
        // process. `POD` has the fields of a pod of the workload `shop/cart`, so a system call in
        // that pod has the scope of this workload.
        let in_pod = scope("agent", "syscall", POD).unwrap();
        assert_eq!(
            (&*in_pod.name, &*in_pod.pod),
            ("shop/cart", "cart-7d9f6c5b8d-x2kqp")
        );

        // Audit events name another pod of that workload in three ways, and all get the same scope.
        for target in [
            r#""ka.target.name": "cart-7d9f6c5b8d-x2kqz", "ka.target.subresource": "exec""#,
            r#""ka.resp.name": "cart-7d9f6c5b8d-x2kqz", "ka.target.resource": "pods""#,
            r#""ka.target.pod.name": "cart-7d9f6c5b8d-x2kqz""#,
        ] {
            let fields =
                format!(r#""ka.user.name": "kim", "ka.target.namespace": "shop", {target}"#);
            assert_eq!(
                scope("agent", "k8s_audit", &fields).unwrap().key,
                in_pod.key,
                "{target}"
            );
        }

        // An audit event about an object that is not a pod has the scope of its user.
        let secret =
            r#""ka.user.name": "kim", "ka.target.namespace": "shop", "ka.target.name": "cart""#;
        assert_eq!(
            &*scope("agent", "k8s_audit", secret).unwrap().name,
            "Kubernetes user kim"
        );
    }

    #[test]
    fn other_alerts_have_the_scope_of_their_container_or_host_or_none() {
        let name =
            |source, fields| scope("agent", source, fields).map(|scope| scope.name.to_string());
        assert_eq!(
            name("syscall", r#""container.name": "db""#).unwrap(),
            "db on web-3"
        );
        assert_eq!(
            [name("", "").unwrap(), name("syscalls", "").unwrap()],
            ["web-3"; 2]
        );
        assert_eq!(
            [
                name("internal", POD),
                name("aws_cloudtrail", ""),
                name("k8s_audit", "")
            ],
            [None, None, None]
        );
        assert_ne!(
            scope("agent", "syscall", POD),
            scope("http_input", "syscall", POD)
        );
    }

    #[test]
    fn tactics_are_those_of_the_matrix_in_its_order() {
        let tactics =
            Tactics::of(["impact", "port_knocking"]).union(Tactics::of(["execution", "impact"]));
        assert_eq!(tactics.names().collect::<Vec<_>>(), ["execution", "impact"]);
    }
}
