//! Determines which of an event's fields are partly or entirely unknown.

use super::super::{Argument, Class, FieldId, FieldRef, Gap};
use super::container;
use super::event_view::EventView;
use crate::event::{Event, LINEAGE_DEPTH_MAX, Process, path};

/// The parent of the programs that the kernel starts. It is never in the process table.
const KTHREADD_PID: i64 = 2;

impl FieldId {
    /// Returns whether the field can have a [`Gap`] or hold a truncated path.
    pub(crate) fn can_be_unknown(self) -> bool {
        self.is_resolved_path()
            || described_process(self).is_some()
            || matches!(self, Self::ProcEnv | Self::ProcAenv)
            || (self.field().class == Class::Container && self != Self::ContainerId)
    }

    /// Returns whether the field holds a resolved path, which may contain [`path::GAP`].
    pub(crate) fn is_resolved_path(self) -> bool {
        self.is_path_argument()
            || matches!(
                self,
                Self::FdName
                    | Self::FdDirectory
                    | Self::ProcExepath
                    | Self::ProcPexepath
                    | Self::ProcAexepath
                    | Self::ProcProgram
                    | Self::ProcAprogram
                    | Self::ProcScript
                    | Self::ProcCwd
                    | Self::ProcDirectory
                    | Self::ProcStdinName
                    | Self::ProcStdoutName
                    | Self::ProcStderrName
            )
    }
}

pub(super) fn has_gaps(event: &Event) -> bool {
    // Falco's captures have their own limits and placeholders.
    if event.capture_details.is_some() {
        return false;
    }

    event.process.has_truncated_arguments()
        || event.process.has_truncated_environment()
        || event.truncated_path().is_some()
        || lineage_gap(event).is_some()
        || lacks_container_metadata(&event.process)
        || event.lineage.iter().any(|ancestor| {
            ancestor.has_truncated_arguments() || path::is_truncated(&ancestor.exe_path)
        })
}

pub(super) fn gap(view: EventView<'_>, field: &FieldRef) -> Option<Gap> {
    if field.field().class == Class::Container {
        let is_missing = lacks_container_metadata(&view.event.process)
            && container::value(view, field).is_none();
        return is_missing.then_some(Gap::ContainerMetadata);
    }

    if matches!(field.id, FieldId::ProcEnv | FieldId::ProcAenv) {
        return reads_missing_variables(field, &view.event.process)
            .then_some(Gap::TruncatedEnvironment);
    }

    if matches!(
        field.id,
        FieldId::EvtArg | FieldId::EvtRawarg | FieldId::EvtArgs | FieldId::EvtInfo
    ) {
        return parameter_gap(view.event, field);
    }

    let distance = match (described_process(field.id)?, &field.argument) {
        (Relative::Itself, _) => 0,
        (Relative::Parent, _) => 1,
        (Relative::Ancestor, Argument::Index(index)) => *index as usize,
        (Relative::Ancestor, _) => {
            let mut processes = std::iter::once(&view.event.process).chain(&*view.event.lineage);
            let truncation = processes.find_map(|process| argument_gap(field, process));
            return truncation.or_else(|| lineage_gap(view.event));
        }
    };

    match view.ancestor(distance) {
        None => lineage_gap(view.event),
        Some(process) if is_placeholder(process) => Some(Gap::UnknownProcess),
        Some(process) => argument_gap(field, process),
    }
}

fn argument_gap(field: &FieldRef, process: &Process) -> Option<Gap> {
    let is_truncated = process.has_truncated_arguments() && reads_last_argument(field, process);
    is_truncated.then_some(Gap::TruncatedArguments)
}

/// Returns the gap in the `args` or `env` parameter of an exec or fork, if `field` reads it.
fn parameter_gap(event: &Event, field: &FieldRef) -> Option<Gap> {
    let mut parameters = event.parameters.iter().zip(0..);
    parameters.find_map(|(parameter, position)| {
        let is_selected = match &field.argument {
            Argument::Key(name) => parameter.name == &**name,
            Argument::Index(index) => *index == position,
            Argument::None | Argument::Pattern(_) => true,
        };
        match parameter.name {
            _ if !is_selected => None,
            "args" if event.process.has_truncated_arguments() => Some(Gap::TruncatedArguments),
            "env" if event.process.has_truncated_environment() => Some(Gap::TruncatedEnvironment),
            _ => None,
        }
    })
}

enum Relative {
    Itself,
    Parent,
    Ancestor,
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other fields don't identify a program"
)]
fn described_process(id: FieldId) -> Option<Relative> {
    Some(match id {
        FieldId::ProcName
        | FieldId::ProcRealName
        | FieldId::ProcExe
        | FieldId::ProcExepath
        | FieldId::ProcProgram
        | FieldId::ProcScript
        | FieldId::ProcCwd
        | FieldId::ProcArgs
        | FieldId::ProcCmdline
        | FieldId::ProcExeline
        | FieldId::ProcCommandline => Relative::Itself,
        FieldId::ProcPname
        | FieldId::ProcPexe
        | FieldId::ProcPexepath
        | FieldId::ProcPcmdline
        | FieldId::ProcPcommandline => Relative::Parent,
        FieldId::ProcAname
        | FieldId::ProcAexe
        | FieldId::ProcAexepath
        | FieldId::ProcAprogram
        | FieldId::ProcAcmdline
        | FieldId::ProcAargs => Relative::Ancestor,
        _ => return None,
    })
}

fn reads_missing_variables(field: &FieldRef, process: &Process) -> bool {
    if !process.has_truncated_environment() {
        return false;
    }
    let Argument::Key(name) = &field.argument else {
        return true;
    };
    let mut complete = process.environment.iter().rev().skip(1);
    !complete.any(|pair| pair.split('=').next() == Some(&**name))
}

fn reads_last_argument(field: &FieldRef, process: &Process) -> bool {
    match (field.id, &field.argument) {
        (FieldId::ProcArgs, Argument::Index(index)) => {
            *index as usize + 1 >= process.arguments.len()
        }
        (FieldId::ProcExe | FieldId::ProcPexe | FieldId::ProcAexe, _) => {
            process.arguments.is_empty()
        }
        (id, _) => {
            !id.is_resolved_path()
                && !matches!(
                    id,
                    FieldId::ProcName
                        | FieldId::ProcRealName
                        | FieldId::ProcPname
                        | FieldId::ProcAname
                )
        }
    }
}

fn lineage_gap(event: &Event) -> Option<Gap> {
    if event.lineage.len() >= LINEAGE_DEPTH_MAX {
        return Some(Gap::DistantAncestors);
    }
    let is_unknown = match event.lineage.last() {
        Some(oldest) => is_placeholder(oldest),
        None => is_placeholder(&event.process) || event.process.parent_pid > KTHREADD_PID,
    };
    is_unknown.then_some(Gap::UnknownProcess)
}

/// Doesn't rely on the name, because any process can call itself `<NA>`.
fn is_placeholder(process: &Process) -> bool {
    process.parent_pid == -1
}

fn lacks_container_metadata(process: &Process) -> bool {
    !process
        .container
        .as_deref()
        .is_none_or(container::has_metadata)
}
