//! Stub that replaces `oidc.rs` when the `oidc` Cargo feature is disabled.
//!
//! The types are uninhabited, so only their constructors can be called.

use tiercel_aggregator_config::OidcSettings;
use tiercel_http_client::Url;
use tiercel_state::{Access, OidcIdentity};

#[derive(Debug)]
pub(crate) enum Oidc {}

#[derive(Debug)]
pub(crate) struct OidcLogin {
    provider: Oidc,
    pub(crate) return_to: String,
}

impl OidcLogin {
    pub(crate) fn from_cookie(_: &str) -> Option<Self> {
        None
    }

    pub(crate) fn cookie(&self) -> String {
        match self.provider {}
    }
}

impl Oidc {
    pub(super) fn new(_: OidcSettings) -> anyhow::Result<Self> {
        anyhow::bail!("this aggregator was built without the `oidc` Cargo feature")
    }

    pub(crate) async fn start(
        &self,
        _ui_url: &Url,
        _return_to: Option<String>,
    ) -> anyhow::Result<(Url, OidcLogin)> {
        match *self {}
    }

    pub(crate) async fn finish(
        &self,
        _ui_url: &Url,
        _login: OidcLogin,
        _state: &str,
        _code: &str,
    ) -> anyhow::Result<(OidcIdentity, Access)> {
        match *self {}
    }
}
