//! Extracts the `proc.*`, `thread.*`, `user.*` and `group.*` fields.

use smallvec::SmallVec;
use tiercel_alert::Timestamp;

use super::super::catalog::other_fields;
use super::super::{Argument, FieldId, FieldRef, Value};
use super::event_view::EventView;
use super::{capability, on_demand};
use crate::event::{Process, ProcessKey, User};

/// Maximum size of the stored environment.
const ENVIRONMENT_BYTES_MAX: usize = 4096;

/// Returns a `proc.*` or `thread.*` field's value, or `None` if it is unknown.
pub(super) fn value<'a>(view: EventView<'a>, field: &FieldRef) -> Option<Value<'a>> {
    let process = &*view.event.process;
    let parent = || view.ancestor(1);
    let download = || view.event.context.download.as_deref();

    Some(match field.id {
        FieldId::ProcName => Value::text(&process.name),
        FieldId::ProcPname => Value::text(&parent()?.name),
        FieldId::ProcExe => Value::text(&process.exe),
        FieldId::ProcPexe => Value::text(&parent()?.exe),
        FieldId::ProcExepath => Value::text(&process.exe_path),
        FieldId::ProcPexepath => Value::text(&parent()?.exe_path),
        FieldId::ProcCmdline => Value::text(&process.command_line),
        FieldId::ProcPcmdline => Value::text(&parent()?.command_line),
        // As in Falco, `proc.apid` without an index prints the process's own PID.
        FieldId::ProcApid if field.argument == Argument::None => {
            Value::Signed(known_id(process.pid)?)
        }
        FieldId::ProcAname
        | FieldId::ProcAexe
        | FieldId::ProcAexepath
        | FieldId::ProcAprogram
        | FieldId::ProcAcmdline
        | FieldId::ProcAargs
        | FieldId::ProcApid => return ancestor_field(view, field),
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
        FieldId::ProcKey | FieldId::ProcAkey => key(process.key),
        FieldId::ProcPkey => key(fork_chain(view).next()?),
        FieldId::ProcTree => key(view.event.tree()),
        FieldId::ProcEnv => environment(process, &field.argument)?,
        FieldId::ProcScript => Value::text(process.script.as_deref()?),
        FieldId::ProcProgram => Value::text(process.program()),
        FieldId::ProcRealName => Value::text(&process.real_name),
        FieldId::ProcHasEnteredNode => Value::Bool(process.node_root.is_some()),
        FieldId::ProcIsContainerInit => Value::Bool(process.is_container_init()),
        FieldId::ProcIsEntrypoint => Value::Bool(process.is_entrypoint()),
        FieldId::ProcIsInstalled => Value::Bool(process.is_installed),
        FieldId::ProcTrustedProgram => Value::text(process.trusted_program.as_deref()?),
        FieldId::ProcTrustedLineage => trusted_lineage(view).next()?,
        FieldId::ProcServerClient => Value::text(process.server_client()?),
        FieldId::ProcServerProgram => Value::text(&process.confirmed_server()?.program),
        FieldId::ProcServerRole => Value::text(process.confirmed_server()?.role.name()),
        FieldId::ProcDownloadChannel => Value::text(download()?.channel.name()),
        FieldId::ProcDownloadPath => Value::text(download()?.channel.path()?),
        FieldId::ProcDownloadName => Value::text(&download()?.downloader.name),
        FieldId::ProcDownloadCmdline => Value::text(&download()?.downloader.command_line),
        FieldId::ProcDownloadIsPublic => Value::Bool(download()?.downloader.is_public),
        FieldId::ProcExecCount => Value::Unsigned(process.exec_count.into()),
        FieldId::ProcCwd => Value::text(&process.cwd),
        // The login shell is the oldest process in the lineage whose name ends in `sh`.
        FieldId::ProcLoginshellid => Value::Signed(
            view.process_and_ancestors()
                .filter(|candidate| candidate.name.ends_with("sh"))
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
        FieldId::ProcSname => leader_text(view, GroupKind::Session, |leader| &leader.name),
        FieldId::ProcSidExe => leader_text(view, GroupKind::Session, |leader| &leader.exe),
        FieldId::ProcSidExepath => leader_text(view, GroupKind::Session, |leader| &leader.exe_path),
        FieldId::ProcVpgidName => {
            leader_text(view, GroupKind::VirtualProcessGroup, |leader| &leader.name)
        }
        FieldId::ProcVpgidExe => {
            leader_text(view, GroupKind::VirtualProcessGroup, |leader| &leader.exe)
        }
        FieldId::ProcVpgidExepath => leader_text(view, GroupKind::VirtualProcessGroup, |leader| {
            &leader.exe_path
        }),
        FieldId::ProcPgidName => {
            leader_text(view, GroupKind::HostProcessGroup, |leader| &leader.name)
        }
        FieldId::ProcPgidExe => {
            leader_text(view, GroupKind::HostProcessGroup, |leader| &leader.exe)
        }
        FieldId::ProcPgidExepath => {
            leader_text(view, GroupKind::HostProcessGroup, |leader| &leader.exe_path)
        }
        FieldId::ProcIsSidLeader => Value::Bool(process.session_id == process.virtual_pid),
        FieldId::ProcIsVpgidLeader => Value::Bool(process.virtual_group_id == process.virtual_pid),
        FieldId::ProcIsPgidLeader => Value::Bool(process.group_id == process.pid),
        FieldId::ProcDuration => age(view, process)?,
        // If the parent's start time is unknown, Falco returns the number of open descriptors
        // instead. This quirk is reproduced only for Falco captures.
        FieldId::ProcPpidDuration => match (age(view, parent()?), view.capture_details()) {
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
        FieldId::ProcIsArgsTruncated => Value::Bool(process.has_truncated_arguments()),
        FieldId::ProcIsExeDeleted => Value::Bool(process.exe_deleted),
        FieldId::ProcIsExeFromMemfd => Value::Bool(process.exe_from_memfd),
        FieldId::ProcHasUnexplainedPrivileges => Value::Bool(process.unexplained_privileges),
        FieldId::ProcExeIno
        | FieldId::ProcExeInoCtime
        | FieldId::ProcExeInoMtime
        | FieldId::ProcExeInoCtimeDurationProcStart
        | FieldId::ProcExeInoCtimeDurationPidnsStart => return exe_inode_value(process, field.id),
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
        // CPU time isn't tracked. It is 0 for Falco captures and missing otherwise.
        FieldId::ThreadExectime | FieldId::ThreadTotexectime => {
            view.capture_details()?;
            Value::Unsigned(0)
        }
        FieldId::ThreadCgroups | FieldId::ThreadCgroup if process.cgroup.is_empty() => return None,
        FieldId::ThreadCgroups | FieldId::ThreadCgroup => Value::text(&process.cgroup),
        FieldId::ProcNthreads
        | FieldId::ProcNchilds
        | FieldId::ProcFdlimit
        | FieldId::ProcFdopencount
        | FieldId::ProcFdusage
        | FieldId::ProcVmsize
        | FieldId::ProcVmrss
        | FieldId::ProcVmswap
        | FieldId::ThreadVmsize
        | FieldId::ThreadVmrss
        | FieldId::ThreadPfmajor
        | FieldId::ThreadPfminor
        | FieldId::ThreadCpu
        | FieldId::ThreadCpuUser
        | FieldId::ThreadCpuSystem
        | FieldId::ProcExeSha256
        | FieldId::ProcScriptSha256
        | FieldId::ProcStdinName
        | FieldId::ProcStdoutName
        | FieldId::ProcStderrName
        | FieldId::ProcStdinType
        | FieldId::ProcStdoutType
        | FieldId::ProcStderrType => return resources(view, field.id),
        // Falco uses these only internally.
        FieldId::ThreadVmrssB | FieldId::ThreadVmsizeB => return None,
        other_fields!(Process) => return None,
    })
}

/// Extracts the few fields that are available when an event has no process.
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

/// Extracts a resource usage or stdio field. Falco captures include these values; for other events,
/// they are read from the host.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other fields in this class are never set"
)]
fn resources(view: EventView<'_>, id: FieldId) -> Option<Value<'_>> {
    let Some(details) = view.capture_details() else {
        return on_demand::process_value(view, id);
    };
    let [size, resident, swapped] = details.memory_kib;
    let is_main_thread = view.event.thread_id == view.event.process.pid;
    let if_main_thread = |kib: u64| if is_main_thread { kib } else { 0 };

    // Each stream is a `(type, name)` pair.
    let stream = |fd: usize| details.stdio[fd].as_ref();

    Some(match id {
        FieldId::ProcNthreads => Value::Unsigned(details.thread_count),
        FieldId::ProcNchilds => Value::Unsigned(details.thread_count.saturating_sub(1)),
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

pub(super) fn account_value(view: EventView<'_>, id: FieldId) -> Option<Value<'_>> {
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
        other_fields!(User) => return None,
    })
}

/// Returns the value of a `proc.a*` field for one ancestor.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other fields do not apply to ancestors"
)]
pub(super) fn ancestor_value(process: &Process, id: FieldId) -> Option<Value<'_>> {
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

/// Extracts a `proc.a*` field from the ancestor at the given index. Without an index, joins the
/// values from all ancestors for use in outputs.
fn ancestor_field<'a>(view: EventView<'a>, field: &FieldRef) -> Option<Value<'a>> {
    if field.argument != Argument::None {
        return ancestor_value(select_ancestor(view, &field.argument)?, field.id);
    }

    let values = view
        .process_and_ancestors()
        .skip(1)
        .filter_map(|process| ancestor_value(process, field.id));
    let strings: Vec<String> = values
        .map(|value| value.to_field_value().to_string())
        .collect();
    let first = strings.iter().position(|text| !text.is_empty())?;
    Some(Value::owned(strings[first..].join(" ")))
}

