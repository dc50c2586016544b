//! Reads the namespaces and the owners of the pods of this node.
//!
//! Each object is requested by its name, once for all its pods, and only its metadata. So the load on the API server depends
//! on the pods of the node, and not on the size of the cluster.

use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use rustc_hash::FxHashMap;
use tiercel_detection::event::KubernetesObject;
use tiercel_http_client::header::ACCEPT;
use tiercel_http_client::{HttpClient, StatusCode, read_text};

use super::documents::{Metadata, Object, OwnerReference};
use super::pods::SharedPods;
use super::watcher::client;
use super::{ApiServer, COMPONENT};
use crate::containers::describe::sorted_labels;
use crate::health::components;

const TIMEOUT: Duration = Duration::from_secs(5);

/// How often the server is asked for its version. A watch would notice a server that hangs only after minutes.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// Average age at which an object is requested again, and the same after a failure.
const LIFETIME: Duration = Duration::from_mins(10);
const FAILED_LIFETIME: Duration = Duration::from_secs(30);

const ONLY_METADATA: &str =
    "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json";

/// The owners that are requested, for their labels or their own owner: API version, kind and resource. The reference to any
/// other kind has all that rules can read.
const REQUESTED: [(&str, &str, &str); 4] = [
    ("apps/v1", "Deployment", "deployments"),
    ("apps/v1", "ReplicaSet", "replicasets"),
    ("batch/v1", "Job", "jobs"),
    ("v1", "ReplicationController", "replicationcontrollers"),
];

/// A ReplicaSet and its Deployment, or a Job and its CronJob. The operator that has created those is no workload.
const OWNERS_MAX: usize = 2;

/// The segments of the path of an object, and its UID if it is known.
type Key = (Vec<String>, String);

struct Cached {
    /// `None` if the object does not exist, or no request has succeeded.
    metadata: Option<Metadata>,
    error: Option<String>,
    expires_at: Instant,
}

struct Owners {
    server: ApiServer,
    /// `None` while the server does not respond.
    client: Option<HttpClient>,
    cache: FxHashMap<Key, Cached>,
    /// The entries that no pod has needed in this round.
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
        let failed = || {
            owners
                .cache
                .values()
                .filter_map(|cached| cached.error.clone())
                .min()
        };
        if let Some(error) = checked
            .err()
            .map(|error| format!("{error:#}"))
            .or_else(failed)
        {
            components().warn(
                COMPONENT,
                &format!("pods can lack their owners: {error}"),
                CHECK_INTERVAL + TIMEOUT * 2,
            );
        }
    }
}

impl Owners {
    async fn check_server(&mut self) -> anyhow::Result<()> {
        let client = self
            .client
            .take()
            .map_or_else(|| client(&self.server), Ok)?;
        match client
            .send(
                client
                    .get(self.server.url.join("/version")?)
                    .timeout(TIMEOUT),
            )
            .await
        {
            Err(error) if error.status.is_none() => {
                return Err(error).context("the API server does not respond");
            }
            _ => self.client = Some(client),
        }
        Ok(())
    }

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

    /// Returns the namespace, the pod and its owners.
    async fn objects_of(&mut self, pod: &Metadata) -> Vec<KubernetesObject> {
        let namespace = self
            .get(&["api", "v1", "namespaces", &pod.namespace], "")
            .await
            .metadata
            .as_ref();
        let mut objects = Vec::from_iter(namespace.map(|namespace| object("Namespace", namespace)));
        objects.push(object("Pod", pod));
        let mut next = controller(pod);
        for depth in 1..=OWNERS_MAX {
            let Some(OwnerReference {
                api_version,
                kind,
                name,
                uid,
                ..
            }) = next.take()
            else {
                break;
            };
            let mut owner = Metadata {
                name,
                uid,
                ..Metadata::default()
            };
            let mut is_missing = false;
            if let Some((.., resource)) = REQUESTED
                .iter()
                .find(|it| (it.0, it.1) == (&api_version, &kind))
            {
                let group = if api_version == "v1" { "api" } else { "apis" };
                let path = [group].into_iter().chain(api_version.split('/'));
                let path: Vec<&str> = path
                    .chain(["namespaces", &pod.namespace, resource, &owner.name])
                    .collect();
                let cached = self.get(&path, &owner.uid).await;
                is_missing = cached.metadata.is_none();
                owner = cached
                    .metadata
                    .clone()
                    .filter(|found| found.uid == owner.uid)
                    .unwrap_or(owner);
            }
            objects.push(object(&kind, &owner));
            if is_missing && depth < OWNERS_MAX {
                // The workload is unknown.
                return objects;
            }
            next = controller(&owner);
        }
        objects
            .last_mut()
            .into_iter()
            .for_each(|top| top.is_workload = true);
        objects
    }

    /// After a failure, the previous metadata stays.
    async fn get(&mut self, path: &[&str], uid: &str) -> &Cached {
        let key: Key = (
            path.iter().map(|segment| (*segment).to_owned()).collect(),
            uid.to_owned(),
        );
        let new = || Cached {
            metadata: None,
            error: None,
            expires_at: Instant::now(),
        };
        let cached = self
            .cache
            .entry(key)
            .or_insert_with_key(|key| self.unused.remove(key).unwrap_or_else(new));
        if let Some(client) = self
            .client
            .as_ref()
            .filter(|_| cached.expires_at <= Instant::now())
        {
            let result = request(client, &self.server, path).await;
            let lifetime = if result.is_ok() {
                LIFETIME
            } else {
                FAILED_LIFETIME
            };
            cached.expires_at = Instant::now() + lifetime.mul_f64(rand::random_range(0.5..1.5));
            cached.error = result.as_ref().err().map(|error| format!("{error:#}"));
            cached.metadata = result.ok().flatten().or(cached.metadata.take());
        }
        cached
    }
}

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
    match client
        .send(
            client
                .get(url)
                .header(ACCEPT, ONLY_METADATA)
                .timeout(TIMEOUT),
        )
        .await
    {
        Ok(response) => Ok(Some(
            serde_json::from_str::<Object>(&read_text(response).await?)?.metadata,
        )),
        Err(error) if error.status == Some(StatusCode::NOT_FOUND) => Ok(None),
        Err(error) if error.status == Some(StatusCode::FORBIDDEN) => {
            let resource = path[path.len() - 2];
            Err(anyhow!(
                "the service account is not permitted to get {resource}; apply deploy/kubernetes/pods-reader.yaml"
            ))
        }
        Err(error) => Err(error.into()),
    }
}

/// The node owns the copies of static pods.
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
