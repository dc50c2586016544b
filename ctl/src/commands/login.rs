//! The `login` and `logout` commands. The session is stored in a file that only the user can read.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use tiercel_disk::{Durability, create_private_directory, write_atomically};
use tiercel_rest::{AuthorKind, Empty, Login, Secret, Session};

use super::users::read_password;
use crate::client::{Client, Connection, session_file};
use crate::output::message;

const SESSION: &str = "/api/v1/session";

#[derive(Debug, Clone, Args)]
pub(crate) struct LoginArguments {
    /// Username; not needed with --token-file.
    name: Option<String>,

    /// File containing the password [default: prompt].
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
}

/// Logs in with a password and stores the session, or stores a token.
pub(crate) async fn log_in(
    client: &Client,
    connection: &Connection,
    arguments: &LoginArguments,
) -> anyhow::Result<()> {
    let path = session_file(connection)
        .context("cannot determine the session directory; set HOME or XDG_CONFIG_HOME")?;

    let (name, secret) = match (&arguments.name, client.token()) {
        (Some(name), _) => {
            let login = Login {
                name: name.clone(),
                password: read_or_prompt_password(arguments)?,
                new_password: None,
            };
            (name.clone(), client.log_in(&login).await?)
        }
        (None, Some(token)) => {
            // If the token is invalid, the server falls back to the client certificate.
            let Session { kind, name, .. } = client.get(SESSION, &[]).await?;
            ensure!(kind != AuthorKind::Certificate, "unknown or expired token");
            (name, Secret(token.to_owned()))
        }
        (None, None) => bail!("specify a username or --token-file"),
    };

    write_session_file(&path, &secret.0)
        .with_context(|| format!("failed to write {}", path.display()))?;
    message(&format!("logged in as {name}"));
    Ok(())
}

fn read_or_prompt_password(arguments: &LoginArguments) -> anyhow::Result<Secret> {
    if let Some(password) = read_password(arguments.password_file.as_deref())? {
        return Ok(password);
    }
    let input = rpassword::prompt_password("Password: ").context("failed to read the password")?;
    Ok(Secret(input))
}

/// Ends the session on every member and removes the session file. If the user logged in with an API
/// token, the token remains valid until it is revoked.
pub(crate) async fn log_out(client: &Client, connection: &Connection) -> anyhow::Result<()> {
    let is_token = client
        .get::<Session>(SESSION, &[])
        .await
        .is_ok_and(|session| session.kind == AuthorKind::Token);
    let result = if is_token {
        Ok(Empty {})
    } else {
        client.delete(SESSION, &[]).await
    };

    // Remove the file even if the request failed.
    if let Some(path) = session_file(connection)
        && path.exists()
    {
        fs::remove_file(&path).with_context(|| format!("failed to remove {}", path.display()))?;
    }
    let Empty {} = result?;
    Ok(())
}

fn write_session_file(path: &Path, session: &str) -> std::io::Result<()> {
    if let Some(dir) = path.parent() {
        create_private_directory(dir)?;
    }
    write_atomically(path, session.as_bytes(), Durability::Synced)
}
