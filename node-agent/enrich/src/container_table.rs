//! Maps cgroup paths to the containers on this node.
//!
//! Most container cgroups have the container's ID in their path. Others have only a plain name,
//! such as `web`. A plain name has to be confirmed as a container, usually from the runtime's state
//! file, and then serves as the container's ID.

use std::collections::VecDeque;
use std::sync::Arc;

use rustc_hash::{FxHashMap, FxHashSet};
use tiercel_agent_capture::kernel_event::CgroupChange;
use tiercel_agent_host::host_files::{MOUNT_NAMESPACE, PID_NAMESPACE};
use tiercel_alert::Text;
use tiercel_detection::event::cgroup::{self, Membership};
use tiercel_detection::event::{Container, ProcessKey};

use crate::accounts::AccountScope;
use crate::containers::describe::{self, ContainerUpdate, RuntimeContainer};
use crate::host::Host;

/// Maximum number of cached cgroup paths. When the table is full, the least recently used half is
/// evicted.
const CGROUPS_MAX: usize = 16_384;

/// How long a cgroup with a plain name is cached. Names can be reused, so the runtime's state file
/// is reread after this long.
const PLAIN_NAME_TTL_NS: u64 = 10_000_000_000;

/// How often to poll for metadata while requests are pending.
const POLL_INTERVAL_NS: u64 = 2_000_000;

/// How long a removed container is kept. This is longer than an event can wait for metadata.
const REMOVED_RETENTION_NS: u64 = 30_000_000_000;

/// How often to retry requests for missing metadata and check each runtime's health.
const RETRY_INTERVAL_SECONDS: u64 = 10;

/// The cached lookup result for a cgroup path.
#[derive(Debug, Clone)]
struct Cgroup {
    /// Full container ID; `None` for the host.
    container_id: Option<Text>,
    /// When the entry must be revalidated with the runtime; `None` if the path alone identifies the
    /// container.
    valid_until_ns: Option<u64>,
    last_used_ns: u64,
    /// Whether we saw runc start a container in this cgroup. Only set for plain names.
    is_started_by_runc: bool,
}

/// How much of a container's metadata is still outstanding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pending {
    Nothing,
    /// All of it. The container's events wait until it arrives.
    Metadata,
    /// Only the part that wasn't initially available. Events don't wait for it.
    Remainder,
}

#[derive(Debug)]
struct KnownContainer {
    container: Arc<Container>,
    /// The container as described by a state file, if it has a plain name.
    from_state_file: Option<Arc<Container>>,
    pending: Pending,
    /// Whether the container's cgroup was removed. If the name reappears, it belongs to a new or
    /// restarted container.
    is_removed: bool,
    /// The value of [`Containers::age_seconds`] when the container was added.
    added_at_seconds: u64,
    /// When the runtime started its first known command in the container.
    first_command_ns: u64,
}

/// Container table counters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TableCounts {
    /// Processes in a container's cgroup that weren't attributed to the container because they run
    /// in the host's namespaces.
    pub spoofed: u64,
    /// Processes still attributed to a container after leaving its cgroup.
    pub outside_cgroup: u64,
    /// Cgroup paths evicted because the table was full.
    pub evicted: u64,
    /// Containers whose metadata was requested before their first process started.
    pub prefetched: u64,
}

/// The process attributes that determine container membership.
pub(super) struct ProcessContext<'a> {
    pub(super) cgroup: &'a Text,
    pub(super) namespaces: [u32; 4],
    /// The parent's container or, for an exec, the process's previous container.
    pub(super) inherited: Option<&'a Arc<Container>>,
    /// Whether to revalidate a plain name with the runtime after [`PLAIN_NAME_TTL_NS`].
    pub(super) revalidate: bool,
}

/// Containers and their metadata.
#[derive(Debug, Default)]
pub(super) struct Containers {
    host_namespaces: [u32; 4],
    cgroups: FxHashMap<Text, Cgroup>,
    /// Keyed by full container ID.
    containers: FxHashMap<Text, KnownContainer>,
    /// Number of containers with pending metadata.
    pending_count: usize,
    polled_ns: u64,
    /// The table's age, advanced by [`Containers::tick`].
    age_seconds: u64,
    /// Removal times and IDs of removed containers, oldest first.
    removed: VecDeque<(u64, Text)>,
    counts: TableCounts,
}

impl Containers {
    pub(super) fn new(host_namespaces: [u32; 4]) -> Self {
        Self {
            host_namespaces,
            ..Self::default()
        }
    }

