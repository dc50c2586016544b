//! The origin of an alert: who or what is behind it. The alerts of one origin form an incident.
//!
//! An agent describes the origin of a process on a host in the output fields `origin.kind`,
//! `origin.user`, `origin.address` and `origin.name`. All other origins follow from the fields that
//! Falco has too.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::normalise::without_hostname;
use super::parts::Parts;
use super::resource::workload;
use super::{Alert, Text};

/// Limit for the texts of an origin in bytes. Senders choose them, and the replicated state keeps
/// them. The key of an origin is computed from the complete texts.
const TEXT_BYTES_MAX: usize = 200;

/// Who or what is behind an alert. Texts that do not apply to its kind are empty.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    pub key: OriginKey,
    pub kind: OriginKind,
    /// The host. Workloads and Kubernetes users have none.
    pub host: Text,
    /// The user of a login or a job, or the Kubernetes user.
    pub user: Text,
    /// The address of the client of a login. Below tmux or screen, these are the addresses of all
    /// open logins of the user, separated by `, `.
    pub address: Text,
    /// A name whose meaning depends on the kind, such as the unit of a service: see [`OriginKind`].
    pub name: Text,
}

/// A hash of all parts of an [`Origin`], and of the kind of its sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct OriginKey(pub u128);

#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    strum::IntoStaticStr,
)]
#[strum(serialize_all = "snake_case")]
pub enum OriginKind {
    /// All logins of one user from one address. For a process below `tmux`, `screen` or
    /// `systemd --user`, the name is that program. For a login without an address, the name is the
    /// terminal or the session.
    Login,
    /// All runs of a scheduled job. The name is its command or its timer unit.
    Job,
    /// The name is the unit.
    Service,
    /// All pods of a Kubernetes workload, and the audit events about them. The name is
    /// `NAMESPACE/WORKLOAD`.
    Workload,
    /// A container outside of Kubernetes. The name is that of the container, or else its image.
    Container,
    /// The user of an audit event that is not about a pod.
    KubernetesUser,
    /// Everything on a host that has none of the other origins, such as the alerts of Falco outside
    /// of containers. The name is the event source, unless that is the system calls.
    Host,
    /// A part of Tiercel that the cluster reports about. The name is that of the component.
    Component,
    /// The alerts of a sender that has used up its share of the state. The host is the sender.
    Overflow,
}

impl OriginKind {
    /// Returns the name used in the REST API and in the field `origin.kind`.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// The parts of an origin, borrowed from an alert.
#[derive(Debug, Clone, Copy)]
pub(super) struct OriginParts<'a> {
    kind: OriginKind,
    host: &'a str,
    user: &'a str,
    address: &'a str,
    name: &'a str,
}

impl<'a> OriginParts<'a> {
    fn named(kind: OriginKind, host: &'a str, name: &'a str) -> Self {
        Self {
            kind,
            host,
            user: "",
            address: "",
            name,
        }
    }

    /// Returns the input of a hash that is the same for this origin on all hosts. The command of a
    /// job often names its host, as in `backup --to /srv/web-1`.
    pub(super) fn on_any_host(self, sender_kind: &str) -> Parts {
        let name = &without_hostname(self.name, self.host);
        OriginParts { name, ..self }.all_but_host(sender_kind)
    }

    fn all_but_host(self, sender_kind: &str) -> Parts {
        let mut parts = Parts::default();
        for text in [
            sender_kind,
            self.kind.name(),
            self.user,
            self.address,
            self.name,
        ] {
            parts.push(text);
        }
        parts
    }

    pub(super) fn to_origin(self, sender_kind: &str) -> Origin {
        let mut parts = self.all_but_host(sender_kind);
        parts.push(self.host);

        Origin {
            key: OriginKey(parts.secure_hash()),
            kind: self.kind,
            host: bounded(self.host),
            user: bounded(self.user),
            address: bounded(self.address),
            name: bounded(self.name),
        }
    }
}

fn bounded(text: &str) -> Text {
    match text {
        // An empty text needs no memory of its own.
        "" => Text::default(),
        _ => text[..text.floor_char_boundary(TEXT_BYTES_MAX)].into(),
    }
}

