//! An alert's origin: who or what is behind it. Alerts with the same origin form an incident.
//!
//! Agents report a host process's origin in the `origin.kind`, `origin.user`, `origin.address` and
//! `origin.name` output fields. All other origins are derived from standard Falco fields.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::hash_input::HashInput;
use super::normalize::mask_hostname;
use super::resource::infer_workload;
use super::{Alert, Text, split_cluster};

/// The maximum length of each origin field. The alert's sender controls these strings, and they're
/// stored in the replicated state. The origin key is computed before truncation.
const TEXT_BYTES_MAX: usize = 200;

/// The fields in which Falco's cloud plugins name the acting user. The first nonempty field wins.
pub const CLOUD_USER_FIELDS: [&str; 5] = [
    "ct.user.arn",
    "ct.user",
    "gcp.user",
    "okta.actor.name",
    "github.user",
];

/// The fields that distinguish cloud users with the same name. The first nonempty field wins.
pub const CLOUD_ID_FIELDS: [&str; 2] = ["ct.user.accountid", "okta.actor.id"];

/// Maximum length of [`Alert::kubernetes_user`].
pub const KUBERNETES_USER_BYTES_MAX: usize = 160;

/// Who or what is behind an alert. Fields that don't apply to the origin's kind are empty.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    #[serde(rename = "1")]
    pub key: OriginKey,
    #[serde(rename = "2")]
    pub kind: OriginKind,
    /// The Kubernetes cluster, if it has a name.
    #[serde(rename = "3")]
    pub cluster: Text,
    /// The host. Empty for workloads, Kubernetes users and cloud users.
    #[serde(rename = "4")]
    pub host: Text,
    /// The login user, job owner, Kubernetes user or cloud user. An exec session's users are added to its
    /// incident's origin when their audit events arrive, and don't affect the key.
    #[serde(rename = "5")]
    pub user: Text,
    /// The login's client address. Under tmux or screen, this lists the addresses of all the user's
    /// active logins, separated by `, `.
    #[serde(rename = "6")]
    pub address: Text,
    /// A kind-specific name, such as a service's unit. See [`OriginKind`].
    #[serde(rename = "7")]
    pub name: Text,
    /// The parts of a `user` that names several: an exec session's possible users, or a Kubernetes
    /// user followed by the user that it impersonated.
    #[serde(rename = "8", default, skip_serializing_if = "<[Text]>::is_empty")]
    pub users: Box<[Text]>,
    /// If a Kubernetes user is a service account, the `NAMESPACE/WORKLOAD` whose token it presented.
    /// This doesn't affect the key.
    #[serde(rename = "9", default, skip_serializing_if = "str::is_empty")]
    pub token_workload: Text,
}

/// A hash of an [`Origin`]'s fields and the kind of sender that delivered the alert, such as
/// `agent`.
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
    /// All logins by one user from one address. [`Origin::name`] may be a [`SharedSession`]. For a
    /// login without an address, it's the terminal or session.
    Login,
    /// All runs of a scheduled job. The name is its command or its timer unit.
    Job,
    /// A service. The name is its unit.
    Service,
    /// All pods of a Kubernetes workload, and most audit events about them. The name is
    /// `NAMESPACE/WORKLOAD`.
    Workload,
    /// A command that the runtime started in a running pod, or an ephemeral container. The name is
    /// `NAMESPACE/POD`, but the key is computed from the session's ID.
    #[strum(serialize = "exec")]
    ExecSession,
    /// A non-Kubernetes container. The name is the container name, falling back to the image.
    Container,
    /// The user behind an audit event that doesn't target a pod, or that asks to run a command in
    /// one. In the second case, the name is `NAMESPACE/WORKLOAD`.
    KubernetesUser,
    /// The user behind an event from a cloud service. The name is the event source.
    CloudUser,
    /// Anything on a host with no more specific origin, such as Falco alerts from outside
    /// containers. The name is the event source, or empty for syscalls.
    Host,
    /// A Tiercel component that the cluster reports on. The name is the component name.
    Component,
    /// Alerts from a sender that has exhausted its quota in the replicated state. [`Origin::host`]
    /// holds the sender's name.
    Overflow,
}

