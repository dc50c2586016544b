//! Follows downloaded content to the process that runs it.
//!
//! Reads and writes aren't captured, so the flow is inferred. A process *carries* a download once
//! it connects to a server or takes marked input. Its stdout and the files that it opens for
//! writing are then *marked*.
//!
//! The processes of a pipeline start in any order, and usually before the first one connects. A
//! download is therefore reported once, on whichever event completes the path to an interpreter.

use std::collections::BTreeSet;
use std::net::IpAddr;

use rustc_hash::FxHashMap;
use smallvec::SmallVec;
use tiercel_agent_capture::kernel_event::{
    Address, KernelEvent, KernelEventData, Network, Open, PathCall, UserPath,
};
use tiercel_agent_host::credentials::Credentials;
use tiercel_detection::event::{
    CodeSource, Download, DownloadChannel, Downloader, FdKind, NEW_NAME_KINDS, Process,
    evaluated_commands, file_name, kind_for_syscall, kinds, path,
};
use tiercel_linux::is_private_address;

use super::marks::{FileKey, Marks};
use crate::host::Host;
use crate::parameters::pids_sharing_mounts;
use crate::process::{ProcessInstance, ProcessTable};
use crate::sockets::SOCK_STREAM;

/// These carry a download from the start, because they can also fetch one without a TCP connect.
const DOWNLOAD_TOOLS: [&str; 6] = ["curl", "wget", "tftp", "nc", "ncat", "socat"];

/// These take the files in their arguments as input.
const COPY_TOOLS: [&str; 8] = ["cat", "cp", "dd", "install", "mv", "base64", "gzip", "xz"];

/// Apart from download tools and inline code, a process that writes more files than this is
/// installing software, as package managers and container runtimes do. Its files are unmarked.
const FILES_MAX: usize = 8;

/// Matches the limit for the fields of a correlation step.
const COMMAND_BYTES_MAX: usize = 512;

/// How many entries of processes with a dropped exit event can accumulate before a cleanup.
const STALE_FLOWS_MAX: usize = 1024;

const DNS_PORT: u16 = 53;
const STDIN: usize = 0;
const STDOUT: usize = 1;

/// A file's name and inode. Execs identify a script only by name.
type FileKeys = [FileKey; 2];

/// One process's inputs and outputs.
#[derive(Debug, Default)]
struct Flow {
    carries: Option<Downloader>,
    input: Option<FileKey>,
    runs_input: bool,
    is_reported: bool,
    /// The marked files or, until the process carries a download, the last file that it opened.
    files: SmallVec<[FileKeys; 1]>,
    is_installer: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Downloads {
    marks: Marks,
    /// By PID. Bounded by the process table.
    flows: FxHashMap<u32, Flow>,
    /// Each flow's input and PID.
    readers: BTreeSet<(FileKey, u32)>,
}

impl Downloads {
    pub(crate) fn evicted(&self) -> u64 {
        self.marks.evicted()
    }

