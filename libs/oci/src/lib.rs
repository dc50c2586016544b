//! Pulls rule files from an OCI registry, in the format written by
//! `falcoctl registry push --type rulesfile`.
//!
//! [`Reference::parse`] parses an artifact reference. [`pull`] downloads the manifest and layer
//! from a [`Registry`], verifies their digests, and returns the files as an [`Artifact`].
//!
//! The only workspace crates that this crate may depend on are `tiercel-http-client` and
//! `tiercel-tls`.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::PathBuf;

use anyhow::{Context as _, bail, ensure};
use flate2::read::GzDecoder;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use tiercel_http_client::header::{ACCEPT, HeaderName, LOCATION, WWW_AUTHENTICATE};
use tiercel_http_client::{
    HttpOptions, RequestBuilder, Response, StatusCode, Url, is_confidential,
};

const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
const LAYER_TYPE: &str = "application/vnd.cncf.falco.rulesfile.layer.v1+tar.gz";

/// The registry for the official Falco rules, which falcoctl's short names resolve to.
const OFFICIAL_HOST: &str = "ghcr.io/";

/// The maximum size of a response and of its unpacked contents. Falco's largest rule file is 90 kB.
const BYTES_MAX: u64 = 4 << 20;

/// The maximum number of requests per download: an anonymous attempt, an authenticated retry, and
/// redirects to a storage service.
const REQUESTS_MAX: usize = 5;

/// Registry connection settings.
#[derive(Default)]
pub struct Registry {
    /// The username and the password or access token.
    pub credentials: Option<(String, String)>,
    /// A PEM file with CA certificates to use instead of the system trust store.
    pub ca_file: Option<PathBuf>,
    /// Whether to use plain HTTP even for remote hosts.
    pub plain_http: bool,
}

impl std::fmt::Debug for Registry {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Registry").finish_non_exhaustive()
    }
}

/// An OCI artifact reference.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    /// The registry host, with an optional port.
    pub host: String,
    /// The repository path.
    pub name: String,
    /// A tag or a digest.
    pub version: String,
}

/// A downloaded artifact.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Artifact {
    /// The manifest digest, as `sha256:...`.
    pub digest: String,
    /// Rule file contents, keyed by filename.
    pub files: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct Manifest {
    layers: Vec<Layer>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Layer {
    media_type: String,
    digest: String,
}

#[derive(Deserialize)]
struct TokenResponse {
    token: Option<String>,
    access_token: Option<String>,
}

impl Reference {
    /// Parses `HOST/NAME` or a short name such as `falco-rules` or `k8saudit-rules`, optionally
    /// followed by `:TAG` or `@DIGEST`. `mirror` replaces `ghcr.io` and may include a path.
    pub fn parse(text: &str, mirror: Option<&str>) -> Option<Self> {
        let text = text.trim_start_matches("oci://");
        if text.contains("://") {
            return None;
        }

        let mut address = expand_short_name(text);
        if let Some(mirror) = mirror
            && let Some(path) = address.strip_prefix(OFFICIAL_HOST)
        {
            address = format!("{}/{path}", mirror.trim_end_matches('/'));
        }

        let (host, path) = address.split_once('/')?;
        let name = path
            .split([':', '@'])
            .next()
            .filter(|name| !name.is_empty())?;
        let version = path
            .split_once('@')
            .or(path.split_once(':'))
            .map_or("latest", |(_, version)| version);

        // A reference is valid if it forms a valid URL.
        let reference = Self {
            host: host.to_owned(),
            name: name.to_owned(),
            version: version.to_owned(),
        };
        let plain_http = false;
        reference.repository_url(plain_http).map(|_| reference)
    }

    /// Returns `https://HOST/v2/NAME/`. Uses `http` instead if `plain_http` is set or, as Docker
    /// does, if the registry is on localhost.
    fn repository_url(&self, plain_http: bool) -> Option<Url> {
        let host = if self.host == "docker.io" {
            "registry-1.docker.io"
        } else {
            &self.host
        };
        let url = |scheme: &str| Url::parse(&format!("{scheme}://{host}/v2/{}/", self.name)).ok();
        url("http")
            .filter(|url| plain_http || is_confidential(url))
            .or_else(|| url("https"))
    }
}

/// Expands a short name such as `falco-rules:3` to its official Falco reference. Any other input is
/// returned unchanged.
fn expand_short_name(text: &str) -> String {
    let version = text.trim_start_matches(|character| !matches!(character, ':' | '@'));
    let short = text.strip_suffix(version).unwrap_or(text);

    match short.strip_suffix("-rules").filter(|_| !text.contains('/')) {
        None => text.to_owned(),
        Some(name) if name.starts_with("falco") || name == "application" => {
            format!("{OFFICIAL_HOST}falcosecurity/rules/{text}")
        }
        Some(plugin) => format!("{OFFICIAL_HOST}falcosecurity/plugins/ruleset/{plugin}{version}"),
    }
}

impl std::fmt::Display for Reference {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            host,
            name,
            version,
        } = self;
        write!(
            formatter,
            "{host}/{name}{}{version}",
            if version.contains(':') { '@' } else { ':' }
        )
    }
}

