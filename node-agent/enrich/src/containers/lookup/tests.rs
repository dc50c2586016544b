//! Tests against fake Docker Engine API and CRI servers on Unix sockets.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Instant;

use cri_messages as cri_api;
use expect_test::{Expect, expect};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixListener;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service, http};
use tonic::server::{Grpc, NamedService, UnaryService};
use tonic::{Response, transport};

use super::cri_messages::{
    ContainerMetadata, ImageSpec, LinuxPodSandboxStatus, ListedContainer, PodSandboxMetadata,
    PodSandboxNetworkStatus, SandboxNamespaces,
};
use super::*;
use crate::containers::{RuntimeSockets, describe};

const ID: &str = "3ad7b26ded6d8e7b23da7d48fe889434573036c27ae5a74837233de441c3601e";
const SANDBOX_ID: &str = "0f6ab1a6f4a2a3cb42ff7a0c4d52c8dcdd90eba9a1b4f34e2bd19e0f4ad3a0c5";

/// Long enough for all but the last lookup attempt.
const TIMEOUT: Duration = Duration::from_secs(10);

fn wait_for_update(lookups: &mut Lookups) -> ContainerUpdate {
    let started = Instant::now();
    loop {
        if let Some(update) = lookups.updates().pop() {
            return update;
        }
        assert!(
            started.elapsed() < TIMEOUT,
            "timed out waiting for an update: {:?}",
            lookups.counts()
        );
        thread::sleep(Duration::from_millis(5));
    }
}

/// Looks up [`ID`], checks the resulting container and returns the lookup counters.
fn check_lookup(engine: &str, sockets: RuntimeSockets, expected: Expect) -> LookupCounts {
    let options = ContainerOptions {
        sockets,
        label_max_len: 20,
        ..ContainerOptions::default()
    };
    let mut lookups = Lookups::start(options).unwrap();
    assert!(lookups.request(&ID.into(), &engine.into()));
    let update = wait_for_update(&mut lookups);
    assert_eq!(&*update.id, ID);
    let container = update
        .details
        .map(|details| describe::from_details(&update.id, &details));
    expected.assert_debug_eq(&container);
    lookups.counts()
}

fn single_socket(engine: Engine, path: &Path) -> RuntimeSockets {
    let mut sockets = RuntimeSockets {
        docker: Vec::new(),
        podman: Vec::new(),
        podman_rootless: false,
        cri: Vec::new(),
    };
    match engine {
        Engine::Docker => &mut sockets.docker,
        Engine::Podman => &mut sockets.podman,
        Engine::Cri => &mut sockets.cri,
    }
    .push(path.to_owned());
    sockets
}

/// Runs a server until the test process exits.
fn serve<F: Future<Output = ()> + Send + 'static>(server: impl FnOnce() -> F + Send + 'static) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    thread::spawn(move || runtime.block_on(async move { server().await }));
}

