//! Requests container metadata from the runtimes. This happens on a separate thread with a bounded
//! queue, so that it does not delay events.

mod containerd;
mod cri;
mod cri_messages;
mod docker;
mod docker_documents;
mod docker_state;
mod response;
mod rpc;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use std::{io, thread};

use tiercel_agent_host::health::components;
use tiercel_alert::Text;
use tiercel_detection::event::KubernetesObject;
use tokio::sync::{Semaphore, mpsc};
use tracing::{debug, warn};

pub use response::Runtime;

use self::response::Found;
use super::describe::{ContainerDetails, ContainerUpdate};
use super::kubernetes::{self, SharedPods};
use super::sockets::{ContainerOptions, Engine, Socket};

/// Limit of pending requests. A node runs a few hundred containers, all of which are requested when
/// the agent starts.
const REQUESTS_MAX: usize = 4_096;

/// Limit of concurrent requests to runtimes, which are under load when many containers start.
const CONCURRENT_MAX: usize = 8;

/// Delays after failed attempts. The first ones are for runtimes that register a container after
/// creating its cgroup, the others for runtimes that are being restarted.
const RETRY_DELAYS: [Duration; 6] = [
    Duration::from_millis(20),
    Duration::from_millis(80),
    Duration::from_millis(300),
    Duration::from_secs(1),
    Duration::from_secs(4),
    Duration::from_secs(15),
];

/// Delay after which Docker is queried for the metadata that its files do not contain.
const REMAINDER_DELAY: Duration = Duration::from_secs(1);

/// How long a failure stays in the agent's health report: longer than the interval of repeated
/// requests, so that a lasting failure is shown without a gap.
const FAILURE_SHOWN: Duration = Duration::from_secs(18);

/// Counters of requests: `requests = rejected + found + unknown + failed + pending`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LookupCounts {
    /// Containers whose metadata was requested.
    pub requests: u64,
    /// Requests rejected because too many were pending.
    pub rejected: u64,
    /// Containers found in a runtime.
    pub found: u64,
    /// Containers that no runtime knows.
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
    /// `None` for the first request about a container. For a repeated request: whether the
    /// container's metadata is already known.
    repeated: Option<bool>,
}

/// Result of a lookup in all runtimes.
enum Outcome {
    Known(Box<ContainerDetails>),
    /// No runtime knows the container.
    Unknown,
    /// A runtime could not be queried, with the reason.
    Failed(String),
}

/// Handle of the lookup thread. Dropping it stops the thread.
#[derive(Debug)]
pub struct Lookups {
    requests: mpsc::Sender<LookupRequest>,
    updates: mpsc::Receiver<ContainerUpdate>,
    counters: Arc<Counters>,
    pods: Option<SharedPods>,
}

impl Lookups {
    /// Starts the thread.
    ///
    /// # Errors
    /// If the thread or its event loop cannot be created.
    pub fn start(options: ContainerOptions) -> io::Result<Self> {
        let (requests, received) = mpsc::channel(REQUESTS_MAX);
        // If the channel of updates is full, the lookup thread waits, not the event pipeline.
        let (sender, updates) = mpsc::channel(REQUESTS_MAX + CONCURRENT_MAX);
        let counters = Arc::new(Counters::default());

        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;

        let pods = options.kubernetes_api.clone().map(|server| {
            let pods = SharedPods::default();
            runtime.spawn(kubernetes::watch(server.clone(), pods.clone()));
            runtime.spawn(kubernetes::follow_owners(server, pods.clone()));
            pods
        });

        let context = LookupContext {
            options,
            counters: Arc::clone(&counters),
            updates: sender,
            pods: pods.clone(),
            docker_roots: docker::DataRoots::default(),
            concurrent: Semaphore::new(CONCURRENT_MAX),
        };

        thread::Builder::new()
            .name("containers".to_owned())
            .spawn(move || runtime.block_on(run(received, Arc::new(context))))?;
        Ok(Self {
            requests,
            updates,
            counters,
            pods,
        })
    }

    /// Requests the metadata of a container by its full ID. Returns whether there will be an
    /// update.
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

