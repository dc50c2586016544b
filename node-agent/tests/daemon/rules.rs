//! Tests rule reloads and how the agent reports its rule status and rule changes.

use super::*;

const CHANGED: &str = "Tiercel internal: rules changed";
const LOAD_FAILED: &str = "Tiercel internal: rules load failed";

/// Returns a rule file with one rule.
pub(crate) fn rule(name: &str, condition: &str, output: &str) -> String {
    format!(
        "- {{rule: {name}, desc: d, condition: '{condition}', output: '{output}', priority: NOTICE}}\n"
    )
}

#[test]
fn rule_change_alert_includes_diff_and_process() {
    for deployment in deployments() {
        let mut shell = Shell::start();

        // Before the agent starts, make `rules.d` a symlink to `v1` and hard-link its rule file as
        // `outside`. The rule file in `v2` is a symlink to `target`.
        let links = "mv rules.d v1; ln -s v1 rules.d; ln v1/shadow.yaml outside; mkdir v2; ln -s ../target v2/a.yaml";
        let agent = Agent::launch(
            deployment,
            tempfile::tempdir().unwrap(),
            shell.process.id(),
            NO_EXTRA_CONFIG,
            links,
        );

        // Each case replaces the only rule through one of these links. The new rule is named after
        // the program that makes the change.
        let mut previous = "Shadow read";
        let cases = [
            ("cp", "cp new outside"),
            ("mv", "mv new v1/shadow.yaml"),
            ("ln", "mv new target; ln -sfn v2 rules.d"),
            ("dd", "dd if=new of=target conv=notrunc status=none"),
        ];
        for (number, (program, commands)) in (1..).zip(cases) {
            let before = agent.get("/rules");
            fs::write(
                agent.path("new"),
                rule(program, "evt.type = mkdir", "harmless"),
            )
            .unwrap();
            shell.run(&format!("cd {}; {commands}", agent.path("").display()));

            // The alert is critical because a rule was removed. Its old and new digests must match
            // what `/rules` shows before and after the change.
            let alert = agent.nth_alert(CHANGED, number);
            let field = |name: &str| alert["output_fields"][name].as_str().unwrap_or("-");
            assert_eq!(alert["priority"], "Critical");
            assert_eq!([field("removed"), field("added")], [previous, program]);
            assert!(
                before.contains(field("old_sha256"))
                    && agent.get("/rules").contains(field("new_sha256"))
            );

            // An agent in its own PID namespace can't see which outside process changed a file.
            assert_eq!(
                field("proc.name"),
                if deployment == Deployment::Pod {
                    "-"
                } else {
                    program
                },
                "{alert}"
            );
            previous = program;
        }
    }
}

#[test]
fn startup_reports_invalid_file_and_uses_saved_version() {
    // Give the agent a state directory, and corrupt the `shadow.yaml` that is written on every
    // launch.
    const CORRUPT_RULES: &str =
        "export STATE_DIRECTORY=$PWD/state; echo '   x: [' >>rules.d/shadow.yaml";
    for deployment in deployments() {
        let mut shell = Shell::start();

        // On the first run there is no valid version to fall back to, so the agent rejects the file
        // and isn't ready. It still loads the rule in `other.yaml`.
        let commands = format!(
            "echo \"{}\" >rules.d/other.yaml; {CORRUPT_RULES}",
            rule("Other", "evt.type = mkdir", "o")
        );
        let agent = Agent::launch(
            deployment,
            tempfile::tempdir().unwrap(),
            shell.process.id(),
            NO_EXTRA_CONFIG,
            &commands,
        );
        assert_eq!(agent.nth_alert(LOAD_FAILED, 1)["priority"], "Critical");
        assert!(agent.get("/readyz").starts_with("HTTP/1.1 503"));
        assert_eq!(
            agent.metric("tiercel_agent_rule_files{state=\"rejected\"}"),
            1
        );

        // Once the file is fixed, the agent saves a copy in the state directory.
        fs::write(agent.path("rules.d/shadow.yaml"), SHADOW_RULE).unwrap();
        agent.wait("the file is saved", || {
            agent.read("state/rules-1.json").contains("Shadow read")
        });

        // On the second run the file is invalid again, so the agent uses the saved copy and appends
        // a second failure alert to the same alert file.
        let (_, dir) = agent.stop();
        let agent = Agent::launch(
            deployment,
            dir,
            shell.process.id(),
            NO_EXTRA_CONFIG,
            CORRUPT_RULES,
        );
        agent.nth_alert(LOAD_FAILED, 2);
        agent.wait("the agent is ready", || {
            agent.get("/readyz").starts_with("HTTP/1.1 200")
        });
        assert_eq!(
            agent.metric("tiercel_agent_rule_files{state=\"previous_version\"}"),
            1
        );
        shell.run("cat /etc/shadow >/dev/null");
        agent.nth_alert("Shadow read", 1);
        agent.stop();
    }
}

