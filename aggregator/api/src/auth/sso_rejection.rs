//! Single sign-on errors that the login page can display.

/// An actionable reason for a rejected login, attached to the underlying error as `anyhow` context.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[cfg_attr(
    not(feature = "oidc"),
    expect(dead_code, reason = "some variants require the `oidc` feature")
)]
pub(crate) enum SsoRejection {
    #[error("the provider denied the login")]
    Denied,
    #[error("the login expired or was superseded")]
    Expired,
    #[error("the user has no role")]
    NoRole,
    #[error("the user cannot log in")]
    Disabled,
}

impl SsoRejection {
    /// Returns the error code for the login page's URL. The page maps each code to a fixed message.
    /// Free-form text would be unsafe, because anyone can send a user a crafted URL.
    pub(crate) fn error_code(error: &anyhow::Error) -> &'static str {
        match error.downcast_ref() {
            Some(Self::Denied) => "denied",
            Some(Self::Expired) => "expired",
            Some(Self::NoRole) => "no_role",
            Some(Self::Disabled) => "disabled",
            None => "failed",
        }
    }
}
