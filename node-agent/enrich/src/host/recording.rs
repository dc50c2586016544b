//! Records and replays [`Host`] responses.

use std::collections::VecDeque;
use std::hash::Hash;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};
use tiercel_agent_host::credentials::Credentials;
use tiercel_agent_host::host_files::NamedFile;
use tiercel_alert::Text;

use super::{AccountTables, Host, HostChange, Ownership, ScannedProcess};
use crate::containers::{ContainerCandidate, ContainerUpdate, RuntimeContainer};
use crate::sockets::Listener;

/// A recorded [`Host`] response, along with the request if replay needs it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HostResponse {
    /// A response from [`Host::process`].
    Process(u32, Option<Box<ScannedProcess>>),
    /// A response from [`Host::accounts_for_pid`].
    Accounts(u32, Option<AccountTables>),
    /// A response from [`Host::container`].
    Container(ContainerCandidate, Option<RuntimeContainer>),
    /// A response from [`Host::named_files`].
    NamedFiles(Vec<NamedFile>),
    /// A response from [`Host::host_change`].
    HostChange(Option<HostChange>),
    /// A response from [`Host::request_container`].
    ContainerRequested(Text, bool),
    /// A response from [`Host::container_updates`].
    ContainerUpdates(Vec<ContainerUpdate>),
    /// A response from [`Host::resolve`].
    Resolved(Text, Option<NamedFile>),
    /// A response from [`Host::accounts_in_root`].
    AccountsInRoot(Text, Option<AccountTables>),
    /// A response from [`Host::ssh_client`].
    SshClient(u32, Option<IpAddr>),
    /// A response from [`Host::has_unit`].
    HasUnit(Text, bool),
    /// A response from [`Host::resolvers`].
    Resolvers(Vec<u32>, Option<Vec<IpAddr>>),
    /// A response from [`Host::ownership`].
    Ownership(Text, Option<Ownership>),
    /// A response from [`Host::listener`].
    Listener(u32, Option<Listener>),
    /// A response from [`Host::copied_program`].
    CopiedProgram(Text, Option<Text>),
    /// A response from [`Host::evaluated_commands`].
    EvaluatedCommands(Text, Vec<Text>),
}

/// Wraps a host and records its responses.
#[derive(Debug)]
pub struct HostRecorder {
    host: Box<dyn Host>,
    responses: HostResponseLog,
}

/// The responses recorded by a [`HostRecorder`].
#[derive(Debug, Clone, Default)]
pub struct HostResponseLog(Arc<Mutex<Vec<HostResponse>>>);

impl HostRecorder {
    /// Wraps a host. The returned log can still be read after the recorder has been handed to the
    /// enricher.
    pub fn new(host: Box<dyn Host>) -> (Self, HostResponseLog) {
        let responses = HostResponseLog::default();
        let recorder = Self {
            host,
            responses: responses.clone(),
        };
        (recorder, responses)
    }
}

impl HostResponseLog {
    /// Drains the recorded responses, in order.
    pub fn take(&self) -> Vec<HostResponse> {
        std::mem::take(&mut self.0.lock())
    }

    fn add(&self, response: HostResponse) {
        self.0.lock().push(response);
    }
}

impl Host for HostRecorder {
    fn process(&mut self, pid: u32) -> Option<ScannedProcess> {
        let found = self.host.process(pid);
        self.responses
            .add(HostResponse::Process(pid, found.clone().map(Box::new)));
        found
    }

    fn accounts_for_pid(&mut self, pid: u32) -> Option<AccountTables> {
        let found = self.host.accounts_for_pid(pid);
        self.responses
            .add(HostResponse::Accounts(pid, found.clone()));
        found
    }

    fn accounts_in_root(&mut self, root: &Text) -> Option<AccountTables> {
        let found = self.host.accounts_in_root(root);
        self.responses
            .add(HostResponse::AccountsInRoot(root.clone(), found.clone()));
        found
    }

