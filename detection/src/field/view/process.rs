//! Reads the fields `proc.*`, `thread.*`, `user.*` and `group.*`.

use smallvec::SmallVec;
use tiercel_alert::Timestamp;

use super::super::{Argument, FieldId, FieldRef, Value};
use super::event_view::EventView;
use super::{capability, on_demand};
use crate::event::{Process, ProcessKey, User};

/// Maximum size of the stored arguments.
const ARGUMENT_BYTES: usize = 4096;

/// Maximum size of the stored environment.
const ENVIRONMENT_BYTES: usize = 4096;

/// Returns the value of a field `proc.*` or `thread.*`, or `None` if it is unknown.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other fields of the class are never set"
)]
pub(super) fn value<'a>(view: EventView<'a>, field: &FieldRef) -> Option<Value<'a>> {
    let process = &*view.event.process;
    let parent = || view.ancestor(1);

    Some(match field.id {
        FieldId::ProcName => Value::text(&process.name),
        FieldId::ProcPname => Value::text(&parent()?.name),
        FieldId::ProcExe => Value::text(&process.exe),
        FieldId::ProcPexe => Value::text(&parent()?.exe),
        FieldId::ProcExepath => Value::text(&process.exe_path),
        FieldId::ProcPexepath => Value::text(&parent()?.exe_path),
        FieldId::ProcCmdline => Value::text(&process.command_line),
        FieldId::ProcPcmdline => Value::text(&parent()?.command_line),
        // As in Falco, `proc.apid` without an index prints the PID of the process itself.
        FieldId::ProcApid if field.argument == Argument::None => {
            Value::Signed(known_id(process.pid)?)
        }
        FieldId::ProcAname
        | FieldId::ProcAexe
        | FieldId::ProcAexepath
        | FieldId::ProcAprogram
        | FieldId::ProcAcmdline
        | FieldId::ProcAargs
        | FieldId::ProcApid => return ancestor(view, field),
        FieldId::ProcAenv => return ancestor_environment(view, &field.argument),
        FieldId::ProcArgs => arguments(process, &field.argument),
        FieldId::ProcCmdnargs => Value::Unsigned(process.arguments.len() as u64),
        FieldId::ProcCmdlenargs => Value::Unsigned(
            process
                .arguments
                .iter()
                .map(|argument| argument.len() as u64)
                .sum(),
        ),
        FieldId::ProcExeline => Value::owned(exe_line(process)),
        FieldId::ProcCommandline => all_arguments(process),
        FieldId::ProcPcommandline => all_arguments(parent()?),
        FieldId::ProcDirectory => Value::text(
            process
                .cwd
                .strip_suffix('/')
                .filter(|directory| !directory.is_empty())
                .unwrap_or(&process.cwd),
        ),
        // A key identifies a process. The forebears are the process that has forked this one, the
        // process that has forked that one, and so on.
        FieldId::ProcKey | FieldId::ProcAkey => key(process.key),
        FieldId::ProcPkey => key(forebears(view).next()?),
        FieldId::ProcTree => key(view.event.tree()),
        FieldId::ProcEnv => environment(process, &field.argument)?,
        FieldId::ProcScript => Value::text(process.script.as_deref()?),
        FieldId::ProcProgram => Value::text(process.program()),
        FieldId::ProcExecCount => Value::Unsigned(process.exec_count.into()),
        FieldId::ProcCwd => Value::text(&process.cwd),
        // The login shell is the oldest of the process and its ancestors whose name ends in `sh`.
        FieldId::ProcLoginshellid => Value::Signed(
            view.family()
                .filter(|member| member.name.ends_with("sh"))
                .last()?
                .pid,
        ),
        FieldId::ProcTty => Value::Unsigned(process.tty.into()),
        FieldId::ProcPid => Value::Signed(process.pid),
        FieldId::ProcPpid => Value::Signed(parent()?.pid),
        FieldId::ProcVpid => Value::Signed(known_id(process.virtual_pid)?),
        FieldId::ProcPvpid => Value::Signed(known_id(parent()?.virtual_pid)?),
        FieldId::ProcSid => Value::Signed(process.session_id),
        FieldId::ProcVpgid => Value::Signed(process.virtual_group_id),
        FieldId::ProcPgid => Value::Signed(process.group_id),
        // These fields describe the leader of the session, or of the process group as it is seen in
        // the PID namespace (`Virtual`) or on the host.
        FieldId::ProcSname => leader_text(view, Group::Session, |leader| &leader.name),
        FieldId::ProcSidExe => leader_text(view, Group::Session, |leader| &leader.exe),
        FieldId::ProcSidExepath => leader_text(view, Group::Session, |leader| &leader.exe_path),
        FieldId::ProcVpgidName => leader_text(view, Group::Virtual, |leader| &leader.name),
        FieldId::ProcVpgidExe => leader_text(view, Group::Virtual, |leader| &leader.exe),
        FieldId::ProcVpgidExepath => leader_text(view, Group::Virtual, |leader| &leader.exe_path),
        FieldId::ProcPgidName => leader_text(view, Group::Host, |leader| &leader.name),
        FieldId::ProcPgidExe => leader_text(view, Group::Host, |leader| &leader.exe),
        FieldId::ProcPgidExepath => leader_text(view, Group::Host, |leader| &leader.exe_path),
        FieldId::ProcIsSidLeader => Value::Bool(process.session_id == process.virtual_pid),
        FieldId::ProcIsVpgidLeader => Value::Bool(process.virtual_group_id == process.virtual_pid),
        FieldId::ProcIsPgidLeader => Value::Bool(process.group_id == process.pid),
        FieldId::ProcDuration => age(view, process)?,
        // If the parent's start time is unknown, Falco returns the number of open descriptors
        // instead. This quirk is reproduced only for Falco captures.
        FieldId::ProcPpidDuration => match (age(view, parent()?), view.details()) {
            (Some(parent_age), _) => parent_age,
            (None, Some(details)) => Value::Unsigned(details.fd_count),
            (None, None) => return None,
        },
        FieldId::ProcPidTs => Value::Unsigned(known_time(process.started_at)?),
        FieldId::ProcPpidTs => Value::Unsigned(parent()?.started_at.0),
        FieldId::ProcPidnsInitStartTs => {
            Value::Unsigned(known_time(process.pid_namespace_started_at)?)
        }
        FieldId::ProcIsExeWritable => Value::Bool(process.exe_writable),
        FieldId::ProcIsExeUpperLayer => Value::Bool(process.exe_upper_layer),
        FieldId::ProcIsExeLowerLayer => Value::Bool(process.exe_lower_layer),
        // One zero byte terminates the program, and another one the last argument.
        FieldId::ProcIsArgsTruncated => {
            let terminators = 2;
            let bytes = process.exe.len() + process.arguments_text.len() + terminators;
            Value::Bool(bytes >= ARGUMENT_BYTES)
        }
        FieldId::ProcIsExeDeleted => Value::Bool(process.exe_deleted),
        FieldId::ProcIsExeFromMemfd => Value::Bool(process.exe_from_memfd),
        FieldId::ProcHasUnexplainedPrivileges => Value::Bool(process.unexplained_privileges),
        FieldId::ProcExeIno
        | FieldId::ProcExeInoCtime
        | FieldId::ProcExeInoMtime
        | FieldId::ProcExeInoCtimeDurationProcStart
        | FieldId::ProcExeInoCtimeDurationPidnsStart => return executable(process, field.id),
        FieldId::ThreadCapPermitted => {
            Value::owned(capability::names(process.capabilities.permitted))
        }
        FieldId::ThreadCapInheritable => {
            Value::owned(capability::names(process.capabilities.inheritable))
        }
        FieldId::ThreadCapEffective => {
            Value::owned(capability::names(process.capabilities.effective))
        }
        FieldId::ThreadTid => Value::Signed(view.event.thread_id),
        FieldId::ThreadVtid => Value::Signed(known_id(view.event.virtual_thread_id)?),
        FieldId::ThreadIsmain => Value::Bool(view.event.thread_id == process.pid),
        FieldId::ThreadNametid => Value::owned(format!("{}{}", process.name, view.event.thread_id)),
        // The CPU time is not tracked. It is 0 for a Falco capture, which is the only source of
        // `details`, and missing for other events.
        FieldId::ThreadExectime | FieldId::ThreadTotexectime => {
            view.details()?;
            Value::Unsigned(0)
        }
        FieldId::ThreadCgroups | FieldId::ThreadCgroup if process.cgroup.is_empty() => return None,
        FieldId::ThreadCgroups | FieldId::ThreadCgroup => Value::text(&process.cgroup),
        _ => return resources(view, field.id),
    })
}

