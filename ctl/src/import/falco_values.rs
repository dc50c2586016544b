//! Converts the values of Falco's Helm chart to those of our chart. The pods of the chart do so at their start.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow};
use serde_json::{Value, json};

use super::converter::{Converter, Section, rules, set, text};
use super::rule::Rule;
use super::{falco_rules, falcosidekick, merge, parse};

/// The Secret with the files that the receivers need.
const SECRET: &str = "tiercel-receivers";

/// The variable of falcosidekick-ui with `NAME:PASSWORD`.
const USER_VARIABLE: &str = "FALCOSIDEKICK_UI_USER";

/// Values with sockets of CRI, each with one of Falco's defaults. These stay in use beside another socket.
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

/// `variables` are those in the Secrets of falcosidekick, if the chart runs the conversion.
pub(super) fn convert(
    text: &str,
    variables: Option<Vec<(String, String)>>,
    converter: &mut Converter,
) -> anyhow::Result<Value> {
    let table = parse(include_str!("falco_values.yaml"))?;
    // Unlike `parse`, it keeps "true" a text, as Helm does. Its message would quote the file, which has secrets.
    let source = serde_saphyr::from_str::<Value>(text)
        .map_err(|error| anyhow!("{}", error.without_snippet()))?;
    let mut source = Some(source)
        .filter(Value::is_object)
        .context("expected YAML with keys and values")?;
    for path in ["falcosidekick", "falcosidekick.webui"] {
        let section = source.pointer_mut(&format!("/{}", path.replace('.', "/")));
        let Some(mut rest) = section.filter(|it| it["enabled"] == false).map(Value::take) else {
            continue;
        };
        // The rest of `webui` can be defaults.
        if path == "falcosidekick" {
            rest["enabled"].take();
            rest["fullfqdn"].take();
            let rest = Section {
                path: path.to_owned(),
                ..Section::root(&rest)
            };
            converter.leave_out_rest(&rest, &json!({"else": "`falcosidekick.enabled` is false"}));
        } else if rest["user"]
            .as_str()
            .is_some_and(|user| user != "admin:admin")
            || [
                &rest["ingress"]["enabled"],
                &rest["existingSecret"],
                &rest["redis"]["storageClass"],
            ]
            .iter()
            .any(|it| !is_unset(it))
        {
            converter.leave_out(path, "`falcosidekick.webui.enabled` is false");
        }
    }
    let values = Section::root(&source);
    let mut target = json!({});
    objects(&values, converter, &mut target)?;
    converter.apply(&table, &values, &mut target);
    falco_rules::convert(&values, converter, &mut target);
    outputs(&values, converter, &mut target);
    grpc(&values, variables.is_some(), converter, &mut target);
    plugins(&values, converter, &mut target);
    sockets(&values, converter, &mut target);
    notifications(&values, variables, converter, &mut target);
    for name in parse(include_str!("../../../deploy/helm/tiercel/values.yaml"))?
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, _)| name)
    {
        converter
            .take(&values, name)
            .into_iter()
            .for_each(|own| merge(&mut target, json!({name: own.value})));
    }
    for (name, rule) in rules(&table) {
        let Some(section) = name.strip_suffix(".else").and_then(|path| values.get(path)) else {
            continue;
        };
        if let Some(reason) = Rule::of(rule).and_then(Rule::reason) {
            converter.leave_out_rest(&section, &json!({"else": reason}));
        }
        converter.mark(&section);
    }
    converter.leave_out_rest(&values, &json!({"else": "unknown value", "suggests": true}));
    Ok(target)
}

