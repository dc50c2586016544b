//! Adapters that `reqsign` needs to load AWS and Google credentials: environment variables, files,
//! HTTP and cryptography.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{env, fmt};

use anyhow::Context as _;
use bytes::Bytes;
use oauth2::AccessToken;
use parking_lot::Mutex;
use reqsign_core::crypto::CryptoProvider;
use reqsign_core::{Context, Error, FileRead, HttpSend, ProvideCredential, StaticEnv};
use ring::rand::SystemRandom;
use ring::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use ring::{digest, hmac};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject as _;
use tiercel_http_client::{HttpOptions, read_text};

/// The environment that a receiver loads its credentials from.
#[derive(Clone)]
pub(crate) struct Environment {
    /// Non-empty environment variables. May contain secrets.
    pub(crate) variables: HashMap<String, String>,
    /// The CAs, proxy and timeout for token requests.
    pub(crate) http: HttpOptions,
}

impl Environment {
    pub(super) fn for_receiver(options: &HttpOptions) -> Self {
        let variables = env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));

        let HttpOptions {
            ca_file,
            proxy_url,
            timeout,
            ..
        } = options.clone();
        let http = HttpOptions {
            ca_file,
            proxy_url,
            timeout,
            ..HttpOptions::default()
        };

        Self {
            variables: variables.filter(|(_, value)| !value.is_empty()).collect(),
            http,
        }
    }

    pub(super) fn variable(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str)
    }

    /// Returns a copy without the configured proxy, for metadata services that are reachable only
    /// from this host.
    pub(super) fn without_proxy_url(&self) -> Self {
        Self {
            http: HttpOptions {
                proxy_url: None,
                ..self.http.clone()
            },
            ..self.clone()
        }
    }

    /// Returns a `reqsign` context that can read variables and files, but can't send HTTP requests
    /// or run commands.
    pub(super) fn context(&self) -> Context {
        let variables = StaticEnv {
            home_dir: self.variable("HOME").map(Into::into),
            envs: self.variables.clone(),
        };
        Context::new()
            .with_env(variables)
            .with_file_read(FileReader)
            .with_crypto(Ring::default())
    }

    /// Sends a request to a token server. Non-2xx responses are errors.
    pub(super) async fn send(&self, request: http::Request<Bytes>) -> anyhow::Result<String> {
        let (head, body) = request.into_parts();
        let options = HttpOptions {
            url: Some(head.uri.to_string()),
            ..self.http.clone()
        };
        let client = options.client(&[])?;
        let request = client
            .request(head.method, options.url()?)
            .headers(head.headers)
            .body(body);
        Ok(read_text(client.send(request).await?).await?)
    }

    /// Loads credentials from exactly one provider. The default `reqsign` chains would fall back to
    /// another identity on error.
    pub(super) async fn load<P: ProvideCredential>(
        &self,
        provider: P,
    ) -> anyhow::Result<P::Credential> {
        let http = Arc::new(ProviderHttpClient {
            environment: self.clone(),
            last_error: Mutex::default(),
        });
        let result = provider
            .provide_credential(&self.context().with_http_send(http.clone()))
            .await;

        // Prefer the original HTTP error, because the provider's own error has less detail.
        let http_error = http.last_error.lock().take();
        result
            .map_err(|error| http_error.unwrap_or_else(|| error.into()))?
            .context("missing, incomplete or not supported")
    }
}

impl fmt::Debug for Environment {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Environment")
            .finish_non_exhaustive()
    }
}

/// A cached token and its expiry. Only one caller refreshes it at a time.
#[derive(Debug, Default)]
pub(super) struct TokenCache(tokio::sync::Mutex<Option<(AccessToken, Instant)>>);

impl TokenCache {
    /// Returns the cached token. On a miss, awaits `load` for a new token and its TTL.
    pub(super) async fn get(
        &self,
        load: impl Future<Output = anyhow::Result<(String, Duration)>>,
    ) -> anyhow::Result<String> {
        let mut cached = self.0.lock().await;
        if let Some((token, _)) = cached
            .as_ref()
            .filter(|(_, expires_at)| Instant::now() < *expires_at)
        {
            return Ok(token.secret().clone());
        }
        let (token, ttl) = load.await?;
        *cached = Some((AccessToken::new(token.clone()), Instant::now() + ttl));
        Ok(token)
    }
}

