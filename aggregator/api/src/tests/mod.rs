//! Tests that exercise the API over real TLS, the way operators, scripts and browsers do.

mod agents;
mod alerts;
mod authentication;
mod authorization;
mod bundles;
mod cluster;
mod day;
mod dead_letters;
mod enrollment;
mod exec_sessions;
mod incidents;
mod messages;
mod notifications;
mod openapi;
mod origin_silences;
mod scenario;
mod sensitive_requests;
mod server;
mod silences;

use std::collections::HashSet;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use expect_test::expect_file;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use reqwest::{Client, Method, RequestBuilder, StatusCode};
use serde_json::{Value, json};
use tiercel_aggregator_config::{ApiProxy, CurrentConfig, SharedConfig};
use tiercel_alert::Text;
use tiercel_certs::{Ca, Request, SigningRequest, Validity, split_token};
use tiercel_raft::ProposeError;
use tiercel_state::{
    Access, AccountChange, AgentChange, AgentReport, AgentState, AgentUpdate, AgentUpdates,
    ApiToken, Author, AuthorKind, Command, LinkKey, LoginMethod, Policy, Route, RuleSet, State,
    UserAction,
};
use tiercel_tls::{ClientRole, ClientTls, Credentials, PENDING_MAX, Role, TlsFiles};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::auth::{Permission, hash_password, new_secret};
use crate::server::endpoint::Endpoint;
use crate::testing::{self, FakeCluster, NOW};
use crate::{AgentCa, Api, Authenticator, ClusterView as _, StreamPermits, Token, routes, serve};

const TOKEN: &str = "0123456789abcdef0123456789abcdef";

/// A running API server and its certificates.
struct TestServer {
    url: String,
    cluster: Arc<FakeCluster>,
    dir: tempfile::TempDir,
    history: Arc<tiercel_history::History>,
    _history_dir: tempfile::TempDir,
}

fn issue_certificate(authority: &Ca, dir: &Path, role: Role, name: &str) -> Credentials {
    let validity = Validity::days(SystemTime::now(), 1);
    let request = Request {
        role,
        name: name.to_owned(),
        dns_names: vec![],
        addresses: vec![],
        validity,
    };
    let pair = authority
        .issue(&request)
        .unwrap()
        .save(dir, role, name)
        .unwrap();
    let files = TlsFiles {
        ca: dir.join("ca.pem"),
        certificate: pair.certificate,
        key: pair.key,
    };
    Credentials::load(files, role).unwrap()
}

fn issue_client_certificate(authority: &Ca, dir: &Path, client_role: ClientRole) {
    let (name, validity) = (
        client_role.to_string(),
        Validity::days(SystemTime::now(), 1),
    );
    let request = Request {
        role: Role::Client,
        name: name.clone(),
        dns_names: vec![],
        addresses: vec![],
        validity,
    };
    authority
        .issue_with_role(&request, client_role)
        .unwrap()
        .save(dir, Role::Client, &name)
        .unwrap();
}

impl TestServer {
    fn with_alerts(alert_count: u64) -> Self {
        Self::start(alert_count, None)
    }

    fn with_alerts_and_viewer_token(alert_count: u64, token: &str) -> Self {
        Self::start(alert_count, Some(token))
    }

    /// Starts a server with a fake cluster and `alert_count` alerts in its history.
    fn start(alert_count: u64, viewer_token: Option<&str>) -> Self {
        // Issue certificates for the server, an agent and one client per role.
        let dir = tempfile::tempdir().unwrap();
        let authority = Ca::create("tiercel", Validity::days(SystemTime::now(), 1)).unwrap();
        authority.save(dir.path()).unwrap();
        let credentials =
            issue_certificate(&authority, dir.path(), Role::Aggregator, "aggregator-1");
        for role in ClientRole::ALL {
            issue_client_certificate(&authority, dir.path(), role);
        }
        issue_certificate(&authority, dir.path(), Role::Agent, "web-1");
        let agent_ca = authority
            .create_agent_ca(dir.path(), Validity::days(SystemTime::now(), 1))
            .unwrap();
        let agent_ca = tiercel_aggregator_config::AgentCaSettings {
            files: agent_ca,
            renewal_grace: Duration::from_secs(90 * 24 * 3600),
            kubernetes: None,
        };
        let agent_ca = AgentCa::new(&agent_ca, dir.path().join("ca.pem"), "tiercel");

        // The `audit` receiver writes all alerts to a file. The `pagerduty` receiver uses one file
        // for both its routing key and its webhook secret.
        let cluster = FakeCluster::new();
        let (history_dir, history) = testing::history(alert_count);
        let path = dir.path().join("alerts.jsonl");
        let secret = dir.path().join("secret");
        std::fs::write(&secret, "webhook-secret-of-a-test\n").unwrap();
        let receivers = testing::receivers(&format!(
            "[{{name: audit, mode: notify, file: {{path: {}}}}},
              {{name: pagerduty, pagerduty: {{routing_key_file: {secret}, webhook_secret_file: {secret}}}}}]",
            path.display(),
            secret = secret.display()
        ));
        let tokens = viewer_token
            .map(|token| Token::new("ci", ClientRole::Viewer, token))
            .into_iter();
        let config = CurrentConfig::from(SharedConfig {
            receivers,
            external_url: Some("http://proxy.example/tiercel/".to_owned()),
            ..Route::root("audit".into(), Vec::new()).into()
        });
        let api = Api {
            notes: Arc::default(),
            member_name: "aggregator-1".into(),
            view: cluster.clone(),
            operations: cluster.clone(),
            agents: cluster.clone(),
            history: history.clone(),
            receivers: Arc::new(config.clone()),
            config,
            alert_store: cluster.clone(),
            inputs: Arc::default(),
            auth: Arc::new(Authenticator::new(tokens.collect(), ApiProxy::default())),
            agent_ca: Some(Arc::new(agent_ca)),
            cluster_keys: None,
            secrets: tiercel_aggregator_config::SecretFiles::new(dir.path()),
            streams: StreamPermits::default(),
        };