/// Does what the templates of the chart do.
fn objects(
    values: &Section<'_>,
    converter: &mut Converter,
    target: &mut Value,
) -> anyhow::Result<()> {
    for (from, to) in rules(&parse(include_str!(
        "../../../deploy/helm/tiercel/falco-values.yaml"
    ))?) {
        converter.take(values, from.split(".0.").next().unwrap_or(from));
        let find = |tree: &Value, path: &str| {
            tree.pointer(&format!("/{}", path.replace('.', "/")))
                .cloned()
        };
        let Some(mut value) = find(values.value, from).filter(|value| !is_unset(value)) else {
            continue;
        };
        if let (Some(Value::Array(before)), Value::Array(items)) =
            (find(target, &text(to)), &mut value)
        {
            items.retain(|item| !before.contains(item));
            items.splice(..0, before);
        }
        set(target, &text(to), value);
    }
    let webui = &values.value["falcosidekick"]["webui"];
    let hosts = &webui["ingress"]["hosts"];
    if hosts.get(1).is_some()
        || hosts[0]["paths"][0]["path"]
            .as_str()
            .is_some_and(|path| path != "/")
    {
        converter.leave_out(
            "falcosidekick.webui.ingress.hosts",
            "the web UI is at / of the first host",
        );
    }
    if webui["redis"]["storageEnabled"] == false {
        merge(
            target,
            json!({"aggregator": {"replicas": 1, "persistence": {"enabled": false}}}),
        );
    }
    Ok(())
}

fn is_unset(value: &Value) -> bool {
    [json!(null), json!(false), json!(""), json!([]), json!({})].contains(value)
}

fn outputs(values: &Section<'_>, converter: &mut Converter, target: &mut Value) {
    let mut take = |path: &str| {
        converter
            .take(values, &format!("falco.{path}"))
            .map(|value| value.text())
    };
    let is_json = target["agent"]["config"]["outputs"]["stdout"]["format"] == "json";
    let format = if is_json { "json" } else { "text" };
    let [file, program, http] = ["file", "program", "http"]
        .map(|it| take(&format!("{it}_output.enabled")).is_some_and(|it| it == "true"));
    let name = take("file_output.filename").unwrap_or_else(|| "events.txt".to_owned());
    let is_only_syslog = take("syslog_output.enabled").is_some_and(|it| it == "true")
        && target["agent"]["config"]["outputs"]["stdout"]["enabled"] == false;
    let (command, url) = (take("program_output.program"), take("http_output.url"));
    let mut options = json!({"enabled": true, "format": format, "url": url});
    take("http_output.ca_bundle")
        .into_iter()
        .chain(take("http_output.ca_cert"))
        .for_each(|ca| options["ca_file"] = ca.into());
    let is_mutual = take("http_output.mtls").is_some_and(|it| it == "true");
    for (name, option, default) in [
        ("client_cert", "cert_file", "client.crt"),
        ("client_key", "key_file", "client.key"),
    ] {
        let file = take(&format!("http_output.{name}"))
            .unwrap_or_else(|| format!("/etc/falco/certs/client/{default}"));
        if is_mutual {
            options[option] = file.into();
        }
    }
    let mut outputs = json!({});
    if is_only_syslog {
        converter.leave_out(
            "falco.syslog_output.enabled",
            "add a receiver of the kind `syslog`",
        );
    }
    if file {
        // The root directory is read-only.
        let (data, mut path) = (Path::new("/var/lib/tiercel"), PathBuf::from(name));
        let mut mounts = target["agent"]["volumeMounts"]
            .as_array()
            .into_iter()
            .flatten();
        if !path.starts_with("/dev")
            && !mounts.any(|mount| path.starts_with(text(&mount["mountPath"])))
        {
            if path.is_absolute() {
                converter.leave_out(
                    "falco.file_output.filename",
                    "no volume has this path; it is in /var/lib/tiercel",
                );
            }
            path = data.join(path.file_name().unwrap_or_default());
        }
        outputs["file"] = json!({"enabled": true, "format": format, "path": path});
    }
    if let Some(command) = command.filter(|_| program) {
        outputs["program"] = json!({"enabled": true, "format": format, "command": command});
        converter.leave_out(
            "falco.program_output.program",
            "it finds only BusyBox in the image, without jq and curl",
        );
    }
    // With falcosidekick, Falco's chart enables this output, and gives it a URL unless it has one.
    let own_host = format!(
        "//{}-falcosidekick",
        values.value["release"].as_str().unwrap_or("falco")
    );
    let has_sidekick = values.value["falcosidekick"]["enabled"] == true;
    let is_ours = |url: &str| {
        url.contains(if has_sidekick {
            "falcosidekick"
        } else {
            &own_host
        })
    };
    match url.filter(|_| http || has_sidekick) {
        Some(url) if !is_ours(&url) => outputs["http"] = options,
        Some(_) => converter.leave_out(
            "falco.http_output.url",
            "the agents send their alerts to the aggregators",
        ),
        None if http && !has_sidekick => {
            converter.leave_out("falco.http_output.enabled", "there is no URL")
        }
        None => {}
    }
    if outputs != json!({}) {
        merge(target, json!({"agent": {"config": {"outputs": outputs}}}));
    }
}

