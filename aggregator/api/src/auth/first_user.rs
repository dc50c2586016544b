//! The first user of a cluster, who can add all others. No default password exists.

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
use super::secret::is_name;
use crate::ClusterView;

const NAME_DEFAULT: &str = "admin";

/// Pause before the next attempt while the cluster has no leader.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The first user, as configured.
#[derive(Debug)]
pub struct FirstUser {
    name: String,
    /// `None` for a one-time link.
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
            is_name(&name),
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

/// Adds the first user if nobody can log in. Without a configured password, the log contains a
/// one-time link at `external_url` or at the address of this node.
pub async fn add_first_user(
    view: impl ClusterView,
    node_name: String,
    FirstUser {
        name,
        login: configured,
    }: FirstUser,
    config: CurrentConfig,
    address: String,
    stop: CancellationToken,
) {
    let author = Author::new(AuthorKind::Member, node_name);
    loop {
        let (login, link) = match &configured {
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

        // The outer result says whether the action was committed, and the inner one whether the
        // state has accepted it.
        match view.apply_user_action(author.clone(), action).await {
            Ok(Ok(())) => {
                log_added(&name, link, &config, &address);
                return;
            }
            // Another user exists.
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

/// Logs how the first user can log in.
fn log_added(name: &str, link: Option<Secret>, config: &CurrentConfig, address: &str) {
    let Some(Secret(link)) = link else {
        info!("added user {name} with the password in `api.admin_password_file`");
        return;
    };

    let external_url = config.get().external_url.clone();
    let url = external_url.unwrap_or_else(|| format!("https://{address}"));
    let link = format!("{}/{link}", url.trim_end_matches('/'));
    warn!(
        link,
        "nobody can log in yet: set the password of user {name} with this one-time link, which is \
         valid for 24 h"
    );
}
