//! Converts the values of falcosidekick and of its web UI within the values of Falco's Helm chart.

use std::path::Path;

use serde_json::{Value, json};

use super::converter::Converter;
use super::falcosidekick::{self, settings_from_variables};
use super::input::Variables;
use super::options::{merge, set};
use super::section::{Section, text};

/// The Secret with the files that the receivers need.
const SECRET: &str = "tiercel-receivers";

/// The variable of falcosidekick-ui with `NAME:PASSWORD`.
const USER_VARIABLE: &str = "FALCOSIDEKICK_UI_USER";

/// Sets the receivers, the routes and the first user of the aggregators. `variables` holds the
/// content of falcosidekick's Secrets. It is `Some` only when a pod of our chart runs the
/// conversion.
pub(super) fn convert(
    values: &Section<'_>,
    variables: Option<Variables>,
    converter: &mut Converter,
    target: &mut Value,
) {
    let is_in_pod = variables.is_some();
    let (ui_variables, variables): (Variables, Variables) = variables
        .unwrap_or_default()
        .into_iter()
        .partition(|(name, _)| name.starts_with("FALCOSIDEKICK_UI_"));
    convert_user(values, ui_variables, converter, target);

    // Settings that are handled here are removed from this copy with `Value::take`, so that the
    // conversion of the outputs below does not see them.
    let mut config = converter
        .take(values, "falcosidekick.config")
        .map_or_else(|| json!({}), |config| config.value.clone());
    let extra_variables = read_extra_env(&config["extraEnv"].take(), is_in_pod);
    let overrides = merge_variables(variables, extra_variables, converter);
    if is_in_pod {
        // The content of this Secret is already in `variables`.
        config["existingSecret"].take();
    }
    remove_listener(&mut config, converter);
    convert_aws_role(&mut config, converter, target);

    // Variables must override `config`, even if a key differs in case. Lookups ignore case and take
    // the first match. So the variables are merged first, to come first, and again last, to win on
    // identical keys.
    let mut merged = overrides.clone();
    merge(&mut merged, config);
    merge(&mut merged, overrides);

    let converted = falcosidekick::convert_section(&Section::root(&merged), converter);
    add_to_aggregator(&converted, values, converter, target);
    if converter.has_secrets() && !is_in_pod {
        set(target, "aggregator.secretName", SECRET.into());
    }
}

/// Makes the user of falcosidekick-ui the first admin. Its variable overrides the Helm value. Both
/// have the form `NAME:PASSWORD`. A user that is configured but cannot be read in this form is
/// reported as not imported.
fn convert_user(
    values: &Section<'_>,
    ui_variables: Variables,
    converter: &mut Converter,
    target: &mut Value,
) {
    const SETTING: &str = "falcosidekick.webui.user";

    let from_values = converter.take_text(values, SETTING);
    let from_variable = ui_variables
        .into_iter()
        .find(|(name, _)| name == USER_VARIABLE);
    let user = from_variable.map(|(_, user)| user).or(from_values);
    let has_secret = converter
        .take(values, "falcosidekick.webui.existingSecret")
        .is_some();

    if let Some(user) = &user
        && let Some((name, password)) = user.trim_end().split_once(':')
        && !password.is_empty()
    {
        set(target, "aggregator.config.api.admin_name", name.into());
        let option = "aggregator.config.api.admin_password_file";
        converter.add_secret(option, SETTING, password, target);
    } else if user.is_some() || has_secret {
        converter.leave_out(SETTING, "expected NAME:PASSWORD");
    }
}

/// Returns the variables in `extraEnv`. A pod takes their values from its own environment, where
/// Kubernetes has already read references to Secrets and expanded `$(NAME)`.
fn read_extra_env(extra_env: &Value, is_in_pod: bool) -> Variables {
    let mut variables = Vec::new();
    for variable in extra_env.as_array().into_iter().flatten() {
        let name = text(&variable["name"]);
        if is_in_pod && let Ok(value) = std::env::var(&name) {
            variables.push((name, value));
        } else if let Some(value) = variable["value"].as_str() {
            variables.push((name, value.to_owned()));
        }
    }
    variables
}

/// Returns the settings in environment variables. As in the chart of falcosidekick, the variables
/// of `extraEnv` override the variables of the Secret.
fn merge_variables(of_secret: Variables, extra: Variables, converter: &mut Converter) -> Value {
    let (of_outputs, others) = extra
        .into_iter()
        .partition(|(name, _)| falcosidekick::is_of_output(name));
    let mut settings = settings_from_variables(of_secret, converter);
    merge(
        &mut settings,
        settings_from_variables(of_outputs, converter),
    );

    // Other unknown variables, such as those for a proxy, are passed on to the aggregators. They
    // need no report, so they go through a converter that is thrown away.
    let mut unreported = Converter::new(Path::new(""));
    merge(
        &mut settings,
        settings_from_variables(others, &mut unreported),
    );
    settings
}

/// Removes the settings of the HTTP server of falcosidekick, to which agents do not send.
fn remove_listener(config: &mut Value, converter: &mut Converter) {
    for name in ["listenaddress", "listenport", "tlsserver"] {
        let removed = config[name].take();
        if removed["deploy"] == true {
            converter.leave_out(
                "falcosidekick.config.tlsserver",
                "agents always use TLS; set `aggregator.config.http_input.tls`",
            );
        }
    }
}

/// Gives the AWS role of falcosidekick to the service account of the aggregators (IRSA), unless the
/// values disable that.
fn convert_aws_role(config: &mut Value, converter: &mut Converter, target: &mut Value) {
    let has_role = config["aws"]["rolearn"]
        .as_str()
        .is_some_and(|role| !role.is_empty());
    if !has_role || config["aws"]["useirsa"] == false {
        return;
    }

    config["aws"]["useirsa"] = true.into();
    let annotations = json!({"eks.amazonaws.com/role-arn": config["aws"]["rolearn"]});
    set(target, "aggregator.serviceAccountAnnotations", annotations);
    converter.leave_out(
        "aws.rolearn",
        "the role must now trust the service account NAME-aggregator",
    );
}

/// Copies the converted configuration of falcosidekick to `aggregator.config`. Routes and receivers
/// are only copied if there is an output, and if the values have no receivers for Tiercel.
fn add_to_aggregator(
    converted: &Value,
    values: &Section<'_>,
    converter: &mut Converter,
    target: &mut Value,
) {
    let mut receivers = converted["receivers"].as_array().into_iter().flatten();
    let has_outputs = receivers.any(|receiver| receiver["name"] != "discard");
    let has_own_receivers = values.get("aggregator.config.receivers").is_some();
    if has_outputs && has_own_receivers {
        let reason = "`aggregator.config.receivers` replaces its outputs";
        converter.leave_out("falcosidekick.config", reason);
    } else if has_outputs && values.get("falcosidekick.enabled").is_none() {
        let reason = "its outputs get alerts, unlike with Falco; set it to true or false";
        converter.leave_out("falcosidekick.enabled", reason);
    }

    let uses_outputs = has_outputs && !has_own_receivers;
    for (key, section) in converted.as_object().into_iter().flatten() {
        let is_routing = key == "route" || key == "receivers";
        if uses_outputs || !is_routing {
            set(target, &format!("aggregator.config.{key}"), section.clone());
        }
    }
}