/// The initial rule doesn't use environment variables, so the agent doesn't capture them. It must
/// start capturing them when a reload adds a rule that does.
#[test]
fn new_rules_get_the_environment_without_a_restart() {
    for deployment in deployments() {
        let shell = std::cell::RefCell::new(Shell::start());
        let agent = Agent::launch(
            deployment,
            tempfile::tempdir().unwrap(),
            shell.borrow().process.id(),
            NO_EXTRA_CONFIG,
            NO_COMMANDS,
        );

        // Each rule accesses the environment in a different way. The last one needs the environment
        // of the shell, which predates the agent and has at least one variable containing `/`.
        let rules = [
            (
                "Argument",
                "evt.type = execve and evt.arg.env contains COLOR",
                "COLOR=red /bin/true",
            ),
            (
                "Variable",
                "evt.type = execve and proc.env[COLOR] = blue",
                "COLOR=blue /bin/true",
            ),
            (
                "Running",
                "evt.type = chdir and proc.env contains /",
                "cd /",
            ),
        ];
        for (name, condition, command) in rules {
            fs::write(agent.path("rules.d/new.yaml"), rule(name, condition, "o")).unwrap();
            // Retry until the agent has loaded the rule.
            agent.wait(name, || {
                shell.borrow_mut().run(command);
                !agent.alerts_for(name).is_empty()
            });
        }
    }
}

#[test]
fn warns_about_pod_owner_fields_without_kubernetes_api() {
    if !can_capture() {
        return;
    }

    // Deployment names are only available from the Kubernetes API, which is disabled. The agent
    // always logs a warning, but `/readyz` only suggests enabling the API if the agent is running
    // in Kubernetes. Setting `KUBERNETES_SERVICE_HOST` simulates that case.
    for (environment, is_degraded) in [
        ("", false),
        ("export KUBERNETES_SERVICE_HOST=127.0.0.1", true),
    ] {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("rules.d")).unwrap();
        let condition =
            "evt.type = execve and k8smeta.pod.name = a and k8smeta.deployment.name = b";
        fs::write(
            dir.path().join("rules.d/owner.yaml"),
            rule("Owner", condition, "o"),
        )
        .unwrap();

        let shell = Shell::start();
        let agent = Agent::launch(
            Deployment::Host,
            dir,
            shell.process.id(),
            NO_EXTRA_CONFIG,
            environment,
        );
        let log = agent.read("agent.log");
        assert!(
            log.contains("field 'k8smeta.deployment.name' requires the Kubernetes API"),
            "{log}"
        );
        assert!(
            !log.contains("k8smeta.pod.name' requires"),
            "the pod name comes from the runtime and should not cause a warning: {log}"
        );

        agent.wait("/readyz reports the rule status", || {
            agent.get("/readyz").contains("rules enabled")
        });
        assert_eq!(
            agent
                .get("/readyz")
                .contains("requires containers.kubernetes_api.enabled"),
            is_degraded
        );
    }
}
