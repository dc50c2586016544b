//! Obtains the agent's certificate by joining the cluster, and checks whether an existing
//! certificate is still usable.

use std::path::Path;

use anyhow::Context as _;
use tiercel_certs::{SigningRequest, replace_ca_file, split_token};
use tiercel_http_client::{HttpOptions, RequestError, read_text};
use tiercel_rest::{AgentAdded, ErrorDetails, ErrorResponse, NewAgent, Secret};
use tiercel_tls::{Credentials, Role, TlsFiles};
use tonic::Code;

/// The status code that aggregators return when an agent must rejoin, for example because its
/// certificate was revoked.
pub(super) const CERTIFICATE_REJECTED: Code = Code::PermissionDenied;

/// Returns whether the files contain a valid certificate for `name`.
pub fn has_valid_certificate(tls: &TlsFiles, name: &str) -> bool {
    Credentials::load(tls.clone(), Role::Agent).is_ok_and(|credentials| {
        credentials.identity().name() == name && credentials.verify(None).is_ok()
    })
}

/// Returns whether the files contain an expired certificate that aggregators may still renew.
pub(super) fn is_expired_but_renewable(tls: &TlsFiles, name: &str) -> bool {
    Credentials::load(tls.clone(), Role::Agent).is_ok_and(|credentials| {
        credentials.identity().name() == name
            && credentials.is_renewable()
            && credentials.is_valid_except_for_expiry()
    })
}

/// Joins the cluster with a token: requests a certificate from the API at `server` (`host:port`)
/// and writes it to the `tls` files. Returns the aggregator addresses.
///
/// # Errors
///
/// Returns a [`RequestError`](tiercel_http_client::RequestError) if the request fails, or another
/// error if a file can't be read or written.
pub async fn join(
    server: &str,
    token: &str,
    name: &str,
    tls: &TlsFiles,
) -> anyhow::Result<Vec<String>> {
    // A token can embed the cluster's CA certificate.
    let (secret, ca) = split_token(token);
    if let Some(ca) = ca {
        tiercel_disk::create_public_directory(tls.ca.parent().unwrap_or(Path::new("")))
            .with_context(|| format!("failed to write {}", tls.ca.display()))?;
        replace_ca_file(&tls.ca, &ca)?;
    }

    // The private key is generated here and never leaves this node. Only the signing request is
    // sent.
    let request = SigningRequest::create()?;
    let signing_request = request.request_pem.clone();
    let agent = NewAgent {
        name: name.to_owned(),
        token: Secret(secret.to_owned()),
        signing_request,
    };

    let url = Some(format!("https://{server}/api/v1/agents"));
    let client = HttpOptions {
        url,
        ca_file: Some(tls.ca.clone()),
        ..HttpOptions::default()
    }
    .client(&[])?;
    let response = client.send(client.post().json(&agent)).await;
    let response = read_text(response.map_err(explain_rejection)?).await?;

    let AgentAdded {
        certificate,
        aggregators,
    } = serde_json::from_str(&response)
        .with_context(|| format!("unexpected response from {server}"))?;
    request.save(&certificate, tls)?;
    Ok(aggregators)
}

/// Replaces the raw JSON in an aggregator's error response with its message and hint.
fn explain_rejection(mut error: RequestError) -> RequestError {
    if let Ok(response) = serde_json::from_str::<ErrorResponse>(&error.excerpt) {
        let ErrorDetails { message, hint, .. } = response.error;
        error.excerpt = format!("{message}; {hint}");
    }
    error
}