impl Origin {
    /// Returns the origin for the alerts of a sender that has used up its share of the state.
    pub fn overflow(sender_kind: &str, sender: &str) -> Self {
        OriginParts::named(OriginKind::Overflow, sender, "").to_origin(sender_kind)
    }

    /// Returns the addresses from which the login came.
    pub fn addresses(&self) -> impl Iterator<Item = &str> {
        self.address
            .split(", ")
            .filter(|address| !address.is_empty())
    }

    /// Describes the origin without its host, such as `login of carol from 192.0.2.7`. The text is
    /// empty if the origin is the host itself.
    pub fn describe(&self) -> String {
        let Self {
            user,
            address,
            name,
            ..
        } = self;

        match self.kind {
            OriginKind::Login => match (&**name, &**address) {
                ("tmux" | "screen" | "systemd --user", "") => {
                    format!("{name} of {user}, no remote login open")
                }
                ("tmux" | "screen" | "systemd --user", _) => {
                    format!("{name} of {user}, logged in from {address}")
                }
                ("", "") => format!("login of {user}"),
                (_, "") => format!("login of {user} on {name}"),
                (_, _) => format!("login of {user} from {address}"),
            },
            OriginKind::Job if user.is_empty() => format!("scheduled job {name}"),
            OriginKind::Job => format!("scheduled job of {user}: {name}"),
            OriginKind::Service => format!("service {}", name.trim_end_matches(".service")),
            OriginKind::Container => format!("container {name}"),
            OriginKind::KubernetesUser => format!("Kubernetes user {user}"),
            OriginKind::Workload | OriginKind::Host | OriginKind::Component => name.to_string(),
            OriginKind::Overflow => "too many findings".to_owned(),
        }
    }
}

impl fmt::Display for Origin {
    /// Writes the name that people see, such as `shop/checkout` or `web-3, service nginx`.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let description = self.describe();
        let has_both = !self.host.is_empty() && !description.is_empty();
        let separator = if has_both { ", " } else { "" };
        write!(formatter, "{}{separator}{description}", self.host)
    }
}

impl Alert {
    /// Returns the workload of the pod in which the event happened, or that an audit event is
    /// about, as `NAMESPACE/WORKLOAD`.
    ///
    /// The workload is always guessed from the name of the pod, because audit events do not name
    /// it. This gives the audit events and the system calls of a pod the same origin.
    pub fn workload(&self) -> Option<String> {
        let (namespace, pod) = self.own_or_target_pod()?;
        Some(format!("{namespace}/{}", workload(pod)))
    }

    /// Returns namespace and name of the pod in which the event happened, or that an audit event is
    /// about.
    pub fn own_or_target_pod(&self) -> Option<(&str, &str)> {
        if &*self.source == "k8s_audit" {
            self.target_pod()
        } else if self.is_system_call() {
            self.pod()
        } else {
            None
        }
    }