    /// Requests the metadata of a container again, with a single attempt. Returns whether there
    /// will be an update.
    pub fn repeat(&self, id: &Text, engine: &Text, is_known: bool) -> bool {
        // podman's service is started on demand by each request. So a request that only checks the
        // runtime of a known container is not sent to podman.
        let is_useful =
            Engine::Cri.may_know(engine) || Engine::Podman.may_know(engine) && !is_known;
        let request = LookupRequest {
            id: id.clone(),
            engine: engine.clone(),
            repeated: Some(is_known),
        };
        is_useful && self.requests.try_send(request).is_ok()
    }

    /// Returns a pod of this node, its namespace and its owners.
    pub fn pod_objects(&self, uid: &str) -> Option<Arc<[KubernetesObject]>> {
        self.pods.as_ref()?.objects(uid)
    }

    /// Returns the metadata received since the previous call.
    pub(crate) fn updates(&mut self) -> Vec<ContainerUpdate> {
        std::iter::from_fn(|| self.updates.try_recv().ok()).collect()
    }

    /// Returns the counters.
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

/// Queries the name and version of the runtime at a socket.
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

/// The main loop of the lookup thread: starts a task for each request, up to [`REQUESTS_MAX`]
/// tasks.
async fn run(mut requests: mpsc::Receiver<LookupRequest>, context: Arc<LookupContext>) {
    let open = Arc::new(Semaphore::new(REQUESTS_MAX));
    while let Some(request) = requests.recv().await {
        let Ok(permit) = Arc::clone(&open).acquire_owned().await else {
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

/// Shared state of all lookups.
struct LookupContext {
    options: ContainerOptions,
    counters: Arc<Counters>,
    updates: mpsc::Sender<ContainerUpdate>,
    /// The pods of this node, if the Kubernetes API server is used.
    pods: Option<SharedPods>,
    docker_roots: docker::DataRoots,
    /// Held during a query, not between attempts, so that requests for non-existent containers do
    /// not delay others.
    concurrent: Semaphore,
}

impl LookupContext {
    /// Looks up a new container, and retries with growing delays until a runtime knows it.
    async fn look_up(&self, request: &LookupRequest) -> Option<Box<ContainerDetails>> {
        // Docker has partial metadata in its files while the container is still starting.
        let partial_details = self.look_up_starting(request).await;
        if partial_details.is_some() {
            // No event waits for the remaining metadata, and Docker would not respond until the
            // container has started.
            tokio::time::sleep(REMAINDER_DELAY).await;
        }

        for attempt in 0..=RETRY_DELAYS.len() {
            let sockets = self.options.sockets.for_engine(&request.engine);
            let outcome = self.query_all(request, &sockets).await;
            // The last attempt has no delay after it.
            let retry_delay = RETRY_DELAYS.get(attempt);
            match (outcome, retry_delay) {
                (Outcome::Known(details), _) => {
                    increment(&self.counters.found);
                    return Some(details);
                }
                // The container has exited and was removed in the meantime.
                (Outcome::Unknown, _) if partial_details.is_some() => {
                    increment(&self.counters.found);
                    return partial_details;
                }
                // Without a socket, another attempt is useless, unless the container may be in a
                // pod that the API server lists later.
                (Outcome::Unknown, _) if sockets.is_empty() && !self.may_be_in_pod(request) => {
                    increment(&self.counters.unknown);
                    return None;
                }
                (Outcome::Unknown | Outcome::Failed(_), Some(delay)) => {
                    increment(&self.counters.retries);
                    tokio::time::sleep(*delay).await;
                }
                (Outcome::Unknown, None) => increment(&self.counters.unknown),
                // This lookup ends here. The log says "retrying" because the request is repeated
                // later for as long as the container runs.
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

    /// Looks up a running container again, with a single attempt. `is_known` says that its metadata
    /// is already available, so that the lookup only checks that the runtime responds.
    ///
    /// Only failures of repeated requests appear in the agent's health report, because their
    /// container is still running. A first request can fail for a harmless reason, such as the
    /// stale socket of another runtime.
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
            Outcome::Known(details) => return Some(details),
            Outcome::Failed(error) => Some(error),
            Outcome::Unknown if is_known && sockets.is_empty() && !self.may_be_in_pod(request) => {
                Some(format!("the socket of {} is gone", request.engine))
            }
            Outcome::Unknown => None,
        };
        if let Some(error) = error {
            components().warn(
                "container_runtime",
                &format!("containers can lack name and image: {error}"),
                FAILURE_SHOWN,
            );
        }

        // The Kubernetes API has less metadata than a runtime, so it never replaces known metadata.
        if is_known {
            return None;
        }
        self.pods.as_ref()?.describe(&request.id)
    }

    /// Returns whether the container may be in a pod of Kubernetes.
    fn may_be_in_pod(&self, request: &LookupRequest) -> bool {
        self.pods.is_some() && matches!(&*request.engine, "docker" | "containerd" | "cri-o")
    }

    /// Returns and sends the metadata that is available while Docker starts the container.
    async fn look_up_starting(&self, request: &LookupRequest) -> Option<Box<ContainerDetails>> {
        let _permit = self.concurrent.acquire().await.ok()?;
        for Socket { engine, path } in self.options.sockets.for_engine(&request.engine) {
            if engine != Engine::Docker {
                continue;
            }
            match self.docker_roots.inspect_files(&path, &request.id).await {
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

    /// Queries the runtimes. If none knows the container, falls back to the pods of the Kubernetes
    /// API.
    async fn query_all(&self, request: &LookupRequest, sockets: &[Socket]) -> Outcome {
        let outcome = self.query_runtimes(request, sockets).await;
        if !matches!(outcome, Outcome::Known(_))
            && let Some(pods) = &self.pods
            && let Some(details) = pods.describe(&request.id)
        {
            return Outcome::Known(details);
        }
        outcome
    }

    /// Queries one socket after the other, until a runtime knows the container.
    async fn query_runtimes(&self, request: &LookupRequest, sockets: &[Socket]) -> Outcome {
        let _permit = self.concurrent.acquire().await;
        let mut outcome = Outcome::Unknown;
        for Socket { engine, path } in sockets {
            let found = match engine {
                Engine::Docker | Engine::Podman => {
                    docker::inspect(*engine, path, &request.id).await
                }
                Engine::Cri => cri::inspect(path, &request.id).await,
            };
            match found {
                Ok(Found::Known(details)) => return Outcome::Known(details),
                Ok(Found::Unknown) => {}
                Err(error) => {
                    debug!(socket = %path.display(), error = format!("{error:#}"), "failed to query container runtime");
                    outcome = Outcome::Failed(format!("{}: {error:#}", path.display()));
                }
            }
        }
        outcome
    }

    /// Completes the metadata of a container with that of its pod, and sends it to enrichment.
    async fn send(
        &self,
        request: &LookupRequest,
        mut details: Option<Box<ContainerDetails>>,
        is_partial: bool,
    ) {
        if let Some(details) = &mut details {
            if let Some(pods) = &self.pods {
                pods.complete(details);
            }
            remove_long_labels(details, self.options.label_max_len);
        }

        let update = ContainerUpdate {
            id: request.id.clone(),
            details,
            is_partial,
        };
        if self.updates.send(update).await.is_err() {
            debug!("enrichment has stopped, discarding container metadata");
        }
    }
}

/// Removes labels whose value is longer than the limit.
fn remove_long_labels(details: &mut ContainerDetails, max_len: usize) {
    let is_short = |(_, value): &(Text, Text)| value.len() <= max_len;
    details.labels.retain(is_short);
    if let Some(labels) = &mut details.pod_labels {
        labels.retain(is_short);
    }
}

/// Queries the runtimes at all existing sockets.
pub fn runtimes(options: &ContainerOptions) -> Vec<(Socket, anyhow::Result<Runtime>)> {
    let existing = options.sockets.existing();
    existing
        .into_iter()
        .map(|socket| (socket.clone(), probe(&socket)))
        .collect()
}
