//! Reads the namespaces and the owners of the pods of this node.
//!
//! Each object is requested by its name, once for all its pods, and only its metadata. So the load
//! on the API server depends on the pods of the node, and not on the size of the cluster.

use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use rustc_hash::FxHashMap;
use tiercel_agent_host::health::components;
use tiercel_detection::event::KubernetesObject;
use tiercel_http_client::header::ACCEPT;
use tiercel_http_client::{HttpClient, StatusCode, read_text};

use super::documents::{Metadata, Object, OwnerReference};
use super::pods::SharedPods;
use super::server::{ApiServer, COMPONENT};
use super::watcher::client;
use crate::containers::describe::sorted_labels;

const TIMEOUT: Duration = Duration::from_secs(5);

/// How often the agent requests the server's version, to check that the server responds. With the
/// watch alone, a server that hangs would be noticed only after minutes.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// Average time after which a cached object is requested again.
const LIFETIME: Duration = Duration::from_mins(10);
/// Average time after which a failed request is repeated.
const FAILED_LIFETIME: Duration = Duration::from_secs(30);

/// Value of the header `Accept` that asks for only the metadata of an object.
const ONLY_METADATA: &str =
    "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json";

/// A kind of owner that is requested from the API server.
struct RequestedKind {
    api_version: &'static str,
    kind: &'static str,
    /// The name of the kind in URLs.
    resource: &'static str,
}

/// The kinds of owners that are requested, because rules can read their labels or their own owner.
/// For any other kind, the owner reference already has everything that rules can read.
const REQUESTED: [RequestedKind; 4] = [
    RequestedKind {
        api_version: "apps/v1",
        kind: "Deployment",
        resource: "deployments",
    },
    RequestedKind {
        api_version: "apps/v1",
        kind: "ReplicaSet",
        resource: "replicasets",
    },
    RequestedKind {
        api_version: "batch/v1",
        kind: "Job",
        resource: "jobs",
    },
    RequestedKind {
        api_version: "v1",
        kind: "ReplicationController",
        resource: "replicationcontrollers",
    },
];

/// Levels of owners that are followed: a ReplicaSet and its Deployment, or a Job and its CronJob.
/// An owner above these, such as the resource of an operator, does not count as the workload.
const OWNERS_MAX: usize = 2;

/// The segments of the path of an object, and its UID if it is known.
type Key = (Vec<String>, String);

/// The result of the latest request for one object.
struct Cached {
    /// `None` if the object does not exist, or no request has succeeded.
    metadata: Option<Metadata>,
    error: Option<String>,
    expires_at: Instant,
}

/// Requests and caches the namespaces and the owners of pods.
struct Owners {
    server: ApiServer,
    /// `None` while the server does not respond.
    client: Option<HttpClient>,
    cache: FxHashMap<Key, Cached>,
    /// Cache entries that no pod has needed yet in the current round (a call of `update`). Those
    /// that are still here at the next round are discarded.
    unused: FxHashMap<Key, Cached>,
}

/// Keeps the objects of the pods up to date until the runtime is shut down.
pub(in crate::containers) async fn follow_owners(server: ApiServer, pods: SharedPods) {
    let mut owners = Owners {
        server,
        client: None,
        cache: FxHashMap::default(),
        unused: FxHashMap::default(),
    };
    let mut checks = tokio::time::interval(CHECK_INTERVAL);
    checks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    loop {
        let checked = tokio::select! {
            biased;
            _ = checks.tick() => owners.check_server().await,
            () = pods.changed.notified() => Ok(()),
        };
        owners.update(&pods).await;

        let error = match checked {
            Ok(()) => owners.request_error(),
            Err(error) => Some(format!("{error:#}")),
        };
        if let Some(error) = error {
            components().warn(
                COMPONENT,
                &format!("pods can lack their owners: {error}"),
                CHECK_INTERVAL + TIMEOUT * 2,
            );
        }
    }
}

impl Owners {
    /// Checks that the server responds. If it does not, `self.client` stays `None`, so that no
    /// objects are requested until the next check.
    async fn check_server(&mut self) -> anyhow::Result<()> {
        let client = match self.client.take() {
            Some(client) => client,
            None => client(&self.server)?,
        };

        // A response with any HTTP status shows that the server is alive.
        let url = self.server.url.join("/version")?;
        if let Err(error) = client.send(client.get(url).timeout(TIMEOUT)).await
            && error.status.is_none()
        {
            return Err(error).context("the API server does not respond");
        }

        self.client = Some(client);
        Ok(())
    }

    /// Returns the error of one failed request. The choice is stable while the same requests keep
    /// failing.
    fn request_error(&self) -> Option<String> {
        let errors = self
            .cache
            .values()
            .filter_map(|cached| cached.error.clone());
        errors.min()
    }

    /// Runs one round: determines the namespace and the owners of every pod.
    async fn update(&mut self, pods: &SharedPods) {
        self.unused = std::mem::take(&mut self.cache);

        let listed: Vec<Metadata> = pods
            .lock()
            .by_uid
            .values()
            .map(|pod| pod.metadata.clone())
            .collect();
        pods.lock()
            .objects
            .retain(|uid, _| listed.iter().any(|pod| pod.uid == *uid));

        for pod in &listed {
            let objects = self.objects_of(pod).await;
            pods.lock().objects.insert(pod.uid.clone(), objects.into());
        }
    }

