//! Maps between alert fields and the labels that falcosidekick sends to Alertmanager and Loki.

use serde_json::Value;

use super::options::insert;

/// Space-separated list of fields commonly used in rule outputs.
const COMMON_FIELDS: &str = "\
    container.id container.name container.image container.image.repository container.image.tag \
    container.image.digest container.privileged container.mounts container.start_ts container.type \
    evt.type evt.time evt.res evt.args evt.arg.flags evt.arg.name evt.arg.path evt.arg.filename \
    fd.name fd.directory fd.filename fd.type fd.l4proto fd.cip fd.sip fd.lip fd.rip fd.cport \
    fd.sport fd.lport fd.rport group.gid group.name k8s.ns.name k8s.pod.name k8s.pod.uid \
    k8s.pod.ip k8s.pod.labels k8s.deployment.name ka.user.name ka.verb ka.uri ka.target.name \
    ka.target.namespace ka.target.resource ka.response.code proc.name proc.exe proc.exepath \
    proc.cmdline proc.args proc.cwd proc.pid proc.ppid proc.tty proc.pname proc.pexe proc.pexepath \
    proc.pcmdline proc.sname thread.tid thread.cap_effective user.uid user.name user.loginuid \
    user.loginname";

/// Maps a falcosidekick label to its alert field, such as `proc_name` to `proc.name`. Unrecognized
/// labels, such as `k8s_cluster`, are treated as custom fields.
pub(super) fn label_to_field(label: &str) -> String {
    let field = match label {
        "alertname" => "rule",
        "severity" => "priority",
        "eventsource" => "source",
        _ => COMMON_FIELDS
            .split(' ')
            .find(|field| field.replace('.', "_") == label)
            .unwrap_or(label),
    };
    field.to_owned()
}

/// Returns whether `label` could be either an uncommon Falco field or a custom field. The two look
/// alike because falcosidekick replaces dots with underscores.
pub(super) fn is_ambiguous(label: &str) -> bool {
    const FIELD_CLASSES: [&str; 10] = [
        "container",
        "ct",
        "evt",
        "fd",
        "group",
        "k8s",
        "ka",
        "proc",
        "thread",
        "user",
    ];

    let class = label.split_once('_').map(|(class, _)| class);
    class.is_some_and(|class| FIELD_CLASSES.contains(&class)) && label_to_field(label) == label
}

/// Adds a label for an output field, using falcosidekick's naming. Doesn't overwrite existing
/// labels.
pub(super) fn add_label(options: &mut Value, field: &str) {
    let name = field
        .replace(['[', ']'], "")
        .replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    if options["labels"][&name].is_null() && is_valid_label(&name) {
        let template = format!("{{{{ output_fields[{}] }}}}", Value::from(field));
        insert(options, "labels", &name, template);
    }
}

/// Returns whether `name` is a valid Prometheus label name.
pub(super) fn is_valid_label(name: &str) -> bool {
    let is_word = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    is_word && name.starts_with(|first: char| !first.is_ascii_digit())
}
