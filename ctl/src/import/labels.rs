//! Labels, as falcosidekick sends them to Alertmanager and Loki.

use serde_json::Value;

use super::options::insert;

/// The fields that are common in the outputs of rules, separated by spaces.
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

/// Returns the field of an alert that falcosidekick sends as this label: `proc_name` is
/// `proc.name`. Any other label is the custom field of that name, such as `k8s_cluster`.
pub(super) fn field_of_label(label: &str) -> String {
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

/// Returns whether the label can be a rare field of Falco as well as a custom field. Its name does
/// not tell, because falcosidekick turns dots into underscores.
pub(super) fn is_ambiguous(label: &str) -> bool {
    const CLASSES: [&str; 10] = [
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
    class.is_some_and(|class| CLASSES.contains(&class)) && field_of_label(label) == label
}

/// Adds a label with the value of an output field, under the name that falcosidekick gives the
/// label. An existing label of that name is kept.
pub(super) fn add_label(options: &mut Value, field: &str) {
    let name = field
        .replace(['[', ']'], "")
        .replace(|next: char| !next.is_ascii_alphanumeric(), "_");
    if options["labels"][&name].is_null() && is_label(&name) {
        let template = format!("{{{{ output_fields[{}] }}}}", Value::from(field));
        insert(options, "labels", &name, template);
    }
}

/// Returns whether Prometheus accepts this name for a label.
pub(super) fn is_label(name: &str) -> bool {
    let is_word = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    is_word && name.starts_with(|first: char| !first.is_ascii_digit())
}
