//! OpenID Connect: authorization code flow with PKCE.

use std::io;

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures::future::BoxFuture;
use openidconnect::core::{
    CoreAuthenticationFlow, CoreClient, CoreClientAuthMethod, CoreGenderClaim,
    CoreJweContentEncryptionAlgorithm, CoreJwsSigningAlgorithm, CoreProviderMetadata,
    CoreTokenResponse,
};
use openidconnect::{
    AdditionalClaims, AsyncHttpClient, AuthType, AuthorizationCode, ClientId, ClientSecret,
    CsrfToken, EndpointMaybeSet, EndpointNotSet, EndpointSet, HttpRequest, HttpResponse, IssuerUrl,
    Nonce, OAuth2TokenResponse as _, PkceCodeChallenge, PkceCodeVerifier, RedirectUrl, Scope,
    TokenResponse as _, UserInfoClaims,
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tiercel_aggregator_config::{OidcAuthMethod, OidcSettings};
use tiercel_http_client::header::CONNECTION;
use tiercel_http_client::{HttpClient, HttpOptions, Url, is_confidential, read_secret, read_text};
use tiercel_state::{Access, OidcIdentity};

/// The redirect URI, relative to `external_url`.
const CALLBACK_PATH: &str = "api/v1/login/oidc/callback";

/// Claims to try, in order, for the username when `user_claim` isn't set. If neither is present,
/// the `sub` claim is used.
const NAME_CLAIMS: [&str; 2] = ["preferred_username", "email"];

/// Maximum length of the `sub` claim (OpenID Connect Core, section 2). Usernames are truncated to
/// the same length.
const CLAIM_BYTES_MAX: usize = 255;

/// Maximum length of the return path. Browsers drop cookies larger than 4 KiB.
const RETURN_PATH_BYTES_MAX: usize = 2_048;

type Client = CoreClient<
    EndpointSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointMaybeSet,
    EndpointMaybeSet,
>;
type IdToken = openidconnect::IdToken<
    Claims,
    CoreGenderClaim,
    CoreJweContentEncryptionAlgorithm,
    CoreJwsSigningAlgorithm,
>;

/// An untyped claim map, since the claims to use are configurable.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
struct Claims(Map<String, Value>);

impl AdditionalClaims for Claims {}

/// An OpenID Connect provider. Its metadata and keys are fetched on every login, so changes at the
/// provider take effect immediately.
#[derive(Debug)]
pub(crate) struct Oidc {
    settings: OidcSettings,
    http: HttpClient,
}

/// A login in progress. It is stored in a cookie so that any member can complete it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct OidcLogin {
    state: CsrfToken,
    nonce: Nonce,
    verifier: PkceCodeVerifier,
    /// The web UI page to open after login.
    pub(crate) return_to: String,
}

impl OidcLogin {
    pub(crate) fn from_cookie(text: &str) -> Option<Self> {
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(text).ok()?).ok()
    }

    pub(crate) fn cookie(&self) -> String {
        URL_SAFE_NO_PAD.encode(serde_json::to_vec(self).expect("a login contains only strings"))
    }
}

impl Oidc {
    /// Validates the settings. Doesn't connect until the first login.
    pub(super) fn new(settings: OidcSettings) -> anyhow::Result<Self> {
        let url = Some(settings.issuer_url.clone());
        let ca_file = settings.ca_file.clone();
        let http = HttpOptions {
            url,
            ca_file,
            ..HttpOptions::default()
        }
        .client(&[])?;
        Ok(Self { settings, http })
    }

    /// Returns the provider's authorization URL and the state that the browser needs to complete
    /// the login. `ui_url` must have a trailing slash.
    pub(crate) async fn start(
        &self,
        ui_url: &Url,
        return_to: Option<String>,
    ) -> anyhow::Result<(Url, OidcLogin)> {
        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        // The `openidconnect` crate adds the `openid` scope automatically.
        let scopes = self
            .settings
            .scopes
            .iter()
            .filter(|scope| *scope != "openid")
            .cloned()
            .map(Scope::new);

        let client = self.discover(ui_url).await?;
        let flow = CoreAuthenticationFlow::AuthorizationCode;
        let request = client.authorize_url(flow, CsrfToken::new_random, Nonce::new_random);
        let (url, state, nonce) = request
            .add_scopes(scopes)
            .set_pkce_challenge(challenge)
            .url();
        check_tls(&url)?;

        // `return_to` is untrusted input, so accept only a short path.
        let is_valid_path = |path: &String| {
            path.starts_with('/')
                && path.len() <= RETURN_PATH_BYTES_MAX
                && path.bytes().all(|byte| byte.is_ascii_graphic())
        };
        let return_to = return_to
            .filter(is_valid_path)
            .unwrap_or_else(|| "/".to_owned());
        let login = OidcLogin {
            state,
            nonce,
            verifier,
            return_to,
        };
        Ok((url, login))
    }