/// Returns whether a file in an artifact is a rule file. Hidden files such as `.gitlab-ci.yml` are
/// excluded.
pub fn is_rule_file(name: &str) -> bool {
    !name.starts_with('.') && (name.ends_with(".yaml") || name.ends_with(".yml"))
}

/// Downloads an artifact and verifies its digests.
///
/// # Errors
///
/// Returns an error if a request fails or takes more than a minute, if a digest doesn't match, or
/// if the artifact is invalid or contains no rule files.
pub async fn pull(reference: &Reference, registry: &Registry) -> anyhow::Result<Artifact> {
    let repository = reference
        .repository_url(registry.plain_http)
        .context("invalid host")?;

    // If the reference pins a digest, the manifest must match it.
    let version = &reference.version;
    let manifest = download(repository.join(&format!("manifests/{version}"))?, registry).await?;
    let manifest_digest = sha256(&manifest);
    let is_digest = version.contains(':');
    ensure!(
        !is_digest || *version == manifest_digest,
        "manifest digest mismatch: got {manifest_digest}"
    );

    // Parser errors are discarded, because they can quote a response that echoes the credentials.
    let manifest = serde_json::from_slice(&manifest).ok();
    let Manifest { layers } = manifest.context("invalid manifest")?;
    let layer = layers.iter().find(|layer| layer.media_type == LAYER_TYPE);
    let layer = layer.with_context(|| format!("the artifact has no layer of type {LAYER_TYPE}"))?;
    let archive = download(
        repository.join(&format!("blobs/{}", layer.digest))?,
        registry,
    )
    .await?;
    ensure!(
        sha256(&archive) == layer.digest,
        "layer digest does not match the manifest"
    );

    let files = unpack(&archive).context("the layer is invalid or too large")?;
    ensure!(
        !files.is_empty(),
        "the artifact contains no *.yaml or *.yml files"
    );

    Ok(Artifact {
        digest: manifest_digest,
        files,
    })
}

/// Downloads a URL, following redirects and authenticating if the registry requires it.
async fn download(url: Url, registry: &Registry) -> anyhow::Result<Vec<u8>> {
    let mut request = get(&url, registry)?;
    let mut has_tried_credentials = false;
    for _ in 0..REQUESTS_MAX {
        let response = request
            .header(ACCEPT, MANIFEST_TYPE)
            .send()
            .await
            .map_err(reqwest::Error::without_url)?;

        request = if response.status().is_redirection() {
            // Don't send the registry credentials to the redirect target.
            get(&response.url().join(header(&response, LOCATION))?, registry)?
        } else if response.status() == StatusCode::UNAUTHORIZED
            && *response.url() == url
            && !has_tried_credentials
        {
            // The registry itself, rather than a redirect target, requires authentication. Its
            // challenge specifies either a bearer token or basic auth.
            has_tried_credentials = true;
            match header(&response, WWW_AUTHENTICATE).strip_prefix("Bearer ") {
                Some(challenge) => {
                    get(&url, registry)?.bearer_auth(fetch_token(challenge, registry).await?)
                }
                None => with_basic_auth(get(&url, registry)?, registry),
            }
        } else {
            return read_body(response).await;
        };
    }
    bail!("too many redirects")
}

/// Fetches a bearer token for a challenge such as `realm="URL",service="NAME",scope="SCOPE"`. Most
/// registries require one even for public artifacts.
async fn fetch_token(challenge: &str, registry: &Registry) -> anyhow::Result<String> {
    let parameter = |name| challenge_parameter(challenge, name);
    let mut url: Url = parameter("realm")
        .unwrap_or_default()
        .parse()
        .context("invalid token service URL")?;
    url.query_pairs_mut().extend_pairs(
        ["service", "scope"]
            .iter()
            .filter_map(|name| Some((name, parameter(name)?))),
    );

    let response = with_basic_auth(get(&url, registry)?, registry)
        .send()
        .await
        .map_err(reqwest::Error::without_url)?;
    let TokenResponse {
        token,
        access_token,
    } = serde_json::from_slice(&read_body(response).await?)
        .ok()
        .context("invalid response from the token service")?;
    token
        .or(access_token)
        .context("the token service returned no token")
}

