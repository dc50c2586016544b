//! Records the answers of a [`Host`], and replays them.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};
use tiercel_agent_host::host_files::NamedFile;
use tiercel_alert::Text;

use super::{AccountTables, Host, HostChange, ScannedProcess};
use crate::containers::{ContainerCandidate, ContainerUpdate, RuntimeContainer};

/// A recorded answer of a [`Host`], with the request where a replay needs it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The answer of [`Host::process`].
    Process(u32, Option<Box<ScannedProcess>>),
    /// The answer of [`Host::accounts_of`].
    Accounts(u32, Option<AccountTables>),
    /// The answer of [`Host::container`].
    Container(ContainerCandidate, Option<RuntimeContainer>),
    /// The answer of [`Host::named_files`].
    NamedFiles(Vec<NamedFile>),
    /// The answer of [`Host::host_change`].
    HostChange(Option<HostChange>),
    /// The answer of [`Host::request_container`].
    ContainerRequested(Text, bool),
    /// The answer of [`Host::container_updates`].
    ContainerUpdates(Vec<ContainerUpdate>),
    /// The answer of [`Host::resolve`].
    Resolved(Text, Option<NamedFile>),
    /// The answer of [`Host::accounts_in`].
    AccountsInRoot(Text, Option<AccountTables>),
    /// The answer of [`Host::ssh_client`].
    SshClient(u32, Option<IpAddr>),
    /// The answer of [`Host::has_unit`].
    HasUnit(Text, bool),
    /// The answer of [`Host::resolvers`].
    Resolvers(Vec<u32>, Option<Vec<IpAddr>>),
}

/// Records the answers of another host.
#[derive(Debug)]
pub struct HostRecorder {
    host: Box<dyn Host>,
    answers: AnswerLog,
}

/// Answers that a [`HostRecorder`] has recorded.
#[derive(Debug, Clone, Default)]
pub struct AnswerLog(Arc<Mutex<Vec<Answer>>>);

impl HostRecorder {
    /// Wraps a host; the log can be read while the enricher owns the recorder.
    pub fn new(host: Box<dyn Host>) -> (Self, AnswerLog) {
        let answers = AnswerLog::default();
        let recorder = Self {
            host,
            answers: answers.clone(),
        };
        (recorder, answers)
    }
}

impl AnswerLog {
    /// Removes and returns the answers since the previous call, in order.
    pub fn take(&self) -> Vec<Answer> {
        std::mem::take(&mut self.0.lock())
    }

    fn add(&self, answer: Answer) {
        self.0.lock().push(answer);
    }
}

impl Host for HostRecorder {
    fn process(&mut self, pid: u32) -> Option<ScannedProcess> {
        let found = self.host.process(pid);
        self.answers
            .add(Answer::Process(pid, found.clone().map(Box::new)));
        found
    }

    fn accounts_of(&mut self, pid: u32) -> Option<AccountTables> {
        let found = self.host.accounts_of(pid);
        self.answers.add(Answer::Accounts(pid, found.clone()));
        found
    }

    fn accounts_in(&mut self, root: &Text) -> Option<AccountTables> {
        let found = self.host.accounts_in(root);
        self.answers
            .add(Answer::AccountsInRoot(root.clone(), found.clone()));
        found
    }

    fn container(&mut self, candidate: &ContainerCandidate) -> Option<RuntimeContainer> {
        let found = self.host.container(candidate);
        self.answers
            .add(Answer::Container(candidate.clone(), found.clone()));
        found
    }

    fn request_container(&mut self, id: &Text, engine: &Text) -> bool {
        let requested = self.host.request_container(id, engine);
        self.answers
            .add(Answer::ContainerRequested(id.clone(), requested));
        requested
    }

    fn container_updates(&mut self) -> Vec<ContainerUpdate> {
        let updates = self.host.container_updates();
        self.answers.add(Answer::ContainerUpdates(updates.clone()));
        updates
    }

    fn resolve(&mut self, pids: &[u32], path: &str) -> Option<NamedFile> {
        let found = self.host.resolve(pids, path);
        self.answers
            .add(Answer::Resolved(path.into(), found.clone()));
        found
    }

    fn named_files(&mut self, paths: &[Text], until_ns: Option<u64>) -> Vec<NamedFile> {
        let found = self.host.named_files(paths, until_ns);
        self.answers.add(Answer::NamedFiles(found.clone()));
        found
    }

    fn ssh_client(&mut self, pid: u32) -> Option<IpAddr> {
        let found = self.host.ssh_client(pid);
        self.answers.add(Answer::SshClient(pid, found));
        found
    }

    fn resolvers(&mut self, pids: &[u32]) -> Option<Vec<IpAddr>> {
        let found = self.host.resolvers(pids);
        self.answers
            .add(Answer::Resolvers(pids.to_vec(), found.clone()));
        found
    }

