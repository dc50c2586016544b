//! Converts the falcosidekick and falcosidekick-ui values in Falco's Helm chart.

use std::path::Path;

use serde_json::{Value, json};

use super::converter::Converter;
use super::falcosidekick::{self, settings_from_variables};
use super::input::Variables;
use super::options::{merge, set};
use super::section::{Section, text};

/// Name of the Secret that holds the receivers' secret files.
const RECEIVERS_SECRET_NAME: &str = "tiercel-receivers";

/// The falcosidekick-ui environment variable that holds `NAME:PASSWORD`.
const USER_VARIABLE: &str = "FALCOSIDEKICK_UI_USER";

/// Configures the aggregators' receivers, routes and initial user. `variables` holds the contents
/// of falcosidekick's Secrets, and is only `Some` when running in one of our chart's pods.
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

    // Work on a copy, so that the settings handled here can be removed before falcosidekick's
    // outputs are converted to receivers.
    let mut config = converter
        .take(values, "falcosidekick.config")
        .map_or_else(|| json!({}), |config| config.value.clone());
    if !config.is_object() {
        converter.report_setting("falcosidekick.config", "expected a mapping");
        config = json!({});
    }

    let extra_variables = read_extra_env(&config["extraEnv"].take(), is_in_pod);
    let overrides = merge_variables(variables, extra_variables, converter);
    if is_in_pod {
        // This Secret's contents are already in `variables`.
        config["existingSecret"].take();
    }
    remove_listener(&mut config, converter);
    convert_aws_role(&mut config, converter, target);

    // Environment variables must override `config` even if the keys differ in case. Lookups are
    // case-insensitive and use the first match, so merge `overrides` twice: before `config` so that
    // their keys come first, and after it so that they win when the keys are identical.
    let mut merged = overrides.clone();
    merge(&mut merged, config);
    merge(&mut merged, overrides);

    let converted = falcosidekick::convert_section(&Section::root(&merged), converter);
    add_to_aggregator(&converted, values, converter, target);
    if converter.has_secrets() && !is_in_pod {
        set(
            target,
            "aggregator.secretName",
            RECEIVERS_SECRET_NAME.into(),
        );
    }
}

/// Makes the falcosidekick-ui user the initial admin. [`USER_VARIABLE`] overrides the Helm value.
/// If a user is configured but no `NAME:PASSWORD` value is available, reports the setting instead.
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
        converter.report_setting(SETTING, "expected NAME:PASSWORD");
    }
}

/// Returns the variables in `extraEnv`. In a pod, the values come from the environment, where
/// Kubernetes has already resolved Secret references and expanded `$(NAME)`.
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

/// Converts environment variables to settings. As in the falcosidekick chart, `extraEnv` takes
/// precedence over the Secret.
fn merge_variables(from_secret: Variables, extra: Variables, converter: &mut Converter) -> Value {
    let (output_variables, others) = extra
        .into_iter()
        .partition(|(name, _)| falcosidekick::is_output_variable(name));
    let mut settings = settings_from_variables(from_secret, converter);
    merge(
        &mut settings,
        settings_from_variables(output_variables, converter),
    );

    // The remaining variables can include some that aren't falcosidekick settings, such as proxy
    // variables. Those are passed through to the aggregators, so use a throwaway converter to keep
    // them out of the report.
    let mut throwaway = Converter::new(Path::new(""));
    merge(
        &mut settings,
        settings_from_variables(others, &mut throwaway),
    );
    settings
}

/// Removes falcosidekick's HTTP server settings, since agents don't use that server.
fn remove_listener(config: &mut Value, converter: &mut Converter) {
    for name in ["listenaddress", "listenport", "tlsserver"] {
        let removed = config[name].take();
        if removed["deploy"] == true {
            converter.report_setting(
                "falcosidekick.config.tlsserver",
                "agents always use TLS; set `aggregator.config.http_input_tls`",
            );
        }
    }
}

/// Assigns falcosidekick's AWS role to the aggregators' service account, unless IRSA is disabled.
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
    converter.report_setting(
        "aws.rolearn",
        "update the role to trust the NAME-aggregator service account",
    );
}

/// Copies the converted falcosidekick configuration to `aggregator.config`. Omits routes and
/// receivers if there are no outputs or the values already define Tiercel receivers.
fn add_to_aggregator(
    converted: &Value,
    values: &Section<'_>,
    converter: &mut Converter,
    target: &mut Value,
) {
    let mut receivers = converted["receivers"].as_array().into_iter().flatten();
    let has_outputs = receivers.any(|receiver| receiver["name"] != "discard");
    let has_tiercel_receivers = values.get("aggregator.config.receivers").is_some();
    if has_outputs && has_tiercel_receivers {
        let reason = "outputs are overridden by `aggregator.config.receivers`";
        converter.report_setting("falcosidekick.config", reason);
    } else if has_outputs && values.get("falcosidekick.enabled").is_none() {
        let reason =
            "unlike in Falco, outputs are enabled when this is unset; set it to true or false";
        converter.report_setting("falcosidekick.enabled", reason);
    }

    let uses_outputs = has_outputs && !has_tiercel_receivers;
    for (key, section) in converted.as_object().into_iter().flatten() {
        let is_routing = key == "route" || key == "receivers";
        if uses_outputs || !is_routing {
            set(target, &format!("aggregator.config.{key}"), section.clone());
        }
    }
}