    /// Returns the pod's namespace, the pod and its owners, in this order. The last object is
    /// marked as the workload, unless the chain of owners could not be followed to its end.
    async fn objects_of(&mut self, pod: &Metadata) -> Vec<KubernetesObject> {
        let mut objects = Vec::new();
        let unknown_uid = "";
        let namespace = self
            .get(&["api", "v1", "namespaces", &pod.namespace], unknown_uid)
            .await;
        if let Some(namespace) = &namespace.metadata {
            objects.push(object("Namespace", namespace));
        }
        objects.push(object("Pod", pod));

        let mut next_owner = controller(pod);
        for depth in 1..=OWNERS_MAX {
            let Some(reference) = next_owner.take() else {
                break;
            };

            let (owner, is_missing) = self.resolve(&reference, &pod.namespace).await;
            objects.push(object(&reference.kind, &owner));
            if is_missing && depth < OWNERS_MAX {
                // The missing owner may have an owner itself, so the workload is unknown. At the
                // last level that does not matter: higher owners never count as the workload.
                return objects;
            }
            next_owner = controller(&owner);
        }

        if let Some(top) = objects.last_mut() {
            top.is_workload = true;
        }
        objects
    }

    /// Returns the metadata of an owner, and `true` if the owner was requested but the API server
    /// has not provided it. Only the kinds in `REQUESTED` are requested. If no metadata is
    /// available, the result has only the name and the UID from `reference`.
    async fn resolve(&mut self, reference: &OwnerReference, namespace: &str) -> (Metadata, bool) {
        let from_reference = Metadata {
            name: reference.name.clone(),
            uid: reference.uid.clone(),
            ..Metadata::default()
        };
        let Some(requested) = REQUESTED.iter().find(|known| {
            known.api_version == reference.api_version && known.kind == reference.kind
        }) else {
            return (from_reference, false);
        };

        let root = if requested.api_version == "v1" {
            "api"
        } else {
            "apis"
        };
        let mut path = vec![root];
        path.extend(requested.api_version.split('/'));
        path.extend(["namespaces", namespace, requested.resource, &reference.name]);

        match &self.get(&path, &reference.uid).await.metadata {
            Some(found) if found.uid == reference.uid => (found.clone(), false),
            // Another object has replaced the owner under the same name.
            Some(_) => (from_reference, false),
            None => (from_reference, true),
        }
    }

    /// Returns the cache entry of an object, and requests the object first if the entry has
    /// expired. If the request fails or finds nothing, the entry keeps its previous metadata.
    async fn get(&mut self, path: &[&str], uid: &str) -> &Cached {
        let segments = path.iter().map(|segment| (*segment).to_owned()).collect();
        let key: Key = (segments, uid.to_owned());
        // Each update of all pods starts with the earlier entries in `unused`, from where an entry
        // returns to the cache when it is needed. A new entry starts as expired.
        let cached = self.cache.entry(key).or_insert_with_key(|key| {
            self.unused.remove(key).unwrap_or_else(|| Cached {
                metadata: None,
                error: None,
                expires_at: Instant::now(),
            })
        });

        if let Some(client) = &self.client
            && cached.expires_at <= Instant::now()
        {
            let result = request(client, &self.server, path).await;
            let lifetime = if result.is_ok() {
                LIFETIME
            } else {
                FAILED_LIFETIME
            };

            // The random factor spreads the requests of all agents over time.
            cached.expires_at = Instant::now() + lifetime.mul_f64(rand::random_range(0.5..1.5));
            cached.error = result.as_ref().err().map(|error| format!("{error:#}"));
            cached.metadata = result.ok().flatten().or(cached.metadata.take());
        }
        cached
    }
}

/// Requests the metadata of the object at `path`; `None` if the object does not exist.
async fn request(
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
        .header(ACCEPT, ONLY_METADATA)
        .timeout(TIMEOUT);
    match client.send(request).await {
        Ok(response) => {
            let object: Object = serde_json::from_str(&read_text(response).await?)?;
            Ok(Some(object.metadata))
        }
        Err(error) if error.status == Some(StatusCode::NOT_FOUND) => Ok(None),
        Err(error) if error.status == Some(StatusCode::FORBIDDEN) => {
            // The path ends with the resource and the name of the object.
            let resource = path[path.len() - 2];
            Err(anyhow!(
                "the service account is not permitted to get {resource}; apply deploy/kubernetes/pods-reader.yaml"
            ))
        }
        Err(error) => Err(error.into()),
    }
}

/// Returns the owner that controls an object. A node does not count: it owns the mirrors of static
/// pods, but is not their workload.
fn controller(object: &Metadata) -> Option<OwnerReference> {
    object
        .owner_references
        .iter()
        .find(|owner| owner.controller && owner.kind != "Node")
        .cloned()
}

fn object(kind: &str, metadata: &Metadata) -> KubernetesObject {
    let Metadata {
        name, uid, labels, ..
    } = metadata;
    let labels = sorted_labels(labels.clone());
    KubernetesObject {
        kind: kind.into(),
        name: name.as_str().into(),
        uid: uid.as_str().into(),
        labels,
        is_workload: false,
    }
}
