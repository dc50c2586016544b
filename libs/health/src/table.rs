//! Every component and check, and what their failures mean.
//!
//! `docs/reference/components.md` is generated from this file, including the variants' doc comments.

use std::time::Duration;

/// A group of checks whose failures have the same effect and the same kind of fix.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[cfg_attr(test, derive(strum::EnumIter, strum::EnumMessage))]
#[strum(serialize_all = "snake_case")]
pub enum ComponentKind {
    /// Replace the member.
    State,
    /// Restore the quorum.
    Commits,
    /// Free or replace the disk.
    Disk,
    /// Restart the member.
    Pipeline,
    /// Restart the member.
    Parser,
    /// Raise the memory limit.
    Memory,
    /// Fix the CA's files.
    Ca,
    /// Fix the system clocks.
    Clock,
    /// Fix the setting or file.
    Config,
    /// Fix the receiver, or the network path to it.
    Delivery,
    /// Check the disk and the other members.
    History,
    /// Raise `history.retention_size`.
    Retention,
    /// Check the backup directory.
    Backups,
    /// Run `tiercelctl cluster resume`, unless this is a rehearsal.
    Hold,
    /// Tune the noisy rule.
    Incidents,
    /// Run `tiercelctl cluster doctor`.
    Members,
    /// Run `tiercelctl agents list`.
    Agents,
    /// Run `tiercelctl agents token list`.
    JoinTokens,
    /// Fix the receiver.
    Receiver,

    /// Renew or replace the certificate.
    Certificate,
    /// Read the log, and report the bug.
    Crashes,

    /// Read the log.
    #[strum(serialize = "pipeline")]
    AgentPipeline,
    /// Run `tiercel-agent doctor`.
    Capture,
    /// Check the spool's disk and the network.
    Uplink,
    /// Revoke the certificate.
    Identity,
    /// Fix the rule, list, watch or file.
    Rules,
    /// Check the audit input.
    KubernetesAudit,
    /// Restore the agent's access to the source.
    Metadata,
    /// Fix the response settings.
    Response,
    /// Check the journal's disk.
    Journal,
    /// Fix the destination.
    Outputs,
}

/// How a component's health affects its process and the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ComponentSpec {
    pub on_failure: OnFailure,
    /// How long a check must be unhealthy before the leader raises an alert. `None` means never.
    pub alert_after: Option<Duration>,
    /// Whether recovering, or removing the agent, resolves the incident.
    pub resolves_automatically: bool,
}

impl Default for ComponentSpec {
    /// Also applies to the checks of a later release.
    fn default() -> Self {
        Self {
            on_failure: OnFailure::Warn,
            // Retries cover shorter outages.
            alert_after: Some(Duration::from_secs(20)),
            resolves_automatically: true,
        }
    }
}

/// What happens while a component is failed. Being degraded has none of these effects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnFailure {
    /// The process stays ready.
    Warn,
    NotReady,
    /// The member isn't ready. It can't send notifications either, so a leader steps down.
    StepDown,
    /// The agent isn't ready, and eventually asks to be restarted.
    Restart,
}

impl ComponentKind {
    pub fn name(self) -> &'static str {
        self.into()
    }

    pub fn spec(self) -> ComponentSpec {
        let mut spec = ComponentSpec::default();
        match self {
            Self::State
            | Self::Disk
            | Self::Parser
            | Self::Certificate
            | Self::Capture
            | Self::Uplink
            | Self::Rules => spec.on_failure = OnFailure::NotReady,
            Self::Pipeline => spec.on_failure = OnFailure::StepDown,
            Self::AgentPipeline => spec.on_failure = OnFailure::Restart,
            Self::Commits => {
                spec.on_failure = OnFailure::NotReady;
                // `members` reports the same problems.
                spec.alert_after = None;
            }
            // Each missing agent has its own alert. A short history can last for weeks and
            // shouldn't page anyone.
            Self::Agents | Self::Retention => spec.alert_after = None,
            // The alert couldn't be delivered until the hold had ended.
            Self::Hold => spec.alert_after = None,
            // Long enough to restart or add a member.
            Self::Members => spec.alert_after = Some(Duration::from_mins(3)),
            // A process in a crash loop doesn't stay up for long.
            Self::Crashes => spec.alert_after = Some(Duration::ZERO),
            // A stolen certificate is still compromised after the second machine stops.
            Self::Identity => spec.resolves_automatically = false,
            Self::Memory
            | Self::Ca
            | Self::Clock
            | Self::Config
            | Self::Delivery
            | Self::History
            | Self::Backups
            | Self::Incidents
            | Self::JoinTokens
            | Self::Receiver
            | Self::KubernetesAudit
            | Self::Metadata
            | Self::Response
            | Self::Journal
            | Self::Outputs => {}
        }
        spec
    }
}

