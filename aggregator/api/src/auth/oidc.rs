//! OpenID Connect: authorization code flow with PKCE.

use std::io;

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures::future::BoxFuture;
use openidconnect::core::{
    CoreAuthenticationFlow, CoreClient, CoreGenderClaim, CoreJweContentEncryptionAlgorithm,
    CoreJwsSigningAlgorithm, CoreProviderMetadata, CoreTokenResponse,
};
use openidconnect::{
    AdditionalClaims, AsyncHttpClient, AuthorizationCode, ClientId, ClientSecret, CsrfToken,
    EndpointMaybeSet, EndpointNotSet, EndpointSet, HttpRequest, HttpResponse, IssuerUrl, Nonce,
    OAuth2TokenResponse as _, PkceCodeChallenge, PkceCodeVerifier, RedirectUrl, Scope,
    TokenResponse as _, UserInfoClaims,
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tiercel_aggregator_config::OidcSettings;
use tiercel_http_client::{HttpClient, HttpOptions, Url, is_confidential, read_secret, read_text};
use tiercel_state::{Access, OidcIdentity};

/// Path of the redirect URI below `external_url`.
const CALLBACK: &str = "api/v1/login/oidc/callback";

/// Unless `user_claim` is configured, the name of a user is the first of these claims that the
/// provider sends, or else the subject.
const NAME_CLAIMS: [&str; 2] = ["preferred_username", "email"];

/// Limit for the claim `sub` (OpenID Connect Core, section 2). Longer names are cut to this length.
const CLAIM_BYTES_MAX: usize = 255;

/// Limit for the path to return to. Browsers drop cookies above 4 KiB.
const RETURN_BYTES_MAX: usize = 2_048;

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

/// All claims by their names, because the configuration decides which claims are used.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
struct Claims(Map<String, Value>);

impl AdditionalClaims for Claims {}

/// An OpenID Connect provider. Its metadata and keys are read for each login, so the provider can
/// change them at any time.
#[derive(Debug)]
pub(crate) struct Oidc {
    settings: OidcSettings,
    http: HttpClient,
}

/// A login in progress. The browser keeps it in a cookie, so that any member can finish the login.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct OidcLogin {
    state: CsrfToken,
    nonce: Nonce,
    verifier: PkceCodeVerifier,
    /// The page of the web UI to open after the login.
    pub(crate) return_to: String,
}

impl OidcLogin {
    pub(crate) fn from_cookie(text: &str) -> Option<Self> {
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(text).ok()?).ok()
    }

    pub(crate) fn cookie(&self) -> String {
        URL_SAFE_NO_PAD.encode(serde_json::to_vec(self).expect("a login consists of texts"))
    }
}

impl Oidc {
    /// Checks the settings. Connects at the first login.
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

    /// Name for the login page.
    pub(crate) fn name(&self) -> &str {
        &self.settings.name
    }

    /// Returns the URL of the provider at which the user logs in, and what the browser must keep to
    /// finish the login. `base` is the URL of the web UI with a final slash. `return_to` is the
    /// page of the web UI to show after the login.
    pub(crate) async fn start(
        &self,
        base: &Url,
        return_to: Option<String>,
    ) -> anyhow::Result<(Url, OidcLogin)> {
        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        // The library adds `openid`.
        let scopes = self
            .settings
            .scopes
            .iter()
            .filter(|scope| *scope != "openid")
            .cloned()
            .map(Scope::new);

        let client = self.discover(base).await?;
        let flow = CoreAuthenticationFlow::AuthorizationCode;
        let request = client.authorize_url(flow, CsrfToken::new_random, Nonce::new_random);
        let (url, state, nonce) = request
            .add_scopes(scopes)
            .set_pkce_challenge(challenge)
            .url();
        check_tls(&url)?;

        // Anybody can put `return_to` into a link, so only a short path is accepted.
        let is_page = |path: &String| {
            path.starts_with('/')
                && path.len() <= RETURN_BYTES_MAX
                && path.bytes().all(|byte| byte.is_ascii_graphic())
        };
        let return_to = return_to.filter(is_page).unwrap_or_else(|| "/".to_owned());
        let login = OidcLogin {
            state,
            nonce,
            verifier,
            return_to,
        };
        Ok((url, login))
    }

