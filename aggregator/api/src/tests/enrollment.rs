//! Tests for reused names, repeated enrollments and rejected hosts.

use tiercel_state::{NewRevocation, StopCause, UnixMillis};

use super::agents::heartbeats;
use super::*;

impl TestServer {
    async fn create_token(&self, options: Value) -> String {
        let url = format!("{}/api/v1/agent-tokens", self.url);
        let (_, created) = fetch_json(self.admin().post(url).json(&options)).await;
        split_token(created["token"].as_str().unwrap()).0.to_owned()
    }

    /// Returns when the new certificate starts.
    async fn join(&self, name: &str, token: &str) -> Result<UnixMillis, StatusCode> {
        let request = SigningRequest::create().unwrap().request_pem;
        let body = json!({"name": name, "token": token, "signing_request": request});
        let url = format!("{}/api/v1/agents", self.url);
        let (status, joined) = fetch_json(self.anonymous().post(url).json(&body)).await;

        let path = self.dir.path().join("joined.pem");
        std::fs::write(&path, joined["certificate"].as_str().ok_or(status)?).unwrap();
        Ok(tiercel_certs::inspect(&path).unwrap().not_before.into())
    }

    /// Applies a change to the agent `web`, just after its enrollment.
    fn update_web(&self, change: AgentChange) {
        let mut command = heartbeats(&[("web", "")]);
        if let Command::UpdateAgents(AgentUpdates { updates, .. }) = &mut command {
            updates[0].last_heartbeat_at = NOW.plus_ms(1);
            updates[0].change = change;
        }
        self.cluster.state.lock().unwrap().apply(command);
    }

    fn connect_web(&self) {
        self.update_web(AgentChange::Heartbeat(AgentReport::default()));
    }

    fn is_replaced(&self, not_before: UnixMillis) -> bool {
        let state = self.cluster.state.lock().unwrap();
        state.revocations().replaced_at("web") >= Some(not_before)
    }

    fn is_ephemeral(&self, name: &str) -> bool {
        let state = self.cluster.state.lock().unwrap();
        state.agents().get(name).unwrap().is_ephemeral
    }

    fn alert_count(&self) -> u64 {
        self.cluster.state.lock().unwrap().counters().accepted
    }

    async fn tokens(&self) -> Value {
        self.get("/api/v1/agent-tokens").await.1["tokens"].take()
    }
}

#[tokio::test]
async fn taking_over_an_expected_name_invalidates_its_certificate_and_notifies() {
    let server = TestServer::with_alerts(0);
    let token = server.create_token(json!({})).await;
    let old = server.join("web", &token).await.unwrap();
    server.connect_web();

    let token = server.create_token(json!({"ephemeral": true})).await;
    assert_eq!(server.join("web", &token).await, Err(StatusCode::CONFLICT));
    assert!(!server.is_replaced(old));

    server.update_web(AgentChange::Stopped(StopCause::Unspecified));
    let new = server.join("web", &token).await.unwrap();
    assert!(server.is_replaced(old) && !server.is_replaced(new));
    assert!(!server.is_ephemeral("web"));
    assert_eq!(server.alert_count(), 1);
}

#[tokio::test]
async fn replacements_in_the_same_second_invalidate_each_other() {
    let server = TestServer::with_alerts(0);
    let mut starts = Vec::new();
    for _ in 0..3 {
        let token = server.create_token(json!({})).await;
        starts.push(server.join("web", &token).await.unwrap());
    }

    let replaced = starts.iter().map(|start| server.is_replaced(*start));
    assert_eq!(Vec::from_iter(replaced), [true, true, false]);
    assert!(starts[2] <= NOW);
}

#[tokio::test]
async fn name_of_a_departed_ephemeral_host_is_reused_quietly() {
    let server = TestServer::with_alerts(0);
    let options = json!({"uses": 2, "ephemeral": true});
    let token = server.create_token(options).await;
    let old = server.join("web", &token).await.unwrap();
    server.connect_web();
    server.update_web(AgentChange::Stopped(StopCause::PowerOff));

    let new = server.join("web", &token).await.unwrap();

    assert!(server.is_replaced(old) && !server.is_replaced(new));
    assert!(server.is_ephemeral("web"));
    assert_eq!(server.alert_count(), 0);
}

#[tokio::test]
async fn enrollment_can_be_repeated_until_the_agent_connects() {
    let server = TestServer::with_alerts(0);
    let token = server.create_token(json!({})).await;
    for _ in 0..3 {
        server.join("web", &token).await.unwrap();
    }
    assert_eq!(server.alert_count(), 0);

    server.connect_web();
    server.update_web(AgentChange::Stopped(StopCause::Unspecified));
    assert_eq!(server.join("web", &token).await, Err(StatusCode::FORBIDDEN));
}

#[tokio::test]
async fn revoked_agent_needs_a_new_token_and_rejoins_quietly() {
    let server = TestServer::with_alerts(0);
    let token = server.create_token(json!({})).await;
    server.join("web", &token).await.unwrap();

    let action = UserAction::Revoke(NewRevocation {
        role: Role::Agent,
        name: "web".into(),
        reason: Text::default(),
    });
    let author = Author::new(AuthorKind::User, "ada");
    let result = server.cluster.apply_user_action(author, action).await;
    result.unwrap().unwrap();
    assert_eq!(server.join("web", &token).await, Err(StatusCode::FORBIDDEN));

    let token = server.create_token(json!({})).await;
    assert!(server.join("web", &token).await.unwrap() > NOW);
    assert_eq!(server.alert_count(), 0);
}

#[tokio::test]
async fn only_holders_of_an_issued_token_are_listed_as_rejected() {
    let server = TestServer::with_alerts(0);
    let token = server.create_token(json!({})).await;
    server.join("web", &token).await.unwrap();

    // A stranger may know the token's ID.
    let guess = token.replace('.', ".0");
    assert_eq!(server.join("db", &guess).await, Err(StatusCode::FORBIDDEN));
    assert_eq!(server.tokens().await, json!([]));

    for name in ["db", "call <@oncall>"] {
        assert_eq!(server.join(name, &token).await, Err(StatusCode::FORBIDDEN));
    }
    let tokens = server.tokens().await;
    assert_eq!(tokens[0]["status"], "used up");
    assert_eq!(tokens[0]["rejected_hosts"], json!(["(invalid name)", "db"]));

    let new_token = server.create_token(json!({})).await;
    server.join("db", &new_token).await.unwrap();
    let tokens = server.tokens().await;
    assert_eq!(tokens[0]["rejected_hosts"], json!(["(invalid name)"]));
}
