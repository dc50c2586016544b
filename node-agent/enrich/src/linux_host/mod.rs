//! The live [`Host`] implementation, which reads `/proc`, `/etc` and container runtime state files.
//!
//! Any read that can block is wrapped in a [`Lookup`], which runs it in a worker process with a
//! timeout.

pub(super) mod accounts;
pub(super) mod cgroups;
pub(super) mod contents;
pub(super) mod ownership;
pub(super) mod resolv_conf;
pub(super) mod resolve;
pub(super) mod scan;
pub(super) mod units;

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustc_hash::FxHashMap;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiercel_agent_capture::ProcessIter;
use tiercel_agent_host::clock::{boot_ns, now};
use tiercel_agent_host::credentials::Credentials;
use tiercel_agent_host::helper::{self, Lookup, NAMED_FILES};
use tiercel_agent_host::host_files::{
    NamedFile, NamedFilesQuery, host_namespaces, mount_namespace, own_host_pid,
};
use tiercel_alert::Text;
use tiercel_detection::event::{Container, ContainerSpec, KubernetesObject};

use super::accounts::files::AccountId;
use super::accounts::name_service::NameService;
use super::host::{
    AccountTables, Host, HostChange, Ownership, RunningProcess, RunningProcesses, ScannedProcess,
    Snapshot,
};
use super::lookup::LookupBudget;
use super::on_demand::{LISTENER, REMOTE_ADDRESS};
use super::process::boot_ns_to_ticks;
use super::recent::RecentMap;
use super::sockets::Listener;
use crate::containers::{
    self, ContainerCandidate, ContainerUpdate, LookupCounts, Lookups, RuntimeContainer,
};

/// The smallest wall clock change that counts as a step. Anything smaller is within the measurement
/// error of reading two clocks.
const CLOCK_STEP_NS_MIN: u64 = 1_000_000;

/// Looks up a candidate container in the runtimes' state files.
pub(super) const CONTAINER: Lookup<ContainerCandidate, Option<RuntimeContainer>> = Lookup {
    name: "container_state",
    run: |candidate| containers::find(&candidate),
};

/// The host that the agent is running on.
#[derive(Debug, Default)]
pub struct LinuxHost {
    accounts_version: Option<accounts::Version>,
    timeouts: u64,
    boot_offset_ns: u64,
    skips_environments: bool,
    runtimes: Option<Lookups>,
    process_iter: Option<ProcessIter>,
    /// The nonzero flags from the iterator's latest run, by PID and executable inode.
    exe_flags: FxHashMap<(u32, u64), u32>,
    account_budget: LookupBudget,
    /// Recent lookups and their times, by PIDs and path. Events arrive in batches, so one lookup of
    /// a busy directory is late enough for many of them.
    resolved_paths: RecentMap<(Vec<u32>, String), (u64, NamedFile), 16>,
}

impl LinuxHost {
    /// Creates a host that reads process environments.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a host that skips process environments, which use a lot of memory and often contain
    /// secrets.
    pub fn without_environments() -> Self {
        Self {
            skips_environments: true,
            ..Self::default()
        }
    }

    /// Enables container metadata lookups over the runtime sockets.
    #[must_use]
    pub fn with_runtimes(self, runtimes: Lookups) -> Self {
        Self {
            runtimes: Some(runtimes),
            ..self
        }
    }

    /// Uses a BPF iterator instead of `/proc` to list processes.
    #[must_use]
    pub fn with_process_iter(self, process_iter: Option<ProcessIter>) -> Self {
        Self {
            process_iter,
            ..self
        }
    }

    /// Returns a host user's name without waiting for the name service.
    pub fn user_name(&mut self, uid: u32) -> Option<Text> {
        let local = self
            .host_accounts(None)
            .and_then(|accounts| accounts.users.into_iter().find(|user| user.id == uid));
        local
            .map(|user| user.name)
            .or_else(|| Some(NameService::get()?.find(AccountId::User(uid))?.name.clone()))
    }