    /// Returns the number of containers.
    pub(super) fn len(&self) -> usize {
        self.containers.len()
    }

    pub(super) fn counts(&self) -> TableCounts {
        self.counts
    }

    /// Handles cgroup creation and removal. A new container's metadata is prefetched so that it can
    /// arrive before the runtime starts the first process.
    pub(super) fn track_cgroup(&mut self, change: &CgroupChange, now_ns: u64, host: &mut dyn Host) {
        self.expire_removed(now_ns);

        match cgroup::membership(&change.path) {
            Membership::Host => {}
            // A plain name can't be looked up yet, because the runtime writes its state file only
            // after it creates the cgroup. Names are reused, so invalidate any container that is
            // cached for this path.
            Membership::Candidate(_) => self.remove_cgroup(&change.path, now_ns),
            Membership::Container { engine, id }
                if cgroup::is_container_root(&change.path, &id) =>
            {
                if change.created {
                    self.prefetch(&change.path, engine, &id, now_ns, host);
                } else {
                    self.mark_removed(&id.into(), now_ns);
                }
            }
            // Cgroups that the container creates for its own services.
            Membership::Container { .. } if change.created => {}
            Membership::Container { .. } => {
                self.cgroups.remove(&change.path);
            }
        }
    }

    /// Adds the container for a new cgroup and requests its metadata, unless it's already known.
    fn prefetch(
        &mut self,
        path: &Text,
        engine: &'static str,
        id: &str,
        now_ns: u64,
        host: &mut dyn Host,
    ) {
        // This runs several times per container: cgroup v1 has one cgroup per hierarchy, and Podman
        // nests a second cgroup inside the first.
        let known = self.containers.get(id);
        if known.is_some_and(|known| !known.is_removed) {
            return;
        }

        self.make_room();
        self.remove_container(id);
        self.removed.retain(|(_, removed)| **removed != *id);

        self.counts.prefetched += 1;
        let container = self.get_or_insert(engine, id, host);
        self.insert_cgroup(path, Some(&container), None, now_ns);
    }

    fn mark_removed(&mut self, id: &Text, now_ns: u64) {
        if let Some(known) = self.containers.get_mut(id)
            && !known.is_removed
        {
            known.is_removed = true;
            self.removed.push_back((now_ns, id.clone()));
        }
    }

    fn remove_cgroup(&mut self, path: &Text, now_ns: u64) {
        if let Some(cgroup) = self.cgroups.remove(path)
            && let Some(id) = cgroup.container_id
        {
            self.mark_removed(&id, now_ns);
        }
    }

    /// Deletes containers removed more than [`REMOVED_RETENTION_NS`] ago, along with their cgroup
    /// paths.
    fn expire_removed(&mut self, now_ns: u64) {
        let is_expired = |(removed_ns, _): &(u64, Text)| {
            now_ns.saturating_sub(*removed_ns) > REMOVED_RETENTION_NS
        };
        if !self.removed.front().is_some_and(is_expired) {
            return;
        }

        let mut expired = FxHashSet::default();
        while let Some((_, id)) = self.removed.pop_front_if(|entry| is_expired(entry)) {
            let known = self.containers.get(&id);
            if known.is_some_and(|known| known.is_removed) {
                self.remove_container(&id);
                expired.insert(id);
            }
        }

        self.cgroups.retain(|_, cgroup| {
            cgroup
                .container_id
                .as_ref()
                .is_none_or(|id| !expired.contains(id))
        });
    }

    fn remove_container(&mut self, id: &str) {
        if let Some(known) = self.containers.remove(id) {
            self.pending_count -= usize::from(known.pending != Pending::Nothing);
        }
    }

    /// Returns the container that a process belongs to.
    ///
    /// Root can move a process to any cgroup, so the cgroup path alone isn't enough. A process in
    /// the host's PID and mount namespaces belongs to a container only if it was started from that
    /// container. Conversely, a process that was started from a container and has its own
    /// namespaces still belongs to the container after leaving the container's cgroup.
    pub(super) fn for_process(
        &mut self,
        process: &ProcessContext<'_>,
        now_ns: u64,
        host: &mut dyn Host,
    ) -> Option<Arc<Container>> {
        let inherited = process.inherited;
        match self.resolve_cgroup(process, now_ns, host) {
            Some(container) if !self.has_host_namespaces(process.namespaces) => Some(container),
            Some(container)
                if inherited.is_some_and(|inherited| inherited.full_id == container.full_id) =>
            {
                Some(container)
            }
            // A host process that was merely moved into the cgroup.
            Some(_) => {
                self.counts.spoofed += 1;
                inherited.cloned()
            }
            // The process left its container's cgroup.
            None if self.has_own_namespaces(process.namespaces) && inherited.is_some() => {
                self.counts.outside_cgroup += 1;
                inherited.cloned()
            }
            None => None,
        }
    }

