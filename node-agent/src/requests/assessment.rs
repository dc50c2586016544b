//! Describes what is left of an attack on this node, within the size of one response.

use std::sync::Arc;
use std::time::Instant;

use prost::Message;
use tiercel_agent_enrich::{ip_sockets, is_running};
use tiercel_agent_host::clock::boot_ns;
use tiercel_agent_journal::{
    Lineage, Member, OtherProcess, Tracer, describe_container, mask_secrets, process_origin,
};
use tiercel_agent_response::ResponderHandle;
use tiercel_alert::Redactor;
use tiercel_detection::event::Process;
use tiercel_proto::journal::{LISTED_MAX, RESPONSE_PAYLOAD_BYTES_MAX, truncate_with_ellipsis};
use tiercel_proto::v1::{self, Relation};

/// Each of the three lists gets a quarter of a response. Other processes also get what is left over.
const LIST_BYTES_MAX: usize = RESPONSE_PAYLOAD_BYTES_MAX / 4;
const COMMAND_BYTES_MAX: usize = 300;

/// A process this young is listed even if it has just exited, because it may have forked first.
const YOUNG_NS: u64 = 1_000_000_000;

pub(super) struct Assessor<'a> {
    pub(super) tracer: &'a Tracer,
    pub(super) redactor: Option<&'a Redactor>,
    pub(super) responder: Option<&'a ResponderHandle>,
    /// After this, files and sockets are no longer looked up.
    pub(super) deadline: Instant,
}

impl Assessor<'_> {
    pub(super) fn assess(&self, lineage: Lineage, table: &[Arc<Process>]) -> v1::Assessment {
        let Lineage {
            mut members,
            mut others,
            mut gaps,
            ..
        } = lineage;

        // The table may have missed an exit, so confirm with the kernel.
        let young_since = boot_ns().saturating_sub(YOUNG_NS);
        members.retain(|Member { process, .. }| {
            process.key.started_boot_ns > young_since || is_running(process.key)
        });
        others.retain(|other| {
            other.process.key.started_boot_ns > young_since || is_running(other.process.key)
        });
        // Otherwise, the oldest come first, because a kill covers their descendants.
        members.sort_by_key(|member| (member.relation == Relation::Server, !member.alerted));

        let mut assessment = self.tracer.effects(table, self.deadline);
        let effect_count = assessment.effects.len();
        assessment.effects = take_fitting(assessment.effects.into_iter(), LIST_BYTES_MAX);
        let tracked = members.iter().map(|member| self.describe_member(member));
        assessment.tracked = take_fitting(tracked, LIST_BYTES_MAX);
        let room = (3 * LIST_BYTES_MAX).saturating_sub(assessment.encoded_len());
        let described = others.iter().map(|other| self.describe_other(other));
        assessment.others = take_fitting(described, room);

        let omitted_others = &others[assessment.others.len()..];
        let routine = omitted_others
            .iter()
            .filter(|other| other.is_routine)
            .count();
        for (count, items) in [
            (
                members.len() - assessment.tracked.len(),
                "tracked processes",
            ),
            (omitted_others.len() - routine, "new processes"),
            (effect_count - assessment.effects.len(), "lasting effects"),
        ] {
            gaps.extend((count > 0).then(|| format!("{count} more {items} don't fit in the list")));
        }
        v1::Assessment {
            gaps,
            omitted_routine: u32::try_from(routine).unwrap_or(u32::MAX),
            ..assessment
        }
    }

    fn describe_member(&self, member: &Member) -> v1::RunningProcess {
        let process = &member.process;
        let targets = self
            .responder
            .map(|responder| responder.allowed_targets(process));
        v1::RunningProcess {
            targets: targets.into_iter().flatten().map(i32::from).collect(),
            relation: member.relation.into(),
            alerted: member.alerted,
            is_checked: member.relation != Relation::Server,
            ..self.describe(process)
        }
    }

    fn describe_other(&self, other: &OtherProcess) -> v1::RunningProcess {
        let mut evidence = other.evidence.clone();
        truncate_with_ellipsis(&mut evidence, COMMAND_BYTES_MAX);
        v1::RunningProcess {
            relation: other.relation.into(),
            evidence,
            is_checked: Instant::now() < self.deadline && self.tracer.should_check(other),
            is_routine: other.is_routine,
            origin: Some(process_origin(&other.process, self.redactor)),
            ..self.describe(&other.process)
        }
    }

    fn describe(&self, process: &Process) -> v1::RunningProcess {
        let mut command_line = mask_secrets(&process.command_line, self.redactor);
        truncate_with_ellipsis(&mut command_line, COMMAND_BYTES_MAX);
        let has_time = Instant::now() < self.deadline;

        v1::RunningProcess {
            pid: process.key.pid,
            started_unix_millis: process.started_at.0 / 1_000_000,
            user: process.user.name.to_string(),
            command_line,
            sockets: if has_time {
                ip_sockets(process.key)
            } else {
                Vec::new()
            },
            started_boot_nanos: process.key.started_boot_ns,
            container: process.container.as_deref().map(describe_container),
            ..v1::RunningProcess::default()
        }
    }
}

fn take_fitting<T: Message>(items: impl Iterator<Item = T>, bytes_max: usize) -> Vec<T> {
    let mut bytes = 0;
    let fitting = items.take(LISTED_MAX).take_while(|item| {
        bytes += item.encoded_len();
        bytes <= bytes_max
    });
    fitting.collect()
}
