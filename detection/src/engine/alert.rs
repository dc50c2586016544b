//! Builds alerts for matching events.

use tiercel_alert::{Alert, FieldValue, OMITTED_CONTENT, Text};
use tiercel_panic::{contain, plant};

use crate::event::{Container, Event, ServerRole};
use crate::field::{EventView, FieldId, FieldRef, Fields, origin_value};
use crate::output_context::OutputContext;
use crate::rule::Rule;

const ORIGIN_FIELDS: [FieldId; 8] = [
    FieldId::OriginAddress,
    FieldId::OriginEntry,
    FieldId::OriginHasTty,
    FieldId::OriginIsDebug,
    FieldId::OriginKind,
    FieldId::OriginName,
    FieldId::OriginStartTs,
    FieldId::OriginUser,
];

/// Per-rule statistics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RuleCounter {
    /// Number of alerts.
    pub matches: u64,
}

/// Builds the alert for a rule match. `values` holds additional fields that don't come from the
/// event, such as correlation fields.
pub(super) fn build_alert<F: Fields>(
    rule: &Rule,
    fields: &F,
    mut values: Vec<(Text, FieldValue)>,
    context: &OutputContext,
) -> Alert {
    let time = fields.time();

    // Constant fields, such as a Sigma rule's ID.
    values.extend_from_slice(&rule.constants);
    let render = || {
        let mut rendered = rule
            .format()
            .render_with(fields, &values)
            .expect("rule formats should tolerate missing fields");
        plant("output", &rendered.text);
        rendered.fields.extend(rule.render_extra_fields(fields));
        (rendered.text, rendered.fields)
    };
    let (text, output_fields) = contain(format_args!("alert for rule {}", rule.name), render)
        .unwrap_or_else(|_| (format!("{} {OMITTED_CONTENT}", rule.name), Vec::new()));

    // Add the output fields, any configured extra fields and the time. The sort is stable, so the
    // first value wins if a field is added twice.
    values.extend(output_fields);
    values.push((
        Text::from(context.time_format.field()),
        FieldValue::Unsigned(time.0),
    ));
    values.sort_by(|left, right| left.0.cmp(&right.0));
    values.dedup_by(|later, earlier| later.0 == earlier.0);

    Alert {
        time,
        rule: rule.name.clone(),
        priority: rule.priority,
        source: rule.source.clone(),
        hostname: context.hostname.clone(),
        output: format!(
            "{}: {} {text}",
            context.format_timestamp(time),
            rule.priority.name()
        )
        .into(),
        fields: values,
        tags: rule.tags.clone(),
        processes: Vec::new(),
    }
}

/// Adds the process lineage and the context fields that are included regardless of the rule's
/// output.
pub fn add_context(alert: &mut Alert, event: &Event, context: &OutputContext) {
    alert.processes = event.process.summarize(&event.lineage);
    alert.processes[0].tree = Some(event.tree().to_string().into());

    if context.include_origin {
        let open_logins = event.context.open_logins.as_deref();
        for id in ORIGIN_FIELDS {
            if let Some(value) = origin_value(&event.process, open_logins, id) {
                add_field(alert, id, value.to_field_value());
            }
        }
        if let Some(container) = &event.process.container {
            add_container_fields(alert, container);
            let given = EventView::new(event, context);
            let resolved = given.aliases().next().unwrap_or(given);
            if let Some(path) = resolved.value(&FieldRef::plain(FieldId::FsNodePath)) {
                add_field(alert, FieldId::FsNodePath, path.to_field_value());
            }
        }
        let server = event.process.confirmed_server();
        if let Some(server) = server.filter(|server| server.role == ServerRole::Command) {
            let role = FieldValue::Text(server.role.name().into());
            add_field(alert, FieldId::ProcServerRole, role);
        }
    }

    if let Some(client) = event.process.server_client() {
        add_field(
            alert,
            FieldId::ProcServerClient,
            FieldValue::Text(client.clone()),
        );
    }

    let host = event.context.host.as_ref();
    if event.context.is_incomplete || host.is_some_and(|host| host.has_timed_out(event)) {
        add_field(alert, FieldId::EvtIsIncomplete, FieldValue::Bool(true));
    }

    let container = event.process.container.iter();
    let mut pod_objects = container.flat_map(|container| &*container.pod_objects);
    // A pod without an owner often has a generated name, which the cluster knows how to shorten.
    if let Some(workload) = pod_objects.find(|object| object.is_workload && *object.kind != *"Pod")
    {
        let kind = FieldValue::Text(workload.kind.clone());
        let name = FieldValue::Text(workload.name.clone());
        add_field(alert, FieldId::K8smetaWorkloadKind, kind);
        add_field(alert, FieldId::K8smetaWorkloadName, name);
    }
}

fn add_container_fields(alert: &mut Alert, container: &Container) {
    for (id, value) in [
        (FieldId::ContainerId, Some(&container.id)),
        (
            FieldId::ContainerImageDigest,
            container.image_digest.as_ref(),
        ),
        (
            FieldId::ContainerImageRepository,
            container.image_repository.as_ref(),
        ),
        (FieldId::ContainerImageTag, container.image_tag.as_ref()),
        (FieldId::ContainerName, container.name.as_ref()),
        (FieldId::K8sNsName, container.pod_namespace.as_ref()),
        (FieldId::K8sPodName, container.pod_name.as_ref()),
    ] {
        if let Some(value) = value.filter(|value| !value.is_empty()) {
            add_field(alert, id, FieldValue::Text(value.clone()));
        }
    }
}

fn add_field(alert: &mut Alert, id: FieldId, value: FieldValue) {
    alert.add_field(id.field().name, value);
}
