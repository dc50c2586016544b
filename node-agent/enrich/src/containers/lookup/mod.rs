//! Fetches container metadata from container runtimes. Lookups run on a separate thread behind a
//! bounded queue, so they don't block event processing.

mod containerd;
mod cri;
mod cri_messages;
mod docker;
mod docker_state;
mod docker_types;
mod response;
mod rpc;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use std::{io, thread};

use tiercel_agent_host::health::{Check, components};
use tiercel_alert::Text;
use tiercel_detection::event::{Container, ContainerSpec, KubernetesObject};
use tokio::sync::{Semaphore, mpsc};
use tracing::{debug, warn};

pub use response::Runtime;

use self::response::InspectResult;
use super::describe::{ContainerDetails, ContainerUpdate};
use super::kubernetes::{self, SharedPods};
use super::sockets::{ContainerOptions, Engine, Socket};

/// Maximum number of pending requests. A node runs a few hundred containers, and the agent looks
/// them all up at startup.
const REQUESTS_MAX: usize = 4_096;

/// Maximum number of concurrent queries. It is low because runtimes are already busy when many
/// containers are starting.
const CONCURRENT_QUERIES_MAX: usize = 8;

/// The backoff schedule. The short delays cover runtimes that register a container after creating
/// its cgroup, and the long ones cover runtime restarts.
const RETRY_DELAYS: [Duration; 6] = [
    Duration::from_millis(20),
    Duration::from_millis(80),
    Duration::from_millis(300),
    Duration::from_secs(1),
    Duration::from_secs(4),
    Duration::from_secs(15),
];

/// How long to wait before querying Docker for the metadata that isn't in its state files.
const DOCKER_QUERY_DELAY: Duration = Duration::from_secs(1);

/// How long a failure appears in the agent's health report. This is longer than the container
/// table's retry interval, so that the warning doesn't flap while the failure persists.
const HEALTH_WARNING_TTL: Duration = Duration::from_secs(18);

/// Lookup counters. `requests = rejected + found + unknown + failed + pending`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LookupCounts {
    /// Containers whose metadata was requested.
    pub requests: u64,
    /// Requests rejected because too many were pending.
    pub rejected: u64,
    /// Containers found in a runtime.
    pub found: u64,
    /// Containers not found in any runtime.
    pub unknown: u64,
    /// Containers for which a runtime could not be queried.
    pub failed: u64,
    /// Attempts beyond the first one.
    pub retries: u64,
}

#[derive(Debug, Default)]
struct Counters {
    requests: AtomicU64,
    rejected: AtomicU64,
    found: AtomicU64,
    unknown: AtomicU64,
    failed: AtomicU64,
    retries: AtomicU64,
}

fn increment(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

#[derive(Debug)]
struct LookupRequest {
    id: Text,
    engine: Text,
    /// `None` for a container's first lookup, or `Some(is_known)` for a repeated lookup (see
    /// [`Lookups::repeat`]).
    repeated: Option<bool>,
}

/// The combined result of querying all runtimes.
enum Outcome {
    Found(Box<ContainerDetails>),
    NotFound,
    /// A runtime couldn't be queried. Holds the error message.
    Failed(String),
}

/// A handle to the lookup thread. Dropping it stops the thread.
#[derive(Debug)]
pub struct Lookups {
    requests: mpsc::Sender<LookupRequest>,
    updates: mpsc::Receiver<ContainerUpdate>,
    counters: Arc<Counters>,
    pods: Option<SharedPods>,
}

impl Lookups {
    /// Starts the lookup thread.
    ///
    /// # Errors
    /// Fails if the thread or its event loop can't be created.
    pub fn start(options: ContainerOptions) -> io::Result<Self> {
        let (requests, receiver) = mpsc::channel(REQUESTS_MAX);
        // A full update channel blocks the lookup thread, not the event pipeline.
        let (sender, updates) = mpsc::channel(REQUESTS_MAX + CONCURRENT_QUERIES_MAX);
        let counters = Arc::new(Counters::default());

        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;

        let pods = options.kubernetes_api.clone().map(|server| {
            let pods = SharedPods::default();
            runtime.spawn(kubernetes::watch(server.clone(), pods.clone()));
            runtime.spawn(kubernetes::track_owners(server, pods.clone()));
            pods
        });

        let context = LookupContext {
            options,
            counters: Arc::clone(&counters),
            updates: sender,
            pods: pods.clone(),
            docker_roots: docker::DataRoots::default(),
            query_permits: Semaphore::new(CONCURRENT_QUERIES_MAX),
        };

        thread::Builder::new()
            .name("containers".to_owned())
            .spawn(move || runtime.block_on(run(receiver, Arc::new(context))))?;
        Ok(Self {
            requests,
            updates,
            counters,
            pods,
        })
    }

    /// Queues a metadata lookup by full container ID. Returns whether an update will follow.
    pub fn request(&self, id: &Text, engine: &Text) -> bool {
        increment(&self.counters.requests);
        let request = LookupRequest {
            id: id.clone(),
            engine: engine.clone(),
            repeated: None,
        };
        let is_accepted = self.requests.try_send(request).is_ok();
        if !is_accepted {
            increment(&self.counters.rejected);
        }
        is_accepted
    }

    /// Queues another lookup for a container, without retries. If the container's metadata is
    /// already known, the lookup only checks the runtime's health. Returns whether an update will
    /// follow.
    pub fn repeat(&self, id: &Text, engine: &Text, is_known: bool) -> bool {
        // Skip health checks for Podman, whose API service is started on demand and would be woken
        // by every check.
        let should_query =
            Engine::Cri.may_serve(engine) || Engine::Podman.may_serve(engine) && !is_known;
        let request = LookupRequest {
            id: id.clone(),
            engine: engine.clone(),
            repeated: Some(is_known),
        };
        should_query && self.requests.try_send(request).is_ok()
    }

    /// Returns a local pod, its namespace and its owners.
    pub fn pod_objects(&self, uid: &str) -> Option<Arc<[KubernetesObject]>> {
        self.pods.as_ref()?.objects(uid)
    }

    pub(crate) fn container_spec(&self, container: &Container) -> Option<Arc<ContainerSpec>> {
        self.pods.as_ref()?.container_spec(container)
    }

    /// Returns the metadata received since the previous call.
    pub(crate) fn updates(&mut self) -> Vec<ContainerUpdate> {
        std::iter::from_fn(|| self.updates.try_recv().ok()).collect()
    }

    /// Returns a snapshot of the lookup counters.
    pub fn counts(&self) -> LookupCounts {
        let Counters {
            requests,
            rejected,
            found,
            unknown,
            failed,
            retries,
        } = &*self.counters;
        let get = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        LookupCounts {
            requests: get(requests),
            rejected: get(rejected),
            found: get(found),
            unknown: get(unknown),
            failed: get(failed),
            retries: get(retries),
        }
    }
}

/// Queries a socket for the runtime's name and version.
fn probe(socket: &Socket) -> anyhow::Result<Runtime> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        match socket.engine {
            Engine::Docker | Engine::Podman => docker::version(&socket.path).await,
            Engine::Cri => cri::version(&socket.path).await,
        }
    })
}

