//! The agent reports the state of its rules and each change of them.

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
fn swapped_rules_are_reported_with_the_difference_and_the_process() {
    for place in places() {
        let mut shell = Shell::start();

        // Before the agent starts, `rules.d` becomes a symbolic link to `v1`, and its rule file
        // gets the hard link `outside`. The rule file in `v2` is a symbolic link to `target`.
        let links = "mv rules.d v1; ln -s v1 rules.d; ln v1/shadow.yaml outside; mkdir v2; ln -s ../target v2/a.yaml";
        let agent = Agent::launch(
            place,
            tempfile::tempdir().unwrap(),
            shell.process.id(),
            NO_SETTINGS,
            links,
        );

        // Each entry of `ways` replaces the only rule with the rule in the file `new`, through one
        // of these links. The new rule is named after the program that makes the change.
        let mut previous = "Shadow read";
        let ways = [
            ("cp", "cp new outside"),
            ("mv", "mv new v1/shadow.yaml"),
            ("ln", "mv new target; ln -sfn v2 rules.d"),
            ("dd", "dd if=new of=target conv=notrunc status=none"),
        ];
        for (number, (program, commands)) in (1..).zip(ways) {
            let before = agent.get("/rules");
            fs::write(
                agent.path("new"),
                rule(program, "evt.type = mkdir", "harmless"),
            )
            .unwrap();
            shell.run(&format!("cd {}; {commands}", agent.path("").display()));

            // The alert is critical because a rule was removed. Its old and new digest must be
            // those that the page `/rules` shows before and after. `-` stands for a missing field.
            let alert = agent.nth_alert(CHANGED, number);
            let field = |name: &str| alert["output_fields"][name].as_str().unwrap_or("-");
            assert_eq!(alert["priority"], "Critical");
            assert_eq!([field("removed"), field("added")], [previous, program]);
            assert!(
                before.contains(field("old_sha256"))
                    && agent.get("/rules").contains(field("new_sha256"))
            );

            // The alert names the process only if the agent runs on the host. From its own PID
            // namespace, an agent cannot see which process outside has changed a file.
            assert_eq!(
                field("proc.name"),
                if place == Place::Host { program } else { "-" },
                "{alert}"
            );
            previous = program;
        }

        // Each of the four ways has removed one rule.
        assert_eq!(
            agent.metric("tiercel_agent_rule_changes_total{kind=\"removed\"}"),
            4
        );
    }
}

#[test]
fn invalid_file_at_the_start_is_reported_and_replaced_with_its_last_valid_version() {
    // `launch` writes the valid rule file `shadow.yaml` at each start. These shell commands then
    // give the agent a state directory, and make that file invalid.
    const TYPO: &str = "export STATE_DIRECTORY=$PWD/state; echo '   x: [' >>rules.d/shadow.yaml";
    for place in places() {
        let mut shell = Shell::start();

        // At the first start, no valid version of the file is known, so the agent rejects the file
        // and is not ready. The valid file `other.yaml` still gives it one rule.
        let other = format!(
            "echo \"{}\" >rules.d/other.yaml; {TYPO}",
            rule("Other", "evt.type = mkdir", "o")
        );
        let agent = Agent::launch(
            place,
            tempfile::tempdir().unwrap(),
            shell.process.id(),
            NO_SETTINGS,
            &other,
        );
        assert_eq!(agent.nth_alert(LOAD_FAILED, 1)["priority"], "Critical");
        assert!(agent.get("/readyz").starts_with("HTTP/1.1 503"));
        assert_eq!(
            agent.metric("tiercel_agent_rule_files{state=\"rejected\"}"),
            1
        );

        // Once the file is repaired, the agent saves it in the state directory.
        fs::write(agent.path("rules.d/shadow.yaml"), SHADOW_RULE).unwrap();
        agent.wait("the file is saved", || {
            agent.read("state/rules-1.json").contains("Shadow read")
        });

        // At the second start, the file is invalid again, and the agent uses the saved version. It
        // reports the failure again, which is the second such alert in the same file of alerts.
        let (_, folder) = agent.stop();
        let agent = Agent::launch(place, folder, shell.process.id(), NO_SETTINGS, TYPO);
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

/// The agent starts with a rule that needs no environment variables, so it does not capture them.
/// It must begin to do so when a reload brings a rule that needs them.
#[test]
fn new_rules_get_the_environment_without_a_restart() {
    for place in places() {
        let shell = std::cell::RefCell::new(Shell::start());
        let agent = Agent::launch(
            place,
            tempfile::tempdir().unwrap(),
            shell.borrow().process.id(),
            NO_SETTINGS,
            NO_COMMANDS,
        );

        // Each row has the name of a rule, its condition, and a command that triggers it. Each rule
        // reads the variables in another way. The last rule needs those of the shell, which is
        // older than the agent; some variable of the shell contains a `/`.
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
            // The command is repeated until the agent has loaded the rule.
            agent.wait(name, || {
                shell.borrow_mut().run(command);
                !agent.alerts_of(name).is_empty()
            });
        }
    }
}

#[test]
fn rule_about_owners_of_pods_is_reported_without_the_kubernetes_api() {
    if !can_capture() {
        return;
    }

    // The rule uses the name of a deployment, which only the Kubernetes API knows, and the API is
    // disabled. The agent always logs that the field needs the API. Only inside Kubernetes, which
    // the variable simulates, does `/readyz` also ask to enable the API.
    for (environment, is_degraded) in [
        ("", false),
        ("export KUBERNETES_SERVICE_HOST=127.0.0.1", true),
    ] {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("rules.d")).unwrap();
        let condition =
            "evt.type = execve and k8smeta.pod.name = a and k8smeta.deployment.name = b";
        fs::write(
            folder.path().join("rules.d/owner.yaml"),
            rule("Owner", condition, "o"),
        )
        .unwrap();

        let shell = Shell::start();
        let agent = Agent::launch(
            Place::Host,
            folder,
            shell.process.id(),
            NO_SETTINGS,
            environment,
        );
        let log = agent.read("agent.log");
        assert!(
            log.contains("field 'k8smeta.deployment.name' needs the Kubernetes API"),
            "{log}"
        );
        assert!(
            !log.contains("k8smeta.pod.name' needs"),
            "the runtime knows the pod: {log}"
        );

        agent.wait("the state is served", || {
            agent.get("/readyz").contains("rules enabled")
        });
        assert_eq!(
            agent
                .get("/readyz")
                .contains("set containers.kubernetes_api.enabled"),
            is_degraded
        );
    }
}
