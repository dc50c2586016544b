//! Tests fleet-wide rule distribution with `tiercelctl rules`, using a real cluster, real agents
//! and a real OCI registry.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tiercel_tests::harness::{
    Agent, AgentSetup, Cluster, ClusterSetup, Daemon, Host, Pki, Scope, Scratch, WebhookReceiver,
    binary, free_address, get, metric_sum, missing_kernel_support, run_with_timeout, skip,
    wait_for,
};
use tiercel_tls::{Role, TlsFiles};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Defines the shell function `rule NAME [CONDITION [EXTRA_KEYS]]`, which prints a rule as YAML.
/// The default condition matches the command `env NAME`.
const SHELL_FUNCTIONS: &str = r#"rule() {
  echo "- {rule: $1, desc: d, condition: '${2:-evt.type = execve and proc.args = $1}', output: o, priority: INFO, $3}"
}"#;

/// A cluster, and an operator with a signing key.
struct Fleet {
    cluster: Cluster,
    receiver: WebhookReceiver,
    pki: Pki,
    operator: TlsFiles,
    scratch: Scratch,
}

impl Fleet {
    fn start(name: &str, members: u64) -> Self {
        let scratch = Scratch::new(name).unwrap();
        let pki = Pki::create(&scratch.join("pki")).unwrap();
        let receiver = WebhookReceiver::start().unwrap();
        let setup = ClusterSetup {
            members,
            webhook_url: receiver.url(),
            rate_per_minute: 60,
        };
        let cluster = Cluster::start(scratch.path(), &pki, &setup).unwrap();
        let fleet = Self {
            cluster,
            receiver,
            operator: pki.issue(Role::Client, "ada").unwrap(),
            pki,
            scratch,
        };
        fleet.run("tiercelctl rules keygen rules.key; mkdir rules; rule Local > local.yaml");
        fleet
    }

    /// Runs shell commands and returns their output.
    #[track_caller]
    fn run(&self, commands: &str) -> String {
        let bin_dir = binary("tiercelctl").unwrap().with_file_name("");
        let mut shell = Command::new("sh");
        shell
            .args([
                "-ec",
                &format!(
                    "exec 2>&1; PATH={}:$PATH\n{SHELL_FUNCTIONS}\n{commands}",
                    bin_dir.display()
                ),
            ])
            .current_dir(self.scratch.path())
            .env(
                "TIERCEL_SERVER",
                format!("https://{}", self.cluster.api_addresses()[0]),
            )
            .env("TIERCEL_CA", &self.operator.ca)
            .env("TIERCEL_CERT", &self.operator.certificate)
            .env("TIERCEL_KEY", &self.operator.key)
            .env("TIERCEL_SIGNING_KEY", "rules.key");
        let output = run_with_timeout(&mut shell, TIMEOUT).unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success(), "{commands}\n{text}");
        text
    }

    #[track_caller]
    fn assert_output(&self, commands: &str, expected: &str) {
        let output = self.run(commands);
        assert!(
            output.contains(expected),
            "{commands}\nexpected: {expected}\n{output}"
        );
    }

    /// Starts an agent that initially connects to `member`.
    fn start_agent(&self, name: &str, member: usize, labels: Value, scope: &Scope) -> Agent {
        let uplink = Some((
            vec![self.cluster.ingest_addresses()[member]],
            self.pki.issue(Role::Agent, name).unwrap(),
        ));
        let setup = AgentSetup {
            rules: vec![self.scratch.join("local.yaml")],
            scope: scope.config_section(),
            uplink,
        };
        Agent::start_with(&self.scratch.join(name), &setup, |config| {
            config["node"] = json!({"name": name, "labels": labels});
            config["rules"]["public_keys"] =
                json!([self.run("tiercelctl rules keygen rules.key").trim()]);
        })
        .unwrap()
    }

    /// Waits until the agents `canary`, `web` and `gpu` report the expected bundle versions in
    /// their heartbeats.
    #[track_caller]
    fn wait_for_versions(&self, expected: [u64; 3]) {
        let version = |name| {
            self.cluster
                .get(0, &format!("/api/v1/agents/{name}"))
                .ok()?["rule_bundle"]
                .as_u64()
        };
        let are_active =
            || (["canary", "web", "gpu"].map(version) == expected.map(Some)).then_some(());
        let is_ok = wait_for("the versions", TIMEOUT, are_active).is_ok();
        assert!(
            is_ok,
            "{expected:?}\n{}",
            self.run("tiercelctl rules status; tiercelctl agents list")
        );
    }

    fn start_server(&self, program: &str, arguments: &[&str], address: SocketAddr) -> Daemon {
        let daemon =
            Daemon::start(program, Path::new(program), arguments, self.scratch.path()).unwrap();
        assert!(
            wait_for(program, TIMEOUT, || TcpStream::connect(address).ok()).is_ok(),
            "{}",
            daemon.log_tail()
        );
        daemon
    }
}