    /// Resolves a process's cgroup path to a container and caches the result.
    fn resolve_cgroup(
        &mut self,
        process: &ProcessContext<'_>,
        now_ns: u64,
        host: &mut dyn Host,
    ) -> Option<Arc<Container>> {
        let path = process.cgroup;

        // Only entries for plain names, such as `web`, expire.
        if let Some(cgroup) = self.cgroups.get_mut(path)
            && (!process.revalidate
                || cgroup
                    .valid_until_ns
                    .is_none_or(|until_ns| now_ns < until_ns))
        {
            cgroup.last_used_ns = now_ns;
            let id = cgroup.container_id.as_ref()?;
            return self.containers.get(id).map(|known| known.container.clone());
        }

        self.make_room();
        match cgroup::membership(path) {
            Membership::Host => {
                self.insert_cgroup(path, None, None, now_ns);
                None
            }
            Membership::Container { engine, id } => {
                let container = self.get_or_insert(engine, &id, host);
                self.insert_cgroup(path, Some(&container), None, now_ns);
                Some(container)
            }
            // The path has a plain name, which only a runtime's state file can confirm.
            Membership::Candidate(candidate) => {
                // Ignore plain names for processes in the host's namespaces.
                if !self.has_own_namespaces(process.namespaces) {
                    return None;
                }
                let Some(state) = host.container(&candidate) else {
                    return self.started_by_runc(path);
                };
                let from_state = describe::from_state(&state);
                let container = self.upsert_from_state(from_state, host);
                let valid_until_ns = now_ns.saturating_add(PLAIN_NAME_TTL_NS);
                self.insert_cgroup(path, Some(&container), Some(valid_until_ns), now_ns);
                Some(container)
            }
        }
    }

    /// Records that runc is starting a process in a cgroup, and returns the full container ID. This
    /// confirms a plain name even if the state file is deleted before the agent can read it.
    pub(super) fn record_runc_start(
        &mut self,
        path: &Text,
        now_ns: u64,
        host: &mut dyn Host,
    ) -> Option<Text> {
        let name = match cgroup::membership(path) {
            Membership::Host => return None,
            Membership::Container { id, .. } => return Some(id.into()),
            Membership::Candidate(candidate) => candidate.name,
        };
        if self.cgroups.contains_key(path) {
            return Some(name);
        }

        self.make_room();
        let state = RuntimeContainer {
            id: name.clone(),
            engine: "runc".into(),
            ..RuntimeContainer::default()
        };
        self.upsert_from_state(describe::from_state(&state), host);

        // Insert the entry as already expired so that the next lookup still tries the runtime's
        // state file, which has more metadata.
        let cgroup = Cgroup {
            container_id: Some(name.clone()),
            valid_until_ns: Some(0),
            last_used_ns: now_ns,
            is_started_by_runc: true,
        };
        self.cgroups.insert(path.clone(), cgroup);
        Some(name)
    }

    /// Returns the container that [`Self::record_runc_start`] recorded for a cgroup.
    fn started_by_runc(&self, path: &Text) -> Option<Arc<Container>> {
        let cgroup = self
            .cgroups
            .get(path)
            .filter(|cgroup| cgroup.is_started_by_runc)?;
        let known = self.containers.get(cgroup.container_id.as_ref()?)?;
        Some(known.container.clone())
    }

    /// Records that the runtime started a command in a container. Returns whether it's the oldest.
    pub(super) fn record_command(&mut self, full_id: &str, process: ProcessKey) -> bool {
        self.containers.get_mut(full_id).is_none_or(|known| {
            known.first_command_ns = known.first_command_ns.min(process.started_boot_ns);
            known.first_command_ns == process.started_boot_ns
        })
    }

    /// Returns the host's PID, mount, network and user namespaces.
    pub(super) fn host_namespaces(&self) -> [u32; 4] {
        self.host_namespaces
    }