/// Declares each check, and the component that it belongs to.
macro_rules! checks {
    ($($(#[$doc:meta])+ $check:ident in $component:ident,)+) => {
        /// One thing that can be unhealthy. Each check is reported, stored and timed separately, so
        /// that it can't clear or hide another.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr, strum::EnumString)]
        #[cfg_attr(test, derive(strum::EnumIter, strum::EnumMessage))]
        #[strum(serialize_all = "snake_case")]
        pub enum Check {
            $($(#[$doc])+ $check,)+
        }

        impl Check {
            pub fn component(self) -> ComponentKind {
                match self {
                    $(Self::$check => ComponentKind::$component,)+
                }
            }
        }
    };
}

checks! {
    /// Fails if the member is [quarantined](../tasks/backup.md#quarantined-member).
    State in State,
    /// Fails until the aggregator has joined the cluster and verified its membership.
    Membership in Commits,
    /// Fails if there is no leader, log entries have gone uncommitted for 10 seconds, or the member
    /// is [behind](durability.md#lagging-members) or shutting down.
    Commits in Commits,
    /// Fails if free space is below both 2% and 1 GiB, or log writes have hung for 10 seconds.
    /// Degraded below both 15% and 10 GiB.
    Disk in Disk,
    /// Fails if batching incoming alerts has stalled for 15 seconds.
    Batcher in Pipeline,
    /// The same for dispatching notifications.
    Dispatcher in Pipeline,
    /// Fails if parsing agents' alerts has stalled for 15 seconds.
    Parser in Parser,
    /// The same for critical alerts.
    CriticalParser in Parser,
    /// Degraded if, in the last minute, the member used over 90% of its
    /// [memory limit](../tasks/sizing.md#memory), had almost as many agents as the limit allows, or
    /// couldn't have taken its share of a failed member's agents.
    Memory in Memory,
    /// Fails if the member can't [renew its certificate](../tasks/certificates.md#renew) with
    /// `tls.ca_key_file`.
    Renewal in Ca,
    /// Fails if the member can't issue agent certificates that the cluster accepts. Degraded if
    /// their CA expires within 30 days, or its files were replaced with invalid ones.
    AgentCa in Ca,
    /// Degraded if the member's clock differs from the majority's by more than a second.
    Clock in Clock,
    /// Degraded if [cluster time](../tasks/cluster.md#clock-problems) has jumped or differs from
    /// the members' clocks.
    ClusterTime in Clock,
    /// Fails if reading the configuration file has hung for 30 seconds. Degraded if a shared
    /// setting can't be used, a secret was
    /// [missing at startup](../tasks/configuration.md#startup-errors), or a configuration file is
    /// invalid, ignored or missing, differs from the
    /// [shared configuration](../tasks/configuration.md#shared-configuration) or needs a restart.
    Config in Config,
    /// Degraded if the leader has failed five times in a row to list the Kubernetes nodes, so that
    /// a node without an agent may go unnoticed.
    NodeList in Config,
    /// Degraded if the files in `http_input_tls` can't be loaded.
    HttpInput in Config,
    /// Degraded if
    /// [other members deliver for the leader](../concepts/delivery.md#if-the-leader-cant-reach-a-receiver).
    Egress in Delivery,
    /// Degraded for 15 minutes after a notification for a
    /// [removed receiver](../tasks/notifications.md#remove-a-receiver) became a dead letter, so a
    /// page may still be open.
    RemovedReceivers in Delivery,
    /// Fails if the leader can't write incident activity to a
    /// [ClickHouse receiver](../tasks/history.md#alert-history-in-clickhouse). Degraded for 15
    /// minutes after activity was rejected or aged out before it was archived.
    ActivityArchive in Delivery,
    /// Fails if writes to the alert history are failing or have hung for 30 seconds.
    History in History,
    /// Fails if alerts copied from other members can't be written, or copying has hung for 5
    /// minutes. Degraded if the history is
    /// [incomplete or differs](durability.md#history-replication) from another member's.
    HistoryReplica in History,
    /// Degraded if incidents' [journal entries](../tasks/journal.md) can't be written or are still
    /// being copied from other members.
    Activity in History,
    /// Degraded if the history is [full](../tasks/history.md#keep-alerts-longer), and either covers
    /// less than 90% of `history.retention_time` (until it covers 95% again) or has evicted
    /// incident evidence in the last day. Always healthy with `history.backend: clickhouse` and a
    /// ClickHouse archive that has no `matchers`.
    Retention in Retention,
    /// Fails if the last scheduled backup failed or has hung for 5 minutes. Degraded if there has
    /// been no backup for two intervals, the backup is missing alerts or secrets, or backups were
    /// turned off in the last day.
    Backups in Backups,
    /// Fails while a restored cluster is [on hold](../tasks/backup.md#rehearse-a-restore).
    Hold in Hold,
    /// Degraded if a sender has exhausted its [incident quota](incidents.md#floods), or open
    /// incidents were evicted (marked `expired`) in the last day.
    Incidents in Incidents,
    /// Degraded if a member is unreachable, [behind](durability.md#lagging-members) or
    /// [slow](../tasks/cluster.md#high-latency-networks), or `cluster doctor` has another
    /// membership warning.
    Members in Members,
    /// Degraded if a host is [unprotected](../tasks/agents.md#unprotected-hosts), other than during
    /// a restart.
    Agents in Agents,
    /// Degraded if a [join token](../tasks/agents.md#join-tokens) that is in use is close to or past
    /// its expiration or its last use.
    TokenLimit in JoinTokens,
    /// Degraded if a host with one of the cluster's join tokens can't enroll.
    RejectedHosts in JoinTokens,
    /// Fails if the last delivery attempt failed, or no member can use the receiver. Degraded if
    /// the leader can't use it, or it has
    /// [dead letters](../tasks/notifications.md#failed-notifications) from the last 15 minutes or
    /// from restoring a backup. An archive is also degraded for 15 minutes after an alert aged out
    /// before it was archived.
    Receiver in Receiver,

    /// Fails if the certificate is missing, invalid, or expired and not being renewed. Degraded if
    /// it expires within 30 days or, on an agent that renews it, if it has expired or renewals have
    /// been failing for a day.
    Certificate in Certificate,
    /// Degraded until the agent has enrolled.
    Enrollment in Certificate,
    /// Degraded if the agent's certificate is for another name, for example because its host was
    /// [cloned or renamed](../tasks/images.md#fix-a-clone-or-a-renamed-host).
    NodeName in Certificate,
    /// Fails if the agent's certificate was revoked.
    Revocation in Certificate,
    /// Degraded for 15 minutes after a request, alert or file hit a bug in Tiercel. Only that item
    /// failed, and the log names it.
    Panics in Crashes,
    /// Degraded for 15 minutes, or until a clean restart, after the process crashed or was killed
    /// three times in 15 minutes. Also degraded if the files that track crashes can't be written.
    Restarts in Crashes,

    /// Fails if reading events has stalled for 5 seconds.
    CaptureLoop in AgentPipeline,
    /// The same for evaluating rules.
    Detect in AgentPipeline,
    /// The same for self-protection.
    SelfProtectionLoop in AgentPipeline,
    /// Fails if a required BPF hook isn't attached, or the agent hasn't seen its
    /// [test event](kernels.md#check-a-node) for a minute. Degraded if an optional hook failed to
    /// attach, the kernel [skipped events](kernels.md#linux-70-and-newer) in the last 15 minutes,
    /// or the agent sees no other processes, as in a pod without `hostPID`.
    Capture in Capture,
    /// Degraded if the self-protection BPF programs failed to load, or enforcement has stopped.
    SelfProtection in Capture,
    /// Fails if the spool (the on-disk alert queue) is hung or unwritable. Degraded after three
    /// minutes without a working connection to the cluster.
    Uplink in Uplink,
    /// Fails if [two machines](../tasks/certificates.md#revoke) are using the agent's certificate.
    Identity in Identity,
    /// Fails if no rules are enabled, or some failed to load. Degraded if the agent is using a
    /// previous version of a rule file; rules need an unavailable plugin; rules in a pod use
    /// `k8smeta.*` fields but `containers.kubernetes_api` is disabled; an entry in
    /// `rules.overrides` matches no rule; or the Sigma files contain no usable rules.
    Rules in Rules,
    /// Degraded if a rule file is missing and `rules.skip_missing` is set.
    RuleFiles in Rules,
    /// Degraded if rules can't be
    /// [pulled from a registry](../tasks/fleet-rules.md#pull-rules-from-a-registry), or a file in
    /// `rules.pull.files` is missing.
    RuleArtifacts in Rules,
    /// Degraded if a rule bundle or the watches are active but couldn't be saved to disk.
    Saved in Rules,
    /// Degraded if an [indicator list](../tasks/indicators.md) is unreadable or has invalid lines.
    Indicators in Rules,
    /// Degraded if a [watch](../tasks/watches.md#limits) matches too often for every match to be
    /// reported.
    Watches in Rules,
    /// Degraded if an
    /// [audit input](../tasks/kubernetes-audit.md#3-verify-that-events-are-arriving) is silent or
    /// mostly invalid, a batch was too large, the token file is unreadable, or a log file was
    /// removed, truncated or rotated before it was read.
    KubernetesAudit in KubernetesAudit,
    /// Degraded if a [filesystem is hung](metadata.md#hung-file-systems), lookups keep timing out
    /// for a minute, `tiercel-helper` isn't responding, or the agent lacks the `SETUID` or `SETGID`
    /// capability.
    Lookups in Metadata,
    /// Degraded if files [aren't being hashed](../tasks/indicators.md#hashes-in-alerts-and-rules).
    Hashes in Metadata,
    /// Degraded if the container runtime isn't responding or is denying requests.
    ContainerRuntime in Metadata,
    /// The same for the Kubernetes API server.
    KubernetesApi in Metadata,
    /// The same for user and group lookups (`getent`).
    NameService in Metadata,
    /// Degraded if the agent can't access the host's root filesystem from its container.
    HostFiles in Metadata,
    /// Degraded if the [response](../tasks/response.md) configuration is invalid, the agent lacks
    /// the privileges for an action, a policy matches no rule,
    /// [rules are missing](../tasks/response.md#when-rules-go-missing), or the responder has exited.
    Response in Response,
    /// Degraded if the [journal](../tasks/journal.md#monitor-the-journal) is unwritable, hung,
    /// corrupt or falling behind.
    Journal in Journal,
    /// Degraded if the agent can't write alerts to an output.
    Output in Outputs,
    /// The same for metrics snapshots.
    MetricsSnapshots in Outputs,
}

impl Check {
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Returns whether the check describes the whole cluster rather than the process that runs it.
    pub fn is_cluster_wide(self) -> bool {
        matches!(
            self,
            Self::ClusterTime
                | Self::Hold
                | Self::Members
                | Self::Agents
                | Self::TokenLimit
                | Self::RejectedHosts
                | Self::Receiver
        )
    }
}
