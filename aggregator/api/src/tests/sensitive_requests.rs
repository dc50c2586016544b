//! Tests that a session can't obtain lasting access without an alert.

use super::*;

#[tokio::test]
async fn session_raises_an_alert_for_each_way_to_gain_lasting_access() {
    let server = TestServer::with_alerts(0);
    let [(_, session), _] = server.add_user(ClientRole::Admin);
    let client = server.anonymous();

    let addresses = json!({"raft": "x.test:5051", "ingest": "x.test:5050"});
    let member = json!({"name": "x", "raft": "x.test:5051", "ingest": "x.test:5050"});
    for (route, body, action) in [
        (
            "POST tokens",
            json!({"name": "ci"}),
            "create API token admin/ci (viewer: all alerts)",
        ),
        (
            "POST users",
            json!({"name": "eve", "role": "viewer"}),
            "create user eve (viewer: all alerts)",
        ),
        (
            "PATCH users/eve",
            json!({"role": "admin"}),
            "give access to user eve (admin: all alerts)",
        ),
        (
            "POST users/eve/reset-password",
            json!({}),
            "reset the password of user eve",
        ),
        ("POST agent-tokens", json!({}), "create an agent join token"),
        (
            "POST cluster/members",
            member,
            "create a join token for member x",
        ),
        (
            "POST cluster/members/1/addresses",
            addresses,
            "change a member's address",
        ),
        (
            "GET cluster/backup",
            json!({}),
            "download an unencrypted backup",
        ),
    ] {
        let (method, path) = route.split_once(' ').unwrap();
        let url = format!("{}/api/v1/{path}", server.url);
        let request = client.request(method.parse().unwrap(), url).json(&body);
        let response = request.bearer_auth(&session).send().await.unwrap();
        assert_eq!(response.status(), StatusCode::OK, "{route}");

        let alerts = std::mem::take(&mut *server.cluster.stored_alerts.lock().unwrap());
        let actions = Vec::from_iter(alerts.iter().map(|alert| alert.text("request.action")));
        assert_eq!(actions, [Some(action)]);
    }
}

#[tokio::test]
async fn taking_access_away_raises_no_alert() {
    let server = TestServer::with_alerts(0);
    let [(_, session), _] = server.add_user(ClientRole::Admin);
    server.add_user(ClientRole::Viewer);
    let (url, client) = (format!("{}/api/v1", server.url), server.anonymous());

    for request in [
        client.delete(format!("{url}/tokens/viewer/test")),
        client
            .patch(format!("{url}/users/viewer"))
            .json(&json!({"disabled": true})),
        client.delete(format!("{url}/users/viewer")),
    ] {
        assert_eq!(
            fetch_json(request.bearer_auth(&session)).await.0,
            StatusCode::OK
        );
    }
    assert!(server.cluster.stored_alerts.lock().unwrap().is_empty());
}