    fn has_unit(&mut self, unit: &Text) -> bool {
        let exists = self.host.has_unit(unit);
        self.answers.add(Answer::HasUnit(unit.clone(), exists));
        exists
    }

    fn host_change(&mut self) -> Option<HostChange> {
        let found = self.host.host_change();
        self.answers.add(Answer::HostChange(found.clone()));
        found
    }
}

/// Replays recorded answers: each query returns the next answer that was recorded for it, or none.
#[derive(Debug, Default)]
pub struct HostRecording {
    processes: FxHashMap<u32, VecDeque<Option<Box<ScannedProcess>>>>,
    accounts: FxHashMap<u32, VecDeque<Option<AccountTables>>>,
    accounts_in_roots: FxHashMap<Text, VecDeque<Option<AccountTables>>>,
    containers: FxHashMap<ContainerCandidate, VecDeque<Option<RuntimeContainer>>>,
    named_files: VecDeque<Vec<NamedFile>>,
    resolved: FxHashMap<Text, VecDeque<Option<NamedFile>>>,
    host_changes: VecDeque<Option<HostChange>>,
    container_requests: FxHashMap<Text, VecDeque<bool>>,
    container_updates: VecDeque<Vec<ContainerUpdate>>,
    ssh_clients: FxHashMap<u32, VecDeque<Option<IpAddr>>>,
    units: FxHashMap<Text, VecDeque<bool>>,
    resolvers: FxHashMap<Vec<u32>, VecDeque<Option<Vec<IpAddr>>>>,
}

impl HostRecording {
    /// Adds the next answer.
    pub fn add(&mut self, answer: Answer) {
        match answer {
            Answer::Process(pid, found) => self.processes.entry(pid).or_default().push_back(found),
            Answer::Accounts(pid, found) => self.accounts.entry(pid).or_default().push_back(found),
            Answer::AccountsInRoot(root, found) => self
                .accounts_in_roots
                .entry(root)
                .or_default()
                .push_back(found),
            Answer::Container(candidate, found) => self
                .containers
                .entry(candidate)
                .or_default()
                .push_back(found),
            Answer::NamedFiles(found) => self.named_files.push_back(found),
            Answer::Resolved(path, found) => {
                self.resolved.entry(path).or_default().push_back(found)
            }
            Answer::HostChange(found) => self.host_changes.push_back(found),
            Answer::ContainerRequested(id, requested) => self
                .container_requests
                .entry(id)
                .or_default()
                .push_back(requested),
            Answer::ContainerUpdates(updates) => self.container_updates.push_back(updates),
            Answer::SshClient(pid, found) => {
                self.ssh_clients.entry(pid).or_default().push_back(found)
            }
            Answer::HasUnit(unit, exists) => self.units.entry(unit).or_default().push_back(exists),
            Answer::Resolvers(pids, found) => {
                self.resolvers.entry(pids).or_default().push_back(found)
            }
        }
    }
}

impl Host for HostRecording {
    fn process(&mut self, pid: u32) -> Option<ScannedProcess> {
        self.processes
            .get_mut(&pid)?
            .pop_front()?
            .map(|found| *found)
    }

    fn accounts_of(&mut self, pid: u32) -> Option<AccountTables> {
        self.accounts.get_mut(&pid)?.pop_front()?
    }

    fn accounts_in(&mut self, root: &Text) -> Option<AccountTables> {
        self.accounts_in_roots.get_mut(root)?.pop_front()?
    }

    fn container(&mut self, candidate: &ContainerCandidate) -> Option<RuntimeContainer> {
        self.containers.get_mut(candidate)?.pop_front()?
    }

    fn request_container(&mut self, id: &Text, _engine: &Text) -> bool {
        self.container_requests
            .get_mut(id)
            .and_then(VecDeque::pop_front)
            .unwrap_or(false)
    }

    fn container_updates(&mut self) -> Vec<ContainerUpdate> {
        self.container_updates.pop_front().unwrap_or_default()
    }

    fn resolve(&mut self, _pids: &[u32], path: &str) -> Option<NamedFile> {
        self.resolved.get_mut(path)?.pop_front()?
    }

    fn named_files(&mut self, _paths: &[Text], _until_ns: Option<u64>) -> Vec<NamedFile> {
        self.named_files.pop_front().unwrap_or_default()
    }

    fn ssh_client(&mut self, pid: u32) -> Option<IpAddr> {
        self.ssh_clients.get_mut(&pid)?.pop_front()?
    }

    fn resolvers(&mut self, pids: &[u32]) -> Option<Vec<IpAddr>> {
        self.resolvers.get_mut(pids)?.pop_front()?
    }

    fn has_unit(&mut self, unit: &Text) -> bool {
        self.units
            .get_mut(unit)
            .and_then(VecDeque::pop_front)
            .unwrap_or(false)
    }

    fn host_change(&mut self) -> Option<HostChange> {
        self.host_changes.pop_front()?
    }
}
