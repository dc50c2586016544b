//! Converts Falco Helm values to Tiercel Helm values. Our chart's pods also run this conversion at
//! startup.

use std::path::{Path, PathBuf};

use anyhow::{anyhow, ensure};
use serde_json::{Value, json};

use super::converter::{Converter, Reason};
use super::input::{Variables, parse};
use super::options::{merge, pointer, set};
use super::rule::{Rule, rules};
use super::section::{Section, text};
use super::{falco_notifications, falco_rules};

/// Our chart's default values.
pub(super) const TIERCEL_VALUES: &str = include_str!("../../../deploy/helm/tiercel/values.yaml");

/// Maps Falco chart values to Tiercel chart values, for the values that configure Kubernetes
/// objects. Our chart's templates use the same file.
const OBJECT_VALUE_MAPPING: &str = include_str!("../../../deploy/helm/tiercel/falco-values.yaml");

/// The CRI socket settings, each paired with one of Falco's default sockets.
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

/// Converts values.yaml. `variables` holds the contents of falcosidekick's Secrets, and is only
/// `Some` when running in one of our chart's pods.
pub(super) fn convert(
    text: &str,
    variables: Option<Variables>,
    converter: &mut Converter,
) -> anyhow::Result<Value> {
    // This conversion table covers the values that don't need custom code.
    let table = parse(include_str!("falco_values.yaml"))?;
    let mut source = parse_values(text)?;
    remove_disabled_sidekick(&mut source, converter);
    remove_disabled_web_ui(&mut source, converter);
    let values = Section::root(&source);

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
    copy_tiercel_values(&values, converter, &mut target)?;

    report_unread(&table, &values, converter);
    Ok(target)
}

/// Parses values the way Helm does. Unlike [`parse`], keeps a quoted `"true"` as a string.
pub(super) fn parse_values(text: &str) -> anyhow::Result<Value> {
    // The error must not quote the file, which contains secrets.
    let values = serde_saphyr::from_str::<Value>(text)
        .map_err(|error| anyhow!("{}", error.without_snippet()))?;
    ensure!(values.is_object(), "expected a YAML mapping");
    Ok(values)
}

/// Removes and returns a section if it has `enabled: false`.
fn take_if_disabled(source: &mut Value, path: &str) -> Option<Value> {
    let section = source.pointer_mut(&pointer(path))?;
    (section["enabled"] == false).then(|| section.take())
}

/// Removes and reports the falcosidekick values if falcosidekick is disabled.
fn remove_disabled_sidekick(source: &mut Value, converter: &mut Converter) {
    let Some(mut sidekick) = take_if_disabled(source, "falcosidekick") else {
        return;
    };

    // These two aren't worth reporting.
    sidekick["enabled"].take();
    sidekick["fullfqdn"].take();
    let section = Section {
        path: "falcosidekick".to_owned(),
        ..Section::root(&sidekick)
    };
    converter.skip_unread(&section, Reason::Text("`falcosidekick.enabled` is false"));
}

/// Removes the falcosidekick-ui values if the UI is disabled. They are often just the defaults, so
/// they are reported only if they customize the user, Secret, ingress or storage class.
fn remove_disabled_web_ui(source: &mut Value, converter: &mut Converter) {
    let Some(web_ui) = take_if_disabled(source, "falcosidekick.webui") else {
        return;
    };

    let is_customized = web_ui["user"]
        .as_str()
        .is_some_and(|user| user != "admin:admin")
        || is_set(&web_ui["ingress"]["enabled"])
        || is_set(&web_ui["existingSecret"])
        || is_set(&web_ui["redis"]["storageClass"]);
    if is_customized {
        converter.report_setting(
            "falcosidekick.webui",
            "`falcosidekick.webui.enabled` is false",
        );
    }
}

fn is_set(value: &Value) -> bool {
    ![json!(null), json!(false), json!(""), json!([]), json!({})].contains(value)
}

/// Copies the values that configure Kubernetes objects, mirroring our chart's templates.
fn copy_object_values(
    values: &Section<'_>,
    converter: &mut Converter,
    target: &mut Value,
) -> anyhow::Result<()> {
    for (setting, option) in rules(&parse(OBJECT_VALUE_MAPPING)?) {
        // A path into a list, such as `hosts.0.host`, marks the whole list as read.
        converter.take(values, setting.split(".0.").next().unwrap_or(setting));
        let value = values.value.pointer(&pointer(setting));
        let Some(mut value) = value.filter(|value| is_set(value)).cloned() else {
            continue;
        };

        // Merge and deduplicate lists that map to the same option.
        let option = text(option);
        if let Some(Value::Array(existing)) = target.pointer(&pointer(&option))
            && let Value::Array(items) = &mut value
        {
            items.retain(|item| !existing.contains(item));
            items.splice(..0, existing.clone());
        }
        set(target, &option, value);
    }
    Ok(())
}

