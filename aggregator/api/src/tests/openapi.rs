//! Tests for the OpenAPI document.

use super::*;

#[tokio::test]
async fn openapi_document_contains_every_route() {
    let server = TestServer::with_alerts(0);
    let (status, document) = server.get("/api/v1/openapi.json").await;
    assert_eq!(status, StatusCode::OK);

    // The document and the router list the same routes.
    let documented = document["paths"]
        .as_object()
        .unwrap()
        .iter()
        .flat_map(|(path, methods)| {
            methods
                .as_object()
                .unwrap()
                .keys()
                .map(move |method| format!("{} {path}", method.to_uppercase()))
        });
    let mut registered: Vec<_> = routes::v1()
        .iter()
        .map(|endpoint| format!("{} {}{}", endpoint.method, routes::V1, endpoint.path))
        .collect();
    registered.sort();
    let mut documented: Vec<_> = documented.collect();
    documented.sort();
    assert_eq!(documented, registered);

    // The document matches the checked-in file that the web UI's types are generated from.
    let text = serde_json::to_string_pretty(&document).unwrap() + "\n";
    expect_file!["../../../web/openapi.json"].assert_eq(&text);

    // Every schema is referenced.
    for name in document["components"]["schemas"]
        .as_object()
        .unwrap()
        .keys()
    {
        assert!(
            text.contains(&format!("\"#/components/schemas/{name}\"")),
            "{name} is not used"
        );
    }

    // Spot-check one route's request body schema.
    let add_member = &document["paths"]["/api/v1/cluster/members"]["post"];
    assert_eq!(
        add_member["requestBody"]["content"]["application/json"]["schema"]["$ref"],
        "#/components/schemas/NewMember"
    );
}

/// Checks that the OpenAPI document is complete. Also sends every documented enum value, to make
/// sure that the handler accepts it.
#[tokio::test]
async fn every_operation_and_parameter_is_described() {
    let server = TestServer::with_alerts(0);
    let (_, document) = server.get("/api/v1/openapi.json").await;
    let is_nonempty = |value: &Value| value.as_str().is_some_and(|text| !text.is_empty());
    let mut ids = HashSet::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            assert!(
                is_nonempty(&operation["summary"]) && is_nonempty(&operation["tags"][0]),
                "{method} {path}: use `route`"
            );

            // Operation IDs are derived from the summaries and must be unique.
            assert!(
                ids.insert(&operation["operationId"]),
                "{method} {path}: another route has this summary"
            );
            for parameter in operation["parameters"].as_array().unwrap() {
                let name = parameter["name"].as_str().unwrap();
                assert!(
                    is_nonempty(&parameter["description"]),
                    "{path}: document `{name}` on its field or in PATH_PARAMETERS"
                );
                let reference = parameter["schema"]["$ref"].as_str();

                // A reference is `#` followed by a JSON pointer into the document.
                let schema = reference.map_or(&parameter["schema"], |reference| {
                    document
                        .pointer(reference.strip_prefix('#').unwrap())
                        .unwrap()
                });
                assert!(
                    is_nonempty(&schema["type"]),
                    "{path}: `{name}` needs a single type"
                );

                // Try every enum value, substituting an arbitrary alert ID for `{id}`.
                for value in schema["enum"].as_array().into_iter().flatten() {
                    let concrete_path = path.replace("{id}", &testing::alert_id(7).to_string());
                    let url = format!(
                        "{}{concrete_path}?{name}={}",
                        server.url,
                        value.as_str().unwrap()
                    );
                    // `/facets` requires the `field` parameter, which other routes reject.
                    let url = if path.ends_with("/facets") {
                        format!("{url}&field=rule")
                    } else {
                        url
                    };

                    // The history is empty, so paths with an ID return 404. A rejected value would
                    // return 400.
                    let expected = if concrete_path == *path {
                        StatusCode::OK
                    } else {
                        StatusCode::NOT_FOUND
                    };
                    assert_eq!(
                        server.admin().get(&url).send().await.unwrap().status(),
                        expected,
                        "{url}"
                    );
                }
            }
        }
    }
}
