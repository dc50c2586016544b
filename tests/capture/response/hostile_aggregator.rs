//! Tests an agent against a hostile aggregator that has a valid certificate and sends arbitrary
//! requests. The node must enforce its own safeguards regardless of what the aggregator requests.

use std::net::TcpListener;
use std::sync::{Arc, Mutex, mpsc};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use prost::Message as _;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tiercel_proto::response::{Action, Outcome, Target};
use tiercel_proto::v1::{self, agent_request, agent_response, forward_request, forward_response};
use tiercel_tests::harness::Pki;
use tiercel_tls::Role;
use tokio::runtime::Runtime;

use super::*;

/// Size of the gRPC message header: a compression flag and a length.
const HEADER_BYTES: usize = 5;

/// The aggregator's side of one agent's stream.
struct Aggregator {
    stream: Arc<Mutex<h2::SendStream<Bytes>>>,
    responses: mpsc::Receiver<v1::AgentResponse>,
    _runtime: Runtime,
}

impl Aggregator {
    fn accept(listener: TcpListener, pki: &Pki) -> Self {
        let files = pki.issue(Role::Aggregator, "evil").unwrap();
        let chain = CertificateDer::pem_file_iter(&files.certificate).unwrap();
        let provider = tiercel_tls::provider();
        let mut tls = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(
                chain.flatten().collect(),
                PrivateKeyDer::from_pem_file(&files.key).unwrap(),
            )
            .unwrap();
        tls.alpn_protocols = vec![b"h2".to_vec()];

        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let (stream, from_agent) = runtime.block_on(async {
            listener.set_nonblocking(true).unwrap();
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(tls));

            // The agent may have abandoned its first few connections.
            loop {
                let (socket, _) = listener.accept().await.unwrap();
                let Ok(socket) = acceptor.accept(socket).await else {
                    continue;
                };
                let Ok(mut connection) = h2::server::handshake(socket).await else {
                    continue;
                };
                let Some(Ok((request, mut respond))) = connection.accept().await else {
                    continue;
                };
                tokio::spawn(async move { while let Some(Ok(_)) = connection.accept().await {} });

                let head = http::Response::builder().header("content-type", "application/grpc");
                let end_of_stream = false;
                break (
                    respond
                        .send_response(head.body(()).unwrap(), end_of_stream)
                        .unwrap(),
                    request.into_body(),
                );
            }
        });

        let stream = Arc::new(Mutex::new(stream));
        let (response_sender, responses) = mpsc::channel();
        runtime.spawn(read_stream(
            from_agent,
            Arc::clone(&stream),
            response_sender,
        ));
        Self {
            stream,
            responses,
            _runtime: runtime,
        }
    }

    fn query(&self, kind: agent_request::Kind) -> agent_response::Kind {
        let request = v1::AgentRequest {
            id: 1,
            timeout_millis: 30_000,
            kind: Some(kind),
        };
        send(&self.stream, forward_response::Kind::Request(request));
        self.responses.recv_timeout(TIMEOUT).unwrap().kind.unwrap()
    }

    /// Builds a request that the node would execute if its configuration allowed everything.
    fn build_request(&self, pid: u32, origins: &[Value], action: &str) -> v1::Respond {
        let to_fields = |origin: &Value| v1::OriginFields {
            fields: serde_json::from_value(origin.clone()).unwrap(),
        };
        let list_request = v1::Assess {
            roots: Some(v1::LineageRoots {
                origins: origins.iter().map(to_fields).collect(),
                alerted: vec![v1::AlertedProcess {
                    pid,
                    started_unix_millis: started_unix_millis(pid),
                }],
                ..Default::default()
            }),
        };
        let find = || {
            let agent_response::Kind::Assessment(running) =
                self.query(agent_request::Kind::Assess(list_request.clone()))
            else {
                return None;
            };
            let process = running
                .tracked
                .into_iter()
                .find(|process| process.pid == pid && process.command_line.contains("sleep"))?;
            Some((process, running.response.unwrap_or_default()))
        };
        let (process, capabilities) = wait_for("the process", TIMEOUT, find).unwrap();

        v1::Respond {
            id: rand::random::<u64>().to_string(),
            ticket: capabilities.ticket,
            action: action.parse::<Action>().unwrap().into(),
            target: if action == "collect" {
                Target::Process.into()
            } else {
                Target::Container.into()
            },
            pid,
            started_boot_nanos: process.started_boot_nanos,
            requester: Some(v1::Requester {
                author: "mallory".to_owned(),
                ..Default::default()
            }),
            is_preview: false,
            roots: list_request.roots,
            previewed: Vec::new(),
        }
    }

    /// Sends a response action request and returns the result as `outcome: description`. Any other
    /// reply is returned in its `Debug` format.
    fn request_action(&self, request: v1::Respond) -> String {
        match self.query(agent_request::Kind::Respond(request)) {
            agent_response::Kind::ResponseResult(result) => {
                format!(
                    "{}: {}",
                    Outcome::try_from(result.outcome).unwrap(),
                    result.text
                )
            }
            other @ (agent_response::Kind::Error(_)
            | agent_response::Kind::JournalMatches(_)
            | agent_response::Kind::JournalExcerpt(_)
            | agent_response::Kind::FlaggedEntry(_)
            | agent_response::Kind::Assessment(_)
            | agent_response::Kind::Suspension(_)
            | agent_response::Kind::WatchesVersion(_)) => format!("{other:?}"),
        }
    }
}