    /// Reads all processes, users and groups. Fails if `/proc` is not readable.
    pub fn snapshot(&mut self) -> io::Result<Snapshot> {
        self.boot_offset_ns = boot_offset_ns();
        self.list_with_iterator();
        let mut processes = Vec::new();
        for pid in scan::pids()? {
            helper::reset_budget();
            processes.extend(self.process(pid));
        }
        scan::fill_namespace_start_times(&mut processes);

        Ok(Snapshot {
            hostname: nix::unistd::gethostname()?.to_string_lossy().into_owned(),
            boot_offset_ns: self.boot_offset_ns,
            namespaces: host_namespaces(),
            accounts: self.host_accounts(None).unwrap_or_default(),
            processes,
        })
    }

    /// Runs the BPF iterator, and keeps the executables' flags for later reads from `/proc`.
    fn list_with_iterator(&mut self) -> Option<Vec<RunningProcess>> {
        let listed = self.process_iter.as_mut()?.processes();
        let listed = listed
            .inspect_err(
                |error| tracing::warn!(%error, "BPF process iterator failed, falling back to /proc"),
            )
            .ok()?;

        self.exe_flags = listed
            .iter()
            .filter(|process| process.exe_flags != 0)
            .map(|process| ((process.pid, process.exe_inode), process.exe_flags))
            .collect();
        Some(listed.into_iter().map(process_from_abi).collect())
    }

    /// Reads the host's users and groups. Returns `None` if the account files haven't changed since
    /// `known_version` or can't be read.
    fn host_accounts(&mut self, known_version: Option<accounts::Version>) -> Option<AccountTables> {
        let (version, files) = self.look_up(&accounts::HOST_ACCOUNTS, 0, known_version)??;
        self.accounts_version = Some(version);
        Some(files.parse())
    }

    /// Runs a lookup in a worker. If the worker doesn't respond, counts a timeout and returns
    /// `None`.
    fn look_up<Req: Serialize, Resp: DeserializeOwned>(
        &mut self,
        lookup: &Lookup<Req, Resp>,
        subject: u32,
        request: Req,
    ) -> Option<Resp> {
        let response = lookup.call(subject, request);
        self.timeouts += u64::from(response.is_none());
        response
    }
}

impl Host for LinuxHost {
    fn process(&mut self, pid: u32) -> Option<ScannedProcess> {
        let request = (pid, !self.skips_environments);
        // Read our own process directly, because a worker reading the agent's memory would trigger
        // self-protection.
        let mut process = if pid == own_host_pid() {
            (scan::PROCESS.run)(request)?
        } else {
            self.look_up(&scan::PROCESS, pid, request)??
        };
        if let Some(flags) = self.exe_flags.get(&(pid, process.exe_inode)) {
            process.exe_flags = *flags;
        }
        Some(process)
    }

    fn timeouts(&self) -> u64 {
        self.timeouts
    }

    fn set_reads_environment(&mut self, enabled: bool) -> bool {
        let was_enabled = !self.skips_environments;
        self.skips_environments = !enabled;
        was_enabled != enabled
    }

    /// Lists processes with the BPF iterator, falling back to `/proc`.
    fn running_processes(&mut self) -> Option<RunningProcesses> {
        let scan_start_ns = boot_ns();
        let processes = match self.list_with_iterator() {
            Some(listed) => listed,
            // A single timeout fails the whole scan, because an unlisted process would be treated
            // as exited. A `None` response, such as for a kernel thread, only omits that process.
            None => {
                let responses: Option<Vec<_>> = scan::pids()
                    .ok()?
                    .map(|pid| self.look_up(&scan::SUMMARY, pid, pid))
                    .collect();
                responses?.into_iter().flatten().collect()
            }
        };

        Some(RunningProcesses {
            scan_start_ns,
            scan_end_ns: boot_ns(),
            processes,
        })
    }

    fn accounts_for_pid(&mut self, pid: u32) -> Option<AccountTables> {
        let files = self.look_up(&accounts::CONTAINER_ACCOUNTS, mount_namespace(pid), pid)??;
        files.parse_within_budget(&mut self.account_budget, boot_ns())
    }