fn count_alerts(agent: &Agent, rule: &str) -> usize {
    agent
        .alerts()
        .iter()
        .filter(|alert| alert["rule"] == rule)
        .count()
}

/// Runs `env <rule>` until the agent raises a new alert for `rule`.
#[track_caller]
fn assert_detects(agent: &Agent, rule: &str, scope: &Scope) {
    let before = count_alerts(agent, rule);
    let is_detected = || {
        scope.command(Path::new("env")).arg(rule).output().unwrap();
        (count_alerts(agent, rule) > before).then_some(())
    };
    assert!(
        wait_for(rule, TIMEOUT, is_detected).is_ok(),
        "{}",
        agent.daemon().log_tail()
    );
}

#[test]
fn bad_bundle_reaches_only_canary_nodes_and_is_rolled_back() {
    if let Some(reason) = missing_kernel_support() {
        return skip(
            "bad_bundle_reaches_only_canary_nodes_and_is_rolled_back",
            &reason,
        );
    }
    let scope = Scope::create("bundles").unwrap();
    let mut fleet = Fleet::start("bundles", 3);

    // Version 1 targets all nodes, and version 2 targets the GPU pool.
    fleet.run("rule First > rules/a.yaml; tiercelctl rules push rules --canary-period 0s");
    fleet.run("rule Gpu | tiercelctl rules push - --selector pool=gpu --canary-period 0s");

    // Each agent connects to a different member.
    let canary = fleet.start_agent("canary", 0, json!({"canary": true}), &scope);
    let mut web = fleet.start_agent("web", 1, json!({}), &scope);
    let gpu = fleet.start_agent("gpu", 2, json!({"canary": true, "pool": "gpu"}), &scope);
    fleet.wait_for_versions([1, 1, 2]);
    assert_detects(&gpu, "Gpu", &scope);

    // Generate file opens that all agents can see, for up to a minute.
    let opens = "for round in $(seq 600); do cat $(yes /dev/null | head -n 20); sleep 0.1; done";
    let mut load = scope
        .command(Path::new("sh"))
        .args(["-c", opens])
        .spawn()
        .unwrap();

    // Version 3 alerts on every open. It fails on the canary and is rolled back, so the push fails.
    let pushed_at = Instant::now();
    let output = fleet.run(
        "rule 'Every open' 'evt.type in (open, openat, openat2)' > rules/b.yaml
         ! tiercelctl rules push rules --canary canary=true --wait",
    );
    println!(
        "{output}rolled back {:.1?} after the push",
        pushed_at.elapsed()
    );
    let reason = "alerts from rule 'Every open'";
    assert!(
        output.contains("version 3 was rolled back: failed on canary") && output.contains(reason),
        "{output}"
    );
    let reports_failure = |body: &String| {
        body.contains("Tiercel internal: rule bundle failed") && body.contains(reason)
    };
    let notification = || {
        fleet
            .receiver
            .deliveries()
            .iter()
            .map(|delivery| delivery.body.to_string())
            .find(reports_failure)
    };
    wait_for("the notification", TIMEOUT, notification).unwrap();

    // The canary is back at version 1.
    fleet.wait_for_versions([1, 1, 2]);
    assert_detects(&canary, "First", &scope);
    let alerts_at_rollback = count_alerts(&canary, "Every open");

    // Version 4 is good and reaches all agents. It also reaches `gpu`, because the test rolls back
    // the GPU pool's own bundle (version 2).
    fleet.run(
        "rule Second > rules/b.yaml; tiercelctl rules push rules --canary canary=true --canary-period 1s",
    );
    fleet.run("tiercelctl rules rollback 2");
    fleet.wait_for_versions([4, 4, 4]);
    load.kill().and_then(|()| load.wait()).unwrap();

    // Only the canary ever ran the bad rule, and the rule hasn't fired since the rollback.
    assert_eq!(
        [&canary, &web, &gpu].map(|agent| count_alerts(agent, "Every open")),
        [alerts_at_rollback, 0, 0]
    );
    assert_eq!(
        metric_sum(
            &canary.metrics().unwrap(),
            "tiercel_agent_rule_bundle_failures_total"
        ),
        1
    );

    // After the canary period, an agent keeps version 4 even if it restarts while the cluster is
    // down. A bundle's `message` describes what the rollout is waiting for, so it's empty once the
    // canary period is over.
    let has_passed = || {
        fleet
            .cluster
            .get(0, "/api/v1/rule-bundles")
            .ok()
            .filter(|response| response["bundles"][0]["message"] == "")
    };
    wait_for("all canary periods to finish", TIMEOUT, has_passed).unwrap();
    println!("{}", fleet.run("tiercelctl rules status"));
    (0..3).for_each(|member| fleet.cluster.member_mut(member).kill().unwrap());
    web.kill().and_then(|()| web.restart()).unwrap();
    assert_detects(&web, "Second", &scope);
}