fn started_unix_millis(pid: u32) -> u64 {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    let uptime = fs::read_to_string("/proc/uptime").unwrap();

    // Both are in hundredths of a second.
    let [started, uptime] = [stat.split(' ').nth(21), uptime.split(' ').next()]
        .map(|ticks| ticks.unwrap().replace('.', "").parse::<u64>().unwrap());
    let now = std::time::UNIX_EPOCH.elapsed().unwrap();
    u64::try_from(now.as_millis()).unwrap() - 10 * (uptime - started)
}

fn send(stream: &Mutex<h2::SendStream<Bytes>>, kind: forward_response::Kind) {
    let message = v1::ForwardResponse { kind: Some(kind) };
    let mut frame = BytesMut::from(&[0][..]);
    frame.put_u32(message.encoded_len().try_into().unwrap());
    message.encode(&mut frame).unwrap();

    let end_of_stream = false;
    drop(
        stream
            .lock()
            .unwrap()
            .send_data(frame.freeze(), end_of_stream),
    );
}

/// Forwards the agent's responses to `response_sender`, and acks its alerts so that it doesn't
/// reconnect.
async fn read_stream(
    mut from_agent: h2::RecvStream,
    stream: Arc<Mutex<h2::SendStream<Bytes>>>,
    response_sender: mpsc::Sender<v1::AgentResponse>,
) {
    let mut received = BytesMut::new();
    while let Some(Ok(data)) = from_agent.data().await {
        drop(from_agent.flow_control().release_capacity(data.len()));
        received.extend_from_slice(&data);

        while let Some(kind) = take_message(&mut received) {
            if let forward_request::Kind::Response(response) = kind {
                drop(response_sender.send(response));
            } else if let forward_request::Kind::Batch(batch) = kind {
                let ack = v1::Ack {
                    sequence: batch.first_sequence + batch.items.len() as u64 - 1,
                    spool_id: batch.spool_id,
                    generation: batch.generation,
                    lane: batch.lane,
                    ..v1::Ack::default()
                };
                send(&stream, forward_response::Kind::Ack(ack));
            }
        }
    }
}

fn take_message(received: &mut BytesMut) -> Option<forward_request::Kind> {
    let end = HEADER_BYTES + received.get(1..HEADER_BYTES)?.get_u32() as usize;
    let frame = (received.len() >= end).then(|| received.split_to(end))?;
    v1::ForwardRequest::decode(&frame[HEADER_BYTES..])
        .unwrap()
        .kind
}

/// An agent connected to the hostile aggregator. It monitors a suspect process in a cgroup with a
/// container-style name.
struct Victim {
    aggregator: Aggregator,
    suspect: u32,
    origin: Value,
    cgroup: std::path::PathBuf,
    host: Host,
}

