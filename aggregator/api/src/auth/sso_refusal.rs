//! Why a single sign-on was refused, as far as the login page says it.

/// A reason that the user can act on. It is the context of the error that has the details.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[cfg_attr(
    not(feature = "oidc"),
    expect(dead_code, reason = "some reasons need a provider")
)]
pub(crate) enum SsoRefusal {
    #[error("the provider has denied the login")]
    Denied,
    #[error("the login is not the current one of this browser")]
    Expired,
    #[error("the user has no role")]
    NoRole,
    #[error("the user cannot log in")]
    Disabled,
}

impl SsoRefusal {
    /// Returns the code for which the login page has a text. The URL of that page can come from
    /// anybody, so it carries no text of its own.
    pub(crate) fn code_of(error: &anyhow::Error) -> &'static str {
        match error.downcast_ref() {
            Some(Self::Denied) => "denied",
            Some(Self::Expired) => "expired",
            Some(Self::NoRole) => "no_role",
            Some(Self::Disabled) => "disabled",
            None => "failed",
        }
    }
}
