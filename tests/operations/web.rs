//! Checks the web UI's sources and committed build, and runs browser tests against a real
//! aggregator. Also tests OpenID Connect login against a real provider.
//!
//! The `tests/browser` and `tests/oidc` directories mentioned below are in `aggregator/web`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tiercel_tests::harness::{
    Agent, AgentSetup, Cluster, ClusterSetup, Container, Host, Pki, Rootfs, Scope, Scratch,
    WebhookReceiver, binary, builtin_rules_dir, free_address, missing_kernel_support, skip,
    wait_for,
};
use tiercel_tls::Role;

const PASSWORD: &str = "test-only password";

fn web_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../aggregator/web")
}

/// Returns a reason to skip if Node or the given npm package is missing.
fn missing_tools(package: &str) -> Option<&'static str> {
    let version = Command::new("node").arg("--version").output().ok();
    let version = version
        .and_then(|output| String::from_utf8(output.stdout).ok())
        .unwrap_or_default();
    let major: Option<u32> = version
        .trim_start_matches('v')
        .split('.')
        .next()
        .and_then(|major| major.parse().ok());
    if major.is_none_or(|major| major < 26) {
        return Some("Node 26 or newer is not installed");
    }
    (!web_dir().join("node_modules").join(package).exists())
        .then_some("npm packages are missing; run `make setup`")
}

/// Searches `PATH` for Chromium. The headless shell is preferred, because it needs the least CPU
/// time.
fn find_chromium() -> Option<PathBuf> {
    let paths = std::env::var_os("PATH")?;
    let names = [
        "chromium-headless-shell",
        "chromium",
        "chromium-browser",
        "google-chrome",
    ];
    names
        .into_iter()
        .flat_map(|name| std::env::split_paths(&paths).map(move |path| path.join(name)))
        .find(|path| path.is_file())
}

#[track_caller]
fn run(command: &mut Command) {
    assert!(
        command.current_dir(web_dir()).status().unwrap().success(),
        "{command:?} failed"
    );
}

#[test]
fn web_ui_sources_are_valid_and_built() {
    if let Some(reason) = missing_tools("vitest") {
        return skip("web_ui_sources_are_valid_and_built", reason);
    }
    run(Command::new("npm").args(["test", "--silent"]));
}

/// Starts a cluster with one user per role. Skips the test and returns `None` if the browser
/// tooling is missing.
fn start_cluster(test: &str, members: u64) -> Option<(Scratch, Pki, WebhookReceiver, Cluster)> {
    let missing = missing_tools("vitest").or_else(|| {
        find_chromium()
            .is_none()
            .then_some("Chromium is not installed")
    });
    if let Some(reason) = missing {
        skip(test, reason);
        return None;
    }
    let scratch = Scratch::new("web").unwrap();
    let pki = Pki::create(&scratch.join("pki")).unwrap();
    let receiver = WebhookReceiver::start().unwrap();
    let setup = ClusterSetup {
        members,
        webhook_url: receiver.url(),
        rate_per_minute: 60,
    };
    let cluster = Cluster::start(scratch.path(), &pki, &setup).unwrap();
    for (name, role) in [
        ("operator", "admin"),
        ("responder", "responder"),
        ("analyst", "analyst"),
        ("viewer", "viewer"),
    ] {
        cluster
            .post(
                0,
                "/api/v1/users",
                &json!({ "name": name, "role": role, "password": PASSWORD }),
            )
            .unwrap();
    }
    Some((scratch, pki, receiver, cluster))
}

