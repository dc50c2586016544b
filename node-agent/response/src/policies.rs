//! Turns alerts into requests for the responder, according to the node's response policies. Runs on
//! the detection thread.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use tiercel_agent_capture::Scope;
use tiercel_agent_enrich::Enricher;
use tiercel_agent_journal::{have_same_origin, process_origin};
use tiercel_agent_uplink::OutgoingAlert;
use tiercel_alert::{Alert, Redactor};
use tiercel_detection::condition::{Condition, DEPTH_MAX};
use tiercel_detection::event::cgroup::is_managed_by_user;
use tiercel_detection::event::{
    Event, EventContext, Parameters, Process, SyscallInterface, Trust, kinds,
};
use tiercel_detection::field::{Argument, Class, EventView, FieldId, Fields as _};
use tiercel_detection::{OutputContext, RuleSet};
use tiercel_proto::response::{Action, Record, Requester, Target};
use tiercel_proto::v1;
use tokio::sync::Notify;
use tracing::warn;

use super::ResponderHandle;
use super::config::Policy;
use super::messages::{Cause, Command, Origin, Request, Verdict};
use super::quota::{RateLimit, Spender};
use super::records::{self, Release};
use super::selector::Selector;
use super::targets::Suspect;

/// The per-policy rate limit for matches. Each match requires a scan of the process table.
type MatchRateLimit = RateLimit<200, 5>;

/// How often to remind the responder about an offender (an origin that raised an alert) that keeps
/// alerting.
const OFFENDER_REFRESH_INTERVAL: Duration = Duration::from_mins(10);
const OFFENDERS_MAX: usize = 1_024;

/// How long to wait after sending a response record before telling the responder to drop its copy.
/// The delay gives the record time to reach the spool.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(1);

/// Whether policies may act on the alerts from a set of rules. Otherwise, they are dry runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Enforcement {
    /// They may from this time on, which is the end of a rule bundle's canary period.
    From(SystemTime),
    /// The rules may lack an exception, for this reason.
    Withheld(String),
}

impl Enforcement {
    pub const IMMEDIATE: Self = Self::From(SystemTime::UNIX_EPOCH);
}

/// An alert and the event details needed to respond to it.
#[derive(Debug, Clone, Copy)]
pub struct AlertInfo<'a> {
    pub alert: &'a Alert,
    pub process: &'a Arc<Process>,
    pub lineage: &'a Arc<[Arc<Process>]>,
    pub trust: Trust,
    /// The event's timestamp, in nanoseconds since boot.
    pub boot_ns: u64,
}

#[derive(Debug)]
struct CompiledPolicy {
    policy: Policy,
    when: Option<Condition>,
    rate_limit: MatchRateLimit,
}

/// Evaluates response policies against every alert.
#[derive(Debug)]
pub struct Policies {
    responder: ResponderHandle,
    policies: Vec<CompiledPolicy>,
    context: OutputContext,
    redactor: Option<Redactor>,
    scope: Scope,

    enforcement: Enforcement,

    /// When each origin was last reported to the responder.
    offenders: HashMap<Origin, Instant>,
    latest_offender: Option<(Arc<Process>, Instant)>,
    /// The ledger receipts of records that have been sent, and when to confirm each one to the
    /// responder.
    unconfirmed: Vec<(u64, Instant)>,
}

impl Policies {
    /// Compiles the policies. They act only on processes in `scope`.
    pub fn new(
        responder: ResponderHandle,
        scope: Scope,
        redactor: Option<Redactor>,
        context: OutputContext,
    ) -> Self {
        let compile = |policy: &Policy| CompiledPolicy {
            policy: policy.clone(),
            when: policy.when.as_ref().map(|text| {
                Condition::compile(text, DEPTH_MAX).expect("the configuration was validated")
            }),
            rate_limit: MatchRateLimit::default(),
        };

        Self {
            policies: responder.config.policies.iter().map(compile).collect(),
            responder,
            context,
            redactor,
            scope,
            enforcement: Enforcement::IMMEDIATE,
            offenders: HashMap::new(),
            latest_offender: None,
            unconfirmed: Vec::new(),
        }
    }

    /// Switches to new rules, and warns about policies that can't act on them.
    pub fn set_rules(&mut self, rules: &RuleSet, enforcement: Enforcement) {
        self.enforcement = enforcement;

        let mut warnings = self.responder.config.unused_policy_warnings(rules.rules());
        if let Enforcement::Withheld(reason) = &self.enforcement {
            warnings.push(format!("policies are dry runs because {reason}"));
        }
        for warning in &warnings {
            warn!("{warning}");
        }
        self.responder.shared().policy_warnings = warnings;
    }

    /// Returns whether the cluster has suspended response, or `None` if the responder has exited.
    pub fn is_suspended(&self) -> Option<bool> {
        self.responder
            .status()
            .ok()
            .map(|status| status.is_suspended)
    }

