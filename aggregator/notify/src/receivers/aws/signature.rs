//! Signature Version 4 (https://docs.aws.amazon.com/IAM/latest/UserGuide/reference_sigv-create-signed-request.html).

use std::collections::BTreeMap;

use jiff::Timestamp;
use ring::{digest, hmac};
use tiercel_http_client::{Method, RequestBuilder, Url};

use super::credentials::Credentials;
use crate::message::percent_encode;

/// Headers by name in lower case.
pub(super) type Headers = BTreeMap<String, String>;

/// What a signature is valid for.
#[derive(Debug)]
pub(super) struct Scope {
    pub(super) region: String,
    pub(super) service: &'static str,
}

/// Adds the headers that authenticate a request. All headers are signed.
pub(super) fn sign(
    scope: &Scope,
    credentials: &Credentials,
    now: Timestamp,
    (method, url): (&Method, &Url),
    headers: &mut Headers,
    body: &[u8],
) {
    let body_hash = hex(digest::digest(&digest::SHA256, body));
    let time = now.strftime("%Y%m%dT%H%M%SZ").to_string();
    let date = &time[..8];
    let mut path = url.path().to_owned();
    if scope.service == "s3" {
        headers.insert("x-amz-content-sha256".to_owned(), body_hash.clone());
    } else {
        // Only S3 signs the path as it is sent.
        path = path.split('/').map(percent_encode).collect::<Vec<_>>().join("/");
    }
    headers.insert("x-amz-date".to_owned(), time.clone());
    if let Some(token) = &credentials.session_token {
        headers.insert("x-amz-security-token".to_owned(), token.clone());
    }
    let host = url.host_str().unwrap_or_default();
    let host = url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
    let mut signed = headers.clone();
    signed.insert("host".to_owned(), host);
    let lines: String = signed.iter().map(|(name, value)| format!("{name}:{}\n", value.trim())).collect();
    let names = signed.into_keys().collect::<Vec<_>>().join(";");
    let query = url.query().unwrap_or_default();
    let request = format!("{method}\n{path}\n{query}\n{lines}\n{names}\n{body_hash}");

    let Scope { region, service } = scope;
    let scope = format!("{date}/{region}/{service}/aws4_request");
    let request_hash = hex(digest::digest(&digest::SHA256, request.as_bytes()));
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{request_hash}");
    let secret = format!("AWS4{}", credentials.secret_access_key);
    let hmac = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes());
    let key = [date, region, service, "aws4_request"]
        .iter()
        .fold(secret.into_bytes(), |key, part| hmac(&key, part).as_ref().to_vec());
    let id = &credentials.access_key_id;
    let signature = hex(hmac(&key, &text));
    let value = format!("AWS4-HMAC-SHA256 Credential={id}/{scope}, SignedHeaders={names}, Signature={signature}");
    headers.insert("authorization".to_owned(), value);
}

/// Adds headers to a request.
pub(super) fn with_headers(request: RequestBuilder, headers: &Headers) -> RequestBuilder {
    headers.iter().fold(request, |request, (name, value)| request.header(name, value))
}

fn hex(bytes: impl AsRef<[u8]>) -> String {
    bytes.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Requests of the test suite that AWS publishes for this signature, and one that botocore has signed.
    #[test]
    fn signatures_of_the_test_suite_are_reproduced() {
        let credentials = Credentials {
            access_key_id: "AKIDEXAMPLE".to_owned(),
            secret_access_key: "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY".to_owned(),
            session_token: None,
            expires_at: None,
        };
        let scope = Scope { region: "us-east-1".to_owned(), service: "service" };
        let now = "2015-08-30T12:36:00Z".parse().unwrap();
        for (method, path, header, expected) in [
            (Method::GET, "", None, "5fa00fa31553b73ebf1942676e86291e8372ff2a2260956d9b8aae1d763fbf31"),
            (Method::POST, "", None, "5da7c1a2acd57cee7505fc6676e4e544621c30862966e37dddb68e92efbe5d6b"),
            (
                Method::GET,
                "?Param1=value1&Param2=value2",
                None,
                "b97d918cfa904a5beff61c982a1b6f458b799221646efd99d3219ec94cdf2500",
            ),
            (
                Method::POST,
                "",
                Some(("my-header1", "VALUE1")),
                "cdbc9802e29d2942e5e10b5bccfdd67c5f22c7c4e8ae67b53629efa58b974b7d",
            ),
            (
                Method::POST,
                "functions/arn%3Aaws%3Alambda/invocations",
                None,
                "f77043a1364032d7b183fbcb6b37ab4887cae810e12e0fb04a6eb3bb2b821665",
            ),
        ] {
            let url = format!("https://example.amazonaws.com/{path}").parse().unwrap();
            let mut headers: Headers =
                header.into_iter().map(|(name, value): (&str, &str)| (name.to_owned(), value.to_owned())).collect();
            sign(&scope, &credentials, now, (&method, &url), &mut headers, b"");
            let signature = headers["authorization"].rsplit('=').next().unwrap();
            assert_eq!(signature, expected, "{method} {path} {header:?}");
        }
    }
}