#[test]
fn push_requires_flag_to_remove_rules() {
    if let Some(reason) = missing_kernel_support() {
        return skip("push_requires_flag_to_remove_rules", &reason);
    }
    let scope = Scope::create("removals").unwrap();
    let fleet = Fleet::start("removals", 1);
    let agent = fleet.start_agent("web", 0, json!({}), &scope);
    let wait_for_rule = |name: &str| {
        let path = format!("/api/v1/rules/{name}");
        wait_for(name, TIMEOUT, || {
            fleet
                .cluster
                .get(0, &path)
                .ok()
                .filter(|rule| rule["definitions"][0].is_object())
        })
        .unwrap();
    };

    // The agent is configured with the `Local` rule. Pushing a bundle without it must fail, even in
    // a dry run.
    wait_for_rule("Local");
    let push = "tiercelctl rules push --canary-period 0s";
    fleet.run("rule First > a.yaml");
    for options in ["", "--builtin", "--dry-run", "--selector pool=gpu"] {
        fleet.assert_output(
            &format!("! {push} a.yaml {options}"),
            "rules: Local\n  nodes: web",
        );
    }
    fleet.assert_output(&format!("{push} local.yaml a.yaml"), "pushed version 1");

    // Removing rules from the previous bundle also requires `--remove-rules`.
    wait_for_rule("First");
    fleet.run("rule Second > a.yaml");
    fleet.assert_output(&format!("! {push} a.yaml"), "rules: First, Local");
    fleet.assert_output(
        &format!("{push} a.yaml --remove-rules"),
        "rules: First, Local",
    );
    assert_detects(&agent, "Second", &scope);
}

