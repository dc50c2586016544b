//! Converts the values of Falco's Helm chart to the values of our chart. The pods of our chart also
//! run this conversion when they start.

use std::path::{Path, PathBuf};

use anyhow::{anyhow, ensure};
use serde_json::{Value, json};

use super::converter::{Converter, Reason};
use super::input::{Variables, parse};
use super::options::{merge, pointer, set};
use super::rule::{Rule, rules};
use super::section::{Section, text};
use super::{falco_notifications, falco_rules};

/// The default values of our chart.
pub(super) const OWN_VALUES: &str = include_str!("../../../deploy/helm/tiercel/values.yaml");

/// Maps the values of Falco that shape Kubernetes objects to ours. Our chart uses the same file.
const OBJECT_VALUES: &str = include_str!("../../../deploy/helm/tiercel/falco-values.yaml");

/// The values that name CRI sockets, each with one of Falco's default sockets.
const CRI_SOCKETS: [(&str, &str); 7] = [
    (
        "collectors.containerEngine.engines.cri.sockets",
        "/run/containerd/containerd.sock",
    ),
    (
        "collectors.containerEngine.engines.containerd.sockets",
        "/run/k3s/containerd/containerd.sock",
    ),
    (
        "collectors.containerd.socket",
        "/run/containerd/containerd.sock",
    ),
    ("collectors.crio.socket", "/run/crio/crio.sock"),
    ("containerd.socket", "/run/containerd/containerd.sock"),
    ("crio.socket", "/run/crio/crio.sock"),
    (
        "falco.container_engines.cri.sockets",
        "/run/host-containerd/containerd.sock",
    ),
];

/// Converts values.yaml. `variables` holds the content of falcosidekick's Secrets. It is `Some`
/// only when a pod of our chart runs the conversion.
pub(super) fn convert(
    text: &str,
    variables: Option<Variables>,
    converter: &mut Converter,
) -> anyhow::Result<Value> {
    // The table has the rules for values that need no code of their own.
    let table = parse(include_str!("falco_values.yaml"))?;
    let mut source = parse_values(text)?;
    remove_disabled_sidekick(&mut source, converter);
    remove_disabled_web_ui(&mut source, converter);
    let values = Section::root(&source);

    // Each step adds to the values of our chart in `target`. The converter tracks what has been
    // read, so that the rest can be reported at the end.
    let mut target = json!({"falcoName": "falco"});
    copy_object_values(&values, converter, &mut target)?;
    convert_web_ui(&values, converter, &mut target);
    converter.apply(&table, &values, &mut target);
    falco_rules::convert(&values, converter, &mut target);
    convert_outputs(&values, converter, &mut target);
    let is_in_pod = variables.is_some();
    convert_grpc(&values, is_in_pod, converter, &mut target);
    convert_plugins(&values, converter, &mut target);
    convert_sockets(&values, converter, &mut target);
    falco_notifications::convert(&values, variables, converter, &mut target);
    copy_own_values(&values, converter, &mut target)?;

    report_unread(&table, &values, converter);
    Ok(target)
}

/// Parses values as Helm does: unlike with [`parse`], a quoted `"true"` remains a text.
pub(super) fn parse_values(text: &str) -> anyhow::Result<Value> {
    // The error must not quote the file, which contains secrets.
    let values = serde_saphyr::from_str::<Value>(text)
        .map_err(|error| anyhow!("{}", error.without_snippet()))?;
    ensure!(values.is_object(), "expected YAML with keys and values");
    Ok(values)
}

/// Removes and returns a section if it has `enabled: false`.
fn take_if_disabled(source: &mut Value, path: &str) -> Option<Value> {
    let section = source.pointer_mut(&pointer(path))?;
    (section["enabled"] == false).then(|| section.take())
}

/// Removes the values of falcosidekick if it is disabled, and reports them.
fn remove_disabled_sidekick(source: &mut Value, converter: &mut Converter) {
    let Some(mut sidekick) = take_if_disabled(source, "falcosidekick") else {
        return;
    };

    // These two values are not worth a report.
    sidekick["enabled"].take();
    sidekick["fullfqdn"].take();
    let section = Section {
        path: "falcosidekick".to_owned(),
        ..Section::root(&sidekick)
    };
    converter.leave_out_rest(&section, Reason::Text("`falcosidekick.enabled` is false"));
}

