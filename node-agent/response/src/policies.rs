//! Turns alerts into requests, as the policies of the node say. This runs on the thread of detection.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tiercel_agent_capture::Scope;
use tiercel_agent_enrich::Enricher;
use tiercel_agent_host::clock::now;
use tiercel_agent_journal::{have_same_origin, origin_of};
use tiercel_agent_uplink::{BundleExchange, Outgoing};
use tiercel_alert::{Alert, Redactor, TokenBucket};
use tiercel_detection::condition::{Condition, DEPTH_MAX};
use tiercel_detection::event::cgroup::is_managed_by_user;
use tiercel_detection::event::{
    Event, EventContext, Parameters, Process, SyscallInterface, Trust, kinds,
};
use tiercel_detection::field::{Argument, Class, EventView, FieldId, Fields as _};
use tiercel_detection::{OutputContext, RuleSet};
use tiercel_proto::response::{Action, Record, Requester, Target};
use tracing::warn;

use super::ResponderHandle;
use super::config::Policy;
use super::messages::{Cause, Command, Origin, Request, Verdict};
use super::records::{self, Release};
use super::targets::Suspect;

/// Limits for the alerts that lead to requests, for each policy. Each costs a pass over the process table.
const MATCHES_PER_SECOND: f64 = 20.0;
const MATCHES_BURST: f64 = 100.0;

/// The responder is told again about an origin that keeps alerting after this time.
const OFFENDER_PAUSE: Duration = Duration::from_mins(10);
const OFFENDERS_MAX: usize = 1_024;

/// The rules of a failed bundle are active for a moment after the end of its canary period.
const AFTER_CANARY_PERIOD: Duration = Duration::from_secs(10);

/// A record is confirmed this long after it was sent, when the spool has it.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(1);

/// An alert with what response needs to know about its event.
#[derive(Debug, Clone, Copy)]
pub struct Alerted<'a> {
    pub alert: &'a Alert,
    pub process: &'a Arc<Process>,
    pub lineage: &'a Arc<[Arc<Process>]>,
    pub trust: Trust,
    /// The time of the event, in nanoseconds since boot.
    pub boot_ns: u64,
}

#[derive(Debug)]
struct CompiledPolicy {
    policy: Policy,
    when: Option<Condition>,
    matches: TokenBucket,
}

/// The part of response that sees each alert.
#[derive(Debug)]
pub struct Policies {
    responder: ResponderHandle,
    policies: Vec<CompiledPolicy>,
    context: OutputContext,
    redactor: Option<Redactor>,
    scope: Scope,

    bundles: Option<BundleExchange>,
    canary_period_seen_at: Option<Instant>,

    /// When the responder was last told about each origin, and the process of the latest alert.
    offenders: HashMap<Origin, Instant>,
    latest_offender: Option<(Arc<Process>, Instant)>,
    /// The receipts of the records that were sent, each with the time to confirm it.
    unconfirmed: Vec<(u64, Instant)>,
}

impl Policies {
    /// Compiles the policies. They act only on processes in `scope`, and only as dry runs while
    /// `bundles` reports a rule bundle in its canary period.
    pub fn new(
        responder: ResponderHandle,
        scope: Scope,
        redactor: Option<Redactor>,
        context: OutputContext,
        bundles: Option<BundleExchange>,
    ) -> Self {
        let compile = |policy: &Policy| CompiledPolicy {
            policy: policy.clone(),
            when: policy.when.as_ref().map(|text| {
                Condition::compile(text, DEPTH_MAX).expect("the configuration was validated")
            }),
            matches: TokenBucket::new(MATCHES_PER_SECOND, MATCHES_BURST),
        };

        Self {
            policies: responder.config.policies.iter().map(compile).collect(),
            responder,
            context,
            redactor,
            scope,
            bundles,
            canary_period_seen_at: None,
            offenders: HashMap::new(),
            latest_offender: None,
            unconfirmed: Vec::new(),
        }
    }

    /// Warns of the policies that these rules cannot trigger.
    pub fn set_rules(&mut self, rules: &RuleSet) {
        let warnings = self.responder.config.idle_policies(rules.rules());
        for warning in &warnings {
            warn!("{warning}");
        }
        self.responder.shared().idle_policies = warnings;
    }