    /// Returns the container described by a state file, storing it if it's new or has changed.
    /// Storing a containerd container also requests its remaining metadata.
    fn upsert_from_state(
        &mut self,
        from_state: Arc<Container>,
        host: &mut dyn Host,
    ) -> Arc<Container> {
        let id = from_state.full_id.clone();
        if let Some(known) = self.containers.get(&id)
            && known.from_state_file.as_ref() == Some(&from_state)
        {
            return known.container.clone();
        }

        self.remove_container(&id);
        let is_requested =
            &*from_state.engine == "containerd" && host.request_container(&id, &from_state.engine);
        let known = self.new_entry(from_state.clone(), Some(from_state.clone()), is_requested);
        self.containers.insert(id, known);
        from_state
    }

    /// Returns the container with this ID. If it is new, its metadata is requested from the
    /// runtime.
    fn get_or_insert(
        &mut self,
        engine: &'static str,
        id: &str,
        host: &mut dyn Host,
    ) -> Arc<Container> {
        if let Some(known) = self.containers.get(id) {
            return known.container.clone();
        }

        let container = describe::from_id(engine, id);
        let is_requested = host.request_container(&container.full_id, &container.engine);
        let known = self.new_entry(container.clone(), None, is_requested);
        self.containers.insert(id.into(), known);
        container
    }

    /// Creates a table entry and updates the pending count.
    fn new_entry(
        &mut self,
        container: Arc<Container>,
        from_state_file: Option<Arc<Container>>,
        is_requested: bool,
    ) -> KnownContainer {
        self.pending_count += usize::from(is_requested);
        let pending = if is_requested {
            Pending::Metadata
        } else {
            Pending::Nothing
        };
        KnownContainer {
            container,
            from_state_file,
            pending,
            is_removed: false,
            added_at_seconds: self.age_seconds,
            first_command_ns: u64::MAX,
        }
    }

    /// Calls [`Self::take_updates`] at most once per [`POLL_INTERVAL_NS`].
    pub(super) fn refresh(&mut self, now_ns: u64, host: &mut dyn Host) -> Vec<Arc<Container>> {
        if self.pending_count == 0 || now_ns.saturating_sub(self.polled_ns) < POLL_INTERVAL_NS {
            return Vec::new();
        }
        self.polled_ns = now_ns;
        self.take_updates(host)
    }

    /// Applies any metadata that has arrived and returns the updated containers.
    pub(super) fn take_updates(&mut self, host: &mut dyn Host) -> Vec<Arc<Container>> {
        if self.pending_count == 0 {
            return Vec::new();
        }
        host.container_updates()
            .into_iter()
            .filter_map(|update| self.apply_update(&update, host))
            .collect()
    }

    /// Applies metadata and pod updates, and resends any requests that are due. Returns the updated
    /// containers. Must be called once per second.
    pub(super) fn tick(&mut self, host: &mut dyn Host) -> Vec<Arc<Container>> {
        self.age_seconds += 1;
        let updates = host.container_updates();
        let mut updated: Vec<_> = updates
            .iter()
            .filter_map(|update| self.apply_update(update, host))
            .collect();

        // Retry every container that is missing metadata. Containers that already have it are
        // queried only to check their runtime's health, so one request per runtime is enough.
        let mut checked_engines = FxHashSet::default();
        let running = self
            .containers
            .values_mut()
            .filter(|known| !known.is_removed);
        for known in running {
            let Container {
                full_id,
                engine,
                image_repository,
                ..
            } = &*known.container;
            let has_metadata = image_repository.is_some();
            let is_due = if has_metadata {
                // Only check runtimes that have a running container, because a request would start
                // a stopped Docker daemon.
                self.age_seconds.is_multiple_of(RETRY_INTERVAL_SECONDS)
                    && checked_engines.insert(engine.clone())
            } else {
                (self.age_seconds - known.added_at_seconds).is_multiple_of(RETRY_INTERVAL_SECONDS)
            };

            // Use `Pending::Remainder` so that the container's events don't wait for the retry.
            if is_due
                && known.pending != Pending::Remainder
                && host.repeat_request(full_id, engine, has_metadata)
            {
                self.pending_count += usize::from(known.pending == Pending::Nothing);
                known.pending = Pending::Remainder;
            }

            if let Some(container) = with_current_pod(&known.container, host) {
                known.container = container.clone();
                updated.push(container);
            }
        }
        updated
    }