    /// Returns the download that the event causes to run. The process table must be up to date.
    pub(crate) fn observe(
        &mut self,
        event: &KernelEvent,
        processes: &ProcessTable,
        host: &mut dyn Host,
    ) -> Option<Download> {
        let process = running(processes, event.pid)?;
        self.marks.advance_to(event.boot_ns);

        #[expect(
            clippy::wildcard_enum_match_arm,
            reason = "other events move no content"
        )]
        match &event.data {
            KernelEventData::Exec(exec) if exec.result >= 0 => {
                return self.exec(process, processes, host);
            }
            KernelEventData::Network(call) => return self.connect(process, call, processes, host),
            KernelEventData::Open(open) => return self.open(process, open),
            KernelEventData::Path(call) if call.result >= 0 => self.add_name(process, call),
            KernelEventData::Dup(dup) if dup.result == 0 => {
                self.set_input(event.pid, self.stream_key(process, STDIN), false);
            }
            KernelEventData::Fork(fork) if fork.child_tid == fork.child_pid => {
                self.remove_flow(fork.child_pid);
            }
            KernelEventData::Exit(exit) if exit.last_thread => self.exit(process, processes),
            _ => {}
        }
        None
    }

    fn exec(
        &mut self,
        process: &Process,
        processes: &ProcessTable,
        host: &mut dyn Host,
    ) -> Option<Download> {
        let pid = process.key.pid;
        self.remove_flow(pid);
        let code = process.code_source();
        if let Some(download) = self.take_program(process, code) {
            return Some(download);
        }

        let input = self.stream_key(process, STDIN);
        let runs_input = code == Some(CodeSource::Stdin);
        self.set_input(pid, input, runs_input);
        if runs_input {
            return self.take_input(pid);
        }

        let reads_socket = matches!(
            stream(process, STDIN),
            Some((FdKind::Ipv4 | FdKind::Ipv6, _))
        );
        if reads_socket || is_download_tool(process) {
            return self.start_download(process, false, processes, host);
        }
        let downloader = input
            .and_then(|input| self.marks.get(input))
            .or_else(|| self.copied_download(process))?
            .clone();
        self.spread(pid, &downloader, processes)
    }

    fn take_program(
        &mut self,
        process: &Process,
        code: Option<CodeSource<'_>>,
    ) -> Option<Download> {
        // `proc.script` is missing if the interpreter is a renamed copy.
        let script = match (&process.script, code) {
            (None, Some(CodeSource::File(name))) if process.is_interpreter() => {
                Some(path::absolute(&process.cwd, name).into())
            }
            (script, _) => script.clone(),
        };
        if let Some(script) = &script
            && let Some(download) = self.take(
                self.marks.name_key(process, script),
                DownloadChannel::File(script.clone()),
            )
        {
            return Some(download);
        }

        let name = self.marks.name_key(process, &process.exe_path);
        let inode = self.marks.inode_key(
            process.exe_device,
            process.exe_inode,
            process.exe_generation,
        );
        Some(Download {
            downloader: self.marks.remove(name).or(self.marks.remove(inode))?,
            channel: DownloadChannel::File(process.exe_path.clone()),
        })
    }

    /// Several processes can write to an interpreter's input, but it is reported only once.
    fn take_input(&mut self, pid: u32) -> Option<Download> {
        let download = self.take(self.flows.get(&pid)?.input?, DownloadChannel::Pipe)?;
        let was_reported = std::mem::replace(&mut self.flows.get_mut(&pid)?.is_reported, true);
        (!was_reported).then_some(download)
    }

    fn take(&mut self, key: FileKey, channel: DownloadChannel) -> Option<Download> {
        let downloader = self.marks.remove(key)?;
        Some(Download {
            downloader,
            channel,
        })
    }

    fn copied_download(&self, process: &Process) -> Option<&Downloader> {
        if !COPY_TOOLS.contains(&&*process.real_name) {
            return None;
        }
        let has_destination = matches!(&*process.real_name, "cp" | "install" | "mv");
        let mut sources = process.arguments.iter().rev().skip(has_destination.into());
        sources.find_map(|argument| {
            let file = path::absolute(&process.cwd, argument.trim_start_matches("if="));
            self.marks.get(self.marks.name_key(process, &file))
        })
    }

    fn connect(
        &mut self,
        process: &Process,
        call: &Network,
        processes: &ProcessTable,
        host: &mut dyn Host,
    ) -> Option<Download> {
        let is_public = !is_private_address(connected_address(call)?);
        let flow = self.flows.entry(process.key.pid).or_default();
        if let Some(downloader) = &mut flow.carries {
            downloader.is_public |= is_public;
            return None;
        }
        self.start_download(process, is_public, processes, host)
    }

    fn start_download(
        &mut self,
        process: &Process,
        is_public: bool,
        processes: &ProcessTable,
        host: &mut dyn Host,
    ) -> Option<Download> {
        let command = &process.command_line;
        let downloader = Downloader {
            name: process.real_name.clone(),
            command_line: tiercel_alert::truncate(command, COMMAND_BYTES_MAX).into(),
            is_public,
        };
        self.spread(process.key.pid, &downloader, processes)
            .or_else(|| {
                let output = self.stream_key(process, STDOUT)?;
                is_evaluated_by_parent(process, processes, host)
                    .then(|| self.take(output, DownloadChannel::Substitution))?
            })
    }

    /// Makes a process and everything downstream of it carry a download, up to an interpreter.
    fn spread(
        &mut self,
        pid: u32,
        downloader: &Downloader,
        processes: &ProcessTable,
    ) -> Option<Download> {
        let mut pending = vec![pid];
        let mut visited = BTreeSet::new();
        while let Some(pid) = pending.pop() {
            let flow = self.flows.entry(pid).or_default();
            flow.carries = Some(downloader.clone());
            for key in flow.files.iter().flatten() {
                self.marks.insert(*key, downloader.clone());
            }

            let output =
                running(processes, pid).and_then(|process| self.stream_key(process, STDOUT));
            let Some(output) = output.filter(|output| visited.insert(*output)) else {
                continue;
            };
            self.marks.insert(output, downloader.clone());
            let runs_input = |pid: &u32| self.flows.get(pid).is_some_and(|flow| flow.runs_input);
            let interpreter = self.readers_of(output).find(runs_input);
            if let Some(pid) = interpreter {
                return self.take_input(pid);
            }
            pending.extend(self.readers_of(output));
        }
        None
    }

    fn open(&mut self, process: &Process, open: &Open) -> Option<Download> {
        let file = open.file.as_ref()?;
        let file_type = file.mode & libc::S_IFMT;
        let is_write = open.created || open.flags.cast_signed() & libc::O_ACCMODE != libc::O_RDONLY;

        if file_type == libc::S_IFREG && is_write {
            let keys = [
                self.marks.name_key(process, &file.path),
                self.marks
                    .inode_key(file.device, file.inode, open.inode_generation),
            ];
            if open.created {
                for key in keys {
                    self.marks.remove(key);
                }
            }
            self.add_output_file(process, keys);
        } else if file_type == libc::S_IFIFO
            && process.code_source() == Some(CodeSource::File(&open.raw_path))
        {
            // The script is a pipe, as in `sh <(curl URL)`.
            let pipe = self.marks.name_key(process, &file.path);
            self.set_input(process.key.pid, Some(pipe), true);
            return self.take_input(process.key.pid);
        }
        None
    }

    fn add_output_file(&mut self, process: &Process, keys: FileKeys) {
        let flow = self.flows.entry(process.key.pid).or_default();
        let Some(downloader) = &flow.carries else {
            // Some programs open their output before they connect.
            flow.files = SmallVec::from_buf([keys]);
            return;
        };
        if flow.is_installer || flow.files.contains(&keys) {
            return;
        }

        for key in keys {
            self.marks.insert(key, downloader.clone());
        }
        if !is_download_tool(process) && process.code_source() != Some(CodeSource::Inline) {
            flow.files.push(keys);
        }
        if flow.files.len() > FILES_MAX {
            flow.is_installer = true;
            for key in flow.files.drain(..).flatten() {
                self.marks.remove(key);
            }
        }
    }

    /// Marks the new name of a marked file that is renamed or linked.
    fn add_name(&mut self, process: &Process, call: &PathCall) {
        let key = |name: &UserPath| {
            self.marks
                .name_key(process, &path::absolute(&name.directory, &name.raw))
        };
        if let Some(new_name) = &call.second
            && kind_for_syscall(call.syscall).is_some_and(|kind| NEW_NAME_KINDS.contains(&kind))
            && let Some(downloader) = self.marks.get(key(&call.first)).cloned()
        {
            let new_key = key(new_name);
            self.marks.insert(new_key, downloader);
        }
    }

    fn exit(&mut self, process: &Process, processes: &ProcessTable) {
        self.remove_flow(process.key.pid);

        if self.flows.len() > processes.len() + STALE_FLOWS_MAX {
            self.flows
                .retain(|pid, _| running(processes, *pid).is_some());
            self.readers.retain(|(_, pid)| self.flows.contains_key(pid));
        }
    }

    fn set_input(&mut self, pid: u32, input: Option<FileKey>, runs_input: bool) {
        let flow = self.flows.entry(pid).or_default();
        // An interpreter keeps reading its code after it redirects stdin.
        if flow.runs_input {
            return;
        }
        flow.runs_input = runs_input;
        if let Some(previous) = std::mem::replace(&mut flow.input, input) {
            self.readers.remove(&(previous, pid));
        }
        self.readers.extend(input.map(|input| (input, pid)));
    }

    fn remove_flow(&mut self, pid: u32) {
        if let Some(input) = self.flows.remove(&pid).and_then(|flow| flow.input) {
            self.readers.remove(&(input, pid));
        }
    }

    fn readers_of(&self, key: FileKey) -> impl Iterator<Item = u32> {
        self.readers
            .range((key, 0)..=(key, u32::MAX))
            .map(|(_, pid)| *pid)
    }

    fn stream_key(&self, process: &Process, number: usize) -> Option<FileKey> {
        let (kind, name) = stream(process, number)?;
        let holds_content =
            kind == FdKind::Pipe || (kind == FdKind::File && !path::is_device(name));
        holds_content.then(|| self.marks.name_key(process, name))
    }
}

