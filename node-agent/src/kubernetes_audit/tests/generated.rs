//! Follows generated audit events from their envelopes to the built-in rules' alerts.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use jiff::tz::TimeZone;
use serde_json::{Value, json};
use tiercel_alert::{Redactor, Timestamp};
use tiercel_detection::field::{AuditEventView, FieldId, FieldRef, Fields as _};
use tiercel_detection::{Engine, LoadOptions, OutputContext, RuleSet};
use tiercel_generate::{Generator, run};

use crate::kubernetes_audit::parse::{Record, parse};
use crate::kubernetes_audit::split::{DOCUMENT_BYTES_MAX, Splitter};
use crate::rules::builtin;

const NOW: Timestamp = Timestamp(1_795_430_034_000_000_000);

#[test]
fn generated_audit_events_are_handled() {
    let (rules, _) = RuleSet::load(&builtin::files_with_audit(), &LoadOptions::default());
    let context = OutputContext::new("web-1".into(), TimeZone::UTC);
    let engine = Engine::new(rules, context.clone());

    let names = FieldId::all().map(|id| id.field().name);
    let names = names.flat_map(|name| {
        ["", "[0]", "[command]", "[/user]"].map(|argument| format!("{name}{argument}"))
    });
    let fields = Vec::from_iter(names.filter_map(|name| FieldRef::parse(&name).ok()));

    let generate = |g: &mut Generator| g.non_empty_list(2, document).join("\n");
    run(500, generate, |text| {
        let mut events = Vec::new();
        let mut splitter = Splitter::new(text.as_bytes(), DOCUMENT_BYTES_MAX);
        while let Some(document) = splitter.next_document().unwrap() {
            parse(&document, NOW, &mut |record| match record {
                Record::Event { event, .. } => events.push(event),
                Record::Ignored | Record::Invalid(_) => {}
            });
        }

        let (mut engine, mut alerts) = (engine.fork(), Vec::new());
        for event in &events {
            engine.evaluate_audit_event(event, NOW, &mut alerts);
            let view = AuditEventView::new(event, &context);
            fields.iter().for_each(|field| drop(view.value(field)));
        }
        for alert in &mut alerts {
            Redactor::default().redact(alert);
            drop(alert.to_falco_json());
        }
        !events.is_empty()
    });
}

fn document(g: &mut Generator) -> String {
    let mut value = event(g);
    g.mutate_json(50, &mut value);
    for _ in 0..g.pick(&[0, 0, 0, 1, 1, 2, 4]) {
        let text = g.mutate_text(20, &value.to_string());
        let otlp =
            |body| json!({"resourceLogs": [{"scopeLogs": [{"logRecords": [{"body": body}]}]}]});
        value = match g.below(5) {
            0 => json!({"kind": "EventList", "items": [value]}),
            1 => json!({"logEvents": [{"timestamp": g.number(), "message": text}]}),
            2 => {
                json!({"records": [{"category": g.word("kube-audit"), "properties": {"log": text}}]})
            }
            3 => otlp(json!({"bytesValue": BASE64_STANDARD.encode(text)})),
            _ => otlp(to_otlp(&value, 30)),
        };
        g.mutate_json(10, &mut value);
    }
    let text = if g.chance(20) {
        format!("{value:#}")
    } else {
        value.to_string()
    };
    g.mutate_text(15, &text)
}

fn to_otlp(value: &Value, depth_max: usize) -> Value {
    let convert = |child| to_otlp(child, depth_max - 1);
    if let Some(object) = value.as_object().filter(|_| depth_max > 0) {
        let entry = |(key, child)| json!({"key": key, "value": convert(child)});
        json!({"kvlistValue": {"values": Vec::from_iter(object.iter().map(entry))}})
    } else if let Some(items) = value.as_array().filter(|_| depth_max > 0) {
        json!({"arrayValue": {"values": Vec::from_iter(items.iter().map(convert))}})
    } else {
        json!({"stringValue": value})
    }
}

fn object(g: &mut Generator) -> Value {
    let containers = g.list(2, |g| {
        json!({
            "image": g.text(), "command": [g.text()], "ports": [{"hostPort": g.number()}],
            "securityContext": {"privileged": g.chance(50), "runAsUser": g.number()},
        })
    });
    let volume = json!({"hostPath": {"path": g.text()}});
    let pod = json!({"containers": containers, "hostPID": g.chance(20), "volumes": [volume]});
    match g.below(5) {
        0 => json!({"metadata": {"name": g.text()}, "spec": pod}),
        1 => json!({"spec": {"template": {"spec": pod}}, "data": g.json()}),
        2 => json!({
            "roleRef": {"name": g.word("cluster-admin")},
            "subjects": [{"kind": g.word("User Group"), "name": g.text()}],
        }),
        3 => json!({"rules": [{"verbs": [g.word("* get")], "resources": [g.word("* secrets")]}]}),
        _ => {
            let path = g.mutate_text(30, "/spec/containers/0");
            json!([{"op": g.word("add copy"), "path": path, "value": containers.first()}])
        }
    }
}

fn event(g: &mut Generator) -> Value {
    let object = object(g);
    let verb = g.word("create create patch get delete");
    let resource =
        g.word("pods pods deployments secrets configmaps clusterroles clusterrolebindings");
    let subresource = g
        .chance(30)
        .then(|| g.word("exec attach ephemeralcontainers"));
    let path = format!(
        "v1/namespaces/{}/{resource}/{}",
        g.word("shop kube-system"),
        g.text()
    );
    let time = g.mutate_text(10, "2026-11-23T10:33:53.419063Z");
    if g.chance(20) {
        let payload = json!({
            "serviceName": "k8s.io", "methodName": format!("io.k8s.core.v1.{resource}.{verb}"),
            "resourceName": format!("core/{path}"), "request": object, "status": {"code": g.number()},
            "authenticationInfo": {"principalEmail": g.text()}, "requestMetadata": {"callerIp": g.text()},
        });
        return json!({"protoPayload": payload, "insertId": g.text(), "timestamp": time});
    }
    json!({
        "auditID": g.text(), "stage": g.word("ResponseComplete ResponseStarted"), "stageTimestamp": time,
        "verb": verb, "requestURI": format!("/api/{path}?command={}&{}", g.text(), g.text()),
        "user": {"username": g.text(), "groups": [g.text()]}, "sourceIPs": [g.text()],
        "objectRef": {"resource": resource, "subresource": subresource, "namespace": g.text(), "name": g.text()},
        "responseStatus": {"code": g.pick(&[201, 200, 101, 403])}, "requestObject": object, "responseObject": object,
    })
}