    /// Completes a login using the `state` and `code` from the provider's redirect. Returns the
    /// user's identity and permissions.
    pub(crate) async fn finish(
        &self,
        ui_url: &Url,
        login: OidcLogin,
        state: &str,
        code: &str,
    ) -> anyhow::Result<(OidcIdentity, Access)> {
        if state != login.state.secret() {
            let error = anyhow::anyhow!("another login was started in this browser");
            return Err(error.context(super::SsoRejection::Expired));
        }

        let client = self.discover(ui_url).await?;
        let request = client
            .exchange_code(AuthorizationCode::new(code.to_owned()))?
            .set_pkce_verifier(login.verifier);
        let tokens = request
            .request_async(self)
            .await
            .context("failed to get the ID token")?;

        let claims = self.claims(&client, &tokens, &login.nonce).await?;
        let identity = self.identity(&claims)?;
        let access = self
            .access(&claims)
            .with_context(|| format!("rejected {identity}"))
            .context(super::SsoRejection::NoRole)?;
        Ok((identity, access))
    }

    async fn discover(&self, ui_url: &Url) -> anyhow::Result<Client> {
        let issuer = IssuerUrl::new(self.settings.issuer_url.clone())?;
        let provider = CoreProviderMetadata::discover_async(issuer, self).await;
        let provider = provider.context("failed to fetch the provider configuration")?;
        let secret = self
            .settings
            .client_secret_file
            .as_deref()
            .map(read_secret)
            .transpose();
        let secret = secret?.map(ClientSecret::new);

        let auth_type = match self.settings.auth_method {
            Some(OidcAuthMethod::ClientSecretBasic) => AuthType::BasicAuth,
            Some(OidcAuthMethod::ClientSecretPost) => AuthType::RequestBody,
            None => default_auth_type(&provider),
        };
        let client = CoreClient::from_provider_metadata(
            provider,
            ClientId::new(self.settings.client_id.clone()),
            secret,
        )
        .set_auth_type(auth_type);
        Ok(client.set_redirect_uri(RedirectUrl::from_url(ui_url.join(CALLBACK_PATH)?)))
    }

    /// Verifies the ID token and returns its claims, merged with the UserInfo claims.
    async fn claims(
        &self,
        client: &Client,
        tokens: &CoreTokenResponse,
        nonce: &Nonce,
    ) -> anyhow::Result<Claims> {
        // Reparse the token, because `CoreClient` keeps only the standard claims.
        let token: IdToken = tokens
            .id_token()
            .context("the provider did not return an ID token")?
            .to_string()
            .parse()?;

        // Additional audiences are allowed only if this client is the authorized party.
        let verifier = client
            .id_token_verifier()
            .set_other_audience_verifier_fn(|_| true);
        let token = token
            .into_claims(&verifier, nonce)
            .context("invalid ID token")?;
        let is_ours =
            token.audiences().len() == 1 || token.authorized_party() == Some(client.client_id());
        ensure!(is_ours, "the ID token was issued for another client");

        let mut claims = Claims::default();
        let mut is_email_unverified = token.email_verified() == Some(false);
        // Not every provider has a UserInfo endpoint.
        if let Ok(request) =
            client.user_info(tokens.access_token().clone(), Some(token.subject().clone()))
        {
            let info: UserInfoClaims<Claims, CoreGenderClaim> =
                request
                    .request_async(self)
                    .await
                    .context("failed to get the user info")?;
            is_email_unverified |= info.email_verified() == Some(false);
            claims.extend(&info)?;
        }

        // Merge the ID token last so that its claims take precedence.
        claims.extend(&token)?;
        if is_email_unverified {
            claims.0.remove("email");
        }
        Ok(claims)
    }

