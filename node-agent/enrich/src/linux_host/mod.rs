//! The host on which the agent runs: reads `/proc`, `/etc` and the state files of container
//! runtimes.
//!
//! Each read that can block is a [`Lookup`].

pub(super) mod accounts;
pub(super) mod cgroups;
pub(super) mod resolv_conf;
pub(super) mod resolve;
pub(super) mod scan;
pub(super) mod units;

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use serde::Serialize;
use serde::de::DeserializeOwned;
use tiercel_agent_capture::ProcessIter;
use tiercel_agent_host::clock::{boot_ns, now};
use tiercel_agent_host::helper::{self, Lookup, NAMED_FILES};
use tiercel_agent_host::host_files::{
    NamedFile, NamedFilesQuery, host_namespaces, mount_namespace, own_host_pid,
};
use tiercel_alert::Text;
use tiercel_detection::event::KubernetesObject;

use super::accounts::files::AccountId;
use super::accounts::name_service::NameService;
use super::host::{
    AccountTables, Host, HostChange, RunningProcess, RunningProcesses, ScannedProcess, Snapshot,
};
use super::lookup::LookupBudget;
use super::on_demand::REMOTE_ADDRESS;
use super::process::ticks_of;
use crate::containers::{
    self, ContainerCandidate, ContainerUpdate, LookupCounts, Lookups, RuntimeContainer,
};

/// Smaller changes of the wall clock are ignored: they are within the error of reading two clocks.
const CLOCK_STEP_NS_MIN: u64 = 1_000_000;

/// Given the name and the cgroup of a possible container, searches the state files of the runtimes.
pub(super) const CONTAINER: Lookup<ContainerCandidate, Option<RuntimeContainer>> = Lookup {
    name: "container_state",
    run: |candidate| containers::find(&candidate),
};

/// The running host.
#[derive(Debug, Default)]
pub struct LinuxHost {
    accounts_version: Option<accounts::Version>,
    timeouts: u64,
    boot_offset_ns: u64,
    without_environments: bool,
    runtimes: Option<Lookups>,
    process_iter: Option<ProcessIter>,
    account_lookups: LookupBudget,
}

impl LinuxHost {
    /// Creates a host that reads the environment variables of processes.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a host that does not read environment variables: they need much memory and often
    /// contain secrets.
    pub fn without_environments() -> Self {
        Self {
            without_environments: true,
            ..Self::default()
        }
    }

    /// Adds lookups of container metadata through the sockets of the runtimes.
    #[must_use]
    pub fn with_runtimes(self, runtimes: Lookups) -> Self {
        Self {
            runtimes: Some(runtimes),
            ..self
        }
    }

    /// Lists processes by a BPF iterator instead of `/proc`.
    #[must_use]
    pub fn with_process_iter(self, process_iter: Option<ProcessIter>) -> Self {
        Self {
            process_iter,
            ..self
        }
    }

    /// Returns the name of a user of the host, without waiting for the name service.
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
        let mut processes = Vec::new();
        for pid in scan::pids()? {
            helper::reset_budget();
            processes.extend(self.process(pid));
        }
        scan::fill_namespace_starts(&mut processes);

        Ok(Snapshot {
            hostname: nix::unistd::gethostname()?.to_string_lossy().into_owned(),
            boot_offset_ns: self.boot_offset_ns,
            namespaces: host_namespaces(),
            accounts: self.host_accounts(None).unwrap_or_default(),
            processes,
        })
    }

    /// Returns the users and groups, unless they have the known version.
    fn host_accounts(&mut self, known: Option<accounts::Version>) -> Option<AccountTables> {
        let (version, files) = self.look_up(&accounts::OF_HOST, 0, known)??;
        self.accounts_version = Some(version);
        Some(files.parse())
    }

    /// Runs a lookup in a worker. Returns `None` and counts a timeout if there is no answer.
    fn look_up<Q: Serialize, A: DeserializeOwned>(
        &mut self,
        lookup: &Lookup<Q, A>,
        subject: u32,
        request: Q,
    ) -> Option<A> {
        let answer = lookup.call(subject, request);
        self.timeouts += u64::from(answer.is_none());
        answer
    }
}

