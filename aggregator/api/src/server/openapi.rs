//! The OpenAPI document.

use axum::http::Method;
use schemars::generate::SchemaSettings;
use schemars::transform::{RecursiveTransform, Transform as _};
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};
use tiercel_rest as rest;

use super::endpoint::{Endpoint, Operation};
use crate::auth::Permission;

/// Descriptions of path parameters. The key is the end of the path up to and including the
/// parameter.
const PATH_PARAMETERS: [(&str, &str); 11] = [
    ("/agent-tokens/{id}", "ID of the token."),
    ("/agents/{name}", "Name in the certificate of the agent."),
    ("/alerts/{id}", "ID of the alert."),
    ("/incidents/{id}", "ID of the incident."),
    ("/members/{member}", "ID of the member."),
    ("/receivers/{name}", "Name of the receiver."),
    ("/rule-bundles/{version}", "Version of the bundle."),
    ("/rules/{name}", "Name of the rule."),
    ("/tokens/{user}", "Name of the user."),
    ("/tokens/{user}/{name}", "Name of the token."),
    ("/users/{name}", "Name of the user."),
];

/// Returns the document for these routes.
pub(crate) fn document(prefix: &str, endpoints: Vec<Endpoint>) -> Map<String, Value> {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.meta_schema = None;
        settings.definitions_path = "/components/schemas".into();
    });

    // Requests and responses have separate generators, because the schema of a type differs for
    // reading and writing. Each collects the definitions of the types that it has seen.
    let mut requests = settings
        .clone()
        .for_deserialize()
        .with_transform(RecursiveTransform(simplify_input))
        .into_generator();
    let mut responses = settings
        .for_serialize()
        .with_transform(RecursiveTransform(remove_default))
        .into_generator();

    let mut paths = json!({});
    for endpoint in endpoints {
        let path = format!("{prefix}{}", endpoint.path);
        paths[&path][endpoint.method.as_str().to_lowercase()] =
            operation(&endpoint, &path, &mut requests, &mut responses);
    }

    let apply_transforms = true;
    let mut schemas = responses.take_definitions(apply_transforms);
    schemas.extend(requests.take_definitions(apply_transforms));
    for (name, schema) in &mut schemas {
        name_variants(name, schema);
    }

    let document = json!({
        "openapi": "3.1.0",
        // Relative to this document, so that it also holds behind a proxy that adds a path.
        "servers": [{"url": "../.."}],
        "info": {"title": "Tiercel", "version": env!("CARGO_PKG_VERSION")},
        "paths": paths,
        "components": {
            "schemas": schemas,
            "securitySchemes": {
                "certificate": {"type": "mutualTLS"},
                "token": {"type": "http", "scheme": "bearer"},
            },
        },
        "security": [{"certificate": []}, {"token": []}],
    });
    serde_json::from_value(document).expect("the document is an object")
}

/// Removes the default value from a schema. Responses contain all fields; their defaults exist only
/// so that clients can read the responses of another release.
fn remove_default(schema: &mut Schema) {
    schema.remove("default");
}

/// Names each variant of a union after the union and its tag. Code generators need unique names,
/// and would otherwise number the variants.
fn name_variants(union: &str, schema: &mut Value) {
    for variant in schema
        .get_mut("oneOf")
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
    {
        let mut properties = variant["properties"].as_object().into_iter().flatten();
        if let Some(tag) = properties.find_map(|(_, property)| property["const"].as_str()) {
            variant["title"] = format!("{union} {tag}").into();
        }
    }
}

/// Removes `null` and the default from the schema of an optional input, which a client simply
/// leaves out. Code generators would otherwise turn the value into a union, or require it.
fn simplify_input(schema: &mut Schema) {
    remove_default(schema);
    if let Some([kind, null]) = schema
        .get("type")
        .and_then(Value::as_array)
        .map(Vec::as_slice)
        && null == "null"
    {
        schema.insert("type".to_owned(), kind.clone());
    }
    if let Some([named, null]) = schema
        .get("anyOf")
        .and_then(Value::as_array)
        .map(Vec::as_slice)
        && null["type"] == "null"
    {
        schema.insert("$ref".to_owned(), named["$ref"].clone());
        schema.remove("anyOf");
    }
}

