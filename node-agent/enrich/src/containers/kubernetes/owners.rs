//! Resolves the namespaces and owners of this node's pods.
//!
//! Each object is fetched by name with a metadata-only request, and the result is shared by all
//! pods that refer to the object. API server load therefore scales with the number of pods on the
//! node, not with cluster size.

use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use rustc_hash::FxHashMap;
use tiercel_agent_host::health::{Check, components};
use tiercel_detection::event::KubernetesObject;
use tiercel_http_client::header::ACCEPT;
use tiercel_http_client::{HttpClient, StatusCode, SummarizedError, read_text, summarize_error};

use super::pods::SharedPods;
use super::server::ApiServer;
use super::types::{Metadata, Object, OwnerReference};
use super::watcher::client;
use crate::containers::describe::convert_labels;

const TIMEOUT: Duration = Duration::from_secs(5);

/// How often to request the server's version as a health check. The pod watch alone would take
/// minutes to detect a hung server.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// How long an object is cached, before jitter.
const CACHE_TTL: Duration = Duration::from_mins(10);
/// How long a failure is cached, before jitter.
const ERROR_TTL: Duration = Duration::from_secs(30);

/// `Accept` header value for metadata-only requests.
const ACCEPT_METADATA_ONLY: &str =
    "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json";

struct OwnerKind {
    api_version: &'static str,
    kind: &'static str,
    /// The resource name used in URLs.
    resource: &'static str,
}

/// Owner kinds that must be fetched, because rules can read their labels or because they can have
/// an owner of their own. For all other kinds, the owner reference is enough.
const FETCHED_KINDS: [OwnerKind; 4] = [
    OwnerKind {
        api_version: "apps/v1",
        kind: "Deployment",
        resource: "deployments",
    },
    OwnerKind {
        api_version: "apps/v1",
        kind: "ReplicaSet",
        resource: "replicasets",
    },
    OwnerKind {
        api_version: "batch/v1",
        kind: "Job",
        resource: "jobs",
    },
    OwnerKind {
        api_version: "v1",
        kind: "ReplicationController",
        resource: "replicationcontrollers",
    },
];

/// How far to follow owner references: a ReplicaSet and its Deployment, or a Job and its CronJob.
/// Anything higher, such as an operator's custom resource, isn't considered the workload.
const OWNER_DEPTH_MAX: usize = 2;

/// An object's URL path segments and, if known, its UID.
type ObjectKey = (Vec<String>, String);

/// The result of the latest request for one object.
struct CachedObject {
    /// `None` if the object does not exist, or no request has succeeded.
    metadata: Option<Metadata>,
    error: Option<String>,
    expires_at: Instant,
}

/// Fetches and caches pod namespaces and owners.
struct Owners {
    server: ApiServer,
    /// `None` while the server is unresponsive.
    client: Option<HttpClient>,
    cache: FxHashMap<ObjectKey, CachedObject>,
    /// Entries that no pod has used since `update` last started. Any that remain at the next
    /// `update` are evicted.
    unused: FxHashMap<ObjectKey, CachedObject>,
}

/// Keeps pod namespaces and owners up to date until the Tokio runtime shuts down.
pub(in crate::containers) async fn track_owners(server: ApiServer, pods: SharedPods) {
    let mut owners = Owners {
        server,
        client: None,
        cache: FxHashMap::default(),
        unused: FxHashMap::default(),
    };
    let mut checks = tokio::time::interval(CHECK_INTERVAL);
    checks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    loop {
        let health = tokio::select! {
            biased;
            _ = checks.tick() => owners.check_server().await,
            () = pods.changed.notified() => Ok(()),
        };
        owners.update(&pods).await;

        let error = match health {
            Ok(()) => owners.request_error(),
            Err(error) => Some(summarize_error(&error)),
        };
        if let Some(error) = error {
            components().warn(
                Check::KubernetesApi,
                &format!("pod owners may be missing: {error}"),
                CHECK_INTERVAL + TIMEOUT * 2,
            );
        }
    }
}

impl Owners {
    /// Runs a health check. On failure, leaves `self.client` as `None` so that nothing is fetched
    /// until the next check.
    async fn check_server(&mut self) -> anyhow::Result<()> {
        let client = match self.client.take() {
            Some(client) => client,
            None => client(&self.server)?,
        };

        // Any HTTP status means that the server is alive.
        let url = self.server.url.join("/version")?;
        if let Err(error) = client.send(client.get(url).timeout(TIMEOUT)).await
            && error.status.is_none()
        {
            return Err(error).context("API server is not responding");
        }

        self.client = Some(client);
        Ok(())
    }

    /// Returns one of the cached errors. The choice is stable as long as the same requests keep
    /// failing.
    fn request_error(&self) -> Option<String> {
        let errors = self
            .cache
            .values()
            .filter_map(|cached| cached.error.clone());
        errors.min()
    }

    /// Resolves every pod's namespace and owners.
    async fn update(&mut self, pods: &SharedPods) {
        self.unused = std::mem::take(&mut self.cache);

        let snapshot: Vec<Metadata> = pods
            .lock()
            .by_uid
            .values()
            .map(|pod| pod.metadata.clone())
            .collect();
        pods.lock()
            .objects
            .retain(|uid, _| snapshot.iter().any(|pod| pod.uid == *uid));

        for pod in &snapshot {
            let objects = self.pod_objects(pod).await;
            pods.lock().objects.insert(pod.uid.clone(), objects.into());
        }
    }