/// Returns the fields that exist for events without a process.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other fields need a process"
)]
pub(super) fn without_process<'a>(view: EventView<'a>, id: FieldId) -> Option<Value<'a>> {
    match id {
        FieldId::ThreadTid => Some(Value::Signed(view.event.thread_id)),
        FieldId::ThreadExectime => Some(Value::Unsigned(0)),
        _ => None,
    }
}

/// Returns the value of a field about the resources or the standard streams of the process. Only
/// the events of a Falco capture have these values, in `details`. For other events they are read
/// from the host.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other fields of the class are never set"
)]
fn resources(view: EventView<'_>, id: FieldId) -> Option<Value<'_>> {
    let Some(details) = view.details() else {
        return on_demand::process(view, id);
    };
    let [size, resident, swapped] = details.memory_kib;
    let is_main_thread = view.event.thread_id == view.event.process.pid;
    let if_main_thread = |kib: u64| if is_main_thread { kib } else { 0 };

    // A standard stream is the pair of its type and its name.
    let stream = |fd: usize| details.standard[fd].as_ref();

    Some(match id {
        FieldId::ProcNthreads => Value::Unsigned(details.threads),
        FieldId::ProcNchilds => Value::Unsigned(details.threads.saturating_sub(1)),
        FieldId::ProcFdlimit => Value::Signed(details.fd_limit),
        FieldId::ProcFdopencount => Value::Unsigned(details.fd_count),
        FieldId::ProcFdusage => {
            Value::Float(on_demand::percentage(details.fd_count, details.fd_limit))
        }
        FieldId::ProcVmsize => Value::Unsigned(size),
        FieldId::ProcVmrss => Value::Unsigned(resident),
        FieldId::ProcVmswap => Value::Unsigned(swapped),
        FieldId::ThreadVmsize => Value::Unsigned(if_main_thread(size)),
        FieldId::ThreadVmrss => Value::Unsigned(if_main_thread(resident)),
        FieldId::ThreadPfmajor => Value::Unsigned(details.page_faults[0]),
        FieldId::ThreadPfminor => Value::Unsigned(details.page_faults[1]),
        FieldId::ProcStdinName => Value::text(&stream(0)?.1),
        FieldId::ProcStdoutName => Value::text(&stream(1)?.1),
        FieldId::ProcStderrName => Value::text(&stream(2)?.1),
        FieldId::ProcStdinType => Value::text(stream(0)?.0.name()),
        FieldId::ProcStdoutType => Value::text(stream(1)?.0.name()),
        FieldId::ProcStderrType => Value::text(stream(2)?.0.name()),
        _ => return None,
    })
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "users and groups have no other fields"
)]
pub(super) fn account(view: EventView<'_>, id: FieldId) -> Option<Value<'_>> {
    let process = &*view.event.process;
    Some(match id {
        FieldId::UserUid => Value::Unsigned(process.user.id.into()),
        FieldId::UserName => Value::text(&process.user.name),
        FieldId::UserHomedir => Value::text(or_na(&process.user, &process.user.home)),
        FieldId::UserShell => Value::text(or_na(&process.user, &process.user.shell)),
        FieldId::UserLoginuid => Value::Signed(if process.login_user.id == u32::MAX {
            -1
        } else {
            process.login_user.id.into()
        }),
        FieldId::UserLoginname => Value::text(&process.login_user.name),
        FieldId::GroupGid => Value::Unsigned(process.group.id.into()),
        FieldId::GroupName => Value::text(&process.group.name),
        _ => return None,
    })
}

/// Returns the value of a `proc.a*` field for one ancestor.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other fields have no ancestors"
)]
pub(super) fn of_ancestor(process: &Process, id: FieldId) -> Option<Value<'_>> {
    Some(match id {
        FieldId::ProcAname => Value::text(&process.name),
        FieldId::ProcAexe => Value::text(&process.exe),
        FieldId::ProcAexepath => Value::text(&process.exe_path),
        FieldId::ProcAprogram => Value::text(process.program()),
        FieldId::ProcAcmdline => Value::text(&process.command_line),
        FieldId::ProcAargs => Value::text(&process.arguments_text),
        FieldId::ProcApid => Value::Signed(process.pid),
        _ => return None,
    })
}