fn select_ancestor<'a>(view: EventView<'a>, argument: &Argument) -> Option<&'a Process> {
    match argument {
        Argument::Index(index) => view.ancestor(usize::try_from(*index).ok()?),
        Argument::None => view.ancestor(1),
        Argument::Key(_) | Argument::Pattern(_) => None,
    }
}

/// Returns all arguments, or the one at an index. An out-of-range index yields an empty string.
fn arguments<'a>(process: &'a Process, argument: &Argument) -> Value<'a> {
    match argument {
        Argument::Index(index) => {
            let selected = usize::try_from(*index)
                .ok()
                .and_then(|index| process.arguments.get(index));
            Value::text(selected.map(|argument| &**argument).unwrap_or_default())
        }
        Argument::None | Argument::Key(_) | Argument::Pattern(_) => {
            Value::text(&process.arguments_text)
        }
    }
}

/// Returns the whole environment or one variable. An unset variable yields an empty string.
fn environment<'a>(process: &'a Process, argument: &Argument) -> Option<Value<'a>> {
    match argument {
        Argument::Key(name) => Some(Value::text(variable(process, name).unwrap_or_default())),
        Argument::None | Argument::Index(_) | Argument::Pattern(_) => {
            Some(Value::owned(process.environment.join(" ")))
        }
    }
}