/// Loads a day of simulated alerts into a cluster and runs `tests/browser/day.test.ts`, which has
/// the assertions. With `TIERCEL_BENCH` set, loads 50 days and prints page load times.
#[test]
fn analyst_finds_simulated_attacks_in_a_browser() {
    let Some((scratch, pki, _receiver, cluster)) =
        start_cluster("analyst_finds_simulated_attacks_in_a_browser", 1)
    else {
        return;
    };
    let output = Command::new(binary("tiercel-loadtest").unwrap())
        .args([
            "day",
            "--server-name=localhost",
            "--aggregator",
            &cluster.ingest_addresses()[0].to_string(),
        ])
        .args([
            "--http-input",
            &format!("http://{}/", cluster.http_input_addresses()[0]),
        ])
        .args([
            "--days",
            if std::env::var_os("TIERCEL_BENCH").is_some() {
                "50"
            } else {
                "1"
            },
            "--certs",
        ])
        .arg(scratch.join("pki"))
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );

    // The output has one JSON line per day, listing the attacked hosts.
    let summaries = String::from_utf8(output.stdout).unwrap();
    let first_day = summaries.lines().next().unwrap();
    run(browser_test_command("day", &cluster, &pki).env("TIERCEL_DAY", first_day));
}

/// Runs `tests/browser/decisions.test.ts`, which has the assertions, against an empty cluster.
#[test]
fn analyst_triages_incidents_in_a_browser() {
    let Some((_scratch, pki, _receiver, cluster)) =
        start_cluster("analyst_triages_incidents_in_a_browser", 1)
    else {
        return;
    };
    run(&mut browser_test_command("decisions", &cluster, &pki));
}

/// Starts an agent and a container, and runs `tests/browser/response.test.ts`, which has the
/// assertions.
#[test]
fn responder_stops_a_container_in_a_browser() {
    const TEST: &str = "responder_stops_a_container_in_a_browser";
    if let Some(reason) = missing_kernel_support() {
        return skip(TEST, &reason);
    }
    let Some((scratch, pki, _receiver, cluster)) = start_cluster(TEST, 1) else {
        return;
    };
    let scope = Scope::create("web-response").unwrap();
    let Scope::Cgroup { directory, .. } = &scope else {
        return skip(TEST, "cannot create cgroups");
    };

    let rule = "- {rule: Implant, desc: d, condition: evt.type = execve and proc.args = 600, \
        output: 'Implant %proc.cmdline %container.id', priority: CRITICAL}";
    let setup = AgentSetup {
        rules: vec![scratch.write("rules.yaml", rule).unwrap()],
        scope: scope.config_section(),
        uplink: Some((
            cluster.ingest_addresses(),
            pki.issue(Role::Agent, "web-1").unwrap(),
        )),
    };
    let actions = ["collect", "isolate", "pause", "kill"];
    let _agent = Agent::start_with(&scratch.join("agent"), &setup, |config| {
        config["response"] =
            json!({ "mode": "enforce", "actions": actions, "manual": actions, "directory": scratch.join("response") });
    })
    .unwrap();

    let id = format!("{:064x}", rand::random::<u128>())
        .chars()
        .rev()
        .collect::<String>();
    let rootfs = Rootfs::build(&scratch.join("rootfs"), &["sh", "sleep"]).unwrap();
    let command = ["sh", "-c", "sleep 600; echo"];
    let container =
        Container::prepare(&scratch.join("bundle"), &id, &rootfs, &scope, &command).unwrap();
    let cgroup = directory.join(format!("docker-{id}.scope"));

    std::thread::scope(|threads| {
        threads.spawn(|| container.run(Duration::from_mins(4)));
        let has_incident = || {
            cluster
                .get(0, "/api/v1/incidents?rule=Implant")
                .ok()
                .filter(|incidents| incidents["total"] == 1)
        };
        wait_for("the incident", Duration::from_mins(1), has_incident).unwrap();

        let result = browser_test_command("response", &cluster, &pki)
            .env("TIERCEL_CONTAINER_CGROUP", &cgroup)
            .current_dir(web_dir())
            .status();
        drop(std::fs::write(cgroup.join("cgroup.kill"), "1"));
        assert!(result.unwrap().success());
    });
}