/// Serves a fake Docker Engine API that returns 404 for the first `failures` requests.
fn start_fake_docker(path: PathBuf, failures: usize) {
    // `SANDBOX_ID` doubles as an arbitrary image ID and an overlong label value.
    let container = format!(
        r#"{{"Id": "{ID}", "Name": "/web", "Image": "sha256:{SANDBOX_ID}", "Created": "2026-01-01T00:00:00Z",
        "Config": {{"Image": "registry:5000/shop/web:v2", "Labels": {{"tier": "front", "long": "{SANDBOX_ID}"}}}},
        "HostConfig": {{"Privileged": true, "NetworkMode": "host", "PidMode": "", "IpcMode": "private"}},
        "Mounts": [{{"Type": "bind", "Source": "/srv", "Destination": "/data", "Mode": "ro", "RW": false,
                     "Propagation": "rprivate"}}],
        "NetworkSettings": {{"IPAddress": "", "Networks": {{"bridge": {{"IPAddress": "172.17.0.2"}}}}}}}}"#
    );
    let image = r#"{"RepoTags": ["registry:5000/shop/web:v2"], "RepoDigests": ["registry:5000/shop/web@sha256:77"]}"#;
    let responses: BTreeMap<String, String> = BTreeMap::from([
        (format!("GET /containers/{ID}/json HTTP/1.1"), container),
        (
            format!("GET /images/{SANDBOX_ID}/json HTTP/1.1"),
            image.to_owned(),
        ),
    ]);
    let listener = std::os::unix::net::UnixListener::bind(path).unwrap();
    listener.set_nonblocking(true).unwrap();
    serve(move || async move {
        let listener = UnixListener::from_std(listener).unwrap();
        let mut failures = failures;
        while let Ok((mut stream, _)) = listener.accept().await {
            loop {
                let mut request = vec![0; 4096];
                let length = stream.read(&mut request).await.unwrap_or(0);
                if length == 0 {
                    break;
                }
                let text = String::from_utf8_lossy(&request[..length]).into_owned();
                let response = responses
                    .get(text.lines().next().unwrap_or_default())
                    .filter(|_| failures == 0);
                failures = failures.saturating_sub(1);
                let (status, body) = response
                    .map_or(("404 Not Found", "{\"message\": \"not found\"}"), |body| {
                        ("200 OK", body)
                    });
                let head = format!(
                    "HTTP/1.1 {status}\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n",
                    body.len()
                );
                stream.write_all((head + body).as_bytes()).await.unwrap();
            }
        }
    });
}

#[test]
fn docker_provides_container_metadata() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("docker.sock");
    let failed_requests = 0;
    start_fake_docker(path.clone(), failed_requests);

    // The `long` label is dropped because its value exceeds `label_max_len`.
    let counts = check_lookup(
        "docker",
        single_socket(Engine::Docker, &path),
        expect![[r#"
            Some(
                Container {
                    id: "3ad7b26ded6d",
                    full_id: "3ad7b26ded6d8e7b23da7d48fe889434573036c27ae5a74837233de441c3601e",
                    engine: "docker",
                    name: Some(
                        "web",
                    ),
                    image: Some(
                        "registry:5000/shop/web:v2",
                    ),
                    image_id: Some(
                        "0f6ab1a6f4a2a3cb42ff7a0c4d52c8dcdd90eba9a1b4f34e2bd19e0f4ad3a0c5",
                    ),
                    image_repository: Some(
                        "registry:5000/shop/web",
                    ),
                    image_tag: Some(
                        "v2",
                    ),
                    image_digest: Some(
                        "sha256:77",
                    ),
                    privileged: Some(
                        true,
                    ),
                    host_network: Some(
                        true,
                    ),
                    host_pid: Some(
                        false,
                    ),
                    host_ipc: Some(
                        false,
                    ),
                    mounts: Some(
                        [
                            Mount {
                                source: "/srv",
                                destination: "/data",
                                mode: "ro",
                                writable: false,
                                propagation: "rprivate",
                            },
                        ],
                    ),
                    labels: Some(
                        [
                            (
                                "tier",
                                "front",
                            ),
                        ],
                    ),
                    ip: Some(
                        "172.17.0.2",
                    ),
                    pod_name: None,
                    pod_namespace: None,
                    pod_uid: None,
                    pod_labels: None,
                    pod_ip: Some(
                        "",
                    ),
                    sandbox_id: Some(
                        "",
                    ),
                    pod_objects: [],
                    spec: None,
                },
            )
        "#]],
    );
    assert_eq!(
        counts,
        LookupCounts {
            requests: 1,
            found: 1,
            ..LookupCounts::default()
        }
    );
}

#[test]
fn retries_unknown_container() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("docker.sock");
    // The first failure is the request for the daemon's data directory. The other two are container
    // requests, and each causes a retry.
    let failed_requests = 3;
    start_fake_docker(path.clone(), failed_requests);
    let mut lookups = Lookups::start(ContainerOptions {
        sockets: single_socket(Engine::Docker, &path),
        ..ContainerOptions::default()
    })
    .unwrap();
    lookups.request(&ID.into(), &"docker".into());
    let update = wait_for_update(&mut lookups);
    assert_eq!(&*update.details.unwrap().name, "web");
    assert_eq!(
        lookups.counts(),
        LookupCounts {
            requests: 1,
            found: 1,
            retries: 2,
            ..LookupCounts::default()
        }
    );
}