    fn accounts_in_root(&mut self, root: &Text) -> Option<AccountTables> {
        let files = self.look_up(&accounts::ROOTFS_ACCOUNTS, 0, root.to_string())??;
        files.parse_within_budget(&mut self.account_budget, boot_ns())
    }

    fn container(&mut self, candidate: &ContainerCandidate) -> Option<RuntimeContainer> {
        self.look_up(&CONTAINER, 0, candidate.clone())?
    }

    fn request_container(&mut self, id: &Text, engine: &Text) -> bool {
        self.runtimes
            .as_ref()
            .is_some_and(|runtimes| runtimes.request(id, engine))
    }

    fn repeat_request(&mut self, id: &Text, engine: &Text, is_known: bool) -> bool {
        self.runtimes
            .as_ref()
            .is_some_and(|runtimes| runtimes.repeat(id, engine, is_known))
    }

    fn pod_objects(&self, uid: &str) -> Option<Arc<[KubernetesObject]>> {
        self.runtimes.as_ref()?.pod_objects(uid)
    }

    fn container_spec(&self, container: &Container) -> Option<Arc<ContainerSpec>> {
        self.runtimes.as_ref()?.container_spec(container)
    }

    fn lookup_counts(&self) -> LookupCounts {
        self.runtimes
            .as_ref()
            .map(Lookups::counts)
            .unwrap_or_default()
    }

    fn container_updates(&mut self) -> Vec<ContainerUpdate> {
        self.runtimes
            .as_mut()
            .map(Lookups::updates)
            .unwrap_or_default()
    }

    fn named_files(&mut self, paths: &[Text], until_ns: Option<u64>) -> Vec<NamedFile> {
        let age = until_ns.map(|until_ns| Duration::from_nanos(boot_ns().saturating_sub(until_ns)));
        let created_before = age.and_then(|age| SystemTime::now().checked_sub(age));
        let query = NamedFilesQuery {
            paths: paths.to_vec(),
            include_subvolumes: true,
            created_before,
        };
        self.look_up(&NAMED_FILES, 0, query).unwrap_or_default()
    }

    fn resolve(&mut self, pids: &[u32], path: &str, after_ns: Option<u64>) -> Option<NamedFile> {
        let key = (pids.to_vec(), path.to_owned());
        if let Some((looked_up_ns, file)) = self.resolved_paths.get(&key)
            && after_ns.is_some_and(|after_ns| after_ns < *looked_up_ns)
        {
            return Some(file.clone());
        }

        let looked_up_ns = boot_ns();
        let (pid, found) = resolve::try_cached(pids, path)?;
        let file = found.or_else(|| {
            let request = (pid, path.to_owned());
            self.look_up(&resolve::RESOLVE, mount_namespace(pid), request)?
        })?;
        self.resolved_paths
            .insert(key, (looked_up_ns, file.clone()));
        Some(file)
    }

    fn ownership(&mut self, pids: &[u32], path: &str) -> Option<Ownership> {
        let (pid, found) = ownership::try_cached(pids, path)?;
        if found.is_some() {
            return found;
        }

        let request = (pid, path.to_owned());
        // As in `process`, a worker must not inspect the agent.
        if pid == own_host_pid() {
            return (ownership::OWNERSHIP.run)(request);
        }
        self.look_up(&ownership::OWNERSHIP, mount_namespace(pid), request)?
    }

    fn listener(&mut self, pid: u32) -> Option<Listener> {
        // The agent's status port doesn't make its outputs and workers a server's commands.
        if pid == own_host_pid() {
            return None;
        }
        self.look_up(&LISTENER, pid, pid)?
    }

    fn copied_program(&mut self, pids: &[u32], path: &Text) -> Option<Text> {
        let subject = mount_namespace(*pids.last()?);
        self.look_up(
            &contents::COPIED_PROGRAM,
            subject,
            (pids.to_vec(), path.clone()),
        )?
    }

    fn evaluated_commands(
        &mut self,
        pids: &[u32],
        credentials: Credentials,
        script: &Text,
    ) -> Vec<Text> {
        let subject = pids.last().map_or(0, |pid| mount_namespace(*pid));
        let request = (pids.to_vec(), credentials, script.clone());
        self.look_up(&contents::EVALUATED_COMMANDS, subject, request)
            .flatten()
            .unwrap_or_default()
    }