/// Starts three members and an agent, and runs `tests/browser/pages.test.ts`, which has the
/// assertions.
#[test]
fn web_ui_works_in_a_browser() {
    let Some((scratch, pki, _receiver, cluster)) = start_cluster("web_ui_works_in_a_browser", 3)
    else {
        return;
    };

    // The agent replays an attack, and receives Kubernetes audit events from the browser test.
    let audit_webhook = free_address().unwrap();
    let uplink = Some((
        cluster.ingest_addresses(),
        pki.issue(Role::Agent, "web-1").unwrap(),
    ));
    let setup = AgentSetup {
        rules: vec![builtin_rules_dir()],
        scope: Value::Null,
        uplink,
    };
    let _agent = Agent::start_with(&scratch.join("agent"), &setup, |config| {
        config["capture"] = json!({ "source": "recording", "recording": web_dir().join("../../tests/support/shadow.tcap") });
        config["kubernetes_audit"] = json!({ "webhook": { "listen": audit_webhook } });
    })
    .unwrap();
    run(browser_test_command("pages", &cluster, &pki)
        .env(
            "TIERCEL_AUDIT_WEBHOOK",
            format!("http://{audit_webhook}/k8s-audit"),
        )
        .env("TIERCEL_SIGNING_KEY", scratch.join("rules.key")));
}

/// Returns a command that runs one file in `tests/browser`. The cluster's connection details and
/// the screenshot directory are passed in environment variables.
fn browser_test_command(file: &str, cluster: &Cluster, pki: &Pki) -> Command {
    let members = (0..cluster.len()).map(|index| {
        json!({
            "url": format!("https://{}", cluster.api_addresses()[index]),
            "httpInput": format!("http://{}/", cluster.http_input_addresses()[index]),
            "pid": cluster.member(index).daemon().pid(),
        })
    });
    let client = pki.issue(Role::Client, "web").unwrap();
    let mut command = Command::new("npm");
    command
        .args(["test", "--silent", &format!("tests/browser/{file}.test.ts")])
        .env("TIERCEL_MEMBERS", Value::from_iter(members).to_string())
        .env("TIERCEL_PASSWORD", PASSWORD)
        .env(
            "TIERCEL_SCREENSHOTS",
            Path::new(env!("CARGO_TARGET_TMPDIR")).join("web"),
        )
        .env("TIERCELCTL", binary("tiercelctl").unwrap())
        .env(
            "TIERCEL_SERVER_CERT",
            client.ca.with_file_name("aggregator-1.pem"),
        )
        .env("TIERCEL_CA", client.ca)
        .env("TIERCEL_CERT", client.certificate)
        .env("TIERCEL_KEY", client.key)
        .env("CHROMIUM", find_chromium().unwrap());
    command
}