/// A session that any of a user's logins can attach to. Its name is the value of `origin.name`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::EnumString, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum SharedSession {
    Tmux,
    Screen,
    #[strum(serialize = "systemd --user")]
    UserManager,
}

impl SharedSession {
    pub fn name(self) -> &'static str {
        self.into()
    }
}

impl OriginKind {
    /// Returns the name used in the REST API and the `origin.kind` field.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// The parts of an origin, borrowed from an alert.
#[derive(Debug, Clone, Copy)]
pub(super) struct OriginParts<'a> {
    kind: OriginKind,
    cluster: &'a str,
    host: &'a str,
    user: &'a str,
    /// A cloud user's account, or the user that a Kubernetes user impersonated.
    user_id: &'a str,
    address: &'a str,
    name: &'a str,
}

impl<'a> OriginParts<'a> {
    fn named(kind: OriginKind, host: &'a str, name: &'a str) -> Self {
        Self {
            kind,
            cluster: "",
            host,
            user: "",
            user_id: "",
            address: "",
            name,
        }
    }

    pub(super) fn in_cluster(self, cluster: &'a str) -> Self {
        Self { cluster, ..self }
    }

    /// Names a container after its image, because a container's name may be new on every run.
    pub(super) fn by_image(self, image: Option<&'a str>) -> Self {
        let image = image.filter(|_| self.kind == OriginKind::Container);
        let name = image.unwrap_or(self.name);
        Self { name, ..self }
    }

    /// Returns hash input that is the same for this origin on every host. The hostname is masked in
    /// `name` because a job's command often includes the hostname, as in `backup --to /srv/web-1`.
    pub(super) fn host_independent_hash_input(self, sender_kind: &str) -> HashInput {
        let name = &mask_hostname(self.name, self.host);
        OriginParts { name, ..self }.hash_input_without_host(sender_kind)
    }

    fn hash_input_without_host(self, sender_kind: &str) -> HashInput {
        let mut input = HashInput::default();
        for text in [
            sender_kind,
            self.kind.name(),
            self.user,
            self.address,
            self.name,
        ] {
            input.push(text);
        }
        if !self.cluster.is_empty() || !self.user_id.is_empty() {
            input.push(self.cluster);
            input.push(self.user_id);
        }
        input
    }

    pub(super) fn to_origin(self, sender_kind: &str) -> Origin {
        let mut input = self.hash_input_without_host(sender_kind);
        input.push(self.host);

        let user = if self.kind == OriginKind::KubernetesUser {
            describe_kubernetes_user(self.user, self.user_id).into()
        } else {
            truncate(self.user)
        };
        let users = if self.kind == OriginKind::KubernetesUser && !self.user_id.is_empty() {
            [self.user, self.user_id].map(truncate).into()
        } else {
            Box::default()
        };
        Origin {
            key: OriginKey(input.secure_hash()),
            kind: self.kind,
            cluster: truncate(self.cluster),
            host: truncate(self.host),
            user,
            address: truncate(self.address),
            name: truncate(self.name),
            users,
            token_workload: Text::default(),
        }
    }
}

fn describe_kubernetes_user(user: &str, impersonated: &str) -> String {
    let mut description = match impersonated {
        "" => user.to_owned(),
        _ => format!("{user} as {impersonated}"),
    };
    description.truncate(description.floor_char_boundary(KUBERNETES_USER_BYTES_MAX));
    description
}

pub(super) fn truncate(text: &str) -> Text {
    match text {
        // Avoid allocating for an empty string.
        "" => Text::default(),
        _ => crate::truncate(text, TEXT_BYTES_MAX).into(),
    }
}

impl Origin {
    /// Returns the [`OriginKind::Overflow`] origin for a sender.
    pub fn overflow(sender_kind: &str, sender: &str) -> Self {
        let (_, cluster) = split_cluster(sender);
        OriginParts::named(OriginKind::Overflow, sender, "")
            .in_cluster(cluster)
            .to_origin(sender_kind)
    }