impl Victim {
    fn start(test: &str, changes: &Value) -> Option<Self> {
        let certificates = Scratch::new(&format!("{test}-pki")).unwrap();
        let pki = Pki::create(certificates.path()).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut host = Host::start(test, |config| {
            let files = pki.issue(Role::Agent, "web-1").unwrap();
            config["uplink"] = json!({
                "aggregators": [listener.local_addr().unwrap()],
                "server_name": "localhost",
                "tls": { "ca_file": files.ca, "cert_file": files.certificate, "key_file": files.key },
                "spool": { "directory": Path::new(config["response"]["directory"].as_str().unwrap()).with_file_name("spool") },
            });
            config["containers"] = json!({ "metadata_timeout": "0s" });
            config["response"]
                .as_object_mut()
                .unwrap()
                .extend(changes.as_object().unwrap().clone());
        })?;
        let aggregator = Aggregator::accept(listener, &pki);

        let Scope::Cgroup { directory, .. } = &host.scope else {
            skip(test, "cannot create cgroups");
            return None;
        };
        let cgroup = directory.join(format!(
            "docker-{:064x}.scope",
            rand::random::<u128>() | 1 << 127
        ));
        fs::create_dir(&cgroup).unwrap();
        let suspect = host.spawn(&format!(
            "echo $$ >{}/cgroup.procs; exec unshare --mount perl -e 'sleep 100' alarm",
            cgroup.display()
        ));
        let origin = alarm_origin(&host, 0);
        Some(Self {
            aggregator,
            suspect,
            origin,
            cgroup,
            host,
        })
    }

    fn request(&self, action: &str) -> v1::Respond {
        self.aggregator
            .build_request(self.suspect, std::slice::from_ref(&self.origin), action)
    }

    #[track_caller]
    fn assert_untouched(&self) {
        assert!(is_running(self.suspect));
        assert_eq!(
            fs::read_to_string(self.cgroup.join("cgroup.freeze")).unwrap(),
            "0\n"
        );
        assert!(!self.host.scratch.join("response/evidence").exists());
        assert!(
            run_agent_command(&self.host.agent, &["response", "list"])
                .starts_with("nothing is paused")
        );
    }
}

impl Drop for Victim {
    fn drop(&mut self) {
        drop(fs::write(self.cgroup.join("cgroup.kill"), "1"));
        drop(wait_for("the cgroup to become empty", TIMEOUT, || {
            fs::remove_dir(&self.cgroup).ok()
        }));
    }
}

/// Returns the origin fields of the `Alarm` alert at `index`.
fn alarm_origin(host: &Host, index: usize) -> Value {
    let alarm = || {
        host.agent
            .alerts()
            .into_iter()
            .filter(|alert| alert["rule"] == "Alarm")
            .nth(index)
    };
    let mut fields = wait_for("the alert", TIMEOUT, alarm).unwrap()["output_fields"].take();
    let has_kind = fields["origin.kind"].is_string() && fields["origin.kind"] != "container";
    let names: &[&str] = if has_kind {
        &[
            "origin.address",
            "origin.kind",
            "origin.name",
            "origin.user",
        ]
    } else {
        &["container.id"]
    };
    let fields = fields.as_object_mut().unwrap();
    fields.retain(|name, value| names.contains(&name.as_str()) && value.is_string());
    json!(fields)
}

#[test]
fn each_safeguard_blocks_every_action() {
    for (number, (changes, expected)) in [
        (
            json!({ "mode": "dry_run" }),
            ("would_apply", "the node's `response.mode` is `dry_run`"),
        ),
        (
            json!({ "actions": [] }),
            ("rejected", "the node's `response.actions` does not include"),
        ),
        (
            json!({ "manual": [] }),
            ("rejected", "the node's `response.manual` does not include"),
        ),
        (
            json!({ "protect": { "images": ["db"] } }),
            ("rejected", "it may be protected"),
        ),
        (
            json!({ "mode": "off" }),
            ("Error", "response is disabled on this node"),
        ),
    ]
    .into_iter()
    .enumerate()
    {
        let Some(victim) = Victim::start(&format!("response-switch{number}"), &changes) else {
            return;
        };
        let (result, reason) = expected;
        for action in ALL_ACTIONS {
            let request = victim.request(action);
            let response = victim.aggregator.request_action(request);
            assert!(
                response.starts_with(result) && response.contains(reason),
                "{changes}: {response}"
            );
            if result != "Error" {
                wait_for_record(&victim.host.agent, action, result, reason);
            }
        }
        victim.assert_untouched();
    }
}