#[test]
fn only_valid_changes_become_versions() {
    let fleet = Fleet::start("bundle-versions", 1);

    // Invalid files and arguments are rejected. The rule that uses the built-in `program_started`
    // macro becomes valid with `--builtin`.
    let assert_rejected = |print_file: &str, error| {
        fleet.assert_output(
            &format!("{print_file} > a.yaml; ! tiercelctl rules push a.yaml"),
            error,
        )
    };
    assert_rejected("rule A 'proc.nmae = a'", "a.yaml:1:");
    assert_rejected("rule A '' 'examples: {fires: [{evt.type: open}]}'", "fires");
    assert_rejected("rule A '' 'enabled: false'", "no rules are enabled");
    assert_rejected("true", "a.yaml is empty");
    assert_rejected("rule A 'program_started and proc.name = a'", "--builtin");
    fleet.assert_output(
        "env -u TIERCEL_SIGNING_KEY tiercelctl rules push a.yaml --builtin --dry-run",
        "the bundle is valid",
    );
    fleet.assert_output("! tiercelctl rules push rules", "contains no files");
    fleet.assert_output(
        "! tiercelctl rules push local.yaml local.yaml",
        "duplicate file name local.yaml",
    );
    fleet.assert_output(
        "! tiercelctl rules push local.yaml --selector gpu",
        "pool=gpu",
    );

    // Pushing the same rules doesn't create a version, even when they're wrapped in a ConfigMap.
    fleet.assert_output(
        "rule A > a.yaml; ln -s ../a.yaml rules; tiercelctl rules push rules",
        "pushed version 1",
    );
    let config_map = r"printf 'kind: ConfigMap\ndata:\n  README: text\n  a.yaml: |\n    '; rule A";
    fleet.assert_output(
        &format!("({config_map}) | tiercelctl rules push -"),
        "no changes since version 1",
    );

    // Changing the signing key or a rule creates a version. The first `openssl` command only checks
    // that OpenSSL can read the old key.
    fleet.run(
        "openssl pkey -in rules.key -noout; openssl genpkey -algorithm ed25519 -out rules.key",
    );
    fleet.assert_output("tiercelctl rules push rules", "pushed version 2");
    fleet.run("rule B > a.yaml; tiercelctl rules push rules --canary canary=true");
    fleet.assert_output(
        "tiercelctl rules diff 3 | cut -c -11",
        "+++ a.yaml\n@@ -1 +1 @@\n-- {rule: A\n+- {rule: B\n",
    );

    // States are listed newest first. Version 3 is waiting for its canary nodes (`canary`), and
    // version 2 is in its canary period on all nodes (`verifying`). Promoting version 3 moves it to
    // `verifying` and supersedes version 2. `rollback --pool` rolls back every version that targets
    // the same nodes.
    let states = "tiercelctl rules status | awk '{print $3}' | xargs";
    fleet.assert_output(states, "canary verifying superseded");
    fleet.assert_output(
        &format!("tiercelctl rules promote 3; {states}"),
        "verifying superseded superseded",
    );
    fleet.assert_output(
        &format!("tiercelctl rules rollback 3 --pool; {states}"),
        "rolled_back rolled_back rolled_back",
    );
    fleet.assert_output("! tiercelctl rules rollback 3", "already been rolled back");
    fleet.assert_output("tiercelctl cluster audit", "roll back rule bundle");
}

#[test]
fn bundle_includes_correlations_and_sigma_rules_from_subdirectories() {
    if let Some(reason) = missing_kernel_support() {
        return skip(
            "bundle_includes_correlations_and_sigma_rules_from_subdirectories",
            &reason,
        );
    }
    let scope = Scope::create("sigma").unwrap();
    let fleet = Fleet::start("sigma", 1);
    let agent = fleet.start_agent("web", 0, json!({}), &scope);

    // The directory contains a Sigma rule, a correlation and an unrelated YAML file.
    let files = r#"mkdir -p rules/linux/a; echo 'title: not a rule' > rules/linux/mkdocs.yml
        echo '{title: Sigma, author: Ann, level: high, logsource: {product: linux, category: process_creation},
          detection: {s: {CommandLine: env Sigma}, condition: s}}' > rules/linux/a/sigma.yml
        echo '- {correlation: Twice, desc: d, output: o, priority: INFO, within: 1m, by: [],
          steps: [{condition: evt.type = execve and proc.args = Twice, count: 2}]}' > rules/twice.yaml"#;
    fleet.assert_output(
        &format!("{files}; tiercel-agent rules check rules"),
        "ok, 2 rules",
    );
    fleet.assert_output(
        "tiercelctl rules push rules --remove-rules",
        "pushed version 1",
    );

    ["Sigma", "Twice"]
        .into_iter()
        .for_each(|rule| assert_detects(&agent, rule, &scope));

    // The stored alert credits the Sigma rule's author.
    let alerts = || fleet.run("tiercelctl alerts list -o json");
    let has_author = || alerts().contains("author=Ann").then_some(());
    assert!(
        wait_for("the alert in the cluster", TIMEOUT, has_author).is_ok(),
        "{}",
        alerts()
    );
}