    /// Returns the login's client addresses.
    pub fn addresses(&self) -> impl Iterator<Item = &str> {
        self.address
            .split(", ")
            .filter(|address| !address.is_empty())
    }

    pub fn shared_session(&self) -> Option<SharedSession> {
        let session = self.name.parse().ok();
        session.filter(|_| self.kind == OriginKind::Login)
    }

    /// Describes a shared session without its logins, such as `tmux session for carol`.
    pub fn describe_shared_session(&self) -> Option<String> {
        let program = self.shared_session()?.name();
        Some(format!("{program} session for {}", self.user))
    }

    /// Describes the origin without its host, such as `login by carol from 192.0.2.7`. Returns an
    /// empty string if the origin is the host itself.
    pub fn describe(&self) -> String {
        let Self {
            user,
            address,
            name,
            ..
        } = self;

        if let Some(session) = self.describe_shared_session() {
            return match &**address {
                "" => format!("{session}, no active remote login"),
                _ => format!("{session}, logged in from {address}"),
            };
        }

        match self.kind {
            OriginKind::Login => match (&**name, &**address) {
                ("", "") => format!("login by {user}"),
                (_, "") => format!("login by {user} on {name}"),
                (_, _) => format!("login by {user} from {address}"),
            },
            OriginKind::Job if user.is_empty() => format!("scheduled job {name}"),
            OriginKind::Job => format!("scheduled job for {user}: {name}"),
            OriginKind::Service => format!("service {}", name.trim_end_matches(".service")),
            OriginKind::ExecSession if user.is_empty() => format!("exec session in {name}"),
            OriginKind::ExecSession => format!("exec session by {user} in {name}"),
            OriginKind::Container => format!("container {name}"),
            OriginKind::KubernetesUser if name.is_empty() => format!("Kubernetes user {user}"),
            OriginKind::KubernetesUser => format!("Kubernetes user {user} in {name}"),
            OriginKind::CloudUser => format!("{name} user {user}"),
            OriginKind::Workload | OriginKind::Host | OriginKind::Component => name.to_string(),
            OriginKind::Overflow => "too many findings".to_owned(),
        }
    }
}

impl fmt::Display for Origin {
    /// Writes the display name, such as `prod, shop/checkout` or `web-3, service nginx`.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (_, host_cluster) = split_cluster(&self.host);
        if !self.cluster.is_empty() && *self.cluster != *host_cluster {
            write!(formatter, "{}, ", self.cluster)?;
        }

        let description = self.describe();
        let has_both = !self.host.is_empty() && !description.is_empty();
        let separator = if has_both { ", " } else { "" };
        write!(formatter, "{}{separator}{description}", self.host)
    }
}

impl Alert {
    /// Returns `NAMESPACE/WORKLOAD` for the pod where the event happened, or for an audit event's
    /// target pod.
    ///
    /// The workload is inferred from the pod name unless the alert names it. Audit events never do.
    pub fn workload(&self) -> Option<String> {
        let (namespace, pod) = self.own_or_target_pod()?;
        let name = self.corrected_workload().unwrap_or(infer_workload(pod));
        Some(format!("{namespace}/{name}"))
    }

    /// Returns the workload name that Kubernetes reports, if the pod name implies a different one.
    pub fn corrected_workload(&self) -> Option<&str> {
        let (_, pod) = self.pod()?;
        self.text("k8smeta.workload.name")
            .filter(|name| *name != infer_workload(pod))
    }

    /// Returns the namespace and name of the pod where the event happened, or of an audit event's
    /// target pod.
    pub fn own_or_target_pod(&self) -> Option<(&str, &str)> {
        if &*self.source == "k8s_audit" {
            self.target_pod()
        } else if self.is_syscall() {
            self.pod()
        } else {
            None
        }
    }

    /// Returns the ID of the exec session in which the event happened.
    pub fn exec_session(&self) -> Option<&str> {
        if self.is_syscall() && self.text("origin.kind")? == OriginKind::ExecSession.name() {
            self.text("origin.name")
        } else {
            None
        }
    }