    fn container(&mut self, candidate: &ContainerCandidate) -> Option<RuntimeContainer> {
        let found = self.host.container(candidate);
        self.responses
            .add(HostResponse::Container(candidate.clone(), found.clone()));
        found
    }

    fn request_container(&mut self, id: &Text, engine: &Text) -> bool {
        let requested = self.host.request_container(id, engine);
        self.responses
            .add(HostResponse::ContainerRequested(id.clone(), requested));
        requested
    }

    fn container_updates(&mut self) -> Vec<ContainerUpdate> {
        let updates = self.host.container_updates();
        self.responses
            .add(HostResponse::ContainerUpdates(updates.clone()));
        updates
    }

    fn resolve(&mut self, pids: &[u32], path: &str, after_ns: Option<u64>) -> Option<NamedFile> {
        let found = self.host.resolve(pids, path, after_ns);
        self.responses
            .add(HostResponse::Resolved(path.into(), found.clone()));
        found
    }

    fn ownership(&mut self, pids: &[u32], path: &str) -> Option<Ownership> {
        let found = self.host.ownership(pids, path);
        self.responses
            .add(HostResponse::Ownership(path.into(), found));
        found
    }

    fn named_files(&mut self, paths: &[Text], until_ns: Option<u64>) -> Vec<NamedFile> {
        let found = self.host.named_files(paths, until_ns);
        self.responses.add(HostResponse::NamedFiles(found.clone()));
        found
    }

    fn listener(&mut self, pid: u32) -> Option<Listener> {
        let found = self.host.listener(pid);
        self.responses.add(HostResponse::Listener(pid, found));
        found
    }

    fn copied_program(&mut self, pids: &[u32], path: &Text) -> Option<Text> {
        let found = self.host.copied_program(pids, path);
        self.responses
            .add(HostResponse::CopiedProgram(path.clone(), found.clone()));
        found
    }

    fn evaluated_commands(
        &mut self,
        pids: &[u32],
        credentials: Credentials,
        script: &Text,
    ) -> Vec<Text> {
        let found = self.host.evaluated_commands(pids, credentials, script);
        self.responses.add(HostResponse::EvaluatedCommands(
            script.clone(),
            found.clone(),
        ));
        found
    }

    fn ssh_client(&mut self, pid: u32) -> Option<IpAddr> {
        let found = self.host.ssh_client(pid);
        self.responses.add(HostResponse::SshClient(pid, found));
        found
    }

    fn resolvers(&mut self, pids: &[u32]) -> Option<Vec<IpAddr>> {
        let found = self.host.resolvers(pids);
        self.responses
            .add(HostResponse::Resolvers(pids.to_vec(), found.clone()));
        found
    }

    fn has_unit(&mut self, unit: &Text) -> bool {
        let exists = self.host.has_unit(unit);
        self.responses
            .add(HostResponse::HasUnit(unit.clone(), exists));
        exists
    }

    fn host_change(&mut self) -> Option<HostChange> {
        let found = self.host.host_change();
        self.responses.add(HostResponse::HostChange(found.clone()));
        found
    }
}

/// Replays recorded responses. Each call returns the next response that was recorded for the same
/// request, if any.
#[derive(Debug, Default)]
pub struct HostRecording {
    processes: FxHashMap<u32, VecDeque<Option<Box<ScannedProcess>>>>,
    accounts: FxHashMap<u32, VecDeque<Option<AccountTables>>>,
    accounts_in_roots: FxHashMap<Text, VecDeque<Option<AccountTables>>>,
    containers: FxHashMap<ContainerCandidate, VecDeque<Option<RuntimeContainer>>>,
    named_files: VecDeque<Vec<NamedFile>>,
    resolved: FxHashMap<Text, VecDeque<Option<NamedFile>>>,
    ownerships: FxHashMap<Text, VecDeque<Option<Ownership>>>,
    host_changes: VecDeque<Option<HostChange>>,
    container_requests: FxHashMap<Text, VecDeque<bool>>,
    container_updates: VecDeque<Vec<ContainerUpdate>>,
    listeners: FxHashMap<u32, VecDeque<Option<Listener>>>,
    copied_programs: FxHashMap<Text, VecDeque<Option<Text>>>,
    evaluated_commands: FxHashMap<Text, VecDeque<Vec<Text>>>,
    ssh_clients: FxHashMap<u32, VecDeque<Option<IpAddr>>>,
    units: FxHashMap<Text, VecDeque<bool>>,
    resolvers: FxHashMap<Vec<u32>, VecDeque<Option<Vec<IpAddr>>>>,
}