/// Simulates a Docker daemon that is starting a container: it serves `/info` but hangs on container
/// requests.
fn start_busy_docker(path: PathBuf, root: &Path) {
    let info = format!(r#"{{"DockerRootDir": "{}"}}"#, root.display());
    let listener = std::os::unix::net::UnixListener::bind(path).unwrap();
    listener.set_nonblocking(true).unwrap();
    serve(move || async move {
        let listener = UnixListener::from_std(listener).unwrap();
        let mut stalled_streams = Vec::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = vec![0; 4096];
            let length = stream.read(&mut request).await.unwrap_or(0);
            if request[..length].starts_with(b"GET /containers/") {
                stalled_streams.push(stream);
                continue;
            }
            // Serve `/info`, and return 404 for any other request, as if the image had been
            // removed.
            let is_info = request[..length].starts_with(b"GET /info ");
            let (status, body) = if is_info {
                ("200 OK", &*info)
            } else {
                ("404 Not Found", "{}")
            };
            let head = format!(
                "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n",
                body.len()
            );
            stream.write_all((head + body).as_bytes()).await.unwrap();
        }
    });
}

#[test]
fn reads_docker_state_files_during_container_startup() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("docker.sock");

    // Docker has written the container's state files but isn't serving requests for it yet.
    // `SANDBOX_ID` doubles as an arbitrary image ID.
    let files = directory.path().join("containers").join(ID);
    std::fs::create_dir_all(&files).unwrap();
    let container = format!(
        r#"{{"Name": "/web", "Image": "sha256:{SANDBOX_ID}", "Config": {{"Image": "shop/web:v2", "Labels": null}},
            "MountPoints": {{"/data": {{"Source": "/srv", "Destination": "/data", "RW": false, "Relabel": "ro",
                                        "Propagation": "rprivate"}}}}}}"#
    );
    std::fs::write(files.join("config.v2.json"), container).unwrap();
    std::fs::write(
        files.join("hostconfig.json"),
        r#"{"Privileged": true, "PidMode": "host"}"#,
    )
    .unwrap();
    start_busy_docker(path.clone(), directory.path());

    let options = ContainerOptions {
        sockets: single_socket(Engine::Docker, &path),
        ..ContainerOptions::default()
    };
    let mut lookups = Lookups::start(options).unwrap();
    lookups.request(&ID.into(), &"docker".into());
    let update = wait_for_update(&mut lookups);
    assert!(
        update.is_partial,
        "update should be partial without an IP address"
    );
    let details = update.details.unwrap();
    assert_eq!(
        (
            &*details.name,
            &*details.image_repository,
            &*details.image_tag
        ),
        ("web", "shop/web", "v2")
    );
    assert_eq!(
        (details.privileged, details.host_pid, details.host_network),
        (true, true, false)
    );
    assert_eq!(
        (&*details.mounts[0].mode, details.mounts[0].writable),
        ("ro", false)
    );
}

#[tokio::test]
async fn docker_data_root_is_cached_and_refreshed_on_miss() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("docker.sock");
    let start_daemon = |root: &str, id: &str| {
        let root = directory.path().join(root);
        let files = root.join("containers").join(id);
        let container = r#"{"Name": "/web", "Image": "", "Config": {"Image": "web"}}"#;
        std::fs::create_dir_all(&files).unwrap();
        std::fs::write(files.join("config.v2.json"), container).unwrap();
        std::fs::write(files.join("hostconfig.json"), "{}").unwrap();
        start_busy_docker(socket.clone(), &root);
    };
    let roots = docker::DataRoots::default();
    let is_found = async |id| {
        roots
            .inspect_state_files(&socket, id)
            .await
            .unwrap()
            .is_some()
    };

    start_daemon("old", ID);
    assert!(is_found(ID).await);

    std::fs::remove_file(&socket).unwrap();
    assert!(
        is_found(ID).await,
        "a cached root should not require the daemon"
    );

    start_daemon("new", SANDBOX_ID);
    assert!(is_found(SANDBOX_ID).await);
}