    /// Returns whether the cluster has suspended response, or `None` if the responder has ended.
    pub fn is_suspended(&self) -> Option<bool> {
        self.responder
            .status()
            .ok()
            .map(|status| status.is_suspended)
    }

    /// Requests the actions of the first policy that matches an alert. This never blocks.
    pub fn consider(&mut self, alerted: Alerted<'_>, enricher: &Enricher) {
        // An alert about the state of a correlation has no process.
        if alerted.alert.processes.is_empty() {
            return;
        }
        self.note_offender(alerted.process);

        let Some((policy, doubt)) = self.find_policy(alerted) else {
            return;
        };
        let cause = Cause::Policy {
            event_boot_ns: alerted.boot_ns,
            dry_run: self.dry_run_of(&policy),
        };
        let suspect = Suspect {
            process: alerted.process,
            lineage: alerted.lineage,
            redactor: self.redactor.as_ref(),
            protect: &self.responder.config.settings.protect,
        };

        let mut table = Vec::new();
        if doubt.is_none() {
            table = enricher.processes_in_scope();
            table.retain(|process| self.scope.permits_cgroup(&process.cgroup));
        }

        for action in policy.actions {
            let target = if action == Action::Collect {
                Target::Process
            } else {
                policy.target
            };
            let id = format!("{:016x}", rand::random::<u64>());
            let rule = alerted.alert.rule.to_string();
            let record = Record::new(id, action, Requester::Policy { rule });
            let entry = suspect.entry(record, target);

            let selected = match &doubt {
                Some(reason) => Err(Verdict::rejected(reason)),
                None => suspect
                    .select(action, target, &table)
                    .map_err(Verdict::from),
            };
            match selected {
                Ok(selection) => self.responder.submit(Request {
                    entry,
                    cause: cause.clone(),
                    subject: suspect.subject(),
                    reach: selection.reach,
                }),
                Err(verdict) => self.responder.record(entry.ending(verdict)),
            }
        }
    }

    /// Returns the first policy that matches, and the reason why it must not act if there is one.
    fn find_policy(&mut self, alerted: Alerted<'_>) -> Option<(Policy, Option<String>)> {
        let Alert { rule, tags, .. } = alerted.alert;
        let container = alerted.process.container.as_deref();
        let is_in_pod = container.is_some_and(|it| it.pod_name.is_some());
        let mut doubt = doubt_about(alerted);

        for compiled in &mut self.policies {
            if !compiled.policy.selector.selects(rule, tags) {
                continue;
            }

            if let Some(when) = &mut compiled.when {
                let event = event_of(alerted);
                let view = EventView::new(&event, &self.context);
                let holds = when.holds(&view);

                // In a pod, a condition can be false only because metadata is still missing. A
                // later, possibly harsher policy must not act instead, so the missing field is a
                // doubt even if this policy does not match.
                if holds || is_in_pod {
                    doubt = doubt.or_else(|| missing_field(when, &view, alerted.process));
                }
                if !holds {
                    continue;
                }
            }

            if doubt.is_none() && !compiled.matches.take(now()) {
                doubt = Some("the policy matches too many alerts".to_owned());
            }
            return Some((compiled.policy.clone(), doubt));
        }
        None
    }

    fn dry_run_of(&mut self, policy: &Policy) -> Option<String> {
        if policy.is_dry_run {
            return Some("the policy is a dry run".to_owned());
        }
        self.watch_canary_period()
            .then(|| "a rule bundle is in its canary period".to_owned())
    }

    /// Returns whether the active rules may be those of a bundle in its canary period.
    fn watch_canary_period(&mut self) -> bool {
        if self
            .bundles
            .as_ref()
            .is_some_and(BundleExchange::is_in_canary_period)
        {
            self.canary_period_seen_at = Some(Instant::now());
        }
        self.canary_period_seen_at
            .is_some_and(|at| at.elapsed() < AFTER_CANARY_PERIOD)
    }