/// The chart has certificates, a Service and a NetworkPolicy only for this port.
fn grpc(values: &Section<'_>, is_chart: bool, converter: &mut Converter, target: &mut Value) {
    let address = values
        .get("falco.grpc.bind_address")
        .map(|it| it.text())
        .filter(|it| !it.starts_with("unix:"));
    if address
        .as_ref()
        .is_some_and(|address| !address.ends_with(":5060"))
    {
        converter.leave_out("falco.grpc.bind_address", "the port is 5060");
    }
    // The converter skips empty values, but this one selects the port. The chart does so itself, if it has certificates.
    if address.is_some() || values.value["falco"]["grpc"]["unixSocketPath"] == "" && !is_chart {
        set(
            target,
            "agent.config.outputs.grpc.listen",
            "[::]:5060".into(),
        );
    }
}

fn plugins(values: &Section<'_>, converter: &mut Converter, target: &mut Value) {
    let entries = converter
        .take(values, "falco.plugins")
        .map(|plugins| plugins.children())
        .unwrap_or_default();
    for name in converter
        .take(values, "falco.load_plugins")
        .iter()
        .flat_map(Section::list)
    {
        let entry = entries.iter().find(|entry| entry.value["name"] == *name);
        let get = |path: &str| Some(entry?.get(path)?.text());
        let path = format!("falco.plugins[{name}]");
        match &*name {
            "json" => {}
            "k8saudit" => {
                let source =
                    get("open_params").unwrap_or_else(|| "http://:9765/k8s-audit".to_owned());
                let config = entry.and_then(|entry| entry.get("init_config"));
                let config = config.map(|it| {
                    it.value
                        .as_str()
                        .and_then(|text| parse(text).ok())
                        .unwrap_or(it.value.clone())
                });
                let certificate = config
                    .as_ref()
                    .and_then(|config| config["sslCertificate"].as_str());
                set(
                    target,
                    "agent.config.kubernetes_audit",
                    audit(&source, certificate.unwrap_or("/etc/falco/falco.pem")),
                );
            }
            "container" | "k8smeta" => converter.leave_out(&path, "set `collectors`"),
            _ => converter.leave_out(&path, "not supported"),
        }
    }
}

fn audit(source: &str, certificate: &str) -> Value {
    let Some((scheme @ ("http" | "https"), address)) = source.trim().split_once("://") else {
        return json!({"file": source.trim().trim_start_matches("tail://").trim_start_matches("file://")});
    };
    let (host, path) = address.split_once('/').unwrap_or((address, ""));
    let listen = if host.starts_with(':') {
        format!("[::]{host}")
    } else {
        host.to_owned()
    };
    let mut webhook = json!({"listen": listen, "path": format!("/{path}")});
    if scheme == "https" {
        webhook["tls"] = json!({"cert_file": certificate, "key_file": certificate});
    }
    json!({"webhook": webhook})
}

fn sockets(values: &Section<'_>, converter: &mut Converter, target: &mut Value) {
    let given: Vec<String> = CRI_SOCKETS
        .iter()
        .filter_map(|(path, _)| converter.take(values, path))
        .flat_map(|it| it.list())
        .collect();
    let mut all: Vec<&str> = Vec::new();
    for socket in given
        .iter()
        .map(String::as_str)
        .chain(CRI_SOCKETS.map(|(_, default)| default))
    {
        if !all.contains(&socket) {
            all.push(socket);
        }
    }
    if given
        .iter()
        .any(|socket| CRI_SOCKETS.iter().all(|(_, default)| default != socket))
    {
        set(target, "agent.config.containers.sockets.cri", all.into());
    }
}