#[derive(Debug)]
struct FileReader;

impl FileRead for FileReader {
    async fn file_read(&self, path: &str) -> Result<Vec<u8>, Error> {
        let text = tiercel_disk::read_to_string(path.as_ref());
        let text =
            text.map_err(|error| Error::config_invalid(format!("failed to read {path}: {error}")))?;

        // Strip indentation. The AWS CLI accepts indented keys, but `reqsign` would parse them as a
        // continuation of the previous value.
        let lines = text.split_inclusive('\n');
        let lines = lines.map(|line| {
            if line.trim_start().starts_with("aws_") {
                line.trim_start()
            } else {
                line
            }
        });
        Ok(lines.collect::<String>().into_bytes())
    }
}

#[derive(Debug)]
struct ProviderHttpClient {
    environment: Environment,
    /// Saved because some providers omit the cause from their own errors.
    last_error: Mutex<Option<anyhow::Error>>,
}

impl HttpSend for ProviderHttpClient {
    async fn http_send(
        &self,
        request: http::Request<Bytes>,
    ) -> Result<http::Response<Bytes>, Error> {
        self.environment
            .send(request)
            .await
            .map(|text| http::Response::new(text.into()))
            .map_err(|error| {
                *self.last_error.lock() = Some(error);
                Error::unexpected("request failed")
            })
    }
}

/// A `reqsign` crypto provider backed by `ring`.
#[derive(Debug, Default)]
pub(super) struct Ring {
    /// Whether to sign the hash of an empty payload instead of `UNSIGNED-PAYLOAD`. `reqsign`
    /// presigns every URL with `UNSIGNED-PAYLOAD`, as S3 expects, but other services expect the
    /// hash.
    pub(super) signs_empty_payload: bool,
}

impl CryptoProvider for Ring {
    fn sha256(&self, input: &[u8]) -> Result<[u8; 32], Error> {
        if self.signs_empty_payload
            && let Some(prefix) = input.strip_suffix(b"\nUNSIGNED-PAYLOAD")
        {
            let empty_hash = hex::encode(self.sha256(b"")?);
            return self.sha256(&[prefix, b"\n", empty_hash.as_bytes()].concat());
        }

        Ok(digest::digest(&digest::SHA256, input)
            .as_ref()
            .try_into()
            .expect("a SHA-256 digest is 32 bytes"))
    }

    fn hmac_sha256(&self, key: &[u8], input: &[u8]) -> Result<[u8; 32], Error> {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), input);
        Ok(tag
            .as_ref()
            .try_into()
            .expect("a SHA-256 digest is 32 bytes"))
    }

    fn rsa_pkcs1v15_sha256_sign(&self, pem: &[u8], message: &[u8]) -> Result<Vec<u8>, Error> {
        let der = PrivatePkcs8KeyDer::from_pem_slice(pem).ok();
        let key = der.and_then(|der| RsaKeyPair::from_pkcs8(der.secret_pkcs8_der()).ok());
        let key = key.ok_or_else(|| Error::config_invalid("private_key is not an RSA key"))?;

        let mut signature = vec![0; key.public().modulus_len()];
        let result = key.sign(
            &RSA_PKCS1_SHA256,
            &SystemRandom::new(),
            message,
            &mut signature,
        );
        result.map_err(|_| Error::unexpected("failed to sign with private_key"))?;
        Ok(signature)
    }

    fn sha1(&self, _: &[u8]) -> Result<[u8; 20], Error> {
        Err(Error::unexpected("SHA-1 is not supported"))
    }

    fn hmac_sha1(&self, _: &[u8], _: &[u8]) -> Result<[u8; 20], Error> {
        Err(Error::unexpected("SHA-1 is not supported"))
    }
}