/// The lookup thread's main loop. Spawns a task per request, with at most [`REQUESTS_MAX`] in
/// flight.
async fn run(mut requests: mpsc::Receiver<LookupRequest>, context: Arc<LookupContext>) {
    let in_flight = Arc::new(Semaphore::new(REQUESTS_MAX));
    while let Some(request) = requests.recv().await {
        let Ok(permit) = Arc::clone(&in_flight).acquire_owned().await else {
            return;
        };

        let context = Arc::clone(&context);
        tokio::spawn(async move {
            let details = match request.repeated {
                Some(is_known) => context.look_up_again(&request, is_known).await,
                None => context.look_up(&request).await,
            };
            context.send(&request, details, false).await;
            drop(permit);
        });
    }
}

/// State shared by all lookups.
struct LookupContext {
    options: ContainerOptions,
    counters: Arc<Counters>,
    updates: mpsc::Sender<ContainerUpdate>,
    /// The pod cache, if the Kubernetes API is enabled.
    pods: Option<SharedPods>,
    docker_roots: docker::DataRoots,
    /// Limits concurrent queries. Permits are released between attempts so that lookups for
    /// nonexistent containers don't hold up others.
    query_permits: Semaphore,
}

impl LookupContext {
    /// Looks up a new container, retrying with backoff until it's found or the retries run out.
    async fn look_up(&self, request: &LookupRequest) -> Option<Box<ContainerDetails>> {
        let partial_details = self.look_up_partial(request).await;
        if partial_details.is_some() {
            // Events don't wait for the remaining metadata, and Docker won't respond until the
            // container has started anyway.
            tokio::time::sleep(DOCKER_QUERY_DELAY).await;
        }

        for attempt in 0..=RETRY_DELAYS.len() {
            let sockets = self.options.sockets.for_engine(&request.engine);
            let outcome = self.query_all(request, &sockets).await;
            // `None` on the last attempt.
            let retry_delay = RETRY_DELAYS.get(attempt);
            match (outcome, retry_delay) {
                (Outcome::Found(details), _) => {
                    increment(&self.counters.found);
                    return Some(details);
                }
                // The container exited and was removed after its state files were read.
                (Outcome::NotFound, _) if partial_details.is_some() => {
                    increment(&self.counters.found);
                    return partial_details;
                }
                // There's no point in retrying without a socket, unless the container might still
                // show up in the pod cache.
                (Outcome::NotFound, _) if sockets.is_empty() && !self.may_be_in_pod(request) => {
                    increment(&self.counters.unknown);
                    return None;
                }
                (Outcome::NotFound | Outcome::Failed(_), Some(delay)) => {
                    increment(&self.counters.retries);
                    tokio::time::sleep(*delay).await;
                }
                (Outcome::NotFound, None) => increment(&self.counters.unknown),
                // Give up for now. The container table keeps retrying as long as the container is
                // running.
                (Outcome::Failed(error), None) => {
                    increment(&self.counters.failed);
                    warn!(
                        container = &*request.id,
                        error, "failed to query container runtimes, retrying"
                    );
                }
            }
        }
        partial_details
    }