/// Calls `test` with the space-separated environment variables, avoiding a heap allocation.
pub(super) fn test_environment(
    process: &Process,
    mut test: impl FnMut(&Value<'_>) -> bool,
) -> bool {
    let mut text = SmallVec::<[u8; ENVIRONMENT_BYTES_MAX]>::new();
    for (index, pair) in process.environment.iter().enumerate() {
        if index > 0 {
            text.push(b' ');
        }
        text.extend_from_slice(pair.as_bytes());
    }
    test(&Value::text(
        std::str::from_utf8(&text).expect("concatenated strings are valid UTF-8"),
    ))
}

fn variable<'a>(process: &'a Process, name: &str) -> Option<&'a str> {
    let mut pairs = process
        .environment
        .iter()
        .filter_map(|pair| pair.split_once('='));
    pairs.find(|(key, _)| *key == name).map(|(_, value)| value)
}

/// Extracts `proc.aenv`. An index selects an ancestor's whole environment, and a key selects a
/// variable from the nearest ancestor that sets it. With no argument, returns the process's own
/// environment.
fn ancestor_environment<'a>(view: EventView<'a>, argument: &Argument) -> Option<Value<'a>> {
    match argument {
        Argument::Key(name) => {
            let found = view
                .process_and_ancestors()
                .skip(1)
                .find_map(|process| variable(process, name));
            Some(Value::text(found.unwrap_or_default()))
        }
        Argument::Index(_) => Some(Value::owned(
            select_ancestor(view, argument)?.environment.join(" "),
        )),
        Argument::None | Argument::Pattern(_) => {
            Some(Value::owned(view.event.process.environment.join(" ")))
        }
    }
}

