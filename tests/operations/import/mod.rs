//! Imported configurations are valid, contain no secrets, and every setting of the source is
//! converted or listed.

#![expect(clippy::unwrap_used, reason = "tests panic on errors")]

mod amtool;

use std::fs;
use std::process::{Command, Output};
use std::time::Duration;

use tiercel_tests::harness::{Pki, Scratch, binary, run_bounded};
use tiercel_tls::Role;

/// Looks like a secret of a service.
const SECRET: &str = "xoxb0123456789abcdef0123";

const LIMIT: Duration = Duration::from_secs(20);

/// Imports the configuration `text` of the program `source` as an operator does. Checks that no
/// secret is printed, and that the aggregator accepts the result.
#[track_caller]
fn check(source: &str, text: &str) {
    let scratch = Scratch::new("import").unwrap();
    let files = Pki::create(&scratch.join("pki"))
        .unwrap()
        .issue(Role::Aggregator, "aggregator-1")
        .unwrap();
    let [ca, certificate, key] =
        [&files.ca, &files.certificate, &files.key].map(|file| file.display().to_string());

    // Fill in the placeholders of the text.
    let text = text.replace("SECRET", SECRET).replace("CA_FILE", &ca);
    let text = text
        .replace("CERT_FILE", &certificate)
        .replace("KEY_FILE", &key);
    let file = scratch.write("source", &text).unwrap();
    let secrets = scratch.join("secrets");
    let mut import = Command::new(binary("tiercelctl").unwrap());
    import
        .args(["config", "import", source])
        .arg(file)
        .arg("--secrets-dir")
        .arg(&secrets);
    let [config, report] = stdout_and_stderr(run_bounded(&mut import, LIMIT).unwrap());
    assert!(
        !config.contains(SECRET) && !report.contains(SECRET),
        "a secret is printed:\n{config}\n{report}"
    );

    // The report says "no equivalent" about a setting that the importer does not know. Each setting
    // of the text must be converted, or be left out with a specific reason.
    assert!(
        !report.contains("no equivalent"),
        "a known setting needs a reason:\n{report}"
    );

    // Create the files with secrets that the configuration names; the report must list each.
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
                _ => "secret-of-a-test",
            };
            fs::write(path, content).unwrap();
        }
    }

    // Add the settings that an import cannot know.
    let own = format!(
        "member: {{id: 1}}\ntls: {{ca_file: {ca}, cert_file: {certificate}, key_file: {key}}}\n"
    );

    // The test does not run in a pod, so the URL of Kubernetes must be given.
    let config = config.replace(
        "policy_report:\n",
        "policy_report:\n      url: https://kubernetes\n",
    );
    let file = scratch.write("aggregator.yaml", &(own + &config)).unwrap();

    // `stdout_and_stderr` asserts that the command succeeds.
    let mut check = Command::new(binary("tiercel-aggregator").unwrap());
    stdout_and_stderr(run_bounded(check.args(["check", "--config"]).arg(file), LIMIT).unwrap());
}

/// Returns what a command has printed, and asserts that it has succeeded.
#[track_caller]
fn stdout_and_stderr(output: Output) -> [String; 2] {
    let texts = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    assert!(output.status.success(), "{}{}", texts[0], texts[1]);
    texts
}

#[test]
fn configuration_of_falcosidekick_is_imported() {
    check("falcosidekick", include_str!("falcosidekick.yaml"));
}

/// `tiercelctl` converts the values of Falco's Helm chart to `aggregator.yaml`, on top of the
/// minimal configuration `base`. It asks the aggregator (`--check-with`) which settings are
/// invalid. `SECRET` stands for a secret, which must not appear in the result.
#[test]
fn invalid_values_of_falco_become_notes_and_the_rest_is_used() {
    let scratch = Scratch::new("import").unwrap();
    let tls = Pki::create(&scratch.join("pki"))
        .unwrap()
        .issue(Role::Aggregator, "aggregator-1")
        .unwrap();
    let base = serde_json::json!({
        "member": {"id": 1}, "tls": {"ca_file": tls.ca, "cert_file": tls.certificate, "key_file": tls.key},
        "route": {"receiver": "log"}, "receivers": [{"name": "log", "stdout": {}}],
    });

    // The name of the user, the URL of Slack and the index of Elasticsearch are invalid. Loki and
    // Teams are valid. The user's name has a space, the URL has no scheme, and the index has a
    // capital letter.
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
    stdout_and_stderr(run_bounded(&mut import, LIMIT).unwrap());

    // The result is a valid configuration: `stdout_and_stderr` asserts that the command succeeds.
    let file = scratch.join("aggregator.yaml");
    stdout_and_stderr(
        run_bounded(
            Command::new(aggregator)
                .args(["check", "--config"])
                .arg(&file),
            LIMIT,
        )
        .unwrap(),
    );

    // The invalid values have become notes, and the valid outputs have become receivers.
    let config = fs::read_to_string(file).unwrap();
    for text in [
        "slack: this output gets no alerts: expected http",
        "elasticsearch: this",
        "api.admin_name: not used",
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

#[test]
fn configuration_of_alertmanager_is_imported() {
    check("alertmanager", include_str!("alertmanager.yml"));
}