/// Returns a `proc.a*` field for outputs. With an index, this is the value of that ancestor.
/// Without an index, the values of all ancestors are joined.
fn ancestor<'a>(view: EventView<'a>, field: &FieldRef) -> Option<Value<'a>> {
    if field.argument != Argument::None {
        return of_ancestor(indexed(view, &field.argument)?, field.id);
    }

    let values = view
        .family()
        .skip(1)
        .filter_map(|process| of_ancestor(process, field.id));
    let texts: Vec<String> = values
        .map(|value| value.to_field_value().to_string())
        .collect();
    let first = texts.iter().position(|text| !text.is_empty())?;
    Some(Value::owned(texts[first..].join(" ")))
}

fn indexed<'a>(view: EventView<'a>, argument: &Argument) -> Option<&'a Process> {
    match argument {
        Argument::Index(index) => view.ancestor(usize::try_from(*index).ok()?),
        Argument::None => view.ancestor(1),
        Argument::Key(_) | Argument::Pattern(_) => None,
    }
}

/// Returns all arguments, or one of them. A missing argument is empty.
fn arguments<'a>(process: &'a Process, argument: &Argument) -> Value<'a> {
    match argument {
        Argument::Index(index) => {
            let one = usize::try_from(*index)
                .ok()
                .and_then(|index| process.arguments.get(index));
            Value::text(one.map(|argument| &**argument).unwrap_or_default())
        }
        Argument::None | Argument::Key(_) | Argument::Pattern(_) => {
            Value::text(&process.arguments_text)
        }
    }
}