/// Converts the falcosidekick-ui ingress and storage settings.
fn convert_web_ui(values: &Section<'_>, converter: &mut Converter, target: &mut Value) {
    let web_ui = &values.value["falcosidekick"]["webui"];

    let hosts = &web_ui["ingress"]["hosts"];
    let first_path = hosts[0]["paths"][0]["path"].as_str();
    if hosts.get(1).is_some() || first_path.is_some_and(|path| path != "/") {
        let reason = "the web UI is only served at / on the first host";
        converter.report_setting("falcosidekick.webui.ingress.hosts", reason);
    }

    if web_ui["redis"]["storageEnabled"] == false {
        let aggregator = json!({"replicas": 1, "persistence": {"enabled": false}});
        merge(target, json!({"aggregator": aggregator}));
    }
}

/// Copies any Tiercel chart values in the input. These override the converted values.
fn copy_tiercel_values(
    values: &Section<'_>,
    converter: &mut Converter,
    target: &mut Value,
) -> anyhow::Result<()> {
    for (name, _) in parse(TIERCEL_VALUES)?.as_object().into_iter().flatten() {
        if let Some(section) = converter.take(values, name) {
            merge(target, json!({name: section.value}));
        }
    }
    Ok(())
}

/// Reports unread values as unknown, unless their section has a fallback rule such as `image.else`.
fn report_unread(table: &Value, values: &Section<'_>, converter: &mut Converter) {
    for (name, entry) in rules(table) {
        let Some(section) = name.strip_suffix(".else").and_then(|path| values.get(path)) else {
            continue;
        };
        if let Some(reason) = Rule::from_entry(entry).and_then(Rule::skip_reason) {
            converter.skip_unread(&section, Reason::Text(reason));
        }
        converter.mark_read(&section);
    }

    converter.skip_unread(values, Reason::Unknown);
}

/// Converts Falco's own outputs, except for stdout and gRPC.
fn convert_outputs(values: &Section<'_>, converter: &mut Converter, target: &mut Value) {
    // `falco.json_output` applies to all outputs. The conversion table has already mapped it to the
    // stdout output's `format`, so read it from there.
    let stdout = &target["agent"]["config"]["outputs"]["stdout"];
    let format = if stdout["format"] == "json" {
        "json"
    } else {
        "text"
    };

    // The syslog output is never imported, but that is reported only if the stdout output is
    // disabled.
    if converter.take_flag(values, "falco.syslog_output.enabled") && stdout["enabled"] == false {
        let reason = "add a `syslog` receiver";
        converter.report_setting("falco.syslog_output.enabled", reason);
    }

    let mut outputs = json!({});
    if let Some(path) = file_output(values, &target["agent"]["volumeMounts"], converter) {
        outputs["file"] = json!({"enabled": true, "format": format, "path": path});
    }
    if let Some(command) = program_output(values, converter) {
        outputs["program"] = json!({"enabled": true, "format": format, "command": command});
    }

    // Mark the certificates as read even if the output is unused.
    let certificates = http_certificates(values, converter);
    if let Some(url) = http_output(values, converter) {
        outputs["http"] = json!({"enabled": true, "format": format, "url": url});
        merge(&mut outputs["http"], certificates);
    }

    if outputs != json!({}) {
        merge(target, json!({"agent": {"config": {"outputs": outputs}}}));
    }
}

/// Returns the file output's path, if the output is enabled.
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

    // The agent's root filesystem is read-only, so use the data directory.
    if path.is_absolute() {
        let reason = "path is not on a mounted volume; writing to /var/lib/tiercel instead";
        converter.report_setting("falco.file_output.filename", reason);
    }
    Some(Path::new("/var/lib/tiercel").join(path.file_name().unwrap_or_default()))
}

/// Returns the program output's command, if the output is enabled.
fn program_output(values: &Section<'_>, converter: &mut Converter) -> Option<String> {
    let is_enabled = converter.take_flag(values, "falco.program_output.enabled");
    let command = converter.take_text(values, "falco.program_output.program")?;
    if !is_enabled {
        return None;
    }

    let reason = "the image only includes BusyBox; jq and curl are not available";
    converter.report_setting("falco.program_output.program", reason);
    Some(command)
}