/// Uploads `$file` to `$repository` the way falcoctl does. `$login` is the `Authorization` header
/// value.
const UPLOAD_SCRIPT: &str = r#"
send() { curl -fsS --noproxy '*' -H "Authorization: $login" "$@"; }
blob() {
  digest=sha256:$(sha256sum "$1" | cut -d ' ' -f 1)
  location=$(send -i -X POST "$repository/blobs/uploads/" | tr -d '\r' | sed -n 's/^Location: //p')
  send -T "$1" "$location&digest=$digest"
  echo "{\"mediaType\": \"application/vnd.cncf.falco.rulesfile.$2\", \"digest\": \"$digest\", \"size\": $(wc -c < "$1")}"
}
tar -czf layer $file
echo '{}' > config
echo "{\"schemaVersion\": 2, \"config\": $(blob config config.v1+json), \"layers\": [$(blob layer layer.v1+tar.gz)]}" > manifest
send -T manifest -H 'Content-Type: application/vnd.oci.image.manifest.v1+json' "$repository/manifests/5"
"#;

/// Like ghcr.io, the test registry requires a token and redirects downloads to another host.
#[test]
fn falcoctl_artifact_is_pulled_from_a_registry() {
    if Command::new("docker-registry")
        .arg("--version")
        .output()
        .is_err()
    {
        return skip(
            "falcoctl_artifact_is_pulled_from_a_registry",
            "docker-registry is not installed",
        );
    }
    let fleet = Fleet::start("bundle-registry", 1);

    // A Python file server provides the token and the redirected downloads. The registry's `silly`
    // auth provider accepts any token.
    let [registry_address, file_server_address] = [(); 2].map(|()| free_address().unwrap());
    let [storage, config] =
        ["storage", "registry.yaml"].map(|name| fleet.scratch.join(name).display().to_string());
    let port = file_server_address.port().to_string();
    let settings = json!({
        "version": "0.1",
        "http": {"addr": registry_address},
        "storage": {"filesystem": {"rootdirectory": storage}},
        "auth": {"silly": {"realm": format!("http://{file_server_address}/token"), "service": "registry"}},
        "middleware": {"storage": [{"name": "redirect", "options": {"baseurl": format!("http://localhost:{port}")}}]},
    });
    fs::write(&config, settings.to_string()).unwrap();
    fleet.run(r#"mkdir storage; echo '{"token": "any"}' > storage/token"#);
    let file_server = fleet.start_server(
        "python3",
        &[
            "-m",
            "http.server",
            "-b",
            "127.0.0.1",
            "-d",
            &storage,
            &port,
        ],
        file_server_address,
    );
    let _registry = fleet.start_server("docker-registry", &["serve", &config], registry_address);

    // Upload `local.yaml` as an artifact tagged 5. This leaves the `manifest`, `config` and `layer`
    // files behind for the checks below.
    fleet.run(&format!(
        "file=local.yaml login='Bearer any' repository=http://{registry_address}/v2/team/rules{UPLOAD_SCRIPT}"
    ));

    // Pulling works by tag and by digest, and fails for an unknown tag. The file server's log shows
    // the token request and the redirected download.
    let push = format!("tiercelctl rules push oci://{registry_address}/team/rules");
    fleet.assert_output(
        &format!("{push}:5; tiercelctl rules diff 1"),
        "+- {rule: Local",
    );
    let requests = file_server.log();
    assert!(
        requests.contains("scope=repository%3Ateam%2Frules%3Apull") && requests.contains("/blobs/"),
        "{requests}"
    );
    fleet.assert_output(
        &format!("{push}@sha256:$(sha256sum manifest | cut -c -64)"),
        "no changes since version 1",
    );
    fleet.assert_output(&format!("! {push}:6"), "404");

    // A layer that was replaced in the registry is rejected.
    fleet.run(
        "cp config storage/docker/registry/v2/blobs/sha256/*/$(sha256sum layer | cut -c -64)/data",
    );
    fleet.assert_output(&format!("! {push}:5"), "layer digest does not match");
}

/// Waits until the agent's `/readyz` response contains `text`.
#[track_caller]
pub(crate) fn wait_for_readyz(agent: &Agent, text: &str) {
    let readyz_body = || {
        get(agent.status_address(), "/readyz")
            .map(|(_, body)| body)
            .unwrap_or_default()
    };
    assert!(
        wait_for(text, TIMEOUT, || readyz_body().contains(text).then_some(())).is_ok(),
        "{text}: {}",
        readyz_body()
    );
}

#[test]
fn agent_tracks_falco_rules_and_survives_registry_outage() {
    const TEST: &str = "agent_tracks_falco_rules_and_survives_registry_outage";
    let falco_rules_path =
        std::env::var("TIERCEL_COMPAT_DIR").map(|data| format!("{data}/rules/falco_rules.yaml"));
    let Some(falco_rules_path) = falco_rules_path
        .ok()
        .filter(|file| Path::new(file).exists())
    else {
        return skip(
            TEST,
            "Falco rule files not found; set TIERCEL_COMPAT_DIR to a directory that contains \
             rules/",
        );
    };
    if let Some(reason) = missing_kernel_support() {
        return skip(TEST, &reason);
    }
    let scope = Scope::create("pull").unwrap();
    let fleet = Fleet::start("pull", 1);

    // The registry requires a password for the user `ann`. Perl writes the password's bcrypt hash
    // to the htpasswd file `users`. The rule in `local.yaml` depends on Falco's `spawned_process`
    // macro.
    let address = free_address().unwrap();
    let [storage, users, config] =
        ["storage", "users", "registry.yaml"].map(|name| fleet.scratch.join(name));
    let settings = json!({
        "version": "0.1",
        "http": {"addr": address},
        "storage": {"filesystem": {"rootdirectory": storage}},
        "auth": {"htpasswd": {"realm": "tests", "path": users}},
    });
    fs::write(&config, settings.to_string()).unwrap();
    fleet.run(&format!(
        r#"od -An -N8 -tx8 /dev/urandom | tr -d ' \n' > password; cp {falco_rules_path} .
        perl -e 'print "ann:", crypt(`cat password`, q($2b$04$) . "e" x 22)' > users
        echo "{address},ann,$(cat password)" > credentials
        rule Local 'spawned_process and proc.args = Local' > local.yaml"#
    ));
    let start_registry = || {
        fleet.start_server(
            "docker-registry",
            &["serve", config.to_str().unwrap()],
            address,
        )
    };

    // Runs `commands` to modify `$file`, then uploads it as the Falco rules artifact.
    let upload = |commands: &str| {
        let repository = format!("http://{address}/v2/mirror/falcosecurity/rules/falco-rules");
        let login = "\"Basic $(printf ann:%s $(cat password) | base64)\"";
        fleet.run(&format!(
            "file=falco_rules.yaml login={login} repository={repository}; {commands}{UPLOAD_SCRIPT}"
        ));
    };

    // The test starts two agents, `first` and `second`, that pull Falco's rules at a 1s interval.
    // `second` doesn't pull on startup, and its configuration refers to a nonexistent file, rule
    // and tag.
    let start_agent = |name: &str, files: Vec<_>| {
        let uplink = Some((
            fleet.cluster.ingest_addresses(),
            fleet.pki.issue(Role::Agent, name).unwrap(),
        ));
        Agent::start_with(
            &fleet.scratch.join(name),
            &AgentSetup { rules: files, scope: scope.config_section(), uplink },
            |config| {
                config["rules"]["overrides"] =
                    json!([{"disable": {"tag": "T1555"}}, {"enable": {"rule": "Read sensitive file untr*"}}]);
                config["rules"]["append_output"] =
                    json!([{"tags": ["T1555"], "formatted_fields": {"by": "%proc.name"}}]);
                config["rules"]["pull"] = json!({
                    "artifacts": ["falco-rules:5"], "mirror": format!("{address}/mirror"), "interval": "1s",
                    "credentials_file": fleet.scratch.join("credentials"),
                    "files": if name == "second" { json!(["falco_rules.yaml", "absent.yaml"]) } else { json!([]) },
                    "on_startup": name != "second",
                });
                if name == "second" {
                    config["rules"]["overrides"] = json!([{"disable": {"rule": "Absent", "tag": "absent"}}]);
                }
            },
        )
        .unwrap()
    };

    // Reads `/etc/shadow` until `rule` fires, and returns the alert.
    let read_shadow = |agent: &Agent, rule: &str| {
        let trigger_and_find_alert = || {
            scope
                .command(Path::new("cat"))
                .arg("/etc/shadow")
                .output()
                .unwrap();
            agent
                .alerts()
                .into_iter()
                .find(|alert| alert["rule"] == rule)
        };
        wait_for(rule, TIMEOUT, trigger_and_find_alert).unwrap()
    };

    // Pulled rules work alongside a local rule, and overrides and `append_output` apply to them.
    // The overrides disable both sensitive file rules by their T1555 tag, then re-enable one. The
    // agent raises no internal alerts.
    let registry = start_registry();
    upload("");
    let mut agent = start_agent("first", vec![fleet.scratch.join("local.yaml")]);
    assert_detects(&agent, "Local", &scope);
    assert_eq!(
        read_shadow(&agent, "Read sensitive file untrusted")["output_fields"]["by"],
        "cat"
    );
    let rules: Value =
        serde_json::from_str(&get(agent.status_address(), "/rules").unwrap().1).unwrap();
    assert!(
        rules["inactive"]
            .get("Read sensitive file trusted after startup")
            .is_some(),
        "{rules}"
    );
    assert!(
        agent
            .alerts()
            .iter()
            .all(|alert| alert["source"] != "internal"),
        "{:?}",
        agent.alerts()
    );

    // The agent picks up a new upload, but keeps its cached rules if the upload is invalid. The
    // final upload removes the invalid line.
    upload("rule Newer >> $file");
    assert_detects(&agent, "Newer", &scope);
    upload("echo '- required_engine_version: 99.0.0' >> $file");
    wait_for_readyz(
        &agent,
        "the cached rules are active: the pulled rules are invalid",
    );
    upload("sed -i '$d' $file");

    // With the registry down, a restarted agent uses its cached rules and shows as degraded.
    drop(registry);
    agent.terminate().unwrap();
    agent.restart().unwrap();
    assert_detects(&agent, "Newer", &scope);
    wait_for_readyz(&agent, "the cached rules are active: failed to pull");
    // The cluster's view can lag: if the agent sent its first heartbeat before the pull failed, the
    // cluster doesn't record the degraded state until 10 seconds after that heartbeat.
    let agents = || fleet.run("tiercelctl agents list");
    assert!(
        wait_for("the cluster", TIMEOUT, || agents()
            .contains("degraded")
            .then_some(()))
        .is_ok(),
        "{}",
        agents()
    );

    // An agent with no cached rules falls back to the built-in rules.
    let mut second = start_agent("second", Vec::new());
    wait_for_readyz(&second, "the built-in rules are active: failed to pull");
    assert!(
        get(second.status_address(), "/rules")
            .unwrap()
            .1
            .contains("Sensitive file read by unexpected program")
    );
    let mut doctor = Command::new(binary("tiercel-agent").unwrap());
    let doctor = doctor
        .args(["doctor", "--config"])
        .arg(fleet.scratch.join("second/agent.yaml"))
        .output()
        .unwrap();
    let table = String::from_utf8_lossy(&doctor.stdout);
    assert!(
        table.contains("limited  rule artifacts") && table.contains("agent can capture"),
        "{doctor:?}"
    );

    // Once the registry is back, the `second` agent pulls the rules. It reports the nonexistent
    // file, rule and tag, even after a restart.
    let _registry = start_registry();
    assert_detects(&second, "Newer", &scope);
    wait_for_readyz(&second, "no artifact contains absent.yaml");
    second.terminate().unwrap();
    second.restart().unwrap();
    wait_for_readyz(&second, "no artifact contains absent.yaml");
    wait_for_readyz(
        &second,
        "no rule is named `Absent`, override has no effect: no rule has the tag `absent`",
    );
}

#[test]
fn agent_detects_and_spools_before_joining() {
    if let Some(reason) = missing_kernel_support() {
        return skip("agent_detects_and_spools_before_joining", &reason);
    }
    let scope = Scope::create("join").unwrap();
    let fleet = Fleet::start("join", 1);

    // The agent joins a second cluster, which accepts join tokens and is initially down. `fleet`
    // only provides the shell and the rule file.
    let pki = Pki::create(&fleet.scratch.join("other")).unwrap();
    let path = |name: &str| fleet.scratch.join(name);
    fleet.run("od -An -N16 -tx8 /dev/urandom | tr -d ' \n' > known-token");
    let settings = json!({"agent_ca": {"cert_file": path("other/agent-ca.pem"), "key_file": path("other/agent-ca.key"), "token_file": path("known-token")}});
    let setup = ClusterSetup {
        members: 1,
        webhook_url: fleet.receiver.url(),
        rate_per_minute: 60,
    };
    let mut cluster =
        Cluster::start_on(&[Host::loopback()], &path("late"), &pki, &setup, &settings).unwrap();
    cluster.member_mut(0).terminate().unwrap();

    // Neither the CA file nor the token exists yet, as in a pod whose Secret is still missing.
    let tls = TlsFiles {
        ca: path("ca.pem"),
        certificate: path("agent.pem"),
        key: path("agent.pem"),
    };
    let uplink = Some((cluster.ingest_addresses(), tls));
    let setup = AgentSetup {
        rules: vec![path("local.yaml")],
        scope: scope.config_section(),
        uplink,
    };
    let join = json!({"server": cluster.api_addresses()[0], "token_file": path("token")});
    let agent = Agent::start_with(&path("agent"), &setup, |config| {
        config["uplink"]["join"] = join
    })
    .unwrap();
    assert_detects(&agent, "Local", &scope);
    wait_for_readyz(&agent, "the agent has not joined yet");

    // Once both files exist, the agent tries to join, but the cluster is still down.
    fleet.run("cp other/ca.pem ca.pem; cp known-token token");
    wait_for_readyz(&agent, "failed to join: failed to send request");

    // Once the cluster is up, it receives all alerts from before the join.
    cluster.member_mut(0).restart().unwrap();
    let stored = || {
        Some(
            cluster
                .history(0)
                .ok()?
                .into_iter()
                .filter(|alert| alert["rule"] == "Local")
                .count(),
        )
    };
    wait_for("the spooled alerts", TIMEOUT, || {
        stored().filter(|stored| *stored == count_alerts(&agent, "Local"))
    })
    .unwrap();
}
