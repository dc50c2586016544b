//! The reasons for a refused single sign-on that the login page can show.

/// A reason for a refusal that the user can act on. It is attached as `anyhow` context to the error
/// that has the details.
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
    /// Returns the code that is put into the URL of the login page, which has a fixed text for each
    /// code. The URL carries no free text, because anybody can send a user such a URL.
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