#[test]
fn missing_socket_is_not_retried() {
    let sockets = single_socket(Engine::Docker, Path::new("/nonexistent/docker.sock"));
    let counts = check_lookup(
        "docker",
        sockets,
        expect![[r#"
        None
    "#]],
    );
    assert_eq!(
        counts,
        LookupCounts {
            requests: 1,
            unknown: 1,
            ..LookupCounts::default()
        }
    );
}

/// A fake CRI runtime with one container in one sandbox. Records method calls.
#[derive(Clone, Default)]
struct FakeRuntime(Arc<Mutex<Vec<String>>>);

impl NamedService for FakeRuntime {
    const NAME: &'static str = "runtime.v1.RuntimeService";
}

/// A gRPC method implemented by a function.
struct Method<Req, Resp>(fn(Req) -> Result<Resp, tonic::Status>);

impl<Req, Resp> UnaryService<Req> for Method<Req, Resp>
where
    Req: prost::Message + Send + 'static,
    Resp: prost::Message + Send + 'static,
{
    type Response = Resp;
    type Future = BoxFuture<Response<Resp>, tonic::Status>;

    fn call(&mut self, request: tonic::Request<Req>) -> Self::Future {
        let response = (self.0)(request.into_inner()).map(Response::new);
        Box::pin(async move { response })
    }
}

async fn respond<Req, Resp>(
    method: fn(Req) -> Result<Resp, tonic::Status>,
    request: http::Request<Body>,
) -> Result<http::Response<Body>, Infallible>
where
    Req: prost::Message + Default + Send + 'static,
    Resp: prost::Message + Default + Send + 'static,
{
    let mut server = Grpc::new(tonic_prost::ProstCodec::<Resp, Req>::default());
    Ok(server.unary(Method(method), request).await)
}

impl Service<http::Request<Body>> for FakeRuntime {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future =
        std::pin::Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let method = request
            .uri()
            .path()
            .rsplit('/')
            .next()
            .unwrap_or_default()
            .to_owned();
        self.0.lock().unwrap().push(method.clone());
        match method.as_str() {
            "Version" => Box::pin(respond(version, request)),
            "ContainerStatus" => Box::pin(respond(container_status, request)),
            "ListContainers" => Box::pin(respond(list_containers, request)),
            "PodSandboxStatus" => Box::pin(respond(pod_sandbox_status, request)),
            other => panic!("unexpected call to {other}"),
        }
    }
}

fn version(_: cri_api::VersionRequest) -> Result<cri_api::VersionResponse, tonic::Status> {
    Ok(cri_api::VersionResponse {
        runtime_name: "containerd".into(),
        runtime_version: "v2.0.0".into(),
    })
}

fn string_map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs
        .iter()
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
        .collect()
}

/// Handles `ContainerStatus` for the fake runtime's single privileged container.
fn container_status(
    request: cri_api::ContainerStatusRequest,
) -> Result<cri_api::ContainerStatusResponse, tonic::Status> {
    if request.container_id != ID || !request.verbose {
        return Err(tonic::Status::not_found("no such container"));
    }

    // `SANDBOX_ID` doubles as an arbitrary image ID.
    let status = cri_api::ContainerStatus {
        id: ID.into(),
        metadata: Some(ContainerMetadata { name: "web".into() }),
        image: Some(ImageSpec {
            image: "docker.io/library/nginx:1.27".into(),
            ..ImageSpec::default()
        }),
        image_ref: "docker.io/library/nginx@sha256:99".into(),
        image_id: format!("sha256:{SANDBOX_ID}"),
        labels: string_map(&[
            ("io.kubernetes.pod.name", "web-0"),
            ("io.kubernetes.pod.namespace", "shop"),
        ]),
        mounts: vec![cri_api::CriMount {
            container_path: "/data".into(),
            host_path: "/srv".into(),
            readonly: false,
            // Bidirectional propagation, which is shown as `rshared`.
            propagation: 2,
        }],
    };
    let info = string_map(&[(
        "info",
        r#"{"config": {"linux": {"security_context": {"privileged": true}}}}"#,
    )]);
    Ok(cri_api::ContainerStatusResponse {
        status: Some(status),
        info,
    })
}

