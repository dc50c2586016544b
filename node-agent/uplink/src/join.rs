//! Gets the first certificate of the agent from an aggregator.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use tiercel_certs::{SigningRequest, replace_ca_file, split_token};
use tiercel_http_client::{HttpOptions, RequestError, read_text};
use tiercel_proto::v1::ingest_client::IngestClient;
use tiercel_rest::{AgentAdded, ErrorDetails, ErrorResponse, NewAgent, Secret};
use tiercel_tls::{ClientTls, Credentials, Role, TlsFiles};
use tonic::Code;

use super::members::KnownMembers;

/// With this code, aggregators refuse an agent that has to join again, for example because its
/// certificate is revoked.
pub(super) const REJECTED: Code = Code::PermissionDenied;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns whether the files contain a certificate with this name that aggregators accept.
pub fn has_certificate(tls: &TlsFiles, name: &str) -> bool {
    Credentials::load(tls.clone(), Role::Agent).is_ok_and(|credentials| {
        credentials.identity().name() == name && credentials.verify(None).is_ok()
    })
}

/// Returns whether the files contain an expired certificate that aggregators may still renew.
pub(super) fn awaits_renewal(tls: &TlsFiles, name: &str) -> bool {
    Credentials::load(tls.clone(), Role::Agent).is_ok_and(|credentials| {
        credentials.identity().name() == name
            && credentials.are_renewable()
            && credentials.has_merely_expired()
    })
}

/// Asks the aggregators whether they refuse the certificate, by opening an empty stream to each.
/// Members saved in `spool_directory` are asked too. Returns `None` if no aggregator responds.
pub async fn is_rejected(
    tls: &TlsFiles,
    aggregators: &[String],
    server_name: Option<&str>,
    spool_directory: &Path,
) -> Option<bool> {
    let credentials = Credentials::load(tls.clone(), Role::Agent).ok()?;
    let mut answer = None;
    for address in KnownMembers::of(spool_directory).with(aggregators) {
        let Ok(channel) = ClientTls::new(&credentials)
            .connect(&address, server_name)
            .await
        else {
            continue;
        };
        let mut client = IngestClient::new(channel);
        match tokio::time::timeout(RESPONSE_TIMEOUT, client.forward(tokio_stream::empty())).await {
            Ok(Err(status)) if status.code() == REJECTED => return Some(true),
            Ok(Ok(_)) => answer = Some(false),
            Ok(Err(_)) | Err(_) => {}
        }
    }
    answer
}

/// Joins the cluster with a token: requests a certificate, and writes it to the files of `tls`.
/// Returns the addresses of the aggregators. `server` is the `host:port` of the API.
///
/// # Errors
/// A [`RequestError`](tiercel_http_client::RequestError) if the request fails; others if a file
/// cannot be used.
pub async fn join(
    server: &str,
    token: &str,
    name: &str,
    tls: &TlsFiles,
) -> anyhow::Result<Vec<String>> {
    // A token can contain the CA certificate of the cluster.
    let (secret, ca) = split_token(token);
    if let Some(ca) = ca {
        fs::create_dir_all(tls.ca.parent().unwrap_or(Path::new("")))
            .with_context(|| format!("failed to write {}", tls.ca.display()))?;
        replace_ca_file(&tls.ca, &ca)?;
    }

    // The private key is created here and stays on this node. Only the signing request is sent.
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
        .with_context(|| format!("unexpected response of {server}"))?;
    request.save(&certificate, tls)?;
    Ok(aggregators)
}

/// Replaces the JSON with which an aggregator has rejected a request by its message and its hint.
fn explain_rejection(mut error: RequestError) -> RequestError {
    if let Some(start) = error.message.find('{')
        && let Ok(response) = serde_json::from_str::<ErrorResponse>(&error.message[start..])
    {
        let ErrorDetails { message, hint, .. } = response.error;
        error
            .message
            .replace_range(start.., &format!("{message}; {hint}"));
    }
    error
}