    /// Applies a runtime's response. Returns the container if its metadata changed.
    fn apply_update(
        &mut self,
        update: &ContainerUpdate,
        host: &dyn Host,
    ) -> Option<Arc<Container>> {
        let known = self.containers.get_mut(&update.id)?;
        if known.pending != Pending::Nothing {
            known.pending = if update.is_partial {
                Pending::Remainder
            } else {
                Pending::Nothing
            };
            self.pending_count -= usize::from(!update.is_partial);
        }

        let mut container = describe::from_details(&update.id, update.details.as_deref()?);
        Arc::make_mut(&mut container)
            .spec
            .clone_from(&known.container.spec);
        let container = with_current_pod(&container, host).unwrap_or(container);
        let previous = std::mem::replace(&mut known.container, container.clone());
        (previous != container).then_some(container)
    }

    /// Returns whether a container's events must wait for its metadata.
    pub(super) fn awaits_metadata(&self, full_id: &str) -> bool {
        self.pending_count > 0
            && self
                .containers
                .get(full_id)
                .is_some_and(|known| known.pending == Pending::Metadata)
    }

    /// Returns the container with its latest metadata.
    pub(super) fn current(&self, container: &Container) -> Option<Arc<Container>> {
        self.containers
            .get(&container.full_id)
            .map(|known| known.container.clone())
    }

    /// Selects the account database for a process. A container's account files are read through the
    /// process `through_pid`, which must be using the container's root directory.
    pub(super) fn account_scope(
        &self,
        container: Option<&Arc<Container>>,
        mount_namespace: u32,
        through_pid: Option<u32>,
    ) -> AccountScope {
        match container {
            Some(container) if mount_namespace != self.host_namespaces[MOUNT_NAMESPACE] => {
                AccountScope::Container {
                    id: container.full_id.clone(),
                    through_pid,
                }
            }
            _ => AccountScope::Host,
        }
    }

    /// Returns whether a process is known to be outside the host's PID or mount namespace.
    fn has_own_namespaces(&self, namespaces: [u32; 4]) -> bool {
        namespaces[PID_NAMESPACE] != 0 && !self.has_host_namespaces(namespaces)
    }

    /// Returns whether a process is known to be in the host's PID and mount namespaces.
    pub(super) fn has_host_namespaces(&self, namespaces: [u32; 4]) -> bool {
        namespaces[PID_NAMESPACE] != 0
            && namespaces[PID_NAMESPACE] == self.host_namespaces[PID_NAMESPACE]
            && namespaces[MOUNT_NAMESPACE] == self.host_namespaces[MOUNT_NAMESPACE]
    }

    fn insert_cgroup(
        &mut self,
        path: &Text,
        container: Option<&Arc<Container>>,
        valid_until_ns: Option<u64>,
        now_ns: u64,
    ) {
        let container_id = container.map(|container| container.full_id.clone());
        self.cgroups.insert(
            path.clone(),
            Cgroup {
                container_id,
                valid_until_ns,
                last_used_ns: now_ns,
                is_started_by_runc: false,
            },
        );
    }

    /// If the table is full, evicts the least recently used half, plus any containers left without
    /// a cgroup path.
    fn make_room(&mut self) {
        if self.cgroups.len() < CGROUPS_MAX {
            return;
        }

        let mut last_used: Vec<u64> = self
            .cgroups
            .values()
            .map(|cgroup| cgroup.last_used_ns)
            .collect();
        let middle = last_used.len() / 2;
        let (_, median_ns, _) = last_used.select_nth_unstable(middle);
        let before = self.cgroups.len();
        self.cgroups
            .retain(|_, cgroup| cgroup.last_used_ns > *median_ns);
        self.counts.evicted += (before - self.cgroups.len()) as u64;

        let remaining: FxHashSet<Text> = self
            .cgroups
            .values()
            .filter_map(|cgroup| cgroup.container_id.clone())
            .collect();
        self.containers.retain(|id, _| remaining.contains(id));
        self.removed.retain(|(_, id)| remaining.contains(id));
        self.pending_count = self
            .containers
            .values()
            .filter(|known| known.pending != Pending::Nothing)
            .count();
    }
}

/// Returns an updated container if its pod's Kubernetes objects have changed or its spec has
/// arrived. The spec never changes, and is still needed after the pod has been deleted.
fn with_current_pod(container: &Container, host: &dyn Host) -> Option<Arc<Container>> {
    let pod_objects = container
        .pod_uid
        .as_ref()
        .and_then(|uid| host.pod_objects(uid));
    let pod_objects = pod_objects.unwrap_or_else(|| container.pod_objects.clone());
    let spec = container
        .spec
        .clone()
        .or_else(|| host.container_spec(container));
    if pod_objects == container.pod_objects && spec == container.spec {
        return None;
    }

    Some(Arc::new(Container {
        pod_objects,
        spec,
        ..container.clone()
    }))
}