impl HostRecording {
    /// Appends a response to the recording.
    pub fn add(&mut self, response: HostResponse) {
        match response {
            HostResponse::Process(pid, found) => push(&mut self.processes, pid, found),
            HostResponse::Accounts(pid, found) => push(&mut self.accounts, pid, found),
            HostResponse::AccountsInRoot(root, found) => {
                push(&mut self.accounts_in_roots, root, found)
            }
            HostResponse::Container(candidate, found) => {
                push(&mut self.containers, candidate, found)
            }
            HostResponse::NamedFiles(found) => self.named_files.push_back(found),
            HostResponse::Resolved(path, found) => push(&mut self.resolved, path, found),
            HostResponse::Ownership(path, found) => push(&mut self.ownerships, path, found),
            HostResponse::HostChange(found) => self.host_changes.push_back(found),
            HostResponse::ContainerRequested(id, requested) => {
                push(&mut self.container_requests, id, requested)
            }
            HostResponse::ContainerUpdates(updates) => self.container_updates.push_back(updates),
            HostResponse::Listener(pid, found) => push(&mut self.listeners, pid, found),
            HostResponse::CopiedProgram(path, found) => {
                push(&mut self.copied_programs, path, found)
            }
            HostResponse::EvaluatedCommands(script, found) => {
                push(&mut self.evaluated_commands, script, found)
            }
            HostResponse::SshClient(pid, found) => push(&mut self.ssh_clients, pid, found),
            HostResponse::HasUnit(unit, exists) => push(&mut self.units, unit, exists),
            HostResponse::Resolvers(pids, found) => push(&mut self.resolvers, pids, found),
        }
    }
}

fn push<K: Eq + Hash, V>(queues: &mut FxHashMap<K, VecDeque<V>>, request: K, response: V) {
    queues.entry(request).or_default().push_back(response);
}

impl Host for HostRecording {
    fn process(&mut self, pid: u32) -> Option<ScannedProcess> {
        self.processes
            .get_mut(&pid)?
            .pop_front()?
            .map(|found| *found)
    }

    fn accounts_for_pid(&mut self, pid: u32) -> Option<AccountTables> {
        self.accounts.get_mut(&pid)?.pop_front()?
    }

    fn accounts_in_root(&mut self, root: &Text) -> Option<AccountTables> {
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

    fn resolve(&mut self, _pids: &[u32], path: &str, _after_ns: Option<u64>) -> Option<NamedFile> {
        self.resolved.get_mut(path)?.pop_front()?
    }

    fn ownership(&mut self, _pids: &[u32], path: &str) -> Option<Ownership> {
        self.ownerships.get_mut(path)?.pop_front()?
    }

    fn named_files(&mut self, _paths: &[Text], _until_ns: Option<u64>) -> Vec<NamedFile> {
        self.named_files.pop_front().unwrap_or_default()
    }

    fn listener(&mut self, pid: u32) -> Option<Listener> {
        self.listeners.get_mut(&pid)?.pop_front()?
    }

    fn copied_program(&mut self, _pids: &[u32], path: &Text) -> Option<Text> {
        self.copied_programs.get_mut(path)?.pop_front()?
    }

    fn evaluated_commands(
        &mut self,
        _pids: &[u32],
        _credentials: Credentials,
        script: &Text,
    ) -> Vec<Text> {
        self.evaluated_commands
            .get_mut(script)
            .and_then(VecDeque::pop_front)
            .unwrap_or_default()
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
