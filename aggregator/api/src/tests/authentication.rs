//! Tests for certificates, tokens and logins.

use super::*;

#[tokio::test]
async fn requests_require_certificate_or_token() {
    let server = TestServer::with_alerts_and_viewer_token(1, TOKEN);
    let url = format!("{}/api/v1/status", server.url);

    let anonymous = server.anonymous();
    let (status, error) = fetch_json(anonymous.get(&url)).await;
    assert_eq!(
        (status, &error["error"]["code"]),
        (StatusCode::UNAUTHORIZED, &json!("unauthorized"))
    );
    assert!(
        error["error"]["hint"]
            .as_str()
            .unwrap()
            .contains("api.tokens")
    );

    for bad_token in ["wrong", TOKEN.get(1..).unwrap(), ""] {
        assert_eq!(
            fetch_json(anonymous.get(&url).bearer_auth(bad_token))
                .await
                .0,
            StatusCode::UNAUTHORIZED,
            "{bad_token}"
        );
    }

    // The token also works as a basic auth password.
    for (password, expected) in [("wrong", StatusCode::UNAUTHORIZED), (TOKEN, StatusCode::OK)] {
        assert_eq!(
            fetch_json(anonymous.get(&url).basic_auth("ada", Some(password)))
                .await
                .0,
            expected
        );
    }
    assert_eq!(
        fetch_json(anonymous.get(&url).bearer_auth(TOKEN)).await.0,
        StatusCode::OK
    );
    assert_eq!(fetch_json(server.admin().get(&url)).await.0, StatusCode::OK);

    // The health probe needs no credentials.
    assert_eq!(
        fetch_json(anonymous.get(format!("{}/healthz", server.url)))
            .await
            .0,
        StatusCode::OK
    );
}

#[tokio::test]
async fn rejects_token_when_none_are_configured() {
    let server = TestServer::with_alerts(0);
    let (status, error) = fetch_json(
        server
            .anonymous()
            .get(format!("{}/api/v1/status", server.url))
            .bearer_auth(TOKEN),
    )
    .await;
    assert_eq!(status, StatusCode::UNAUTHORIZED);
    assert_eq!(
        error["error"]["message"],
        "unknown or expired token or session"
    );
}

/// Collects the log output.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl std::io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl Log {
    async fn wait_for(&self, text: &str) {
        for _ in 0..200 {
            if String::from_utf8_lossy(&self.0.lock().unwrap()).contains(text) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!(
            "{text:?} not found in {}",
            String::from_utf8_lossy(&self.0.lock().unwrap())
        );
    }
}

#[tokio::test]
async fn rejected_client_is_logged_with_address_and_reason() {
    let log = Log::default();
    let writer = log.clone();
    tracing_subscriber::fmt()
        .with_ansi(false)
        .with_writer(move || writer.clone())
        .init();
    let server = TestServer::with_alerts(0);

    // An agent certificate has the wrong role for the API.
    let agent = server.client_with_tls(&ClientTls::new(
        &Credentials::load(server.tls_files("agent-web-1"), Role::Agent).unwrap(),
    ));
    agent
        .get(format!("{}/api/v1/status", server.url))
        .send()
        .await
        .unwrap_err();
    log.wait_for("rejected connection peer=127.0.0.1:").await;
    log.wait_for("kind=\"wrong_role\"").await;

    // Plain HTTP is rejected too.
    server
        .admin()
        .post(server.url.replace("https", "http"))
        .send()
        .await
        .unwrap_err();
    log.wait_for("kind=\"plaintext\"").await;

    // A client from another cluster doesn't trust this server's CA.
    let other_server = TestServer::with_alerts(0);
    let url = server.url.clone();
    let other_client = other_server.admin();
    other_client
        .get(format!("{url}/api/v1/status"))
        .send()
        .await
        .unwrap_err();
    log.wait_for("peer rejected our certificate").await;
}

/// Checks the session cookie's attributes and returns it as `name=value`.
fn session_cookie(response: &reqwest::Response) -> String {
    let cookie = response.headers()["set-cookie"].to_str().unwrap();
    assert!(
        cookie.starts_with("__Host-")
            && cookie.contains("; Path=/; Secure; HttpOnly; SameSite=Strict"),
        "{cookie}"
    );
    cookie.split(';').next().unwrap().to_owned()
}

#[tokio::test]
async fn short_initial_password_must_be_changed() {
    let server = TestServer::with_alerts(0);

    let login = LoginMethod::Password(hash_password("admin").unwrap());
    let add = UserAction::ChangeAccount(AccountChange::AddFirstUser {
        user: "admin".into(),
        login,
    });
    server
        .cluster
        .apply_user_action(Author::new(AuthorKind::Member, "one"), add)
        .await
        .unwrap()
        .unwrap();

    // The initial password is too short to authenticate a request.
    let url = format!("{}/api/v1/session", server.url);
    let (_, basic) = fetch_json(
        server
            .anonymous()
            .get(&url)
            .basic_auth("admin", Some("admin")),
    )
    .await;
    assert_eq!(basic["error"]["code"], "password_change_required");

    // Order matters: the fifth login sets the long password, after which the initial one stops
    // working.
    let long_password = "correct horse battery";
    for (password, new_password, error) in [
        ("wrong", None, Some("login_failed")),
        ("wrong", Some(long_password), Some("login_failed")),
        ("admin", None, Some("password_change_required")),
        ("admin", Some("short"), Some("invalid_parameter")),
        ("admin", Some(long_password), None),
        ("admin", Some(long_password), Some("login_failed")),
        (long_password, None, None),
    ] {
        let login = json!({"name": "admin", "password": password, "new_password": new_password});
        let (_, response) = fetch_json(server.anonymous().post(&url).json(&login)).await;
        assert_eq!(response["error"]["code"].as_str(), error, "{login}");
    }
}

