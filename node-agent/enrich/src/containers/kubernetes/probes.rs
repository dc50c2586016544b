//! Reads the commands of a container's exec probes and lifecycle hooks from its pod spec.

use serde::Deserialize;
use tiercel_alert::{Text, split_at_boundary};

/// Longer commands aren't captured in full, so they can never match.
const COMMAND_BYTES_MAX: usize = 4096;

/// The commands as the kubelet passes them to the runtime.
#[derive(Debug, Default, Deserialize)]
#[serde(from = "Declarations")]
pub(super) struct Probes(pub(super) Vec<Vec<Text>>);

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Declarations {
    env: Vec<Variable>,
    liveness_probe: Handler,
    readiness_probe: Handler,
    startup_probe: Handler,
    lifecycle: Lifecycle,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Variable {
    name: String,
    value: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Lifecycle {
    post_start: Handler,
    pre_stop: Handler,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Handler {
    exec: ExecAction,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ExecAction {
    command: Vec<Text>,
}

impl From<Declarations> for Probes {
    fn from(declared: Declarations) -> Self {
        let probes = [
            declared.liveness_probe,
            declared.readiness_probe,
            declared.startup_probe,
        ];
        let probes = probes
            .iter()
            .filter_map(|probe| expand(&probe.exec.command, &declared.env));

        // The kubelet doesn't expand variables in hooks.
        let hooks = [declared.lifecycle.post_start, declared.lifecycle.pre_stop];
        let commands = probes.chain(hooks.map(|hook| hook.exec.command));
        Self(commands.filter(|command| !command.is_empty()).collect())
    }
}

/// Replaces `$(NAME)` with the variable's literal value, and `$$` with `$`. Returns `None` if the
/// result is too long.
fn expand(command: &[Text], env: &[Variable]) -> Option<Vec<Text>> {
    let mut free_bytes = COMMAND_BYTES_MAX;
    let expand_argument = |argument: &Text| {
        let mut expanded = String::new();
        let mut rest = &**argument;
        while !rest.is_empty() {
            let (text, after) = expand_prefix(rest, env);
            free_bytes = free_bytes.checked_sub(text.len().max(1))?;
            expanded.push_str(text);
            rest = after;
        }
        Some(Text::from(expanded))
    };
    command.iter().map(expand_argument).collect()
}

/// Returns what the start of `text` expands to, and the remaining text.
fn expand_prefix<'a>(text: &'a str, env: &'a [Variable]) -> (&'a str, &'a str) {
    if let Some(rest) = text.strip_prefix("$$") {
        return ("$", rest);
    }
    let Some((name, rest)) = text
        .strip_prefix("$(")
        .and_then(|rest| rest.split_once(')'))
    else {
        return split_at_boundary(text, text.find('$').unwrap_or(text.len()).max(1));
    };
    match env.iter().rfind(|variable| variable.name == name) {
        Some(variable) => (&variable.value, rest),
        None => split_at_boundary(text, text.len() - rest.len()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::types::Container;

    #[test]
    fn expands_probes_but_not_hooks() {
        let exec = |script: &str| json!({"exec": {"command": ["sh", "-c", script]}});
        let container = json!({
            "env": [
                {"name": "PORT", "value": "80"},
                {"name": "SECRET", "valueFrom": {}},
                {"name": "LONG", "value": "x".repeat(3_000)},
            ],
            "livenessProbe": exec("é $(PORT) $$(PORT) [$(SECRET)] $(hostname) $PORT $( $"),
            "readinessProbe": {"httpGet": {"port": 80}},
            "startupProbe": exec("$(LONG)$(LONG)"),
            "lifecycle": {"preStop": exec("kill $$ $(PORT)")},
        });

        let container: Container = serde_json::from_value(container).unwrap();
        assert_eq!(
            Vec::from_iter(container.probes.0.iter().map(|command| &*command[2])),
            ["é 80 $(PORT) [] $(hostname) $PORT $( $", "kill $$ $(PORT)"]
        );
    }
}