        let listener = std::net::TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        serve(listener, &credentials, api).unwrap();
        Self {
            url,
            cluster,
            dir,
            history,
            _history_dir: history_dir,
        }
    }

    fn tls_files(&self, file_stem: &str) -> TlsFiles {
        let dir = self.dir.path();
        TlsFiles {
            ca: dir.join("ca.pem"),
            certificate: dir.join(format!("{file_stem}.pem")),
            key: dir.join(format!("{file_stem}.key")),
        }
    }

    fn client_with_tls(&self, tls: &ClientTls) -> Client {
        Client::builder()
            .tls_backend_preconfigured(tls.web_config())
            .build()
            .unwrap()
    }

    fn admin(&self) -> Client {
        self.client(ClientRole::Admin)
    }

    /// Returns a client whose certificate has the given role. The client is named after the role.
    fn client(&self, role: ClientRole) -> Client {
        let files = self.tls_files(&format!("client-{role}"));
        self.client_with_tls(&ClientTls::new(
            &Credentials::load(files, Role::Client).unwrap(),
        ))
    }

    /// Creates an unscoped user and returns a session secret and a token secret.
    fn add_user(&self, role: ClientRole) -> [(&'static str, String); 2] {
        self.add_user_with_access(Access {
            role,
            scope: Text::default(),
        })
    }

    /// Creates or replaces a user named after `access.role`, and returns a session secret and a
    /// token secret.
    fn add_user_with_access(&self, access: Access) -> [(&'static str, String); 2] {
        let user = Text::from(access.role.name());
        let [(session, session_hash), (token, hash)] = [(); 2].map(|()| new_secret(&user));
        let token_data = ApiToken {
            hash,
            access: access.clone(),
            created_at: NOW,
            expires_at: NOW.plus_ms(1_000),
            last_used_at: None,
        };

        // The changes are applied directly to the state, so no password is needed. `RemoveUser` is
        // a no-op if the user doesn't exist.
        let login = LoginMethod::None;
        for change in [
            AccountChange::RemoveUser { user: user.clone() },
            AccountChange::AddUser {
                user: user.clone(),
                access,
                login: login.clone(),
            },
            AccountChange::LogIn {
                user: user.clone(),
                credential: login,
                session_hash,
            },
            AccountChange::AddToken {
                user,
                name: "test".into(),
                token: token_data,
            },
        ] {
            let action = UserAction::ChangeAccount(change);
            let author = Author::new(AuthorKind::Member, "test");
            self.cluster
                .state
                .lock()
                .unwrap()
                .apply(Command::UserAction {
                    at: NOW,
                    author,
                    action,
                });
        }
        [("session", session.0), ("token", token.0)]
    }

    /// Returns a client without a certificate.
    fn anonymous(&self) -> Client {
        self.client_with_tls(&ClientTls::anonymous(&self.dir.path().join("ca.pem")).unwrap())
    }

    /// Returns the method, URL and permission of each route.
    fn routes(&self) -> Vec<(Method, String, Permission)> {
        let all = [(routes::V1, routes::v1()), (routes::V2, routes::v2())];
        let all = all
            .into_iter()
            .flat_map(|(prefix, all)| all.into_iter().map(move |endpoint| (prefix, endpoint)));
        let route = |(prefix, endpoint): (&str, Endpoint)| {
            let path = endpoint
                .path
                .split('/')
                .map(|part| if part.starts_with('{') { "7" } else { part });
            let url = format!("{}{prefix}{}", self.url, path.collect::<Vec<_>>().join("/"));
            (
                endpoint.method.as_str().parse().unwrap(),
                url,
                endpoint.permission,
            )
        };
        all.map(route).collect()
    }

    async fn get(&self, path: &str) -> (StatusCode, Value) {
        fetch_json(self.admin().get(format!("{}{path}", self.url))).await
    }
}

async fn fetch_json(request: RequestBuilder) -> (StatusCode, Value) {
    let response = request.send().await.unwrap();
    assert_eq!(response.headers()["content-type"], "application/json");
    (response.status(), response.json().await.unwrap())
}