/// Returns the value of `name="value"` in a challenge.
fn challenge_parameter<'a>(challenge: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = challenge.split_once(&format!("{name}=\""))?;
    rest.split('"').next()
}

fn get(url: &Url, registry: &Registry) -> anyhow::Result<RequestBuilder> {
    let origin = url.origin().ascii_serialization();
    ensure!(
        registry.plain_http || is_confidential(url),
        "{origin} does not use TLS"
    );

    let ca_file = registry.ca_file.clone().filter(|_| url.scheme() == "https");
    let options = HttpOptions {
        url: Some(origin),
        ca_file,
        timeout: Some("60s".to_owned()),
        ..HttpOptions::default()
    };
    Ok(options.client(&[])?.get(url.clone()))
}

fn with_basic_auth(request: RequestBuilder, registry: &Registry) -> RequestBuilder {
    let Some((user, password)) = &registry.credentials else {
        return request;
    };
    request.basic_auth(user, Some(password))
}

fn header(response: &Response, name: HeaderName) -> &str {
    response
        .headers()
        .get(name)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
}

async fn read_body(mut response: Response) -> anyhow::Result<Vec<u8>> {
    let origin = response.url().origin().ascii_serialization();
    let status = response.status();
    ensure!(
        status.is_success(),
        "{origin} returned {status}; check the name, tag and credentials"
    );

    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        body.extend(chunk);
        ensure!(
            body.len() as u64 <= BYTES_MAX,
            "response from {origin} exceeds {BYTES_MAX} bytes"
        );
    }
    Ok(body)
}

fn sha256(bytes: &[u8]) -> String {
    format!("sha256:{}", hex::encode(digest(&SHA256, bytes)))
}

/// Extracts the rule files from a gzipped tarball, keyed by filename.
fn unpack(archive: &[u8]) -> anyhow::Result<BTreeMap<String, String>> {
    let mut archive = tar::Archive::new(GzDecoder::new(archive).take(BYTES_MAX));
    let mut files = BTreeMap::new();
    for entry in archive.entries()? {
        let entry = entry?;
        let name = entry
            .path()?
            .to_string_lossy()
            .trim_start_matches("./")
            .to_owned();
        if entry.header().entry_type().is_file() && is_rule_file(&name) {
            files.insert(name, std::io::read_to_string(entry)?);
        }
    }

    // Reaching the size limit is an error, because a truncated archive can look complete.
    ensure!(
        archive.into_inner().limit() > 0,
        "unpacked size exceeds {BYTES_MAX} bytes"
    );
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_references() {
        // An empty expected value means that the reference is invalid.
        for (text, expected) in [
            (
                "falco-rules:5",
                "https://ghcr.io/v2/falcosecurity/rules/falco-rules/ 5",
            ),
            (
                "falco-rules:5@sha256:1f",
                "https://ghcr.io/v2/falcosecurity/rules/falco-rules/ sha256:1f",
            ),
            (
                "oci://example.org:5000/a/b",
                "https://example.org:5000/v2/a/b/ latest",
            ),
            (
                "oci://docker.io/a/b@sha256:1f",
                "https://registry-1.docker.io/v2/a/b/ sha256:1f",
            ),
            ("oci://localhost:5000/a:1", "http://localhost:5000/v2/a/ 1"),
            (
                "falco-rules",
                "https://ghcr.io/v2/falcosecurity/rules/falco-rules/ latest",
            ),
            (
                "k8saudit-rules:0.16",
                "https://ghcr.io/v2/falcosecurity/plugins/ruleset/k8saudit/ 0.16",
            ),
            (
                "example.org/team/shop-rules:1",
                "https://example.org/v2/team/shop-rules/ 1",
            ),
            ("k8saudit:0.16", ""),
            ("example.org/", ""),
            ("https://example.org/a:1", ""),
        ] {
            let mirror = None;
            let plain_http = false;
            let actual = Reference::parse(text, mirror).map(|parsed| {
                format!(
                    "{} {}",
                    parsed.repository_url(plain_http).unwrap(),
                    parsed.version
                )
            });
            assert_eq!(actual.unwrap_or_default(), expected);
        }
    }

    #[test]
    fn mirror_replaces_only_ghcr() {
        let mirrored = |text| {
            Reference::parse(text, Some("harbor:8443/ghcr/"))
                .unwrap()
                .to_string()
        };
        assert_eq!(
            mirrored("falco-rules:5"),
            "harbor:8443/ghcr/falcosecurity/rules/falco-rules:5"
        );
        assert_eq!(
            mirrored("ghcr.io/a/b@sha256:1f"),
            "harbor:8443/ghcr/a/b@sha256:1f"
        );
        assert_eq!(mirrored("quay.io/a/b:1"), "quay.io/a/b:1");
    }
}