/// Returns the environment, or one variable. A missing variable is empty.
fn environment<'a>(process: &'a Process, argument: &Argument) -> Option<Value<'a>> {
    match argument {
        Argument::Key(name) => Some(Value::text(variable(process, name).unwrap_or_default())),
        Argument::None | Argument::Index(_) | Argument::Pattern(_) => {
            Some(Value::owned(process.environment.join(" ")))
        }
    }
}

/// Tests the environment without a heap allocation.
pub(super) fn test_environment(
    process: &Process,
    mut test: impl FnMut(&Value<'_>) -> bool,
) -> bool {
    let mut text = SmallVec::<[u8; ENVIRONMENT_BYTES]>::new();
    for (place, pair) in process.environment.iter().enumerate() {
        if place > 0 {
            text.push(b' ');
        }
        text.extend_from_slice(pair.as_bytes());
    }
    test(&Value::text(
        std::str::from_utf8(&text).expect("it consists of UTF-8 strings"),
    ))
}

fn variable<'a>(process: &'a Process, name: &str) -> Option<&'a str> {
    let mut pairs = process
        .environment
        .iter()
        .filter_map(|pair| pair.split_once('='));
    pairs.find(|(key, _)| *key == name).map(|(_, value)| value)
}

/// Returns the environment of an ancestor, or a variable of the nearest ancestor that has it.
fn ancestor_environment<'a>(view: EventView<'a>, argument: &Argument) -> Option<Value<'a>> {
    match argument {
        Argument::Key(name) => {
            let found = view
                .family()
                .skip(1)
                .find_map(|process| variable(process, name));
            Some(Value::text(found.unwrap_or_default()))
        }
        Argument::Index(_) => Some(Value::owned(indexed(view, argument)?.environment.join(" "))),
        Argument::None | Argument::Pattern(_) => {
            Some(Value::owned(view.event.process.environment.join(" ")))
        }
    }
}