    /// Repeats the lookup for a running container, without retries. If `is_known`, this is just a
    /// runtime health check.
    ///
    /// Only repeated lookups affect the agent's health report, because their containers are known
    /// to be running. A first lookup can fail for a harmless reason, such as another runtime's
    /// stale socket.
    async fn look_up_again(
        &self,
        request: &LookupRequest,
        is_known: bool,
    ) -> Option<Box<ContainerDetails>> {
        if !is_known {
            increment(&self.counters.retries);
        }

        let sockets = self.options.sockets.for_engine(&request.engine);
        let error = match self.query_runtimes(request, &sockets).await {
            Outcome::Found(details) => return Some(details),
            Outcome::Failed(error) => Some(error),
            Outcome::NotFound if is_known && sockets.is_empty() && !self.may_be_in_pod(request) => {
                Some(format!("{} socket no longer exists", request.engine))
            }
            Outcome::NotFound => None,
        };
        if let Some(error) = error {
            components().warn(
                Check::ContainerRuntime,
                &format!("container names and images may be missing: {error}"),
                HEALTH_WARNING_TTL,
            );
        }

        // The Kubernetes API has less metadata than a runtime, so it never replaces known metadata.
        if is_known {
            return None;
        }
        self.pods.as_ref()?.describe(&request.id)
    }

    /// Returns whether the container might belong to a Kubernetes pod.
    fn may_be_in_pod(&self, request: &LookupRequest) -> bool {
        self.pods.is_some() && matches!(&*request.engine, "docker" | "containerd" | "cri-o")
    }

    /// Reads partial metadata from Docker's state files, which are available while the container is
    /// still starting. Sends the metadata to the enricher and also returns it.
    async fn look_up_partial(&self, request: &LookupRequest) -> Option<Box<ContainerDetails>> {
        let _permit = self.query_permits.acquire().await.ok()?;
        for Socket { engine, path } in self.options.sockets.for_engine(&request.engine) {
            if engine != Engine::Docker {
                continue;
            }
            match self
                .docker_roots
                .inspect_state_files(&path, &request.id)
                .await
            {
                Ok(Some(details)) => {
                    self.send(request, Some(details.clone()), true).await;
                    return Some(details);
                }
                Ok(None) => {}
                Err(error) => {
                    debug!(socket = %path.display(), error = format!("{error:#}"), "failed to query Docker")
                }
            }
        }
        None
    }

    /// Queries the runtimes, falling back to the Kubernetes pod cache.
    async fn query_all(&self, request: &LookupRequest, sockets: &[Socket]) -> Outcome {
        let outcome = self.query_runtimes(request, sockets).await;
        if !matches!(outcome, Outcome::Found(_))
            && let Some(pods) = &self.pods
            && let Some(details) = pods.describe(&request.id)
        {
            return Outcome::Found(details);
        }
        outcome
    }

    /// Tries each socket in turn until the container is found.
    async fn query_runtimes(&self, request: &LookupRequest, sockets: &[Socket]) -> Outcome {
        let _permit = self.query_permits.acquire().await;
        let mut outcome = Outcome::NotFound;
        for Socket { engine, path } in sockets {
            let found = match engine {
                Engine::Docker | Engine::Podman => {
                    docker::inspect(*engine, path, &request.id).await
                }
                Engine::Cri => cri::inspect(path, &request.id).await,
            };
            match found {
                Ok(InspectResult::Found(details)) => return Outcome::Found(details),
                Ok(InspectResult::NotFound) => {}
                Err(error) => {
                    debug!(socket = %path.display(), error = format!("{error:#}"), "failed to query container runtime");
                    outcome = Outcome::Failed(format!("{}: {error:#}", path.display()));
                }
            }
        }
        outcome
    }

    /// Adds pod metadata to a container and sends the update to the enricher.
    async fn send(
        &self,
        request: &LookupRequest,
        mut details: Option<Box<ContainerDetails>>,
        is_partial: bool,
    ) {
        if let Some(details) = &mut details {
            if let Some(pods) = &self.pods {
                pods.add_pod_metadata(details);
            }
            remove_long_labels(details, self.options.label_max_len);
        }

        let update = ContainerUpdate {
            id: request.id.clone(),
            details,
            is_partial,
        };
        if self.updates.send(update).await.is_err() {
            debug!("enricher stopped, discarding container metadata");
        }
    }
}

/// Removes labels with values longer than `max_len`.
fn remove_long_labels(details: &mut ContainerDetails, max_len: usize) {
    let is_short = |(_, value): &(Text, Text)| value.len() <= max_len;
    details.labels.retain(is_short);
    if let Some(labels) = &mut details.pod_labels {
        labels.retain(is_short);
    }
}

/// Probes every runtime socket that exists.
pub fn probe_runtimes(options: &ContainerOptions) -> Vec<(Socket, anyhow::Result<Runtime>)> {
    let existing = options.sockets.existing();
    existing
        .into_iter()
        .map(|socket| (socket.clone(), probe(&socket)))
        .collect()
}