    /// Finishes a login with the `state` and the `code` that the provider has given to the browser.
    /// Returns the identity and the permissions of the user.
    pub(crate) async fn finish(
        &self,
        base: &Url,
        login: OidcLogin,
        state: &str,
        code: &str,
    ) -> anyhow::Result<(OidcIdentity, Access)> {
        if state != login.state.secret() {
            let error = anyhow::anyhow!("the browser has started another login");
            return Err(error.context(super::SsoRefusal::Expired));
        }

        let client = self.discover(base).await?;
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
            .context(super::SsoRefusal::NoRole)?;
        Ok((identity, access))
    }

    async fn discover(&self, base: &Url) -> anyhow::Result<Client> {
        let issuer = IssuerUrl::new(self.settings.issuer_url.clone())?;
        let provider = CoreProviderMetadata::discover_async(issuer, self).await;
        let provider = provider.context("failed to read the configuration of the provider")?;
        let secret = self
            .settings
            .client_secret_file
            .as_deref()
            .map(read_secret)
            .transpose();
        let secret = secret?.map(ClientSecret::new);
        let client = CoreClient::from_provider_metadata(
            provider,
            ClientId::new(self.settings.client_id.clone()),
            secret,
        );
        Ok(client.set_redirect_uri(RedirectUrl::from_url(base.join(CALLBACK)?)))
    }

    /// Returns the claims of the verified ID token, completed by the user info.
    async fn claims(
        &self,
        client: &Client,
        tokens: &CoreTokenResponse,
        nonce: &Nonce,
    ) -> anyhow::Result<Claims> {
        // Parsed again, because `CoreClient` keeps only the standard claims.
        let token: IdToken = tokens
            .id_token()
            .context("the provider sent no ID token")?
            .to_string()
            .parse()?;

        // The token may name further audiences, but then this client must be its authorized party.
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
        // Not every provider has an endpoint for the user info.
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

        // The token is added last, so that its claims replace those of the user info.
        claims.extend(&token)?;
        if is_email_unverified {
            claims.0.remove("email");
        }
        Ok(claims)
    }

    fn identity(&self, claims: &Claims) -> anyhow::Result<OidcIdentity> {
        let subject = claims
            .text("sub")
            .filter(|subject| subject.len() <= CLAIM_BYTES_MAX);
        let subject = subject.context("invalid claim `sub`: empty or too long")?;

        let name = match &self.settings.user_claim {
            Some(claim) => claims.text(claim).with_context(|| {
                format!("claim `{claim}` is missing or not verified; change `api.oidc.user_claim`")
            })?,
            None => NAME_CLAIMS
                .iter()
                .find_map(|claim| claims.text(claim))
                .unwrap_or(subject),
        };

        let name = &name[..name.floor_char_boundary(CLAIM_BYTES_MAX)];
        Ok(OidcIdentity {
            issuer: self.settings.issuer_url.as_str().into(),
            subject: subject.into(),
            name: name.into(),
        })
    }

    /// Returns the permissions of the first entry in `api.oidc.roles` that matches a group of the
    /// user.
    fn access(&self, Claims(claims): &Claims) -> anyhow::Result<Access> {
        let claim = &self.settings.groups_claim;

        // If the user has more than 200 groups, Entra ID sends a link to them instead of the list.
        let is_reference = claims
            .get("_claim_names")
            .is_some_and(|names| names.get(claim).is_some());
        ensure!(
            !is_reference,
            "the provider sent only a reference to claim `{claim}`; make it send fewer groups"
        );

        let is_in_group = |wanted: &str| match claims.get(claim) {
            Some(Value::Array(groups)) => groups.iter().any(|group| group == wanted),
            single => single.is_some_and(|group| group == wanted),
        };
        let role = self
            .settings
            .roles
            .iter()
            .find(|role| role.group.as_deref().is_none_or(is_in_group))
            .with_context(|| format!("no role in `api.oidc.roles` matches claim `{claim}`"))?;
        Ok(role.access.clone())
    }

    /// Sends a request of the library, with our trusted CAs, proxies, and limits for time and size.
    async fn send(&self, request: HttpRequest) -> io::Result<HttpResponse> {
        let (head, body) = request.into_parts();
        let url = head.uri.to_string().parse().map_err(io::Error::other)?;
        check_tls(&url).map_err(io::Error::other)?;
        let request = self
            .http
            .request(head.method, url)
            .headers(head.headers)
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

    fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_str().filter(|text| !text.is_empty())
    }
}

fn check_tls(url: &Url) -> anyhow::Result<()> {
    ensure!(
        is_confidential(url),
        "the provider has an endpoint without TLS at {}",
        url.origin().ascii_serialization()
    );
    Ok(())
}
