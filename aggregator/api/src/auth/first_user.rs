//! Creates a cluster's first user, who can then add others. There is no default password.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use tiercel_aggregator_config::{ApiSettings, CurrentConfig};
use tiercel_http_client::read_secret;
use tiercel_rest::Secret;
use tiercel_state::{AccountChange, Author, AuthorKind, LoginMethod, UserAction};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::login::new_link;
use super::password::hash_password;
use super::secret::is_valid_name;
use crate::ClusterView;

const NAME_DEFAULT: &str = "admin";

/// Delay between attempts while the cluster has no leader.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The first user, as configured.
#[derive(Debug)]
pub struct FirstUser {
    name: String,
    /// How the user logs in. If `None`, a one-time link for setting a password is generated.
    login: Option<LoginMethod>,
}

impl FirstUser {
    /// Reads the password, if `api.admin_password_file` is set.
    pub fn load(settings: &ApiSettings) -> anyhow::Result<Self> {
        let name = settings
            .admin_name
            .as_deref()
            .unwrap_or(NAME_DEFAULT)
            .to_owned();
        ensure!(
            is_valid_name(&name),
            "invalid `api.admin_name`: use letters, digits and the characters ._-+@"
        );

        let Some(path) = &settings.admin_password_file else {
            return Ok(Self { name, login: None });
        };

        let hash = read_secret(path)
            .map_err(anyhow::Error::new)
            .and_then(|password| Ok(hash_password(&password)?))
            .context("failed to load `api.admin_password_file`")?;
        Ok(Self {
            name,
            login: Some(LoginMethod::Password(hash)),
        })
    }
}

/// Adds the first user if no existing user can log in. If no password is configured, logs a
/// one-time link based on `external_url` or this member's address.
pub async fn add_first_user(
    view: impl ClusterView,
    member_name: String,
    FirstUser {
        name,
        login: configured_login,
    }: FirstUser,
    config: CurrentConfig,
    address: String,
    stop: CancellationToken,
) {
    let author = Author::new(AuthorKind::Member, member_name);
    loop {
        let (login, link) = match &configured_login {
            Some(login) => (login.clone(), None),
            None => {
                let (login, link) = new_link(&name, view.now());
                (login, link.link)
            }
        };
        let change = AccountChange::AddFirstUser {
            user: name.as_str().into(),
            login,
        };

        let action = UserAction::ChangeAccount(change);

        match view.apply_user_action(author.clone(), action).await {
            Ok(Ok(())) => {
                log_login_instructions(&name, link, &config, &address);
                return;
            }
            // The cluster already has a user who can log in.
            Ok(Err(_)) => return,
            // The cluster cannot commit yet.
            Err(_) => {
                tokio::select! {
                    () = tokio::time::sleep(RETRY_INTERVAL) => {}
                    () = stop.cancelled() => return,
                }
            }
        }
    }
}

fn log_login_instructions(name: &str, link: Option<Secret>, config: &CurrentConfig, address: &str) {
    let Some(Secret(link)) = link else {
        info!("added user {name} with the password in `api.admin_password_file`");
        return;
    };

    let external_url = config.get().external_url.clone();
    let url = external_url.unwrap_or_else(|| format!("https://{address}"));
    let link = format!("{}/{link}", url.trim_end_matches('/'));
    warn!(
        link,
        "no user can log in yet; use this one-time link within 24 hours to set a password for \
         {name}"
    );
}