impl Host for LinuxHost {
    fn process(&mut self, pid: u32) -> Option<ScannedProcess> {
        let request = (pid, !self.without_environments);
        // The agent reads its own process directly, because self-protection would report a worker
        // that reads the memory of the agent.
        if pid == own_host_pid() {
            (scan::PROCESS.run)(request)
        } else {
            self.look_up(&scan::PROCESS, pid, request)?
        }
    }

    fn timeouts(&self) -> u64 {
        self.timeouts
    }

    fn set_environment_use(&mut self, is_used: bool) -> bool {
        let was_used = !self.without_environments;
        self.without_environments = !is_used;
        was_used != is_used
    }

    /// Lists the running processes with the BPF iterator, or else from `/proc`. The result includes
    /// the period in which the list was read.
    fn running(&mut self) -> Option<RunningProcesses> {
        let from_ns = boot_ns();
        let listed = self.process_iter.as_mut().and_then(|processes| {
            let listed = processes.processes();
            listed
                .inspect_err(
                    |error| tracing::warn!(%error, "BPF process iterator failed, using /proc"),
                )
                .ok()
        });

        let processes = match listed {
            Some(listed) => listed.into_iter().map(running).collect(),
            // One lookup without an answer fails the whole list, because a process that is missing
            // in the list would count as exited. The answer `None`, as for a kernel thread, omits
            // only that process.
            None => {
                let answers: Option<Vec<_>> = scan::pids()
                    .ok()?
                    .map(|pid| self.look_up(&scan::BRIEF, pid, pid))
                    .collect();
                answers?.into_iter().flatten().collect()
            }
        };

        Some(RunningProcesses {
            from_ns,
            until_ns: boot_ns(),
            processes,
        })
    }

    fn accounts_of(&mut self, pid: u32) -> Option<AccountTables> {
        let files = self.look_up(&accounts::OF_CONTAINER, mount_namespace(pid), pid)??;
        files.parse_within(&mut self.account_lookups, boot_ns())
    }

    fn accounts_in(&mut self, root: &Text) -> Option<AccountTables> {
        let files = self.look_up(&accounts::IN_DIRECTORY, 0, root.to_string())??;
        files.parse_within(&mut self.account_lookups, boot_ns())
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
        let until = age.and_then(|age| SystemTime::now().checked_sub(age));
        let query = NamedFilesQuery {
            paths: paths.to_vec(),
            with_volumes: true,
            until,
        };
        self.look_up(&NAMED_FILES, 0, query).unwrap_or_default()
    }

    fn resolve(&mut self, pids: &[u32], path: &str) -> Option<NamedFile> {
        let (pid, found) = resolve::in_cache(pids, path)?;
        if found.is_some() {
            return found;
        }

        let request = (pid, path.to_owned());
        self.look_up(&resolve::RESOLVE, mount_namespace(pid), request)?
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

fn running(process: tiercel_ebpf::abi::RunningProcess) -> RunningProcess {
    RunningProcess {
        pid: process.pid,
        start_ticks: ticks_of(process.started_boot_ns),
        parent_pid: process.parent_pid,
        exe_inode: process.exe_inode,
    }
}

/// Returns the difference between the real time and the time since the boot.
fn boot_offset_ns() -> u64 {
    // If the thread is preempted between the two clocks, the difference is too small, which would
    // look like a step of the clock. So the largest of three readings counts.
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
    fn only_regular_files_have_an_identity() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("secret");
        fs::write(&file, "x").unwrap();
        let texts = |paths: &[&Path]| {
            paths
                .iter()
                .map(|path| Text::from(path.to_str().unwrap()))
                .collect::<Vec<_>>()
        };

        // Only the first path is a regular file on a disk. The others are a directory, a device, a
        // file of `/proc` and a missing file.
        let paths = texts(&[
            &file,
            directory.path(),
            Path::new("/dev/null"),
            Path::new("/proc/self/stat"),
            Path::new("/x/y"),
        ]);

        // Only that file is found. It can be listed twice, because the BPF programs and `stat` can
        // report different devices for it.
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