/// As in the chart of falcosidekick, `extraEnv` comes before the Secret, and that before `config`.
fn notifications(
    values: &Section<'_>,
    variables: Option<Vec<(String, String)>>,
    converter: &mut Converter,
    target: &mut Value,
) {
    let is_chart = variables.is_some();
    let (users, variables): (Vec<_>, Vec<_>) = variables
        .into_iter()
        .flatten()
        .partition(|(name, _)| name.starts_with("FALCOSIDEKICK_UI_"));
    let user = converter
        .take(values, "falcosidekick.webui.user")
        .map(|user| user.text());
    let user = users
        .into_iter()
        .find(|(name, _)| name == USER_VARIABLE)
        .map(|(_, user)| user)
        .or(user);
    let has_secret = converter
        .take(values, "falcosidekick.webui.existingSecret")
        .is_some();
    match user
        .as_ref()
        .and_then(|user| user.trim_end().split_once(':'))
        .filter(|(_, password)| !password.is_empty())
    {
        Some((name, password)) => {
            set(target, "aggregator.config.api.admin_name", name.into());
            converter.add_secret(
                "aggregator.config.api.admin_password_file",
                "falcosidekick.webui.user",
                password,
                target,
            );
        }
        None if user.is_some() || has_secret => {
            converter.leave_out("falcosidekick.webui.user", "expected NAME:PASSWORD")
        }
        None => {}
    }

    let mut config = converter
        .take(values, "falcosidekick.config")
        .map_or_else(|| json!({}), |it| it.value.clone());
    // Kubernetes has read the Secrets and expanded `$(NAME)`.
    let of_pod = |it: &Value| std::env::var(text(&it["name"])).ok().filter(|_| is_chart);
    let value = |it: &Value| of_pod(it).or_else(|| it["value"].as_str().map(str::to_owned));
    let extra = config["extraEnv"].take();
    let extra = extra
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|it| Some((text(&it["name"]), value(it)?)));
    let mut first = falcosidekick::environment(variables, converter);
    let (of_outputs, others) = extra.partition(|(name, _)| falcosidekick::is_of_output(name));
    merge(
        &mut first,
        falcosidekick::environment(of_outputs, converter),
    );
    // Unknown ones, such as those for a proxy, are passed to the aggregators.
    merge(
        &mut first,
        falcosidekick::environment(others, &mut Converter::new(Path::new(""))),
    );
    if is_chart {
        config["existingSecret"].take();
    }
    for name in ["listenaddress", "listenport", "tlsserver"] {
        let server = config[name].take();
        if server["deploy"] == true {
            converter.leave_out(
                "falcosidekick.config.tlsserver",
                "agents always use TLS; set `aggregator.config.http_input.tls`",
            );
        }
    }
    if config["aws"]["rolearn"]
        .as_str()
        .is_some_and(|role| !role.is_empty())
        && config["aws"]["useirsa"] != false
    {
        config["aws"]["useirsa"] = true.into();
        set(
            target,
            "aggregator.serviceAccountAnnotations",
            json!({"eks.amazonaws.com/role-arn": config["aws"]["rolearn"]}),
        );
        converter.leave_out(
            "aws.rolearn",
            "the role must now trust the service account NAME-aggregator",
        );
    }
    // Names differ in case, and the first one counts.
    let mut merged = first.clone();
    [config, first]
        .into_iter()
        .for_each(|part| merge(&mut merged, part));
    let converted = falcosidekick::convert_section(&Section::root(&merged), converter);
    let has_receivers = converted["receivers"]
        .as_array()
        .is_some_and(|all| all.iter().any(|it| it["name"] != "discard"));
    let has_own = values.get("aggregator.config.receivers").is_some();
    if has_receivers && has_own {
        converter.leave_out(
            "falcosidekick.config",
            "`aggregator.config.receivers` replaces its outputs",
        );
    } else if has_receivers && values.get("falcosidekick.enabled").is_none() {
        converter.leave_out(
            "falcosidekick.enabled",
            "its outputs get alerts, unlike with Falco; set it to true or false",
        );
    }
    for section in Section::root(&converted).children() {
        if has_receivers && !has_own || !["route", "receivers"].contains(&&*section.path) {
            set(
                target,
                &format!("aggregator.config.{}", section.path),
                section.value.clone(),
            );
        }
    }
    if converter.has_secrets() && !is_chart {
        set(target, "aggregator.secretName", SECRET.into());
    }
}