    /// Returns the origin of the alert. `workload` is the result of [`Self::workload`].
    pub(super) fn origin_parts<'a>(
        &'a self,
        sender_kind: &str,
        host: &'a str,
        workload: Option<&'a str>,
    ) -> OriginParts<'a> {
        let field = |name| self.text(name).unwrap_or_default();

        // The incident of a component is resolved automatically when the component recovers. So
        // only alerts from the cluster itself may have a component as their origin.
        if sender_kind == "cluster" {
            let component = self.text("origin.name").unwrap_or(&self.rule);
            return OriginParts::named(OriginKind::Component, host, component);
        }

        // The field `origin.kind` takes precedence over the container. Inside a container, the
        // agent sets that field only if a user has started the container, and that user can fake
        // the container's ID.
        let named_kind = match field("origin.kind") {
            "login" => Some(OriginKind::Login),
            "job" => Some(OriginKind::Job),
            "service" => Some(OriginKind::Service),
            _ => None,
        };
        if let Some(kind) = named_kind.filter(|_| &*self.source != "k8s_audit") {
            return OriginParts {
                kind,
                host,
                user: field("origin.user"),
                address: field("origin.address"),
                name: field("origin.name"),
            };
        }

        if let Some(workload) = workload {
            return OriginParts::named(OriginKind::Workload, "", workload);
        }
        if let ("k8s_audit", Some(user)) = (&*self.source, self.text("ka.user.name")) {
            return OriginParts {
                user,
                ..OriginParts::named(OriginKind::KubernetesUser, "", "")
            };
        }
        if let Some(container) = self.container().filter(|_| self.is_system_call()) {
            return OriginParts::named(OriginKind::Container, host, container);
        }

        let name = if self.is_system_call() {
            ""
        } else {
            &*self.source
        };
        OriginParts::named(OriginKind::Host, host, name)
    }

    /// Returns the fields that decide the origin of an alert about a system call. An alert with only
    /// these fields has the same origin.
    pub fn origin_fields(&self) -> Vec<(&'static str, &str)> {
        let present = |name| Some((name, self.text(name)?));

        if matches!(self.text("origin.kind"), Some("login" | "job" | "service")) {
            let names = [
                "origin.address",
                "origin.kind",
                "origin.name",
                "origin.user",
            ];
            return names.into_iter().filter_map(present).collect();
        }
        if let Some((namespace, pod)) = self.pod() {
            return vec![("k8s.ns.name", namespace), ("k8s.pod.name", pod)];
        }

        let names = [
            "container.name",
            "container.image.repository",
            "container.id",
        ];
        let mut fields = names.into_iter().filter_map(present);
        Vec::from_iter(fields.find(|(_, value)| Some(*value) == self.container()))
    }

    fn is_system_call(&self) -> bool {
        // The HTTP input fills in `syscalls` for a missing source, as falcosidekick does. An alert
        // with the source `response` records an action, such as a pause. It counts as a system
        // call, so that it gets the same origin as the alerts about the target of the action.
        matches!(&*self.source, "syscall" | "syscalls" | "" | "response")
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
    use crate::Identity;

    const POD: &str = r#""k8s.ns.name": "shop", "k8s.pod.name": "cart-7d9f6c5b8d-x2kqp", "container.name": "cart""#;

    fn identity(sender_kind: &str, host: &str, source: &str, fields: &str) -> Identity {
        let json = format!(
            r#"{{"rule": "r", "priority": "Warning", "hostname": "{host}", "source": "{source}", "output": "",
                "time": "2026-11-23T10:33:53Z", "output_fields": {{{fields}}}}}"#
        );
        let alert = Alert::from_falco_json(&json).unwrap();
        alert.identity(sender_kind, host)
    }

    fn origin(source: &str, fields: &str) -> Origin {
        identity("agent", "web-3", source, fields).origin
    }

    fn login_from(address: &str) -> String {
        format!(r#""origin.kind": "login", "origin.user": "carol", "origin.address": "{address}""#)
    }

    #[test]
    fn each_kind_of_origin_has_a_name_for_people() {
        let tmux = login_from("192.0.2.7, 192.0.2.8") + r#", "origin.name": "tmux""#;
        let job = r#""origin.kind": "job", "origin.user": "root", "origin.name": "/sbin/backup""#;
        let service = r#""origin.kind": "service", "origin.name": "nginx.service""#;
        let secret =
            r#""ka.user.name": "kim", "ka.target.namespace": "shop", "ka.target.name": "cart""#;

        for (source, fields, name) in [
            (
                "syscall",
                &*login_from("192.0.2.7"),
                "web-3, login of carol from 192.0.2.7",
            ),
            (
                "syscall",
                &tmux,
                "web-3, tmux of carol, logged in from 192.0.2.7, 192.0.2.8",
            ),
            ("syscall", job, "web-3, scheduled job of root: /sbin/backup"),
            ("syscall", service, "web-3, service nginx"),
            ("syscall", POD, "shop/cart"),
            (
                "syscall",
                r#""container.name": "db""#,
                "web-3, container db",
            ),
            ("syscalls", r#""container.id": "host""#, "web-3"),
            ("k8s_audit", secret, "Kubernetes user kim"),
            ("aws_cloudtrail", "", "web-3, aws_cloudtrail"),
            ("internal", POD, "web-3, internal"),
        ] {
            assert_eq!(origin(source, fields).to_string(), name);
        }
    }

    #[test]
    fn login_stays_the_origin_in_a_container_that_looks_like_a_pod() {
        let fields = format!("{POD}, {}", login_from("192.0.2.7"));
        let name = origin("syscall", &fields).to_string();
        assert_eq!(name, "web-3, login of carol from 192.0.2.7");
    }

    #[test]
    fn same_command_from_another_address_has_nothing_in_common() {
        let owner = identity("agent", "web-3", "syscall", &login_from("192.0.2.7"));
        let thief = identity("agent", "web-3", "syscall", &login_from("192.0.2.8"));

        assert_ne!(owner.origin.key, thief.origin.key);
        assert_ne!(owner.fingerprint, thief.fingerprint);
        assert_ne!(owner.spread_key, thief.spread_key);
        assert_ne!(owner.incident_group, thief.incident_group);
    }

    #[test]
    fn origins_that_differ_only_in_the_host_share_a_group_if_the_program_is_the_same() {
        let read = |host, program, file| {
            let fields = format!(r#""proc.exepath": "{program}", "fd.name": "{file}""#);
            identity("agent", host, "syscall", &fields)
        };
        let first = read("a-1", "/bin/tar", "/etc/shadow");
        let second = read("b-1", "/bin/tar", "/etc/sudoers");

        assert_ne!(first.origin.key, second.origin.key);
        assert_eq!(first.incident_group, second.incident_group);
        assert_ne!(
            first.incident_group,
            read("b-1", "/bin/cat", "/etc/shadow").incident_group
        );
    }

    #[test]
    fn jobs_whose_commands_differ_only_in_the_name_of_their_host_share_a_group() {
        let group = |host, target| {
            let fields = format!(r#""origin.kind": "job", "origin.name": "backup /srv/{target}""#);
            identity("agent", host, "syscall", &fields).incident_group
        };

        assert_eq!(group("web-1", "web-1"), group("web-2", "web-2"));
        assert_ne!(group("web-1", "web-1"), group("web-2", "web-1"));
        assert_eq!(group("web-1", "web-10"), group("web-2", "web-10"));
        assert_eq!(group("back", "all"), group("web-2", "all"));
    }

    #[test]
    fn long_jobs_that_differ_only_at_their_end_are_different_origins() {
        let job = |end| {
            let name = format!("{}{end}", "x".repeat(TEXT_BYTES_MAX));
            origin(
                "syscall",
                &format!(r#""origin.kind": "job", "origin.name": "{name}""#),
            )
        };

        assert_eq!(job("a").name, job("b").name);
        assert_ne!(job("a").key, job("b").key);
    }

    #[test]
    fn audit_event_about_a_pod_has_the_origin_of_its_workload() {
        // Audit events name a pod in three ways.
        for target in [
            r#""ka.target.name": "cart-7d9f6c5b8d-x2kqz", "ka.target.subresource": "exec""#,
            r#""ka.resp.name": "cart-7d9f6c5b8d-x2kqz", "ka.target.resource": "pods""#,
            r#""ka.target.pod.name": "cart-7d9f6c5b8d-x2kqz""#,
        ] {
            let fields =
                format!(r#""ka.user.name": "kim", "ka.target.namespace": "shop", {target}"#);
            assert_eq!(
                origin("k8s_audit", &fields),
                origin("syscall", POD),
                "{target}"
            );
        }
    }

    #[test]
    fn sender_cannot_claim_the_origin_of_another_kind_of_sender() {
        let posted = identity("http_input", "web-3", "syscall", POD);
        assert_ne!(posted.origin.key, origin("syscall", POD).key);

        let component = r#""origin.kind": "component", "origin.name": "disk""#;
        let of_cluster = identity("cluster", "web-3", "internal", component);
        assert_eq!(of_cluster.origin.kind, OriginKind::Component);
        assert_eq!(origin("internal", component).kind, OriginKind::Host);
    }
}