/// Returns the description of one route for the document: parameters, body and responses.
fn operation(
    endpoint: &Endpoint,
    path: &str,
    requests: &mut SchemaGenerator,
    responses: &mut SchemaGenerator,
) -> Value {
    let error =
        json!({"application/json": {"schema": responses.subschema_for::<rest::ErrorResponse>()}});

    // Every POST needs a JSON body, even an empty one, because a form on another site cannot send
    // JSON.
    let body = (endpoint.method == Method::POST).then(|| requests.subschema_for::<rest::Empty>());
    let mut described = Operation {
        requests,
        responses,
        path: None,
        queries: Vec::new(),
        body,
        content: Vec::new(),
    };

    // The types of the handler's arguments and result fill in the parameters, body and content.
    (endpoint.describe)(&mut described);
    if endpoint.is_paged {
        described.add_query::<rest::PageQuery>();
    }

    // A handler that describes no content responds with a redirect.
    let content: Map<_, _> = described
        .content
        .iter()
        .map(|(kind, schema)| ((*kind).to_owned(), json!({"schema": schema})))
        .collect();
    let (status, success) = if content.is_empty() {
        ("303", json!({"description": "Redirect"}))
    } else {
        ("200", json!({"description": "Success", "content": content}))
    };

    let mut parameters = path_parameters(path, described.path);
    parameters.extend(query_parameters(described.queries));
    let mut operation = json!({
        "operationId": operation_id(endpoint.summary),
        "summary": endpoint.summary,
        "tags": [endpoint.tag],
        "description": format!("Requires role {}.", endpoint.permission.role()),
        "parameters": parameters,
        "responses": {status: success, "default": {"description": "Error", "content": error}},
    });

    if endpoint.permission == Permission::Public {
        operation["description"] = "Requires no authentication.".into();
        operation["security"] = json!([]);
    }
    if let Some(schema) = described.body {
        operation["requestBody"] =
            json!({"required": true, "content": {"application/json": {"schema": schema}}});
    }
    operation
}

/// Converts a summary such as `List alerts` to camel case: `listAlerts`.
fn operation_id(summary: &str) -> String {
    let summary = summary.to_ascii_lowercase();
    let mut words = summary.split([' ', '-']).filter(|word| !word.is_empty());
    let first = words.next().unwrap_or_default().to_owned();
    words.fold(first, |id, word| {
        id + &word[..1].to_ascii_uppercase() + &word[1..]
    })
}

fn path_parameters(path: &str, schema: Option<Schema>) -> Vec<Value> {
    let schema = schema.map(Schema::to_value).unwrap_or_default();
    let mut parameters = Vec::new();
    for (index, (end, _)) in path.match_indices('}').enumerate() {
        // The path up to and including this parameter, such as `/api/v1/alerts/{id}`.
        let start = &path[..=end];
        let description = PATH_PARAMETERS
            .iter()
            .find(|(suffix, _)| start.ends_with(suffix))
            .map(|(_, text)| text);
        parameters.push(json!({
            "name": start.trim_end_matches('}').rsplit('{').next(),
            "in": "path",
            "required": true,
            "description": description,
            "schema": schema["prefixItems"].get(index).unwrap_or(&schema),
        }));
    }
    parameters
}

fn query_parameters(queries: Vec<Schema>) -> Vec<Value> {
    let mut parameters = Map::new();
    for mut query in queries {
        RecursiveTransform(simplify_input).transform(&mut query);
        let query = query.to_value();
        for (name, schema) in query["properties"].as_object().into_iter().flatten() {
            let required = query["required"]
                .as_array()
                .is_some_and(|names| names.iter().any(|required| required == name));
            let parameter = json!({
                "name": name,
                "in": "query",
                "required": required,
                "description": schema["description"],
                "schema": schema,
            });
            parameters.insert(name.clone(), parameter);
        }
    }
    parameters.into_values().collect()
}
