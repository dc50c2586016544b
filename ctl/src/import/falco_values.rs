//! Converts the values of Falco's Helm chart to those of our chart, which does the same when it is installed with them.

use serde_json::{Value, json};

use super::converter::{Converter, Section, has, rules, set};
use super::{falcosidekick, parse};

/// The Secret with the files that the receivers need.
const SECRET: &str = "tiercel-receivers";

/// Values that have the same meaning in our chart.
const UNCHANGED: [&str; 10] = [
    "images",
    "customRules",
    "ruleBundles",
    "agent",
    "aggregator",
    "ingress",
    "httpRoute",
    "certificates",
    "networkPolicy",
    "monitoring",
];

pub(super) fn convert(text: &str, converter: &mut Converter) -> anyhow::Result<Value> {
    let table = parse(include_str!("../../../deploy/helm/tiercel/falco-values.yaml"))?;
    let source = parse(text)?;
    let values = Section::root(&source);
    let mut target = json!({});
    for own in UNCHANGED.iter().filter_map(|name| values.get(name)) {
        set(&mut target, &own.path, own.value.clone());
    }
    converter.apply(&table, &values, &mut target);
    // The converter skips empty values, but this one selects the port.
    if source["falco"]["grpc"]["unixSocketPath"] == "" {
        set(&mut target, "agent.config.outputs.grpc.listen", "0.0.0.0:5060".into());
    }
    convert_ingress(&source["falcosidekick"]["webui"]["ingress"], converter, &mut target);
    if let Some(config) = values.get("falcosidekick.config").filter(|_| source["falcosidekick"]["enabled"] == false) {
        converter.leave_out(&config.path, "`falcosidekick.enabled` is false");
    } else if let Some(config) = values.get("falcosidekick.config") {
        let config = falcosidekick::convert_section(&Section::root(config.value), converter);
        for section in Section::root(&config).children() {
            set(&mut target, &format!("aggregator.config.{}", section.path), section.value.clone());
        }
        if converter.has_secrets() {
            set(&mut target, "aggregator.secretName", SECRET.into());
        }
    }
    if let Some(user) = values.get("falcosidekick.webui.user") {
        converter.leave_out(&user.path, "it contains a password; pass it to `helm install` with `--set`");
    }
    for (name, rule) in rules(&table) {
        let Some(section) = name.strip_suffix(".else").and_then(|path| values.get(path)) else { continue };
        if let Some(reason) = rule.as_str().and_then(|rule| rule.strip_prefix("- ")) {
            converter.leave_out_rest(&section, &json!({"else": reason}));
        }
        converter.mark(&section);
    }
    converter.leave_out_rest(&values, &json!({"else": "unknown value"}));
    Ok(target)
}

/// Falco's chart has lists where ours has one host.
fn convert_ingress(ingress: &Value, converter: &mut Converter, target: &mut Value) {
    for (name, value) in
        [("ingress.host", &ingress["hosts"][0]["host"]), ("ingress.tlsSecretName", &ingress["tls"][0]["secretName"])]
    {
        if value.is_string() && !has(target, name) {
            set(target, name, value.clone());
        }
    }
    if ingress["hosts"].get(1).is_some() {
        converter.leave_out("falcosidekick.webui.ingress.hosts", "only the first one is used");
    }
}