/// Joins `argv[0]` and the remaining arguments. As in Falco, this leaves a trailing space if there
/// are no other arguments.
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

/// Returns the keys of the process's original ancestors, including exited ones, nearest first.
/// Falco captures don't record this chain, so the current ancestors are used instead.
pub(super) fn fork_chain(view: EventView<'_>) -> impl Iterator<Item = ProcessKey> {
    let current = view
        .event
        .lineage
        .iter()
        .filter(move |_| view.capture_details().is_some());
    view.event
        .process
        .fork_chain
        .iter()
        .copied()
        .chain(current.map(|process| process.key))
}

pub(super) fn trusted_lineage(view: EventView<'_>) -> impl Iterator<Item = Value<'_>> {
    view.process_and_ancestors()
        .flat_map(|process| {
            let current = process.trusted_program.as_deref();
            let first = process.first_trusted_program.as_deref();
            [current, first.filter(|_| first != current)]
        })
        .flatten()
        .map(Value::text)
}

fn known_id(id: i64) -> Option<i64> {
    (id != -1).then_some(id)
}

fn known_time(time: Timestamp) -> Option<u64> {
    (time.0 != 0).then_some(time.0)
}

fn age<'a>(view: EventView<'_>, process: &Process) -> Option<Value<'a>> {
    let started_at = known_time(process.started_at)?;
    Some(Value::Unsigned(
        view.event.time.0.saturating_sub(started_at),
    ))
}

/// Substitutes `<NA>` for the home directory or shell of a nonexistent account, as Falco does.
fn or_na<'a>(user: &User, text: &'a str) -> &'a str {
    if text.is_empty() && &*user.name == "<NA>" {
        "<NA>"
    } else {
        text
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "only called for `proc.exe_ino` fields"
)]
fn exe_inode_value<'a>(process: &Process, id: FieldId) -> Option<Value<'a>> {
    if process.exe_inode == 0 {
        return None;
    }
    let ctime = process.exe_changed_at.0;
    Some(match id {
        FieldId::ProcExeIno => Value::Signed(process.exe_inode.cast_signed()),
        FieldId::ProcExeInoCtime => Value::Unsigned(ctime),
        FieldId::ProcExeInoMtime => Value::Unsigned(process.exe_modified_at.0),
        // As in Falco, the result wraps around if the process is older than its executable.
        FieldId::ProcExeInoCtimeDurationProcStart => {
            Value::Unsigned(process.started_at.0.wrapping_sub(ctime))
        }
        _ => Value::Unsigned(ctime.checked_sub(known_time(process.pid_namespace_started_at)?)?),
    })
}

/// A group of processes that has a leader: a session or a process group. The variant order matches
/// `CaptureDetails::leaders`.
#[derive(Clone, Copy)]
enum GroupKind {
    Session,
    VirtualProcessGroup,
    HostProcessGroup,
}

impl GroupKind {
    fn id(self, process: &Process) -> i64 {
        match self {
            Self::Session => process.session_id,
            Self::VirtualProcessGroup => process.virtual_group_id,
            Self::HostProcessGroup => process.group_id,
        }
    }
}

/// Returns a string attribute of the group leader, or an empty string if the leader is unknown.
fn leader_text<'a>(
    view: EventView<'a>,
    group: GroupKind,
    text: fn(&'a Process) -> &'a str,
) -> Value<'a> {
    Value::text(leader(view, group).map(text).unwrap_or_default())
}

/// Returns the leader of the process's session or process group.
///
/// Falco captures include the leader. For other events, this searches the process and its ancestors
/// for a host PID that equals the group ID. If there is none, or if the group ID is local to a PID
/// namespace, it walks up the ancestors while they are in the same group and returns the last one.
fn leader(view: EventView<'_>, group: GroupKind) -> Option<&Process> {
    if let Some(details) = view.capture_details() {
        return details.leaders[group as usize].as_deref();
    }

    let process = &*view.event.process;
    let id = group.id(process);
    if id == -1 {
        return None;
    }

    let is_host_id =
        matches!(group, GroupKind::HostProcessGroup) || process.virtual_pid == process.pid;
    if is_host_id && let Some(leader) = view.process_and_ancestors().find(|member| member.pid == id)
    {
        return Some(leader);
    }
    view.process_and_ancestors()
        .take_while(|member| group.id(member) == id)
        .last()
}
