//! `/api/v1/config`: the configuration that all members share.

use std::sync::Arc;

use axum::extract::State;
use tiercel_aggregator_config::read_shared;
use tiercel_rest as rest;
use tiercel_state::{Change, ConfigVersion, NewConfig, UserAction, rfc3339};
use tokio::task::spawn_blocking;

use crate::auth::Principal;
use crate::resources::audit::{self, apply_user_action};
use crate::resources::search::SHUTTING_DOWN;
use crate::server::consistency::Consistency;
use crate::server::extract::{Json, UrlQuery};
use crate::{Api, ApiError};

/// Lists configuration versions without their contents, which may include secrets.
pub(crate) async fn versions(
    State(api): State<Arc<Api>>,
    UrlQuery(consistency): UrlQuery<Consistency>,
) -> Result<Json<rest::ConfigVersions>, ApiError> {
    consistency.wait(&api).await?;
    let mut response = rest::ConfigVersions::default();
    api.view.read(&mut |state| {
        response
            .versions
            .extend(state.config().iter().map(to_rest_version))
    });
    Ok(Json(response))
}

/// Returns the contents of a configuration version.
pub(crate) async fn show(
    State(api): State<Arc<Api>>,
    UrlQuery(query): UrlQuery<rest::ConfigQuery>,
) -> Result<Json<rest::Config>, ApiError> {
    api.operations.catch_up().await?;

    let active_version = api.config.status().version;
    let mut found = None;
    api.view.read(&mut |state| {
        let mut versions = state.config().iter();
        let version =
            versions.find(|version| query.version.is_none_or(|number| version.number == number));
        found = version.and_then(|version| {
            Some(rest::Config {
                version: version.number,
                text: version.text.as_ref()?.to_string(),
                from_files: state.config().is_managed_by_files(),
                active_version,
            })
        });
    });

    found.map(Json).ok_or_else(|| ApiError::NotFound {
        message: "configuration version not found".to_owned(),
        hint: "run `tiercelctl config history` to list stored versions",
    })
}

/// Validates a configuration and applies it to all members.
pub(crate) async fn apply(
    principal: Principal,
    State(api): State<Arc<Api>>,
    Json(body): Json<rest::NewConfig>,
) -> Result<Json<rest::ConfigChange>, ApiError> {
    let rest::NewConfig {
        text,
        file,
        dry_run,
        base_version,
    } = body;

    // Read from the replicated state because this member may still be running an older version.
    let mut current_text = String::new();
    api.view.read(&mut |state| {
        let text = state
            .config()
            .current()
            .and_then(|version| version.text.as_ref());
        current_text = text.map(ToString::to_string).unwrap_or_default();
    });

    let directories = api.config.directories();
    // The current version is parsed only to find the changed keys, so its errors are ignored.
    let parsed = spawn_blocking(move || {
        let (current, ..) = read_shared("current version", &current_text, &directories);
        (current, read_shared(&file, &text, &directories))
    })
    .await;
    let (current, (config, errors, warnings)) = parsed.map_err(|_| SHUTTING_DOWN)?;
    let Some(config) = config.filter(|_| errors.lines().is_empty()) else {
        return Err(ApiError::InvalidParameter {
            message: errors.to_string(),
            hint: "the cluster configuration was not changed".to_owned(),
        });
    };

    let current_keys = current
        .map(|config| config.source.key_hashes)
        .unwrap_or_default();
    let changes = current_keys.changed(&config.source.key_hashes);
    let text = config.source.text.clone();

    if !dry_run {
        let digest = config.digest();
        let changed_keys = changes.join(", ").into();
        let new_config = NewConfig {
            text: text.as_str().into(),
            digest,
            changed_keys,
            // This version comes from a user, not from a member's configuration file.
            source_member: None,
            base_version,
        };
        apply_user_action(&api, &principal, UserAction::ApplyConfig(new_config)).await?;
    }

    let mut version = 0;
    api.view
        .read(&mut |state| version = state.config().current().map_or(0, |version| version.number));
    let warnings = warnings.into_iter().map(|warning| warning.line).collect();
    Ok(Json(rest::ConfigChange {
        version,
        changes,
        text,
        warnings,
    }))
}

/// Stores a secret on this member. The other members copy it from here.
pub(crate) async fn store_secret(
    principal: Principal,
    State(api): State<Arc<Api>>,
    Json(rest::NewSecret { secret }): Json<rest::NewSecret>,
) -> Result<Json<rest::StoredSecret>, ApiError> {
    if secret.0.trim().is_empty() {
        return Err(ApiError::invalid_parameter(
            "secret",
            "must not be empty",
            "provide a URL, key or password",
        ));
    }
    let author = principal.confirmed_author(&api)?;

    let secrets = api.secrets.clone();
    let stored = spawn_blocking(move || secrets.store(&secret.0)).await;
    let file = stored
        .map_err(|_| SHUTTING_DOWN)?
        .map_err(|error| ApiError::Rejected {
            message: format!("failed to store the secret in `data_dir`: {error}"),
            hint: "run `tiercelctl cluster doctor` to check disk health".to_owned(),
        })?;

    let file = file.display().to_string();
    audit::record(&api, &author, Change::new("store secret", &file, "", "")).await;
    Ok(Json(rest::StoredSecret { file }))
}

fn to_rest_version(version: &ConfigVersion) -> rest::ConfigVersion {
    rest::ConfigVersion {
        version: version.number,
        at: rfc3339(version.at),
        author: version.author.to_string(),
        changes: version.changed_keys.to_string(),
        digest: format!("{:032x}", version.digest),
        stored: version.text.is_some(),
    }
}