fn list_containers(
    request: cri_api::ListContainersRequest,
) -> Result<cri_api::ListContainersResponse, tonic::Status> {
    let id = request.filter.unwrap_or_default().id;
    Ok(cri_api::ListContainersResponse {
        containers: vec![ListedContainer {
            id,
            pod_sandbox_id: SANDBOX_ID.into(),
        }],
    })
}

/// Handles `PodSandboxStatus` for the fake runtime's single pod.
fn pod_sandbox_status(
    request: cri_api::PodSandboxStatusRequest,
) -> Result<cri_api::PodSandboxStatusResponse, tonic::Status> {
    if request.pod_sandbox_id != SANDBOX_ID {
        return Err(tonic::Status::unknown("an error occurred: not found"));
    }

    // CRI namespace modes: 0 = pod, 1 = container, 2 = host.
    let options = cri_api::NamespaceOption {
        network: 0,
        pid: 1,
        ipc: 2,
    };
    let status = cri_api::PodSandboxStatus {
        id: SANDBOX_ID.into(),
        metadata: Some(PodSandboxMetadata {
            name: "web-0".into(),
            uid: "u-1".into(),
            namespace: "shop".into(),
        }),
        network: Some(PodSandboxNetworkStatus {
            ip: "10.1.2.3".into(),
        }),
        linux: Some(LinuxPodSandboxStatus {
            namespaces: Some(SandboxNamespaces {
                options: Some(options),
            }),
        }),
        labels: string_map(&[("app", "shop")]),
    };
    Ok(cri_api::PodSandboxStatusResponse {
        status: Some(status),
    })
}

fn start_fake_cri(path: &Path) -> FakeRuntime {
    let listener = std::os::unix::net::UnixListener::bind(path).unwrap();
    listener.set_nonblocking(true).unwrap();
    let fake = FakeRuntime::default();
    let service = fake.clone();
    serve(move || async move {
        let incoming = UnixListenerStream::new(UnixListener::from_std(listener).unwrap());
        transport::Server::builder()
            .add_service(service)
            .serve_with_incoming(incoming)
            .await
            .unwrap();
    });
    fake
}