    /// Submits the actions of the first policy that matches an alert. Never blocks.
    pub fn evaluate(&mut self, info: AlertInfo<'_>, enricher: &Enricher) {
        // Alerts about correlation state have no process.
        if info.alert.processes.is_empty() {
            return;
        }
        self.record_offender(info.process);

        let Some((policy, veto)) = self.find_policy(info) else {
            return;
        };
        let cause = Cause::Policy {
            event_boot_ns: info.boot_ns,
            dry_run_reason: self.dry_run_reason(&policy),
        };
        let suspect = Suspect {
            process: info.process,
            lineage: info.lineage,
            redactor: self.redactor.as_ref(),
            protect: &self.responder.config.settings.protect,
        };

        let mut process_table = Vec::new();
        if veto.is_none() {
            process_table = enricher.processes_in_scope();
            process_table.retain(|process| self.scope.may_include_cgroup(&process.cgroup));
            if !process_table
                .iter()
                .any(|process| process.key.pid == info.process.key.pid)
            {
                process_table.push(Arc::clone(info.process));
            }
        }

        for action in policy.actions {
            let target = if action == Action::Collect {
                Target::Process
            } else {
                policy.target
            };
            let id = format!("{:016x}", rand::random::<u64>());
            let rule = info.alert.rule.to_string();
            let record = Record::new(id, action, Requester::Policy { rule });
            let entry = suspect.entry(record, target);

            let result = match &veto {
                Some(reason) => Err(Verdict::rejected(reason)),
                None => suspect
                    .resolve(action, target, &process_table)
                    .map_err(Verdict::from),
            };
            let (scope, extent) = match result {
                Ok(resolved) => resolved,
                Err(verdict) => {
                    self.responder.record(entry.with_verdict(verdict));
                    continue;
                }
            };

            let roots = (target == Target::Login).then(|| lineage_roots(info, &entry.origin));
            let mut selector = Selector::for_policy(extent, roots);
            let selection = selector.select(&process_table, suspect.redactor, suspect.protect);
            let request = |reply_id| Request {
                entry,
                cause: cause.clone(),
                reply_id,
                target,
                subject: Some(suspect.subject()),
                scope,
                selection,
            };
            self.responder.submit(request, selector);
        }
    }

    /// Returns the first matching policy and, if it must not act, the reason.
    fn find_policy(&mut self, info: AlertInfo<'_>) -> Option<(Policy, Option<String>)> {
        let Alert { rule, tags, .. } = info.alert;
        let container = info.process.container.as_deref();
        let is_in_pod = container.is_some_and(|container| container.pod_name.is_some());
        let mut veto = veto_reason(info);

        for compiled in &mut self.policies {
            if !compiled.policy.selector.matches(rule, tags) {
                continue;
            }

            if let Some(when) = &mut compiled.when {
                let event = synthetic_event(info);
                let view = EventView::new(&event, &self.context);
                let is_match = when.holds(&view);

                // In a pod, a condition may be false just because metadata hasn't arrived yet. A
                // later, possibly harsher policy must not act instead, so a missing field vetoes
                // the action even if this policy doesn't match.
                if is_match || is_in_pod {
                    veto = veto.or_else(|| missing_field_reason(when, &view, info.process));
                }
                if !is_match {
                    continue;
                }
                if veto.is_none() && when.rests_on_unknown_data(&view) {
                    veto = Some("the policy's condition depends on unknown data".to_owned());
                }
            }

            let spender = Spender::policy(process_origin(info.process, None).fields);
            if veto.is_none() && !compiled.rate_limit.admit(spender, Instant::now()) {
                veto = Some("the policy matched too many alerts".to_owned());
            }
            return Some((compiled.policy.clone(), veto));
        }
        None
    }

    fn dry_run_reason(&self, policy: &Policy) -> Option<String> {
        if policy.is_dry_run {
            return Some("the policy is in dry-run mode".to_owned());
        }
        match &self.enforcement {
            Enforcement::From(start) => (SystemTime::now() < *start)
                .then(|| "a rule bundle is in its canary period".to_owned()),
            Enforcement::Withheld(reason) => Some(reason.clone()),
        }
    }

    /// Notifies the responder that a process's origin raised an alert. Users can only act on
    /// origins that have done so.
    fn record_offender(&mut self, process: &Arc<Process>) {
        if self.responder.config.settings.manual_actions.is_empty() {
            return;
        }

        // Fast path for alert floods: skip building the origin if it was already reported for the
        // previous alert.
        let is_recent = |at: &Instant| at.elapsed() < OFFENDER_REFRESH_INTERVAL;
        if let Some((latest, at)) = &self.latest_offender
            && is_recent(at)
            && have_same_origin(latest, process)
        {
            return;
        }

        let origin = process_origin(process, self.redactor.as_ref()).fields;
        if !self.offenders.get(&origin).is_some_and(is_recent) {
            if !self
                .responder
                .try_send(Command::RecordOffender(origin.clone()))
            {
                return;
            }
            if self.offenders.len() >= OFFENDERS_MAX {
                self.offenders.clear();
            }
            self.offenders.insert(origin, Instant::now());
        }
        self.latest_offender = Some((Arc::clone(process), Instant::now()));
    }