/// Returns the first argument and the others. As in Falco, the text ends with a space if there are
/// no other arguments.
fn exe_line(process: &Process) -> String {
    [&*process.exe, &*process.arguments_text].join(" ")
}

fn all_arguments(process: &Process) -> Value<'_> {
    if process.arguments.is_empty() {
        Value::text(&process.exe)
    } else {
        Value::owned(exe_line(process))
    }
}

pub(super) fn key(key: ProcessKey) -> Value<'static> {
    Value::owned(key.to_string())
}

/// Returns the process that has forked the event's process, then the process that has forked that
/// one, and so on. Falco's captures do not record this, so their current ancestors are used.
pub(super) fn forebears(view: EventView<'_>) -> impl Iterator<Item = ProcessKey> {
    let current = view
        .event
        .lineage
        .iter()
        .filter(move |_| view.details().is_some());
    view.event
        .process
        .forebears
        .iter()
        .copied()
        .chain(current.map(|process| process.key))
}

fn known_id(id: i64) -> Option<i64> {
    (id != -1).then_some(id)
}

fn known_time(time: Timestamp) -> Option<u64> {
    (time.0 != 0).then_some(time.0)
}

fn age<'a>(view: EventView<'_>, process: &Process) -> Option<Value<'a>> {
    let started = known_time(process.started_at)?;
    Some(Value::Unsigned(view.event.time.0.saturating_sub(started)))
}

/// Returns the home or the shell of a user. As in Falco, it is `<NA>` if the account does not
/// exist.
fn or_na<'a>(user: &User, text: &'a str) -> &'a str {
    if text.is_empty() && &*user.name == "<NA>" {
        "<NA>"
    } else {
        text
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the function is called only for fields of the executable"
)]
fn executable<'a>(process: &Process, id: FieldId) -> Option<Value<'a>> {
    if process.exe_inode == 0 {
        return None;
    }
    let changed = process.exe_changed_at.0;
    Some(match id {
        FieldId::ProcExeIno => Value::Signed(process.exe_inode.cast_signed()),
        FieldId::ProcExeInoCtime => Value::Unsigned(changed),
        FieldId::ProcExeInoMtime => Value::Unsigned(process.exe_modified_at.0),
        // As in Falco, the result wraps around if the process is older than its executable.
        FieldId::ProcExeInoCtimeDurationProcStart => {
            Value::Unsigned(process.started_at.0.wrapping_sub(changed))
        }
        _ => Value::Unsigned(changed.checked_sub(known_time(process.pid_namespace_started_at)?)?),
    })
}

/// The kinds of groups that have a leader, in the order of `CaptureDetails::leaders`.
#[derive(Clone, Copy)]
enum Group {
    Session,
    Virtual,
    Host,
}

impl Group {
    fn id(self, process: &Process) -> i64 {
        match self {
            Self::Session => process.session_id,
            Self::Virtual => process.virtual_group_id,
            Self::Host => process.group_id,
        }
    }
}

/// Returns a text of the leader of a group, which is empty if the leader is unknown.
fn leader_text<'a>(
    view: EventView<'a>,
    group: Group,
    text: fn(&'a Process) -> &'a str,
) -> Value<'a> {
    Value::text(leader(view, group).map(text).unwrap_or_default())
}

/// Returns the leader of a group: the process whose host PID is the group ID. That lookup fails in
/// a PID namespace, or if the leader has exited. The fallback walks up the ancestors while they are
/// in the same group, and returns the last one.
fn leader(view: EventView<'_>, group: Group) -> Option<&Process> {
    if let Some(details) = view.details() {
        return details.leaders[group as usize].as_deref();
    }

    let process = &*view.event.process;
    let id = group.id(process);
    if id == -1 {
        return None;
    }

    let is_host_id = matches!(group, Group::Host) || process.virtual_pid == process.pid;
    if is_host_id && let Some(leader) = view.family().find(|member| member.pid == id) {
        return Some(leader);
    }
    view.family()
        .take_while(|member| group.id(member) == id)
        .last()
}