#[test]
fn cri_provides_container_and_pod_metadata() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("cri.sock");
    let fake = start_fake_cri(&path);

    // The sandbox provides the `host_*` flags and the pod's labels, IP address and UID. Everything
    // else comes from the container.
    let counts = check_lookup(
        "containerd",
        single_socket(Engine::Cri, &path),
        expect![[r#"
            Some(
                Container {
                    id: "3ad7b26ded6d",
                    full_id: "3ad7b26ded6d8e7b23da7d48fe889434573036c27ae5a74837233de441c3601e",
                    engine: "containerd",
                    name: Some(
                        "web",
                    ),
                    image: Some(
                        "docker.io/library/nginx:1.27",
                    ),
                    image_id: Some(
                        "0f6ab1a6f4a2a3cb42ff7a0c4d52c8dcdd90eba9a1b4f34e2bd19e0f4ad3a0c5",
                    ),
                    image_repository: Some(
                        "docker.io/library/nginx",
                    ),
                    image_tag: Some(
                        "1.27",
                    ),
                    image_digest: Some(
                        "sha256:99",
                    ),
                    privileged: Some(
                        true,
                    ),
                    host_network: Some(
                        false,
                    ),
                    host_pid: Some(
                        false,
                    ),
                    host_ipc: Some(
                        true,
                    ),
                    mounts: Some(
                        [
                            Mount {
                                source: "/srv",
                                destination: "/data",
                                mode: "",
                                writable: true,
                                propagation: "rshared",
                            },
                        ],
                    ),
                    labels: Some(
                        [
                            (
                                "io.kubernetes.pod.name",
                                "web-0",
                            ),
                            (
                                "io.kubernetes.pod.namespace",
                                "shop",
                            ),
                            (
                                "io.kubernetes.pod.uid",
                                "u-1",
                            ),
                        ],
                    ),
                    ip: Some(
                        "10.1.2.3",
                    ),
                    pod_name: Some(
                        "web-0",
                    ),
                    pod_namespace: Some(
                        "shop",
                    ),
                    pod_uid: Some(
                        "u-1",
                    ),
                    pod_labels: Some(
                        [
                            (
                                "app",
                                "shop",
                            ),
                        ],
                    ),
                    pod_ip: Some(
                        "10.1.2.3",
                    ),
                    sandbox_id: Some(
                        "0f6ab1a6f4a2a3cb42ff7a0c4d52c8dcdd90eba9a1b4f34e2bd19e0f4ad3a0c5",
                    ),
                    pod_objects: [],
                    spec: None,
                },
            )
        "#]],
    );
    assert_eq!(
        counts,
        LookupCounts {
            requests: 1,
            found: 1,
            ..LookupCounts::default()
        }
    );

    // One call each for the container, its sandbox ID, the sandbox itself and the engine name.
    let calls = fake.0.lock().unwrap().clone();
    assert_eq!(
        calls,
        [
            "ContainerStatus",
            "ListContainers",
            "PodSandboxStatus",
            "Version"
        ]
    );
}

#[test]
fn connection_error_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("docker.sock");
    drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
    let error = probe(&Socket {
        engine: Engine::Docker,
        path,
    })
    .unwrap_err();
    assert!(
        format!("{error:#}").contains("onnection refused"),
        "{error:#}"
    );
}

/// A real containerd instance with its own socket and directories, and no containers.
struct Containerd(std::process::Child);

impl Containerd {
    fn start(directory: &Path, socket: &Path) -> Self {
        let config = directory.join("config.toml");
        let text = format!(
            "version = 2\nroot = {root:?}\nstate = {state:?}\n[grpc]\naddress = {socket:?}\n\
             [plugins.\"io.containerd.grpc.v1.cri\".containerd]\nsnapshotter = \"native\"\n",
            root = directory.join("root"),
            state = directory.join("state"),
        );
        std::fs::write(&config, text).unwrap();
        let log = std::fs::File::create(directory.join("log")).unwrap();
        let mut command = std::process::Command::new("/usr/bin/containerd");
        Self(
            command
                .arg("--config")
                .arg(config)
                .stderr(log)
                .spawn()
                .unwrap(),
        )
    }
}

impl Drop for Containerd {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[test]
fn containerd_reports_its_version_and_unknown_containers_with_server() {
    if !Path::new("/usr/bin/containerd").exists() || !nix::unistd::geteuid().is_root() {
        tiercel_skip::skip(
            "containerd_reports_its_version_and_unknown_containers: needs containerd and root",
        );
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("containerd.sock");
    let _containerd = Containerd::start(directory.path(), &path);
    let socket = Socket {
        engine: Engine::Cri,
        path: path.clone(),
    };
    let started = Instant::now();
    // containerd listens before its CRI service is ready.
    let runtime = loop {
        match probe(&socket) {
            Ok(runtime) => break runtime,
            Err(error) if started.elapsed() > TIMEOUT => {
                panic!("containerd is not responding: {error:#}")
            }
            Err(_) => thread::sleep(Duration::from_millis(50)),
        }
    };
    assert_eq!(runtime.name, "containerd");

    // This containerd has no containers, so the ID is unknown.
    let executor = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let result = executor.block_on(cri::inspect(&path, ID)).unwrap();
    assert!(matches!(result, InspectResult::NotFound));
}