    /// Tells the responder that the origin of a process has alerted, which lets people act on it.
    fn note_offender(&mut self, process: &Arc<Process>) {
        if self.responder.config.settings.manual.is_empty() {
            return;
        }

        // If the previous alert had the same origin, the responder has been told already. This
        // shortcut saves building the origin for most alerts of a flood.
        let is_recent = |at: &Instant| at.elapsed() < OFFENDER_PAUSE;
        if let Some((latest, at)) = &self.latest_offender
            && is_recent(at)
            && have_same_origin(latest, process)
        {
            return;
        }

        let origin = origin_of(process, self.redactor.as_ref()).fields;
        if !self.offenders.get(&origin).is_some_and(is_recent) {
            if !self
                .responder
                .try_send(Command::NoteOffender(origin.clone()))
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

    /// Returns the alerts that carry new records. Must be called several times a second.
    pub fn take_records(&mut self, has_waiting_alerts: bool) -> Vec<Outgoing> {
        self.watch_canary_period();

        let now = Instant::now();
        let responder = &self.responder;
        self.unconfirmed
            .retain(|(receipt, at)| now < *at || !responder.try_send(Command::Confirm(*receipt)));

        self.release(if has_waiting_alerts {
            Release::Overdue
        } else {
            Release::Due
        })
    }

    /// Returns the alerts of all remaining records.
    pub fn finish(&mut self) -> Vec<Outgoing> {
        self.release(Release::All)
    }

    fn release(&mut self, release: Release) -> Vec<Outgoing> {
        let now = Instant::now();
        let records = &mut self.responder.shared().records;

        let mut alerts = Vec::new();
        for (entry, receipt) in records.take(release, now) {
            self.unconfirmed
                .extend(receipt.map(|it| (it, now + CONFIRMATION_DELAY)));
            alerts.push(records::to_outgoing(
                entry,
                &self.context,
                self.redactor.as_ref(),
            ));
        }
        alerts.extend(records.take_budget_alert(&self.context).map(Outgoing::from));
        alerts
    }
}

/// Returns why an alert is not certain enough for an automatic action: data of its event is missing
/// or could be forged. With the true data, an exception of the rule might have prevented the alert.
fn doubt_about(alerted: Alerted<'_>) -> Option<String> {
    // Any user can name a cgroup like a container, and must not escape all policies that way.
    let is_believed = !is_managed_by_user(&alerted.process.cgroup);
    let container = alerted.process.container.as_deref().filter(|_| is_believed);

    let reason = if container.is_some_and(|it| it.image_repository.is_none()) {
        "the metadata of the container is missing"
    } else if alerted
        .alert
        .field(FieldId::EvtIsIncomplete.field().name)
        .is_some()
    {
        "the event is incomplete"
    } else if alerted.trust == Trust::User {
        "the process could have changed the values of the event (evt.trust=user)"
    } else {
        return None;
    };
    Some(reason.to_owned())
}

/// Returns a reason not to act if the condition `when` tests a field that has no value. A
/// comparison with a missing value is false, so its negation would hold for the wrong reason. A
/// missing label is no such reason, provided that the labels are known.
fn missing_field(when: &Condition, view: &EventView<'_>, process: &Process) -> Option<String> {
    let container = process.container.as_deref();
    let knows_labels = |class| {
        if class == Class::Kubernetes {
            container.is_some_and(|it| !it.pod_objects.is_empty())
        } else {
            container.is_none_or(|it| it.pod_name.is_none() || it.pod_labels.is_some())
        }
    };

    let missing = when.fields().into_iter().find(|field| {
        let may_be_missing = field.argument != Argument::None && knows_labels(field.field().class);
        !may_be_missing && view.value(field).is_none()
    })?;
    Some(format!(
        "the policy tests `{}`, which has no value",
        missing.field().name
    ))
}

/// Returns an event with nothing but the process, which is all that `when` can test.
fn event_of(alerted: Alerted<'_>) -> Event {
    Event {
        number: 0,
        time: alerted.alert.time,
        cpu: 0,
        kind: kinds::CLOSE,
        via: SyscallInterface::default(),
        trust: alerted.trust,
        thread_id: alerted.process.pid,
        virtual_thread_id: alerted.process.virtual_pid,
        process: Arc::clone(alerted.process),
        lineage: Arc::clone(alerted.lineage),
        result: None,
        parameters: Parameters::default(),
        fd: None,
        dns: None,
        path_aliases: Vec::new(),
        context: EventContext::default(),
        details: None,
    }
}