/// Removes the values of the web UI of falcosidekick if it is disabled. Reports them only if the
/// user has configured the web UI, because they are often just the defaults.
fn remove_disabled_web_ui(source: &mut Value, converter: &mut Converter) {
    let Some(web_ui) = take_if_disabled(source, "falcosidekick.webui") else {
        return;
    };

    let is_configured = web_ui["user"]
        .as_str()
        .is_some_and(|user| user != "admin:admin")
        || is_set(&web_ui["ingress"]["enabled"])
        || is_set(&web_ui["existingSecret"])
        || is_set(&web_ui["redis"]["storageClass"]);
    if is_configured {
        converter.leave_out(
            "falcosidekick.webui",
            "`falcosidekick.webui.enabled` is false",
        );
    }
}

fn is_set(value: &Value) -> bool {
    ![json!(null), json!(false), json!(""), json!([]), json!({})].contains(value)
}

/// Copies the values that shape Kubernetes objects, as the templates of our chart do.
fn copy_object_values(
    values: &Section<'_>,
    converter: &mut Converter,
    target: &mut Value,
) -> anyhow::Result<()> {
    for (setting, option) in rules(&parse(OBJECT_VALUES)?) {
        // A path into a list, such as `hosts.0.host`, marks the whole list as read.
        converter.take(values, setting.split(".0.").next().unwrap_or(setting));
        let value = values.value.pointer(&pointer(setting));
        let Some(mut value) = value.filter(|value| is_set(value)).cloned() else {
            continue;
        };

        // If several lists go to the same option, their items are joined without duplicates.
        let option = text(option);
        if let Some(Value::Array(earlier)) = target.pointer(&pointer(&option))
            && let Value::Array(items) = &mut value
        {
            items.retain(|item| !earlier.contains(item));
            items.splice(..0, earlier.clone());
        }
        set(target, &option, value);
    }
    Ok(())
}

/// Converts the ingress and the storage of the web UI of falcosidekick.
fn convert_web_ui(values: &Section<'_>, converter: &mut Converter, target: &mut Value) {
    let web_ui = &values.value["falcosidekick"]["webui"];

    let hosts = &web_ui["ingress"]["hosts"];
    let first_path = hosts[0]["paths"][0]["path"].as_str();
    if hosts.get(1).is_some() || first_path.is_some_and(|path| path != "/") {
        let reason = "the web UI is at / of the first host";
        converter.leave_out("falcosidekick.webui.ingress.hosts", reason);
    }

    if web_ui["redis"]["storageEnabled"] == false {
        let aggregator = json!({"replicas": 1, "persistence": {"enabled": false}});
        merge(target, json!({"aggregator": aggregator}));
    }
}

/// Copies values of our own chart that the file contains. They override the converted values.
fn copy_own_values(
    values: &Section<'_>,
    converter: &mut Converter,
    target: &mut Value,
) -> anyhow::Result<()> {
    for (name, _) in parse(OWN_VALUES)?.as_object().into_iter().flatten() {
        if let Some(own) = converter.take(values, name) {
            merge(target, json!({name: own.value}));
        }
    }
    Ok(())
}

/// Reports the values that no conversion has read. The table can have a rule such as `image.else`
/// for the unread values of a section; all other values are unknown.
fn report_unread(table: &Value, values: &Section<'_>, converter: &mut Converter) {
    for (name, entry) in rules(table) {
        let Some(section) = name.strip_suffix(".else").and_then(|path| values.get(path)) else {
            continue;
        };
        if let Some(reason) = Rule::of(entry).and_then(Rule::reason) {
            converter.leave_out_rest(&section, Reason::Text(reason));
        }
        converter.mark(&section);
    }

    converter.leave_out_rest(values, Reason::Unknown);
}

