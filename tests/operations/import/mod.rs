//! Imported configurations are valid and contain no secrets, and every source setting is either
//! converted or reported.

use std::fs;
use std::process::{Command, Output};
use std::time::Duration;

use tiercel_tests::harness::{Pki, Scratch, binary, run_with_timeout};
use tiercel_tls::Role;

/// Looks like a real API token.
const SECRET: &str = "xoxb0123456789abcdef0123";

const TIMEOUT: Duration = Duration::from_secs(20);

/// Runs `tiercelctl config import` on `text`, a configuration file for `tool` (such as
/// `falcosidekick`). Checks that no secret is printed and that the aggregator accepts the result.
#[track_caller]
fn check_import(tool: &str, text: &str) {
    let scratch = Scratch::new("import").unwrap();
    let pki = Pki::create(&scratch.join("pki")).unwrap();
    let files = pki.issue(Role::Aggregator, "aggregator-1").unwrap();
    let [ca, certificate, key] =
        [&files.ca, &files.certificate, &files.key].map(|file| file.display().to_string());

    // Fill in the placeholders.
    let text = text.replace("SECRET", SECRET).replace("CA_FILE", &ca);
    let client = pki.issue(Role::Client, "receiver").unwrap();
    let text = text
        .replace("CERT_FILE", &certificate)
        .replace("KEY_FILE", &key)
        .replace("CLIENT_CERT", client.certificate.to_str().unwrap())
        .replace("CLIENT_KEY", client.key.to_str().unwrap());
    let file = scratch.write("source", &text).unwrap();
    let secrets = scratch.join("secrets");
    let mut import = Command::new(binary("tiercelctl").unwrap());
    import
        .args(["config", "import", tool])
        .arg(file)
        .arg("--secrets-dir")
        .arg(&secrets);
    let [config, report] = expect_success(run_with_timeout(&mut import, TIMEOUT).unwrap());
    assert!(
        !config.contains(SECRET) && !report.contains(SECRET),
        "a secret was printed:\n{config}\n{report}"
    );

    // The importer reports "no equivalent" for settings it doesn't recognize. Every setting here
    // must be converted, or skipped with a specific reason.
    assert!(
        !report.contains("no equivalent"),
        "a setting was skipped without a specific reason:\n{report}"
    );

    // Create the secret files that the configuration refers to. The report must list all of them.
    fs::create_dir(&secrets).unwrap();
    for (option, path) in config.lines().filter_map(|line| line.split_once(": ")) {
        if path.starts_with(secrets.to_str().unwrap()) {
            assert!(
                report.contains(path),
                "{path} is not in the report:\n{report}"
            );
            let content = match option.trim() {
                "url_file" => "https://example.org/hook",
                "credentials_file" => {
                    "[default]\naws_access_key_id = a\naws_secret_access_key = b\n"
                }
                _ => "test-only-secret",
            };
            fs::write(path, content).unwrap();
        }
    }

    // Add the settings that can't be imported.
    let base = format!(
        "member: {{id: 1}}\ndirectories: {{secrets: [/]}}\n\
         tls: {{ca_file: {ca}, cert_file: {certificate}, key_file: {key}}}\n"
    );

    // The test doesn't run in a pod, so set the Kubernetes API URL explicitly.
    let config = config.replace(
        "policy_report:\n",
        "policy_report:\n      url: https://kubernetes\n",
    );
    let shared = scratch.write("shared.yaml", &config).unwrap();

    // Per-machine settings are in the report's first paragraph.
    let local = report.strip_prefix("Merge into aggregator.yaml on each member:\n");
    let local = local
        .and_then(|rest| rest.split("\n\n").next())
        .unwrap_or_default();
    let text = format!(
        "{base}cluster: {{config_file: {}}}\n{local}",
        shared.display()
    );
    let file = scratch.write("aggregator.yaml", &text).unwrap();

    let mut check = Command::new(binary("tiercel-aggregator").unwrap());
    expect_success(run_with_timeout(check.args(["check", "--config"]).arg(file), TIMEOUT).unwrap());
}

/// Asserts that a command succeeded, and returns its stdout and stderr.
#[track_caller]
fn expect_success(output: Output) -> [String; 2] {
    let streams = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    assert!(output.status.success(), "{}{}", streams[0], streams[1]);
    streams
}

#[test]
fn imports_falcosidekick_config() {
    check_import("falcosidekick", include_str!("falcosidekick.yaml"));
}

/// `tiercelctl` converts Falco Helm chart values to `aggregator.yaml`, starting from a minimal base
/// configuration. It runs the aggregator (`--check-with`) to find invalid settings. `SECRET` must
/// not appear in the result.
#[test]
fn invalid_falco_values_are_skipped_with_notes() {
    let scratch = Scratch::new("import").unwrap();
    let tls = Pki::create(&scratch.join("pki"))
        .unwrap()
        .issue(Role::Aggregator, "aggregator-1")
        .unwrap();
    let base = serde_json::json!({
        "member": {"id": 1}, "tls": {"ca_file": tls.ca, "cert_file": tls.certificate, "key_file": tls.key},
        "directories": {"secrets": [scratch.path()]},
        "route": {"receiver": "log"}, "receivers": [{"name": "log", "stdout": {}}],
    });

    // Three values are invalid: the username has a space, the Slack URL has no scheme, and the
    // Elasticsearch index has an uppercase letter. Loki and Teams are valid.
    let values = format!(
        "falcosidekick: {{enabled: true, webui: {{user: 'Ops Team:a'}}, config: {{slack: {{webhookurl: {SECRET}}}, \
         elasticsearch: {{hostport: 'http://a', index: Upper}}, loki: {{hostport: 'http://c'}}, \
         teams: {{webhookurl: 'https://b', minimumpriority: error}}}}}}"
    );
    fs::create_dir(scratch.join("variables")).unwrap();
    scratch.write("base", &base.to_string()).unwrap();
    scratch.write("values", &values).unwrap();
    let aggregator = binary("tiercel-aggregator").unwrap();
    let mut import = Command::new(binary("tiercelctl").unwrap());
    import.args(
        "config import falco-values values --daemon=aggregator --variables=variables --base=base"
            .split(' '),
    );
    import
        .arg("--output-dir")
        .arg(scratch.path())
        .arg("--check-with")
        .arg(&aggregator)
        .current_dir(scratch.path());
    expect_success(run_with_timeout(&mut import, TIMEOUT).unwrap());

    // The result is a valid configuration.
    let file = scratch.join("aggregator.yaml");
    expect_success(
        run_with_timeout(
            Command::new(aggregator)
                .args(["check", "--config"])
                .arg(&file),
            TIMEOUT,
        )
        .unwrap(),
    );

    // Invalid values become notes in the generated file, and valid falcosidekick outputs become
    // receivers.
    let config = [file, scratch.join("shared.yaml")]
        .map(|file| fs::read_to_string(file).unwrap())
        .concat();
    for text in [
        "slack: this output will not receive alerts: expected http",
        "elasticsearch: this",
        "api.admin_name: ignored",
        "admin_password_file",
        "receiver: teams",
    ] {
        assert!(config.contains(text), "{text}: {config}");
    }
    assert!(config.contains("name: loki"), "{config}");
    assert!(
        !config.contains(SECRET) && !config.contains("name: slack"),
        "{config}"
    );
}