    /// Returns the alert's origin. `workload` must come from [`Self::workload`].
    pub(super) fn origin_parts<'a>(
        &'a self,
        sender_kind: &str,
        host: &'a str,
        workload: Option<&'a str>,
    ) -> OriginParts<'a> {
        let field = |name| self.text(name).unwrap_or_default();

        // A component's incident is resolved automatically when the component recovers, so only the
        // cluster's own alerts may have a component origin.
        if sender_kind == "cluster" {
            let component = self.text("origin.name").unwrap_or(&self.rule);
            return OriginParts::named(OriginKind::Component, host, component);
        }

        // `origin.kind` takes precedence over the container. Inside a container, the agent sets
        // this field only if a user started the container, and that user could spoof the container
        // ID.
        let reported_kind = match field("origin.kind") {
            "login" => Some(OriginKind::Login),
            "job" => Some(OriginKind::Job),
            "service" => Some(OriginKind::Service),
            _ => None,
        };
        if let Some(kind) = reported_kind.filter(|_| &*self.source != "k8s_audit") {
            return OriginParts {
                user: field("origin.user"),
                address: field("origin.address"),
                ..OriginParts::named(kind, host, field("origin.name"))
            };
        }

        if let Some(session) = self.exec_session() {
            return OriginParts::named(OriginKind::ExecSession, host, session);
        }
        if let Some(workload) = workload {
            // Falco doesn't report sessions, so its requests stay with the commands that they ran.
            if sender_kind == "agent" && self.is_exec_request() {
                return OriginParts {
                    user: field("ka.user.name"),
                    user_id: field("ka.impuser.name"),
                    ..OriginParts::named(OriginKind::KubernetesUser, "", workload)
                };
            }
            return OriginParts::named(OriginKind::Workload, "", workload);
        }
        if let ("k8s_audit", Some(user)) = (&*self.source, self.text("ka.user.name")) {
            return OriginParts {
                user,
                user_id: field("ka.impuser.name"),
                ..OriginParts::named(OriginKind::KubernetesUser, "", "")
            };
        }
        if self.may_have_cloud_user()
            && let Some(user) = self.first_text(&CLOUD_USER_FIELDS)
        {
            return OriginParts {
                user,
                user_id: self.first_text(&CLOUD_ID_FIELDS).unwrap_or_default(),
                ..OriginParts::named(OriginKind::CloudUser, "", &self.source)
            };
        }
        if let Some(container) = self.container().filter(|_| self.is_syscall()) {
            return OriginParts::named(OriginKind::Container, host, container);
        }

        let name = if self.is_syscall() { "" } else { &*self.source };
        OriginParts::named(OriginKind::Host, host, name)
    }

    /// Returns the fields that determine a syscall alert's origin. An alert with only these fields
    /// has the same origin.
    pub fn origin_fields(&self) -> Vec<(&'static str, &str)> {
        let named_field = |name| Some((name, self.text(name)?));

        if self.exec_session().is_some() {
            let names = ["k8s.ns.name", "k8s.pod.name", "origin.kind", "origin.name"];
            return names.into_iter().filter_map(named_field).collect();
        }
        if matches!(self.text("origin.kind"), Some("login" | "job" | "service")) {
            let names = [
                "origin.address",
                "origin.kind",
                "origin.name",
                "origin.user",
            ];
            return names.into_iter().filter_map(named_field).collect();
        }
        if let Some((namespace, pod)) = self.pod() {
            // Omitting a redundant name keeps the fields stable while the API server is down.
            let workload = self.corrected_workload();
            let mut fields = vec![("k8s.ns.name", namespace), ("k8s.pod.name", pod)];
            fields.extend(workload.map(|name| ("k8smeta.workload.name", name)));
            return fields;
        }

        let names = [
            "container.name",
            "container.image.repository",
            "container.id",
        ];
        let mut fields = names.into_iter().filter_map(named_field);
        Vec::from_iter(fields.find(|(_, value)| Some(*value) == self.container()))
    }

    /// Returns whether the alert comes from an event source that Tiercel doesn't implement.
    pub fn may_have_cloud_user(&self) -> bool {
        !self.is_syscall() && !matches!(&*self.source, "k8s_audit" | "internal")
    }

    /// Returns who made an audited request: `kim`, or `proxy as kim` for an impersonated user.
    pub fn kubernetes_user(&self) -> Option<String> {
        let user = self.text("ka.user.name")?;
        let impersonated = self.text("ka.impuser.name").unwrap_or_default();
        Some(describe_kubernetes_user(user, impersonated))
    }

    /// Returns `NAMESPACE/WORKLOAD` for the pod whose token was used for an audited request.
    pub(super) fn token_workload(&self) -> Option<String> {
        let user = self.text("ka.user.name")?;
        let (namespace, _) = user
            .strip_prefix("system:serviceaccount:")?
            .split_once(':')?;
        let workload = infer_workload(self.text("ka.user.pod.name")?);
        Some(format!("{namespace}/{workload}"))
    }

    fn is_exec_request(&self) -> bool {
        &*self.source == "k8s_audit"
            && self.text("ka.user.name").is_some()
            && matches!(
                self.text("ka.target.subresource"),
                Some("exec" | "attach" | "ephemeralcontainers")
            )
    }

    fn is_syscall(&self) -> bool {
        // Like falcosidekick, the HTTP input defaults a missing source to `syscalls`.
        //
        // A `response` alert records an action, such as pausing a container. It's treated as a
        // syscall alert so that it has the same origin as the alerts about the action's target.
        matches!(&*self.source, "syscall" | "syscalls" | "" | "response")
    }

    /// Returns the namespace and name of an audit event's target pod.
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
    fn displays_each_origin_kind() {
        let tmux = login_from("192.0.2.7, 192.0.2.8") + r#", "origin.name": "tmux""#;
        let job = r#""origin.kind": "job", "origin.user": "root", "origin.name": "/sbin/backup""#;
        let service = r#""origin.kind": "service", "origin.name": "nginx.service""#;
        let secret =
            r#""ka.user.name": "kim", "ka.target.namespace": "shop", "ka.target.name": "cart""#;

        for (source, fields, name) in [
            (
                "syscall",
                &*login_from("192.0.2.7"),
                "web-3, login by carol from 192.0.2.7",
            ),
            (
                "syscall",
                &tmux,
                "web-3, tmux session for carol, logged in from 192.0.2.7, 192.0.2.8",
            ),
            (
                "syscall",
                job,
                "web-3, scheduled job for root: /sbin/backup",
            ),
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
    fn login_takes_precedence_over_pod() {
        let fields = format!("{POD}, {}", login_from("192.0.2.7"));
        let name = origin("syscall", &fields).to_string();
        assert_eq!(name, "web-3, login by carol from 192.0.2.7");
    }

    #[test]
    fn client_address_affects_every_key() {
        let owner = identity("agent", "web-3", "syscall", &login_from("192.0.2.7"));
        let attacker = identity("agent", "web-3", "syscall", &login_from("192.0.2.8"));

        assert_ne!(owner.origin.key, attacker.origin.key);
        assert_ne!(owner.fingerprint, attacker.fingerprint);
        assert_ne!(owner.spread_key, attacker.spread_key);
        assert_ne!(owner.incident_group, attacker.incident_group);
    }

    #[test]
    fn cluster_affects_every_key() {
        for (source, fields, name) in [
            ("syscall", POD, "prod, shop/cart"),
            ("syscall", r#""proc.name": "sh""#, "prod, web-3"),
            (
                "k8s_audit",
                r#""ka.user.name": "kim""#,
                "prod, Kubernetes user kim",
            ),
        ] {
            let [prod, others @ ..] = ["prod", "staging", ""].map(|cluster| {
                let fields = format!(r#"{fields}, "k8s.cluster.name": "{cluster}""#);
                identity("http_input", "web-3", source, &fields)
            });

            assert_eq!(prod.origin.to_string(), name);
            for other in others {
                assert_ne!(prod.origin.key, other.origin.key);
                assert_ne!(prod.fingerprint, other.fingerprint);
                assert_ne!(prod.spread_key, other.spread_key);
                assert_ne!(prod.incident_group, other.incident_group);
            }
        }
    }

    #[test]
    fn cloud_alerts_are_grouped_by_user() {
        let post = |host, fields: &str| identity("http_input", host, "cloud", fields);
        for field in CLOUD_USER_FIELDS {
            let [kim, eve] = ["kim", "eve"].map(|user| format!(r#""{field}": "{user}""#));
            let first = post("falco-0", &kim);

            assert_eq!(first.origin.to_string(), "cloud user kim");
            assert_eq!(first.origin, post("falco-1", &kim).origin);
            assert_ne!(first.origin.key, post("falco-0", &eve).origin.key);
            assert_ne!(first.incident_group, post("falco-0", &eve).incident_group);
        }

        let [first, second] = [1, 2].map(|account| {
            let fields = format!(r#""ct.user": "kim", "ct.user.accountid": "{account}""#);
            post("falco-0", &fields).origin.key
        });
        assert_ne!(first, second);
    }

    #[test]
    fn groups_same_program_across_hosts() {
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
    fn groups_jobs_that_differ_only_by_hostname() {
        let group = |host, target| {
            let fields = format!(r#""origin.kind": "job", "origin.name": "backup /srv/{target}""#);
            identity("agent", host, "syscall", &fields).incident_group
        };

        assert_eq!(group("web-1", "web-1"), group("web-2", "web-2"));
        assert_eq!(group("web-1@a", "web-1"), group("web-2@a", "web-2"));
        assert_ne!(group("web-1", "web-1"), group("web-2", "web-1"));
        assert_eq!(group("web-1", "web-10"), group("web-2", "web-10"));
        assert_eq!(group("back", "all"), group("web-2", "all"));
    }

    #[test]
    fn key_uses_untruncated_name() {
        let job = |suffix| {
            let name = format!("{}{suffix}", "x".repeat(TEXT_BYTES_MAX));
            origin(
                "syscall",
                &format!(r#""origin.kind": "job", "origin.name": "{name}""#),
            )
        };

        assert_eq!(job("a").name, job("b").name);
        assert_ne!(job("a").key, job("b").key);
    }

    #[test]
    fn pod_audit_event_has_workload_origin() {
        // An audit event can identify a pod in three ways.
        for target in [
            r#""ka.target.name": "cart-7d9f6c5b8d-x2kqz", "ka.target.subresource": "portforward""#,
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
    fn exec_request_belongs_to_its_user_unless_falco_reports_it() {
        let fields = r#""ka.user.name": "kim", "ka.target.namespace": "shop", "ka.target.name": "cart-0", "ka.target.subresource": "exec""#;
        let names = ["agent", "http_input"].map(|sender| {
            identity(sender, "web-3", "k8s_audit", fields)
                .origin
                .to_string()
        });
        assert_eq!(names, ["Kubernetes user kim in shop/cart", "shop/cart"]);
    }

    #[test]
    fn users_behind_an_impersonating_proxy_have_separate_origins() {
        let [kim, eve] = ["kim", "eve"].map(|user| {
            let fields = format!(r#""ka.user.name": "proxy", "ka.impuser.name": "{user}""#);
            origin("k8s_audit", &fields)
        });
        assert_ne!(kim.key, eve.key);
        assert_eq!(&*kim.user, "proxy as kim");
    }

    #[test]
    fn origin_cannot_be_spoofed_across_sender_kinds() {
        let posted = identity("http_input", "web-3", "syscall", POD);
        assert_ne!(posted.origin.key, origin("syscall", POD).key);

        let component = r#""origin.kind": "component", "origin.name": "disk""#;
        let from_cluster = identity("cluster", "web-3", "internal", component);
        assert_eq!(from_cluster.origin.kind, OriginKind::Component);
        assert_eq!(origin("internal", component).kind, OriginKind::Host);
    }
}