    /// Returns a handle that is notified when there are new records.
    pub fn record_queued(&self) -> Arc<Notify> {
        Arc::clone(&self.responder.shared().records.queued)
    }

    /// Returns whether any sent records have yet to be confirmed to the responder.
    pub fn has_unconfirmed_records(&self) -> bool {
        !self.unconfirmed.is_empty()
    }

    /// Returns the alerts that carry new records. Must be called at least once per second.
    pub fn take_records(&mut self, has_pending_alerts: bool) -> Vec<OutgoingAlert> {
        let now = Instant::now();
        let responder = &self.responder;
        self.unconfirmed
            .retain(|(receipt, at)| now < *at || !responder.try_send(Command::Confirm(*receipt)));

        self.release(if has_pending_alerts {
            Release::Overdue
        } else {
            Release::Due
        })
    }

    /// Returns alerts for all remaining records.
    pub fn finish(&mut self) -> Vec<OutgoingAlert> {
        self.release(Release::All)
    }

    fn release(&mut self, release: Release) -> Vec<OutgoingAlert> {
        let now = Instant::now();
        let records = &mut self.responder.shared().records;

        let mut alerts = Vec::new();
        for (entry, receipt) in records.take(release, now) {
            self.unconfirmed
                .extend(receipt.map(|receipt| (receipt, now + CONFIRMATION_DELAY)));
            alerts.push(records::to_outgoing(
                entry,
                &self.context,
                self.redactor.as_ref(),
            ));
        }
        alerts.extend(
            records
                .take_budget_alert(&self.context)
                .map(OutgoingAlert::from),
        );
        alerts
    }
}

fn lineage_roots(info: AlertInfo<'_>, origin: &Origin) -> v1::LineageRoots {
    v1::LineageRoots {
        logins: Vec::new(),
        origins: vec![v1::OriginFields {
            fields: origin.clone(),
        }],
        alerted: vec![v1::AlertedProcess {
            pid: info.process.key.pid,
            started_unix_millis: info.process.started_at.0 / 1_000_000,
        }],
        since_unix_micros: info.alert.time.0 / 1_000,
    }
}

/// Returns a reason not to act automatically if the event's data is missing or could be forged. The
/// real data might have matched one of the rule's exceptions.
fn veto_reason(info: AlertInfo<'_>) -> Option<String> {
    // Any user can give one of their cgroups a container-like name. Ignore those cgroups here, or
    // the missing container metadata would let the user evade all policies.
    let is_trusted = !is_managed_by_user(&info.process.cgroup);
    let container = info.process.container.as_deref().filter(|_| is_trusted);

    let reason = if container.is_some_and(|container| container.image_repository.is_none()) {
        "container metadata is missing"
    } else if info
        .alert
        .field(FieldId::EvtIsIncomplete.field().name)
        .is_some()
    {
        "the event is incomplete"
    } else if info.trust == Trust::User {
        "the process could have tampered with the event's values (evt.trust=user)"
    } else {
        return None;
    };
    Some(reason.to_owned())
}

/// Returns a reason not to act if `when` tests a field that has no value. A comparison with a
/// missing value is false, so a negated comparison would match by accident. A label may be missing
/// as long as the pod's metadata has been loaded.
fn missing_field_reason(
    when: &Condition,
    view: &EventView<'_>,
    process: &Process,
) -> Option<String> {
    let container = process.container.as_deref();
    let labels_loaded = |class| {
        if class == Class::Kubernetes {
            container.is_some_and(|container| !container.pod_objects.is_empty())
        } else {
            container.is_none_or(|container| {
                container.pod_name.is_none() || container.pod_labels.is_some()
            })
        }
    };

    let missing = when.fields().into_iter().find(|field| {
        let may_be_missing = field.argument != Argument::None && labels_loaded(field.field().class);
        !may_be_missing && view.value(field).is_none()
    })?;
    Some(format!(
        "the policy tests `{}`, which has no value",
        missing.field().name
    ))
}

/// Builds an event that contains only the process, which is all that `when` can test.
fn synthetic_event(info: AlertInfo<'_>) -> Event {
    Event {
        number: 0,
        time: info.alert.time,
        cpu: 0,
        kind: kinds::CLOSE,
        via: SyscallInterface::default(),
        trust: info.trust,
        thread_id: info.process.pid,
        virtual_thread_id: info.process.virtual_pid,
        process: Arc::clone(info.process),
        lineage: Arc::clone(info.lineage),
        result: None,
        parameters: Parameters::default(),
        fd: None,
        dns: None,
        path_aliases: Vec::new(),
        context: EventContext::default(),
        capture_details: None,
    }
}
