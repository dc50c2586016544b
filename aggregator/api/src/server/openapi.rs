//! The OpenAPI document.

use axum::http::Method;
use schemars::generate::SchemaSettings;
use schemars::transform::{RecursiveTransform, Transform as _};
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};
use tiercel_rest as rest;

use super::endpoint::{Endpoint, Operation};
use crate::auth::Permission;

/// Path parameter descriptions, keyed by a path fragment that ends with the parameter.
const PATH_PARAMETERS: [(&str, &str); 11] = [
    ("/agent-tokens/{id}", "The token ID."),
    (
        "/agents/{name}",
        "The agent name, as it appears in the agent's certificate.",
    ),
    ("/alerts/{id}", "The alert ID."),
    ("/incidents/{id}", "The incident ID."),
    ("/members/{member}", "The member ID."),
    ("/receivers/{name}", "The receiver name."),
    ("/rule-bundles/{version}", "The bundle version."),
    ("/rules/{name}", "The rule name."),
    ("/tokens/{user}", "The username."),
    ("/tokens/{user}/{name}", "The token name."),
    ("/users/{name}", "The username."),
];

/// Generates the OpenAPI document for `endpoints`.
pub(crate) fn document(prefix: &str, endpoints: Vec<Endpoint>) -> Map<String, Value> {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.meta_schema = None;
        settings.definitions_path = "/components/schemas".into();
    });

    // Requests and responses need separate generators, because a type's schema differs between
    // deserialization and serialization. Each generator collects definitions for the types it
    // encounters.
    let mut request_generator = settings
        .clone()
        .for_deserialize()
        .with_transform(RecursiveTransform(simplify_input))
        .into_generator();
    let mut response_generator = settings
        .for_serialize()
        .with_transform(RecursiveTransform(remove_default))
        .into_generator();

    let mut paths = json!({});
    for endpoint in endpoints {
        let path = format!("{prefix}{}", endpoint.path);
        paths[&path][endpoint.method.as_str().to_lowercase()] = operation(
            &endpoint,
            &path,
            &mut request_generator,
            &mut response_generator,
        );
    }

    let apply_transforms = true;
    let mut schemas = response_generator.take_definitions(apply_transforms);
    schemas.extend(request_generator.take_definitions(apply_transforms));
    for (name, schema) in &mut schemas {
        name_variants(name, schema);
    }

    let document = json!({
        "openapi": "3.1.0",
        // Use a relative URL so that it works behind a proxy that adds a path prefix.
        "servers": [{"url": "../.."}],
        "info": {
            "title": "Tiercel",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "Operations whose `x-stability` is `internal` can change in any release.",
        },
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

/// Removes the default value from a schema. Responses always include every field. The defaults
/// exist only so that clients can parse responses from other releases.
fn remove_default(schema: &mut Schema) {
    schema.remove("default");
}

/// Gives each variant of a tagged union a title made of the union's name and the variant's tag.
/// Code generators need unique names, and would otherwise number the variants.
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

/// Removes `null` and the default from an optional input's schema, since clients can simply omit
/// the input. Code generators would otherwise turn it into a union or make it required.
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
    if let Some([reference, null]) = schema
        .get("anyOf")
        .and_then(Value::as_array)
        .map(Vec::as_slice)
        && null["type"] == "null"
    {
        schema.insert("$ref".to_owned(), reference["$ref"].clone());
        schema.remove("anyOf");
    }
}

/// Builds the OpenAPI operation for a route: its parameters, request body and responses.
fn operation(
    endpoint: &Endpoint,
    path: &str,
    request_generator: &mut SchemaGenerator,
    response_generator: &mut SchemaGenerator,
) -> Value {
    let error = json!({"application/json": {"schema": response_generator.subschema_for::<rest::ErrorResponse>()}});

    // Every POST requires a JSON body, even if it is just `{}`. This prevents CSRF, because
    // cross-site forms can't send JSON.
    let body =
        (endpoint.method == Method::POST).then(|| request_generator.subschema_for::<rest::Empty>());
    let mut schemas = Operation {
        request_generator,
        response_generator,
        path: None,
        queries: Vec::new(),
        body,
        response_content: Vec::new(),
    };

    // Derive the parameters, body and content from the handler's signature.
    (endpoint.describe)(&mut schemas);
    if endpoint.is_paged {
        schemas.add_query::<rest::PageQuery>();
    }

    // A handler with no response content is a redirect.
    let content: Map<_, _> = schemas
        .response_content
        .iter()
        .map(|(media_type, schema)| ((*media_type).to_owned(), json!({"schema": schema})))
        .collect();
    let (status, success) = if content.is_empty() {
        ("303", json!({"description": "Redirect"}))
    } else {
        ("200", json!({"description": "Success", "content": content}))
    };

    let mut parameters = path_parameters(path, schemas.path);
    parameters.extend(query_parameters(schemas.queries));
    let mut operation = json!({
        "operationId": operation_id(endpoint.summary),
        "summary": endpoint.summary,
        "tags": [endpoint.tag],
        "x-stability": if endpoint.is_stable { "stable" } else { "internal" },
        "description": format!("Requires the {} role.", endpoint.permission.role()),
        "parameters": parameters,
        "responses": {status: success, "default": {"description": "Error", "content": error}},
    });

    if endpoint.permission == Permission::Public {
        operation["description"] = "Does not require authentication.".into();
        operation["security"] = json!([]);
    }
    if let Some(schema) = schemas.body {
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
        let (initial, rest) = tiercel_alert::split_at_boundary(word, 1);
        id + &initial.to_ascii_uppercase() + rest
    })
}

fn path_parameters(path: &str, schema: Option<Schema>) -> Vec<Value> {
    let schema = schema.map(Schema::to_value).unwrap_or_default();
    let mut parameters = Vec::new();
    for (index, (end, _)) in path.match_indices('}').enumerate() {
        // The path up to and including this parameter, such as `/api/v1/alerts/{id}`.
        let prefix = tiercel_alert::truncate(path, end + 1);
        let description = PATH_PARAMETERS
            .iter()
            .find(|(suffix, _)| prefix.ends_with(suffix))
            .map(|(_, text)| text);
        parameters.push(json!({
            "name": prefix.trim_end_matches('}').rsplit('{').next(),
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