#[test]
fn stale_repeated_and_misdirected_requests_are_rejected_and_recorded() {
    if relaunch_outside_login() {
        return;
    }
    let changes = json!({ "budget": { "per_hour": 2 } });
    let Some(mut victim) = Victim::start("response-forged", &changes) else {
        return;
    };
    let check = |victim: &Victim, request: v1::Respond, result: &str, reason: &str| {
        let action = Action::try_from(request.action).unwrap();
        let response = victim.aggregator.request_action(request);
        assert!(
            response.starts_with(result) && response.contains(reason),
            "{response}"
        );
        wait_for_record(&victim.host.agent, action.name(), result, reason);
    };
    let with_ticket = |victim: &Victim, change: fn(&mut v1::Ticket)| {
        let mut request = victim.request("kill");
        change(request.ticket.as_mut().unwrap());
        request
    };

    let expired = with_ticket(&victim, |ticket| {
        ticket.issued_boot_nanos = ticket.issued_boot_nanos.saturating_sub(61_000_000_000)
    });
    check(&victim, expired, "rejected", "the request has expired");
    let from_the_future = with_ticket(&victim, |ticket| ticket.issued_boot_nanos = u64::MAX);
    check(
        &victim,
        from_the_future,
        "rejected",
        "the request has expired",
    );
    let misdirected = with_ticket(&victim, |ticket| ticket.run ^= 1);
    check(&victim, misdirected, "rejected", "for another node");

    // An unset or unknown enum value must not fall back to a default action or target.
    for number in [0, 99] {
        let mut requests = [victim.request("kill"), victim.request("kill")];
        requests[0].action = number;
        requests[1].target = number;
        for request in requests {
            let response = victim.aggregator.request_action(request);
            assert!(response.contains("does not support this"), "{response}");
        }
    }

    // The bystander doesn't share the suspect's origin, and its own origin hasn't triggered any
    // alerts. PID 1 is outside the agent's scope entirely.
    let bystander = victim
        .host
        .spawn("echo 65534 >/proc/self/loginuid; echo $$ >bystander.pid; exec sleep 100");
    victim.host.read_pid_file("bystander.pid");

    let login = ["bash", "sleep"].map(|program| {
        let name = format!("{program} (process {bystander})");
        json!({ "origin.kind": "login", "origin.user": "nobody", "origin.name": name })
    });
    let kill_bystander = v1::Respond {
        target: Target::Process.into(),
        ..victim.aggregator.build_request(bystander, &login, "kill")
    };
    check(
        &victim,
        kill_bystander.clone(),
        "rejected",
        "has not raised an alert on this node",
    );

    // The suspect's alert doesn't justify an action against the bystander, with or without a PID.
    let suspect_roots = victim.request("kill").roots.unwrap();
    let mut bystander_roots = kill_bystander.roots.clone().unwrap();
    let mut both = suspect_roots.clone();
    both.origins.extend_from_slice(&bystander_roots.origins);
    bystander_roots.origins.truncate(1);
    for (target, roots, reason) in [
        (
            Target::Process,
            suspect_roots,
            "is not part of this incident",
        ),
        (Target::Lineage, both, "exactly one origin"),
        (Target::Lineage, Default::default(), "exactly one origin"),
        (
            Target::Lineage,
            bystander_roots.clone(),
            "has not raised an alert",
        ),
        (Target::Login, bystander_roots, "has not raised an alert"),
    ] {
        let request = v1::Respond {
            target: target.into(),
            pid: if target == Target::Process {
                bystander
            } else {
                0
            },
            roots: Some(roots),
            ..kill_bystander.clone()
        };
        check(&victim, request, "rejected", reason);
    }
    check(
        &victim,
        v1::Respond {
            pid: 1,
            started_boot_nanos: 0,
            ..kill_bystander
        },
        "gone",
        "process 1",
    );
    assert!(is_running(bystander));
    victim.assert_untouched();

    // The node must not use the request ID in the evidence path, and must reject a second request
    // with the same ID.
    let collect = v1::Respond {
        id: "../../../escaped".to_owned(),
        ..victim.request("collect")
    };
    check(&victim, collect.clone(), "applied", "/response/evidence/1");
    check(&victim, collect, "rejected", "already handled this request");

    // Suspending response actions undoes the active pause, but doesn't refill the budget.
    for _ in 0..2 {
        let pause = victim.request("pause");
        check(&victim, pause, "applied", "for 15m");
        for is_suspended in [true, false] {
            victim
                .aggregator
                .query(agent_request::Kind::SuspendResponse(v1::SuspendResponse {
                    is_suspended,
                }));
            assert_eq!(
                fs::read_to_string(victim.cgroup.join("cgroup.freeze")).unwrap(),
                "0\n"
            );
        }
    }
    wait_for_record(
        &victim.host.agent,
        "pause",
        "expired",
        "response was suspended",
    );
    let kill = victim.request("kill");
    check(
        &victim,
        kill,
        "would_apply",
        "users have exhausted their budget of 2 actions",
    );
    assert!(is_running(victim.suspect));
}