    fn ssh_client(&mut self, pid: u32) -> Option<IpAddr> {
        self.look_up(&REMOTE_ADDRESS, pid, pid)?
    }

    fn resolvers(&mut self, pids: &[u32]) -> Option<Vec<IpAddr>> {
        let subject = pids.last().map_or(0, |pid| mount_namespace(*pid));
        self.look_up(&resolv_conf::SERVERS, subject, pids.to_vec())?
    }

    fn has_unit(&mut self, unit: &Text) -> bool {
        self.look_up(&units::HAS_UNIT, 0, unit.to_string())
            .unwrap_or(false)
    }

    fn host_change(&mut self) -> Option<HostChange> {
        let offset_ns = boot_offset_ns();
        let stepped = offset_ns.abs_diff(self.boot_offset_ns) >= CLOCK_STEP_NS_MIN;
        let accounts = self.host_accounts(self.accounts_version);
        if !stepped && accounts.is_none() {
            return None;
        }

        self.boot_offset_ns = offset_ns;
        Some(HostChange {
            boot_offset_ns: offset_ns,
            accounts,
        })
    }
}

fn process_from_abi(process: tiercel_ebpf::abi::RunningProcess) -> RunningProcess {
    RunningProcess {
        pid: process.pid,
        start_ticks: boot_ns_to_ticks(process.started_boot_ns),
        parent_pid: process.parent_pid,
        exe_inode: process.exe_inode,
    }
}

/// Returns the wall clock's offset from the boot clock.
fn boot_offset_ns() -> u64 {
    // Preemption between the two clock reads shrinks the offset, which would look like a clock
    // step. Take the largest of three samples.
    let read = || now().0.saturating_sub(boot_ns());
    read().max(read()).max(read())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::MetadataExt;
    use std::path::Path;

    use super::*;

    #[test]
    fn named_files_lists_only_regular_files() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("secret");
        fs::write(&file, "x").unwrap();
        let to_strings = |paths: &[&Path]| {
            paths
                .iter()
                .map(|path| Text::from(path.to_str().unwrap()))
                .collect::<Vec<_>>()
        };

        // Only the first path is a regular file on disk. The rest are a directory, a device, a
        // procfs file and a nonexistent file.
        let paths = to_strings(&[
            &file,
            directory.path(),
            Path::new("/dev/null"),
            Path::new("/proc/self/stat"),
            Path::new("/x/y"),
        ]);

        // The file may be listed twice if the BPF programs and `stat` report different devices for
        // it.
        let found = LinuxHost::new().named_files(&paths, None);
        let inode = fs::metadata(&file).unwrap().ino();
        assert!(
            !found.is_empty()
                && found
                    .iter()
                    .all(|named| (&named.path, named.inode) == (&paths[0], inode))
        );
    }

    #[test]
    fn lookup_is_reused_only_for_earlier_events() {
        let directory = tempfile::tempdir().unwrap();
        let link = directory.path().join("link");
        let mut host = LinuxHost::new();
        let mut resolve = |after_ns| {
            let file = host.resolve(&[own_host_pid()], link.to_str().unwrap(), after_ns);
            file.unwrap().path
        };

        fs::create_dir(&link).unwrap();
        let first_event_ns = Some(boot_ns());
        let original = resolve(first_event_ns);
        fs::remove_dir(&link).unwrap();
        std::os::unix::fs::symlink("/etc", &link).unwrap();

        assert_eq!(resolve(first_event_ns), original);
        assert_eq!(&*resolve(Some(boot_ns())), "/etc");
    }

    #[test]
    fn unchanged_host_reports_no_change() {
        let mut host = LinuxHost::new();
        let snapshot = host.snapshot().unwrap();
        assert!(snapshot.processes.len() > 1 && snapshot.boot_offset_ns > 0);
        assert!(
            snapshot
                .accounts
                .users
                .iter()
                .any(|user| user.id == 0 && &*user.name == "root")
        );
        assert_eq!(host.host_change(), None);
    }
}