/// Converts the outputs of Falco itself, except for standard output and gRPC.
fn convert_outputs(values: &Section<'_>, converter: &mut Converter, target: &mut Value) {
    // `falco.json_output` applies to all outputs. It has already been converted to the format of
    // standard output.
    let stdout = &target["agent"]["config"]["outputs"]["stdout"];
    let format = if stdout["format"] == "json" {
        "json"
    } else {
        "text"
    };

    // Syslog output is not imported. Report that only if standard output is disabled too.
    if converter.take_flag(values, "falco.syslog_output.enabled") && stdout["enabled"] == false {
        let reason = "add a receiver of the kind `syslog`";
        converter.leave_out("falco.syslog_output.enabled", reason);
    }

    let mut outputs = json!({});
    if let Some(path) = file_output(values, &target["agent"]["volumeMounts"], converter) {
        outputs["file"] = json!({"enabled": true, "format": format, "path": path});
    }
    if let Some(command) = program_output(values, converter) {
        outputs["program"] = json!({"enabled": true, "format": format, "command": command});
    }

    // The certificates are read even if the output is not used, so that they are marked as read.
    let certificates = http_certificates(values, converter);
    if let Some(url) = http_output(values, converter) {
        outputs["http"] = json!({"enabled": true, "format": format, "url": url});
        merge(&mut outputs["http"], certificates);
    }

    if outputs != json!({}) {
        merge(target, json!({"agent": {"config": {"outputs": outputs}}}));
    }
}

/// Returns the path for the file output, if that output is enabled.
fn file_output(values: &Section<'_>, mounts: &Value, converter: &mut Converter) -> Option<PathBuf> {
    let name = converter.take_text(values, "falco.file_output.filename");
    if !converter.take_flag(values, "falco.file_output.enabled") {
        return None;
    }

    let path = Path::new(name.as_deref().unwrap_or("events.txt"));
    let mut mounts = mounts.as_array().into_iter().flatten();
    if path.starts_with("/dev") || mounts.any(|mount| path.starts_with(text(&mount["mountPath"]))) {
        return Some(path.to_owned());
    }

    // The root file system of the agent is read-only, so the file goes to the data directory.
    if path.is_absolute() {
        let reason = "no volume has this path; it is in /var/lib/tiercel";
        converter.leave_out("falco.file_output.filename", reason);
    }
    Some(Path::new("/var/lib/tiercel").join(path.file_name().unwrap_or_default()))
}

/// Returns the command for the program output, if that output is enabled.
fn program_output(values: &Section<'_>, converter: &mut Converter) -> Option<String> {
    let is_enabled = converter.take_flag(values, "falco.program_output.enabled");
    let command = converter.take_text(values, "falco.program_output.program")?;
    if !is_enabled {
        return None;
    }

    let reason = "it finds only BusyBox in the image, without jq and curl";
    converter.leave_out("falco.program_output.program", reason);
    Some(command)
}

/// Returns the URL for the HTTP output, if that output is enabled and does not go to falcosidekick.
fn http_output(values: &Section<'_>, converter: &mut Converter) -> Option<String> {
    let is_enabled = converter.take_flag(values, "falco.http_output.enabled");
    let url = converter.take_text(values, "falco.http_output.url");

    // With falcosidekick, Falco's chart enables the output, and gives it a URL unless it has one.
    let has_sidekick = values.value["falcosidekick"]["enabled"] == true;
    if !is_enabled && !has_sidekick {
        return None;
    }
    let Some(url) = url else {
        if !has_sidekick {
            converter.leave_out("falco.http_output.enabled", "there is no URL");
        }
        return None;
    };

    // The aggregators replace the falcosidekick of this Helm release, whose Service is named
    // `RELEASE-falcosidekick`. Our chart passes the name of the release as the value `release`.
    let goes_to_sidekick = if has_sidekick {
        url.contains("falcosidekick")
    } else {
        let release = values.value["release"].as_str().unwrap_or("falco");
        url.contains(&format!("//{release}-falcosidekick"))
    };
    if goes_to_sidekick {
        let reason = "the agents send their alerts to the aggregators";
        converter.leave_out("falco.http_output.url", reason);
        return None;
    }
    Some(url)
}

/// Returns the options of the HTTP output that name its certificates and its key.
fn http_certificates(values: &Section<'_>, converter: &mut Converter) -> Value {
    let mut options = json!({});
    let bundle = converter.take_text(values, "falco.http_output.ca_bundle");
    let ca = converter.take_text(values, "falco.http_output.ca_cert");
    if let Some(ca) = ca.or(bundle) {
        options["ca_file"] = ca.into();
    }

    let certificate = converter.take_text(values, "falco.http_output.client_cert");
    let key = converter.take_text(values, "falco.http_output.client_key");
    if converter.take_flag(values, "falco.http_output.mtls") {
        let default = |name| format!("/etc/falco/certs/client/{name}");
        options["cert_file"] = certificate.unwrap_or_else(|| default("client.crt")).into();
        options["key_file"] = key.unwrap_or_else(|| default("client.key")).into();
    }
    options
}