/// Runs a case from `tests/oidc/cases.mjs` against an aggregator with the given `oidc`
/// settings.
#[track_caller]
fn check_oidc(case: &str, oidc: &Value) {
    if let Some(reason) = missing_tools("oidc-provider") {
        return skip(&format!("single sign-on: {case}"), reason);
    }
    let Some(chromium) = find_chromium() else {
        return skip(
            &format!("single sign-on: {case}"),
            "Chromium is not installed",
        );
    };

    let scratch = Scratch::new("oidc").unwrap();
    let pki = Pki::create(&scratch.join("pki")).unwrap();
    let setup = ClusterSetup {
        members: 1,
        webhook_url: "http://127.0.0.1:9/".to_owned(),
        rate_per_minute: 60,
    };
    let external_url = "https://tiercel.example";
    let issuer_url = format!("http://{}", free_address().unwrap());
    // The secret contains characters that the client has to encode.
    let secret = "secret: 100% + more";
    std::fs::write(scratch.join("secret"), secret).unwrap();
    let mut settings = json!({
        "external_url": external_url,
        "api": {
            "proxy": { "addresses": ["127.0.0.1"], "user_header": "x-user" },
        },
        "oidc": {
            "issuer_url": issuer_url,
            "client_id": "tiercel",
            "client_secret_file": scratch.join("secret"),
            "roles": [
                { "group": "leads", "role": "admin" },
                { "group": "soc", "role": "analyst", "scope": "k8s.ns.name = shop" },
                { "group": "staff", "role": "viewer" },
            ],
        },
    });
    settings["oidc"]
        .as_object_mut()
        .unwrap()
        .extend(oidc.as_object().unwrap().clone());
    let cluster =
        Cluster::start_on(&[Host::loopback()], scratch.path(), &pki, &setup, &settings).unwrap();

    // The login assertions are in the script.
    let output = Command::new("node")
        .args(["tests/oidc/cases.mjs", case])
        .current_dir(web_dir())
        .env(
            "AGGREGATOR",
            format!("https://{}", cluster.api_addresses()[0]),
        )
        .envs([
            ("EXTERNAL_URL", external_url),
            ("ISSUER_URL", &issuer_url),
            ("CLIENT_SECRET", secret),
        ])
        .env("NODE_EXTRA_CA_CERTS", scratch.join("pki/ca.pem"))
        .env("CHROMIUM", chromium)
        .output()
        .unwrap();
    let log = cluster.member(0).daemon().log();
    let logged_failures: Vec<_> = log
        .lines()
        .filter(|line| line.contains("OpenID Connect login failed"))
        .collect();
    assert!(
        output.status.success(),
        "{}\n{logged_failures:#?}",
        String::from_utf8_lossy(&output.stderr)
    );

    // The script prints a reason for each login that must be rejected. The aggregator must have
    // logged exactly these reasons, in order.
    let stdout = String::from_utf8(output.stdout).unwrap();
    let reasons: Vec<_> = stdout
        .lines()
        .filter_map(|line| line.strip_prefix("rejected: "))
        .collect();
    assert_eq!(logged_failures.len(), reasons.len(), "{logged_failures:#?}");
    for (line, reason) in logged_failures.iter().zip(reasons) {
        assert!(line.contains(reason), "expected `{reason}` in {line}");
    }
}

#[test]
fn oidc_groups_determine_role_and_scope() {
    check_oidc("groups", &json!({}));
}

#[test]
fn oidc_users_with_same_name_get_separate_accounts() {
    check_oidc("sameName", &json!({}));
}

#[test]
fn oidc_accounts_are_separate_from_password_and_proxy_users() {
    check_oidc("otherUsers", &json!({}));
}

#[test]
fn oidc_client_secret_is_sent_with_a_supported_method() {
    check_oidc("clientAuth", &json!({}));
}

#[test]
fn oidc_auth_method_can_be_configured() {
    let settings = json!({ "token_endpoint_auth_method": "client_secret_post" });
    check_oidc("pinnedClientAuth", &settings);
}

#[test]
fn unverified_email_is_not_used_as_oidc_username() {
    check_oidc("email", &json!({ "user_claim": "email" }));
}

#[test]
fn unverified_email_is_not_used_as_oidc_group() {
    let roles = json!([{ "group": "kim@example.org", "role": "admin" }]);
    check_oidc(
        "groupsClaim",
        &json!({ "groups_claim": "email", "roles": roles }),
    );
}

#[test]
fn oidc_requires_authorized_party_only_for_multiple_audiences() {
    check_oidc("audience", &json!({}));
}

#[test]
fn accepts_claims_from_common_oidc_providers() {
    let groups = ["staff", "/staff", "5f0c2b1e-7d3a-4c58-9e61-0a4b8c2d7e93"];
    let roles = groups
        .iter()
        .map(|group| json!({ "group": group, "role": "analyst" }));
    check_oidc(
        "providers",
        &json!({ "roles": Value::from_iter(roles.chain([json!({ "role": "viewer" })])) }),
    );
}

#[test]
fn oidc_login_survives_key_rotation_and_logs_failure_reasons() {
    check_oidc("faults", &json!({}));
}