#[tokio::test]
async fn user_sets_password_via_link_then_logs_in_and_out() {
    let server = TestServer::with_alerts(0);
    let (url, browser) = (format!("{}/api/v1", server.url), server.anonymous());

    // Adding a user without a password returns a one-time link.
    let new_user = json!({"name": "ada@example.org", "role": "analyst"});
    let (status, added) =
        fetch_json(server.admin().post(format!("{url}/users")).json(&new_user)).await;
    assert_eq!(status, StatusCode::OK, "{added}");
    let link = added["link"]
        .as_str()
        .unwrap()
        .strip_prefix("login#link=")
        .unwrap();

    // The link enforces the minimum password length, logs the user in, and works only once.
    let set_password = |password: &str| {
        browser
            .post(format!("{url}/session/link"))
            .json(&json!({"link": link, "password": password}))
    };
    assert_eq!(
        fetch_json(set_password("short")).await.0,
        StatusCode::BAD_REQUEST
    );
    let response = set_password("correct horse battery").send().await.unwrap();
    let session = session_cookie(&response);
    assert_eq!(response.json::<Value>().await.unwrap()["role"], "analyst");
    assert_eq!(
        fetch_json(set_password("correct horse battery")).await.0,
        StatusCode::UNAUTHORIZED,
        "the link should work only once"
    );

    // The session cookie is recognized alongside other cookies.
    let show = |session: &str| {
        browser
            .get(format!("{url}/session"))
            .header("cookie", format!("a=b; {session}"))
    };
    let (_, body) = fetch_json(show(&session)).await;
    assert_eq!(
        (&body["kind"], &body["name"]),
        (&json!("user"), &json!("ada@example.org"))
    );
    assert!(
        body["permissions"]
            .as_array()
            .unwrap()
            .contains(&json!("silence"))
    );

    // Changing the password starts a new session and invalidates the old one.
    let change =
        json!({"current_password": "correct horse battery", "password": "another horse battery"});
    let change = browser
        .post(format!("{url}/session/password"))
        .header("cookie", &session)
        .json(&change);
    let new_session = session_cookie(&change.send().await.unwrap());
    assert_eq!(
        fetch_json(show(&session)).await.0,
        StatusCode::UNAUTHORIZED,
        "other sessions should be invalidated"
    );

    // Logging out invalidates only the current session.
    let log_in = json!({"name": "ada@example.org", "password": "another horse battery"});
    let other_session = session_cookie(
        &browser
            .post(format!("{url}/session"))
            .json(&log_in)
            .send()
            .await
            .unwrap(),
    );
    browser
        .delete(format!("{url}/session"))
        .header("cookie", &new_session)
        .send()
        .await
        .unwrap();
    assert_eq!(
        fetch_json(show(&new_session)).await.0,
        StatusCode::UNAUTHORIZED
    );
    assert_eq!(fetch_json(show(&other_session)).await.0, StatusCode::OK);

    // Logging out everywhere invalidates the remaining session.
    browser
        .delete(format!("{url}/session?everywhere=true"))
        .header("cookie", &other_session)
        .send()
        .await
        .unwrap();
    assert_eq!(
        fetch_json(show(&other_session)).await.0,
        StatusCode::UNAUTHORIZED
    );
}

#[tokio::test]
async fn failed_logins_back_off_without_revealing_usernames() {
    let server = TestServer::with_alerts(0);
    let (url, browser) = (format!("{}/api/v1", server.url), server.anonymous());
    for name in ["ada", "bob"] {
        let new_user = json!({"name": name, "role": "viewer", "password": "correct horse battery"});
        assert_eq!(
            fetch_json(server.admin().post(format!("{url}/users")).json(&new_user))
                .await
                .0,
            StatusCode::OK
        );
    }
    let log_in = async |name: &str, password: &str| {
        let login = json!({"name": name, "password": password});
        fetch_json(browser.post(format!("{url}/session")).json(&login)).await
    };

    // The first five failures are not delayed. An unknown user gets the same response as a known
    // one.
    for _ in 0..5 {
        let failure = log_in("ada", "wrong horse battery").await;
        assert_eq!(failure.0, StatusCode::UNAUTHORIZED);
        assert_eq!(failure, log_in("nobody", "wrong horse battery").await);
    }

    // Check that both names are throttled, even with the correct password. On a busy machine,
    // hashing can take longer than the initial one-second delay, so first fail twice more to raise
    // the delay to four seconds.
    for name in ["ada", "nobody"] {
        for _ in 0..2 {
            while log_in(name, "wrong horse battery").await.0 != StatusCode::UNAUTHORIZED {
                tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            }
        }

        let (status, error) = log_in(name, "correct horse battery").await;
        assert_eq!(
            (status, &error["error"]["code"]),
            (StatusCode::TOO_MANY_REQUESTS, &json!("too_many_logins"))
        );
    }
    assert_eq!(
        log_in("bob", "correct horse battery").await.0,
        StatusCode::OK,
        "other users should not be locked out"
    );
}