/// Returns the HTTP output's URL, unless the output is disabled or points to falcosidekick.
fn http_output(values: &Section<'_>, converter: &mut Converter) -> Option<String> {
    let is_enabled = converter.take_flag(values, "falco.http_output.enabled");
    let url = converter.take_text(values, "falco.http_output.url");

    // When falcosidekick is enabled, Falco's chart enables this output and sets a default URL.
    let has_sidekick = values.value["falcosidekick"]["enabled"] == true;
    if !is_enabled && !has_sidekick {
        return None;
    }
    let Some(url) = url else {
        if !has_sidekick {
            converter.report_setting("falco.http_output.enabled", "no URL is set");
        }
        return None;
    };

    // The aggregators replace this Helm release's `RELEASE-falcosidekick` Service, so an output
    // that points to it is no longer needed. Our chart passes the release name in the `release`
    // value.
    let targets_sidekick = if has_sidekick {
        url.contains("falcosidekick")
    } else {
        let release = values.value["release"].as_str().unwrap_or("falco");
        url.contains(&format!("//{release}-falcosidekick"))
    };
    if targets_sidekick {
        let reason = "agents send alerts directly to the aggregators";
        converter.report_setting("falco.http_output.url", reason);
        return None;
    }
    Some(url)
}

/// Returns the HTTP output's certificate and key options.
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

/// Exposes the gRPC output on the network if Falco did. Always uses port 5060, the only port for
/// which our chart sets up certificates, a Service and a NetworkPolicy.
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
        converter.report_setting("falco.grpc.bind_address", "the port is always 5060");
    }

    // Falco also listens on the network if the socket path is empty. When this conversion runs in a
    // pod, leave that case to our chart, which opens the port only if certificates are available.
    let has_empty_socket_path = values.value["falco"]["grpc"]["unixSocketPath"] == "";
    if address.is_some() || (has_empty_socket_path && !is_in_pod) {
        set(
            target,
            "agent.config.outputs.grpc.listen",
            "[::]:5060".into(),
        );
    }
}

/// Converts the `k8saudit` plugin and reports other loaded plugins that need attention.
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
            "container" | "k8smeta" => converter.report_setting(&path, "use `collectors` instead"),
            _ => converter.report_setting(&path, "not supported"),
        }
    }
}

/// Builds `kubernetes_audit` from the `k8saudit` plugin's settings or defaults. The plugin either
/// reads a file or listens for webhooks. It has no authentication, and may be idle on most nodes.
fn audit_options(plugin: Option<&Section<'_>>) -> Value {
    let source = plugin.and_then(|plugin| plugin.get_text("open_params"));
    let source = source.as_deref().unwrap_or("http://:9765/k8s-audit").trim();
    let Some((scheme @ ("http" | "https"), address)) = source.split_once("://") else {
        let file = source
            .trim_start_matches("tail://")
            .trim_start_matches("file://");
        return json!({"file": file, "idle_timeout": "0s"});
    };

    let (host, path) = address.split_once('/').unwrap_or((address, ""));
    let listen = if host.starts_with(':') {
        format!("[::]{host}")
    } else {
        host.to_owned()
    };
    let mut webhook =
        json!({"listen": listen, "path": format!("/{path}"), "allow_unauthenticated": true});

    if scheme == "https" {
        let file = plugin.and_then(audit_certificate);
        let file = file.as_deref().unwrap_or("/etc/falco/falco.pem");
        webhook["tls"] = json!({"cert_file": file, "key_file": file});
    }
    json!({"webhook": webhook, "idle_timeout": "0s"})
}

/// Returns the path to the `k8saudit` plugin's combined certificate and key file.
fn audit_certificate(plugin: &Section<'_>) -> Option<String> {
    // `init_config` is either a mapping or a string containing YAML or JSON.
    let config = plugin.get("init_config")?.value;
    let parsed = config.as_str().and_then(|text| parse(text).ok());
    let config = parsed.as_ref().unwrap_or(config);
    config["sslCertificate"].as_str().map(str::to_owned)
}

/// Sets the CRI sockets if the values include a non-default socket. Falco's defaults are appended
/// after the configured sockets.
fn convert_sockets(values: &Section<'_>, converter: &mut Converter, target: &mut Value) {
    let mut configured_sockets = Vec::new();
    for (path, _) in CRI_SOCKETS {
        configured_sockets.extend(converter.take_list(values, path).unwrap_or_default());
    }

    let defaults = CRI_SOCKETS.map(|(_, socket)| socket.to_owned());
    if configured_sockets
        .iter()
        .all(|socket| defaults.contains(socket))
    {
        return;
    }

    let mut sockets = Vec::new();
    for socket in configured_sockets.into_iter().chain(defaults) {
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