    fn identity(&self, claims: &Claims) -> anyhow::Result<OidcIdentity> {
        let subject = claims
            .get_str("sub")
            .filter(|subject| subject.len() <= CLAIM_BYTES_MAX);
        let subject = subject.context("invalid `sub` claim: empty or too long")?;

        let name = match &self.settings.user_claim {
            Some(claim) => claims.get_str(claim).with_context(|| {
                format!("the `{claim}` claim is missing or unverified; change `oidc.user_claim`")
            })?,
            None => NAME_CLAIMS
                .iter()
                .find_map(|claim| claims.get_str(claim))
                .unwrap_or(subject),
        };

        let name = tiercel_alert::truncate(name, CLAIM_BYTES_MAX);
        Ok(OidcIdentity {
            issuer: self.settings.issuer_url.as_str().into(),
            subject: subject.into(),
            name: name.into(),
        })
    }

    /// Returns the permissions from the first `oidc.roles` entry that matches one of the user's
    /// groups. An entry without a group matches every user.
    fn access(&self, Claims(claims): &Claims) -> anyhow::Result<Access> {
        let claim = &self.settings.groups_claim;

        // If the user is in more than 200 groups, Entra ID sends a reference to the group list
        // instead of the list itself.
        let is_reference = claims
            .get("_claim_names")
            .is_some_and(|names| names.get(claim).is_some());
        ensure!(
            !is_reference,
            "the provider sent a reference instead of the `{claim}` claim; configure it to send \
             fewer groups"
        );

        let is_in_group = |name: &str| match claims.get(claim) {
            Some(Value::Array(groups)) => groups.iter().any(|group| group == name),
            single => single.is_some_and(|group| group == name),
        };
        let role = self
            .settings
            .roles
            .iter()
            .find(|role| role.group.as_deref().is_none_or(is_in_group))
            .with_context(|| format!("no role in `oidc.roles` matches the `{claim}` claim"))?;
        Ok(role.access.clone())
    }

    /// Sends a request for the `openidconnect` crate, using our trusted CAs, proxies, timeouts and
    /// size limits.
    async fn send(&self, request: HttpRequest) -> io::Result<HttpResponse> {
        let (head, body) = request.into_parts();
        let url = head.uri.to_string().parse().map_err(io::Error::other)?;
        check_tls(&url).map_err(io::Error::other)?;

        // The provider may close an idle connection just as we reuse it, and a request that redeems
        // an authorization code can't be retried.
        let request = self
            .http
            .request(head.method, url)
            .headers(head.headers)
            .header(CONNECTION, "close")
            .body(body);
        let response = self.http.send(request).await.map_err(io::Error::other)?;

        let headers = response.headers().clone();
        let text = read_text(response).await.map_err(io::Error::other)?;
        let mut converted = HttpResponse::new(text.into_bytes());
        *converted.headers_mut() = headers;
        Ok(converted)
    }
}

impl<'a> AsyncHttpClient<'a> for Oidc {
    type Error = io::Error;
    type Future = BoxFuture<'a, io::Result<HttpResponse>>;

    fn call(&'a self, request: HttpRequest) -> Self::Future {
        Box::pin(self.send(request))
    }
}

impl Claims {
    fn extend(&mut self, other: &impl Serialize) -> serde_json::Result<()> {
        self.0
            .extend(Self::deserialize(serde_json::to_value(other)?)?.0);
        Ok(())
    }

    fn get_str(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_str().filter(|text| !text.is_empty())
    }
}

/// Chooses how to send the client secret. `client_secret_basic` is preferred because it is the
/// default for registered clients (OpenID Connect Core, section 9).
fn default_auth_type(provider: &CoreProviderMetadata) -> AuthType {
    let methods = provider.token_endpoint_auth_methods_supported();
    let supports = |method| methods.is_some_and(|methods| methods.contains(&method));

    if supports(CoreClientAuthMethod::ClientSecretPost)
        && !supports(CoreClientAuthMethod::ClientSecretBasic)
    {
        AuthType::RequestBody
    } else {
        AuthType::BasicAuth
    }
}

fn check_tls(url: &Url) -> anyhow::Result<()> {
    ensure!(
        is_confidential(url),
        "the provider endpoint at {} does not use TLS",
        url.origin().ascii_serialization()
    );
    Ok(())
}
