//! Every alert that Tiercel raises about itself.
//!
//! `docs/reference/internal-alerts.md` is generated from this file, including the variants' doc
//! comments.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InternalRuleSpec {
    /// Any sender can use any rule name, so the spec applies only to this one's alerts.
    pub raised_by: RaisedBy,
    pub can_be_silenced: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RaisedBy {
    Agent,
    Cluster,
}

const SILENCEABLE: bool = true;
const UNSILENCEABLE: bool = false;

/// Declares each rule, along with its spec and name.
macro_rules! internal_rules {
    ($($(#[$doc:meta])+ $rule:ident($raised_by:ident, $can_be_silenced:expr) = $name:literal,)+) => {
        /// The rule of an internal alert.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[derive(strum::Display, strum::EnumString, strum::IntoStaticStr)]
        #[cfg_attr(test, derive(strum::EnumIter, strum::EnumMessage))]
        pub enum InternalRule {
            $($(#[$doc])+ #[strum(serialize = $name)] $rule,)+
        }

        impl InternalRule {
            pub fn name(self) -> &'static str {
                self.into()
            }

            pub fn spec(self) -> InternalRuleSpec {
                match self {
                    $(Self::$rule => InternalRuleSpec {
                        raised_by: RaisedBy::$raised_by,
                        can_be_silenced: $can_be_silenced,
                    },)+
                }
            }
        }
    };
}

internal_rules! {
    /// The agent received a signal that stops or pauses it. SIGHUP and SIGUSR1 are never reported.
    /// SIGTERM isn't reported if it came from systemd or the container runtime. Notice if the
    /// signal came from init, the agent's parent process, the container runtime or a terminal;
    /// otherwise Critical.
    SignalSent(Agent, SILENCEABLE) = "Tiercel internal: signal sent to agent",
    /// A process attached a debugger to the agent, accessed its memory, copied one of its file
    /// descriptors or changed one of its resource limits. Critical.
    ProcessAccessed(Agent, SILENCEABLE) = "Tiercel internal: agent process accessed",
    /// A process used the `bpf` system call on the agent's BPF programs, maps or links. Warning for
    /// lookups by ID, which `bpftool` performs when it lists programs; Critical for changes.
    BpfObjectsAccessed(Agent, SILENCEABLE) = "Tiercel internal: agent BPF objects accessed",
    /// The agent reattached a BPF program that had been detached, or restored a BPF map that had
    /// been modified. Critical.
    BpfObjectsRestored(Agent, SILENCEABLE) = "Tiercel internal: agent BPF objects restored",
    /// The agent's executable, configuration, rules or spool (on-disk alert queue) changed. Changes
    /// made by a package manager are reported too. Critical if the spool was modified; Warning for
    /// other files and for blocked changes.
    FilesModified(Agent, SILENCEABLE) = "Tiercel internal: agent files modified",
    /// So many processes accessed the agent that it dropped self-protection events or alerts, least
    /// severe first. Critical.
    SelfProtectionOverloaded(Agent, SILENCEABLE) = "Tiercel internal: self-protection overloaded",
    /// The kernel stopped running the programs that [block
    /// tampering](../tasks/self-protection.md#enforcement), for example because
    /// `kernel.ftrace_enabled` was set to 0. Critical.
    EnforcementStopped(Agent, SILENCEABLE) = "Tiercel internal: enforcement stopped",
    /// The agent's previous run didn't shut down cleanly. The alert gives the period when the node
    /// wasn't monitored. When possible, it also identifies who killed the agent, or which CPU or
    /// memory limit the agent probably hit. Critical; Warning after a reboot.
    MonitoringGap(Agent, SILENCEABLE) = "Tiercel internal: monitoring gap",
    /// The agent restarted with a different `capture.scope` or `capture.source`, and doesn't
    /// capture the whole host. Critical.
    CaptureScopeChanged(Agent, SILENCEABLE) = "Tiercel internal: capture scope changed",
    /// A reload or restart changed the active rules. The alert lists the `added`, `removed`,
    /// `changed` and `inactive` rules, the old and new digests, and the last process to modify a
    /// rule file. Critical if a rule was removed or disabled; otherwise Warning.
    RulesChanged(Agent, SILENCEABLE) = "Tiercel internal: rules changed",
    /// A rule file is invalid. The previous rules remain active. Critical.
    RulesReloadFailed(Agent, SILENCEABLE) = "Tiercel internal: rules reload failed",
    /// A rule file was invalid at startup, so the agent uses the file's last valid version. If
    /// there is no such version, the agent loads only the rules that are valid, and its `/readyz`
    /// check fails. Critical.
    RulesLoadFailed(Agent, SILENCEABLE) = "Tiercel internal: rules load failed",
    /// The configuration or a rule requires a plugin that isn't built in. Only the affected rules
    /// are skipped. Error.
    PluginNotSupported(Agent, SILENCEABLE) = "Tiercel internal: plugin not supported",
    /// A [rule bundle](../tasks/fleet-rules.md) was rejected or rolled back.
    RuleBundleFailed(Agent, SILENCEABLE) = "Tiercel internal: rule bundle failed",
    /// An output's queue was full or the destination rejected alerts. Raised at most every 30
    /// seconds. Error.
    OutputDroppedAlerts(Agent, SILENCEABLE) = "Tiercel internal: output dropped alerts",
    /// An output file that contained alerts was deleted or replaced. Renaming it, as log rotation
    /// does, isn't reported. Warning.
    OutputFileRemoved(Agent, SILENCEABLE) = "Tiercel internal: output file removed",
    /// The agent was killed while its spool was unwritable.
    AlertsLost(Agent, SILENCEABLE) = "Tiercel internal: alerts lost",
    /// The kernel dropped events.
    EventDrop(Agent, SILENCEABLE) = "Tiercel internal: syscall event drop",
    /// One cgroup is generating too many events.
    EventRateLimitExceeded(Agent, SILENCEABLE) = "Tiercel internal: event rate limit exceeded",
    /// A process reached a [capture limit](capture-limits.md).
    CaptureLimitReached(Agent, SILENCEABLE) = "Tiercel internal: capture limit reached",
    /// A [correlation](../tasks/correlations.md) is evicting partial matches.
    CorrelationStateFull(Agent, SILENCEABLE) = "Correlation state full",
    /// Records a [response](../tasks/response.md) decision.
    Response(Agent, SILENCEABLE) = "Tiercel response",
    /// Response actions have used up their budget.
    ResponseBudgetExhausted(Agent, SILENCEABLE) = "Tiercel response budget exhausted",
    /// A periodic metrics snapshot.
    MetricsSnapshot(Agent, SILENCEABLE) = "Falco internal: metrics snapshot",
    /// A Falco capture file has dropped events.
    ReplayedEventDrop(Agent, SILENCEABLE) = "Falco internal: syscall event drop",

    // A user explicitly asked for the incident.
    /// A user flagged a [journal](../tasks/journal.md) entry.
    ActivityFlagged(Agent, UNSILENCEABLE) = "Activity flagged by a user",

    /// An [agent](../tasks/agents.md) stopped without shutting down cleanly.
    AgentOffline(Cluster, SILENCEABLE) = "Tiercel internal: agent offline",
    /// A host outside Kubernetes stopped responding.
    NodeUnreachable(Cluster, SILENCEABLE) = "Tiercel internal: node unreachable",
    /// A host enrolled or a Kubernetes node was added, but no agent connected from it.
    AgentNeverConnected(Cluster, SILENCEABLE) = "Tiercel internal: agent never connected",
    /// An agent or its host shut down and didn't come back.
    AgentNotRestarted(Cluster, SILENCEABLE) = "Tiercel internal: agent not restarted",
    /// Its certificate is revoked or expired.
    AgentRejected(Cluster, SILENCEABLE) = "Tiercel internal: agent rejected",
    /// A host [took over the name](../tasks/agents.md#replace-a-host) of one that was still
    /// expected.
    AgentReplaced(Cluster, SILENCEABLE) = "Tiercel internal: agent replaced",
    /// A missing agent is back.
    AgentOnline(Cluster, SILENCEABLE) = "Tiercel internal: agent online",
    /// Kubernetes removed the node.
    NodeRemoved(Cluster, SILENCEABLE) = "Tiercel internal: node removed",
    /// An agent's rules drifted from the others'.
    AgentRulesDiffer(Cluster, SILENCEABLE) = "Tiercel internal: agent rules differ",
    /// A [component](components.md#component-alerts) has failed.
    ComponentFailed(Cluster, SILENCEABLE) = "Tiercel internal: component failed",
    /// A component needs attention.
    ComponentDegraded(Cluster, SILENCEABLE) = "Tiercel internal: component degraded",
    /// One check recovered, but another is still unhealthy.
    ComponentPartlyRecovered(Cluster, SILENCEABLE) = "Tiercel internal: component partly recovered",
    /// All its checks are healthy again.
    ComponentRecovered(Cluster, SILENCEABLE) = "Tiercel internal: component recovered",
    /// The periodic [watchdog](../tasks/monitoring.md#get-notified-about-failures) notification.
    Watchdog(Cluster, SILENCEABLE) = "Tiercel internal: watchdog",
    /// A user tested a receiver.
    TestNotification(Cluster, SILENCEABLE) = "Tiercel internal: test notification",
    /// A user tested an archive.
    ArchiveTest(Cluster, SILENCEABLE) = "Tiercel internal: archive test",
    /// A receiver [rejected an alert's text](notifications.md#blocked-notifications).
    NotificationRejected(Cluster, SILENCEABLE) = "Tiercel internal: notification rejected",
    /// An incident's status, assignee or classification changed.
    IncidentChanged(Cluster, SILENCEABLE) = "Incident changed",
    /// An exec session's users became known.
    ExecSessionAttributed(Cluster, SILENCEABLE) = "Exec session attributed",

    // An attacker could otherwise silence these three first.
    /// The CA keys were handed to a new member or a backup.
    KeysHandedOver(Cluster, UNSILENCEABLE) = "Tiercel internal: cluster keys handed over",
    /// A user asked for access that outlasts their session.
    SensitiveRequest(Cluster, UNSILENCEABLE) = "Tiercel internal: sensitive request",
    /// A receiver was removed or renamed.
    ReceiverRemoved(Cluster, UNSILENCEABLE) = "Tiercel internal: receiver removed",

    /// An agent killed processes. This only appears as a reply in the incident's chat thread.
    ProcessesKilled(Cluster, UNSILENCEABLE) = "Processes killed",
    // Hosts are often silenced during the maintenance that ends a containment.
    /// A pause or isolation ended although nobody asked for that.
    ContainmentEnded(Cluster, UNSILENCEABLE) = "Containment ended",
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;

    use strum::{EnumMessage as _, IntoEnumIterator as _};

    use super::*;

    const INTRODUCTION: &str = "\
<!-- Generated from libs/alert/src/internal_rule.rs. -->

# Internal alerts

Tiercel raises these alerts about itself.
";

    #[test]
    fn reference_is_up_to_date() {
        let mut page = INTRODUCTION.to_owned();
        for raised_by in [RaisedBy::Agent, RaisedBy::Cluster] {
            writeln!(
                page,
                "\n## {raised_by:?} alerts\n\n| Rule | Meaning |\n|---|---|"
            )
            .unwrap();

            for rule in InternalRule::iter().filter(|rule| rule.spec().raised_by == raised_by) {
                let mut words =
                    Vec::from_iter(rule.get_documentation().unwrap().split_whitespace());
                if !rule.spec().can_be_silenced {
                    words.push("**Ignores silences.**");
                }
                writeln!(page, "| `{rule}` | {} |", words.join(" ")).unwrap();
            }
        }
        expect_test::expect_file!["../../../docs/reference/internal-alerts.md"].assert_eq(&page);
    }
}