    /// Returns the pod's namespace (if it could be fetched), the pod and its owners, in that order.
    /// The last object is marked as the workload unless the owner chain is incomplete.
    async fn pod_objects(&mut self, pod: &Metadata) -> Vec<KubernetesObject> {
        let mut objects = Vec::new();
        let unknown_uid = "";
        let namespace = self
            .get(&["api", "v1", "namespaces", &pod.namespace], unknown_uid)
            .await;
        if let Some(namespace) = &namespace.metadata {
            objects.push(convert_object("Namespace", namespace));
        }
        objects.push(convert_object("Pod", pod));

        let mut next_owner = controller(pod);
        for depth in 1..=OWNER_DEPTH_MAX {
            let Some(reference) = next_owner.take() else {
                break;
            };

            let (owner, is_missing) = self.resolve_owner(&reference, &pod.namespace).await;
            objects.push(convert_object(&reference.kind, &owner));
            if is_missing && depth < OWNER_DEPTH_MAX {
                // The missing owner may have its own owner, so the workload is unknown. This
                // doesn't matter at the maximum depth, where higher owners are ignored anyway.
                return objects;
            }
            next_owner = controller(&owner);
        }

        if let Some(top) = objects.last_mut() {
            top.is_workload = true;
        }
        objects
    }

    /// Returns an owner's metadata, and whether the owner is missing (it doesn't exist or couldn't
    /// be fetched). Falls back to the name and UID in `reference` if the owner is missing or its
    /// kind isn't in `FETCHED_KINDS`.
    async fn resolve_owner(
        &mut self,
        reference: &OwnerReference,
        namespace: &str,
    ) -> (Metadata, bool) {
        let from_reference = Metadata {
            name: reference.name.clone(),
            uid: reference.uid.clone(),
            ..Metadata::default()
        };
        let Some(kind) = FETCHED_KINDS.iter().find(|known| {
            known.api_version == reference.api_version && known.kind == reference.kind
        }) else {
            return (from_reference, false);
        };

        let root = if kind.api_version == "v1" {
            "api"
        } else {
            "apis"
        };
        let mut path = vec![root];
        path.extend(kind.api_version.split('/'));
        path.extend(["namespaces", namespace, kind.resource, &reference.name]);

        match &self.get(&path, &reference.uid).await.metadata {
            Some(found) if found.uid == reference.uid => (found.clone(), false),
            // The owner was replaced by another object with the same name.
            Some(_) => (from_reference, false),
            None => (from_reference, true),
        }
    }

    /// Returns an object's cache entry, refreshing it first if it has expired. Keeps the stale
    /// metadata if the request fails or finds nothing.
    async fn get(&mut self, path: &[&str], uid: &str) -> &CachedObject {
        let segments = path.iter().map(|segment| (*segment).to_owned()).collect();
        let key: ObjectKey = (segments, uid.to_owned());
        // Reuse the entry from the previous update, if any. New entries start out expired.
        let cached = self.cache.entry(key).or_insert_with_key(|key| {
            self.unused.remove(key).unwrap_or_else(|| CachedObject {
                metadata: None,
                error: None,
                expires_at: Instant::now(),
            })
        });

        if let Some(client) = &self.client
            && cached.expires_at <= Instant::now()
        {
            let result = fetch_metadata(client, &self.server, path).await;
            let ttl = if result.is_ok() { CACHE_TTL } else { ERROR_TTL };

            // Add jitter so that agents don't all refresh at the same time.
            cached.expires_at = Instant::now() + ttl.mul_f64(rand::random_range(0.5..1.5));
            cached.error = result.as_ref().err().map(|error| {
                tracing::debug!(error = format!("{error:#}"), "failed to get pod owner");
                summarize_error(error)
            });
            cached.metadata = result.ok().flatten().or(cached.metadata.take());
        }
        cached
    }
}

/// Fetches metadata for the object at `path`; `None` if it doesn't exist.
async fn fetch_metadata(
    client: &HttpClient,
    server: &ApiServer,
    path: &[&str],
) -> anyhow::Result<Option<Metadata>> {
    let mut url = server.url.clone();
    url.path_segments_mut()
        .map_err(|()| anyhow!("invalid URL"))?
        .clear()
        .extend(path);

    let request = client
        .get(url)
        .header(ACCEPT, ACCEPT_METADATA_ONLY)
        .timeout(TIMEOUT);
    match client.send(request).await {
        Ok(response) => {
            let object: Object = serde_json::from_str(&read_text(response).await?)?;
            Ok(Some(object.metadata))
        }
        Err(error) if error.status == Some(StatusCode::NOT_FOUND) => Ok(None),
        Err(error) if error.status == Some(StatusCode::FORBIDDEN) => {
            // The path ends in `<resource>/<name>`.
            let resource = path[path.len() - 2];
            let message = format!(
                "service account is not allowed to get {resource}; apply \
                 deploy/kubernetes/pods-reader.yaml"
            );
            Err(SummarizedError::in_own_words(message).into())
        }
        Err(error) => Err(error.into()),
    }
}

/// Returns an object's controller. Ignores nodes, which own mirror pods but aren't workloads.
fn controller(object: &Metadata) -> Option<OwnerReference> {
    object
        .owner_references
        .iter()
        .find(|owner| owner.controller && owner.kind != "Node")
        .cloned()
}

fn convert_object(kind: &str, metadata: &Metadata) -> KubernetesObject {
    let Metadata {
        name, uid, labels, ..
    } = metadata;
    let labels = convert_labels(labels.clone());
    KubernetesObject {
        kind: kind.into(),
        name: name.as_str().into(),
        uid: uid.as_str().into(),
        labels,
        is_workload: false,
    }
}