/// Makes the gRPC output listen on the network if it did so in Falco. The port is always 5060,
/// because our chart has certificates, a Service and a NetworkPolicy only for that port.
/// `is_in_pod` is true when a pod of our chart runs the conversion.
fn convert_grpc(
    values: &Section<'_>,
    is_in_pod: bool,
    converter: &mut Converter,
    target: &mut Value,
) {
    let address = values
        .get_text("falco.grpc.bind_address")
        .filter(|address| !address.starts_with("unix:"));
    if let Some(address) = &address
        && !address.ends_with(":5060")
    {
        converter.leave_out("falco.grpc.bind_address", "the port is 5060");
    }

    // In Falco, an empty socket path also means listening on the network. When the conversion runs
    // in a pod, our chart handles this case: it opens the port only if it has certificates.
    let has_empty_socket_path = values.value["falco"]["grpc"]["unixSocketPath"] == "";
    if address.is_some() || (has_empty_socket_path && !is_in_pod) {
        set(
            target,
            "agent.config.outputs.grpc.listen",
            "[::]:5060".into(),
        );
    }
}

/// Converts the plugin `k8saudit`, and reports other loaded plugins that need attention.
fn convert_plugins(values: &Section<'_>, converter: &mut Converter, target: &mut Value) {
    let plugins = converter
        .take(values, "falco.plugins")
        .map(|list| list.children())
        .unwrap_or_default();
    let loaded = converter.take_list(values, "falco.load_plugins");

    for name in loaded.unwrap_or_default() {
        let path = format!("falco.plugins[{name}]");
        match name.as_str() {
            "json" => {}
            "k8saudit" => {
                let plugin = plugins.iter().find(|plugin| plugin.value["name"] == name);
                set(
                    target,
                    "agent.config.kubernetes_audit",
                    audit_options(plugin),
                );
            }
            "container" | "k8smeta" => converter.leave_out(&path, "set `collectors`"),
            _ => converter.leave_out(&path, "not supported"),
        }
    }
}

/// Returns `kubernetes_audit` for the settings of the plugin `k8saudit`, or for its defaults. The
/// plugin either reads a file or listens for webhooks.
fn audit_options(plugin: Option<&Section<'_>>) -> Value {
    let source = plugin.and_then(|plugin| plugin.get_text("open_params"));
    let source = source.as_deref().unwrap_or("http://:9765/k8s-audit").trim();
    let Some((scheme @ ("http" | "https"), address)) = source.split_once("://") else {
        let file = source
            .trim_start_matches("tail://")
            .trim_start_matches("file://");
        return json!({"file": file});
    };

    let (host, path) = address.split_once('/').unwrap_or((address, ""));
    let listen = if host.starts_with(':') {
        format!("[::]{host}")
    } else {
        host.to_owned()
    };
    let mut webhook = json!({"listen": listen, "path": format!("/{path}")});

    if scheme == "https" {
        let file = plugin.and_then(audit_certificate);
        let file = file.as_deref().unwrap_or("/etc/falco/falco.pem");
        webhook["tls"] = json!({"cert_file": file, "key_file": file});
    }
    json!({"webhook": webhook})
}

/// Returns the file with the certificate and the key of the plugin `k8saudit`.
fn audit_certificate(plugin: &Section<'_>) -> Option<String> {
    // `init_config` is a mapping, or a text with YAML or JSON.
    let config = plugin.get("init_config")?.value;
    let parsed = config.as_str().and_then(|text| parse(text).ok());
    let config = parsed.as_ref().unwrap_or(config);
    config["sslCertificate"].as_str().map(str::to_owned)
}

/// Sets the CRI sockets if the values name one that is not a default of Falco. The default sockets
/// then stay in use after the named ones.
fn convert_sockets(values: &Section<'_>, converter: &mut Converter, target: &mut Value) {
    let mut named = Vec::new();
    for (path, _) in CRI_SOCKETS {
        named.extend(converter.take_list(values, path).unwrap_or_default());
    }

    let defaults = CRI_SOCKETS.map(|(_, socket)| socket.to_owned());
    if named.iter().all(|socket| defaults.contains(socket)) {
        return;
    }

    let mut sockets = Vec::new();
    for socket in named.into_iter().chain(defaults) {
        if !sockets.contains(&socket) {
            sockets.push(socket);
        }
    }
    set(
        target,
        "agent.config.containers.sockets.cri",
        sockets.into(),
    );
}