fn running(processes: &ProcessTable, pid: u32) -> Option<&Process> {
    processes
        .get(ProcessInstance::with_unknown_start(pid))
        .map(AsRef::as_ref)
}

fn parent<'a>(process: &Process, processes: &'a ProcessTable) -> Option<&'a Process> {
    running(processes, u32::try_from(process.parent_pid).ok()?)
}

fn stream(process: &Process, number: usize) -> Option<(FdKind, &str)> {
    let (kind, name) = process.descriptors.as_ref()?.stdio[number].as_ref()?;
    Some((*kind, name))
}

fn is_download_tool(process: &Process) -> bool {
    DOWNLOAD_TOOLS.contains(&&*process.real_name)
}

pub(crate) fn connected_address(call: &Network) -> Option<IpAddr> {
    let socket = call.socket.as_ref()?;
    let Some(Address::Ip(address, port)) = socket.remote else {
        return None;
    };
    let is_connect = kind_for_syscall(call.syscall) == Some(kinds::CONNECT);
    (is_connect && socket.kind == SOCK_STREAM && port != DNS_PORT).then_some(address)
}

/// `eval "$(curl URL)"` and `sh -c "$(curl URL)"` make the same syscalls as `text=$(curl URL)` with
/// an unrelated next command, so only the shell's code can tell them apart.
fn is_evaluated_by_parent(
    process: &Process,
    processes: &ProcessTable,
    host: &mut dyn Host,
) -> bool {
    let is_piped = matches!(stream(process, STDOUT), Some((FdKind::Pipe, _)));
    let Some(shell) = parent(process, processes).filter(|parent| is_piped && parent.is_shell())
    else {
        return false;
    };

    let commands = match &shell.script {
        Some(script) => {
            let mut pids = pids_sharing_mounts(shell, &processes.ancestors(shell));
            pids.reverse();
            host.evaluated_commands(&pids, Credentials::of(shell), script)
        }
        None => evaluated_commands(&shell.arguments_text),
    };
    // If the tool is a script, `exe` is its interpreter.
    commands
        .iter()
        .any(|command| *command == process.exe || file_name(command) == &*process.name)
}
