//! The `user` and `token` commands.

use std::path::{Path, PathBuf};

use anyhow::ensure;
use clap::{Args, Subcommand};
use tiercel_http_client::read_secret;
use tiercel_rest::{
    Empty, NewToken, NewUser, PasswordLink, PasswordReset, Secret, Token, TokenAdded, Tokens, User,
    UserChange, Users,
};

use crate::client::{Client, encode_segment};
use crate::output::{Output, message, optional};
use crate::table::Table;

const USERS: &str = "/api/v1/users";
const TOKENS: &str = "/api/v1/tokens";

/// Values of `--role`.
const ROLES: [&str; 4] = ["viewer", "analyst", "responder", "admin"];

#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// Add a user and print a one-time link to set the password. Never changes an existing user.
    Add(NewUserArguments),
    /// List users.
    List,
    /// Delete a user and all of their sessions and tokens.
    Delete {
        /// Username.
        name: String,
    },
    /// Clear a user's password, end their sessions, and print a one-time link to set a new
    /// password.
    ResetPassword {
        /// Username.
        name: String,
        /// Read the new password from a file instead of printing a link.
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
    },
    /// Change a user's role or scope, or disable or enable the user.
    Update {
        /// Username.
        name: String,
        #[command(flatten)]
        change: UserChangeArguments,
    },
}

#[derive(Debug, Clone, Args)]
#[group(required = true)]
pub(crate) struct UserChangeArguments {
    /// New role. Changing the role ends the user's sessions. A lower role also restricts the user's
    /// existing tokens, but a higher role doesn't give them more permissions.
    #[arg(long, value_parser = ROLES)]
    role: Option<String>,

    /// New scope: a condition that limits which alerts the user can see, or '' for all alerts.
    #[arg(long, value_name = "CONDITION")]
    scope: Option<String>,

    /// Block the user's logins and tokens, and end their sessions.
    #[arg(long)]
    disable: bool,

    /// Re-enable a disabled user's logins and tokens.
    #[arg(long, conflicts_with = "disable")]
    enable: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct NewUserArguments {
    /// Username; can contain letters, digits and . _ - + @.
    name: String,

    /// Role to grant.
    #[arg(long, default_value = "viewer", value_parser = ROLES)]
    role: String,

    /// Condition that limits which alerts the user can see, such as 'k8s.ns.name = shop' [default:
    /// all alerts].
    #[arg(
        long,
        value_name = "CONDITION",
        default_value = "",
        hide_default_value = true
    )]
    scope: String,

    /// Read the password from a file instead of printing a link.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create a token and print it.
    Create(NewTokenArguments),
    /// List your tokens, or all tokens if you are an admin.
    List,
    /// Revoke tokens.
    Revoke {
        /// Tokens as USER/NAME, as shown by `token list`.
        #[arg(required = true)]
        tokens: Vec<String>,
    },
}

#[derive(Debug, Clone, Args)]
pub(crate) struct NewTokenArguments {
    /// Token name; can contain letters, digits and . _ - + @.
    name: String,

    /// User who owns the token. The token never has more permissions than its owner [default: the
    /// current user].
    #[arg(long)]
    user: Option<String>,

    /// Role to grant; can't be higher than the owner's role.
    #[arg(long, default_value = "viewer", value_parser = ROLES)]
    role: String,

    /// Condition that limits which alerts the token can access, such as 'k8s.ns.name = shop'
    /// [default: the owner's scope].
    #[arg(
        long,
        value_name = "CONDITION",
        default_value = "",
        hide_default_value = true
    )]
    scope: String,

    /// Token lifetime, up to one year.
    #[arg(long, default_value = "90days", value_name = "DURATION")]
    expires_in: String,
}

/// Runs a `user` subcommand.
pub(crate) async fn run(
    client: &Client,
    command: &UserCommand,
    output: &mut Output,
) -> anyhow::Result<()> {
    match command {
        UserCommand::Add(arguments) => add(client, arguments, output).await,
        UserCommand::List => {
            let Users { users } = client.get(USERS, &[]).await?;
            output.list(&users, user_table, "no users")
        }
        UserCommand::Update { name, change } => {
            let change = UserChange {
                role: change.role.as_deref().map(Into::into),
                scope: change.scope.clone(),
                disabled: (change.disable || change.enable).then_some(change.disable),
            };
            let Empty {} = client.patch(&user_path(name), &change).await?;
            message(&format!("updated user {name}"));
            Ok(())
        }
        UserCommand::Delete { name } => {
            let Empty {} = client.delete(&user_path(name), &[]).await?;
            message(&format!("deleted user {name}"));
            Ok(())
        }
        UserCommand::ResetPassword {
            name,
            password_file,
        } => {
            let reset = PasswordReset {
                password: read_password(password_file.as_deref())?,
            };
            let path = user_path(name) + "/reset-password";
            let link = client.post(&path, &reset).await?;
            show_link(client, &link, output).await
        }
    }
}

async fn add(
    client: &Client,
    arguments: &NewUserArguments,
    output: &mut Output,
) -> anyhow::Result<()> {
    let user = NewUser {
        name: arguments.name.clone(),
        role: arguments.role.as_str().into(),
        scope: arguments.scope.clone(),
        password: read_password(arguments.password_file.as_deref())?,
    };

    let Users { users } = client.get(USERS, &[]).await?;
    let Some(existing) = users.iter().find(|existing| existing.name == user.name) else {
        let link = client.post(USERS, &user).await?;
        return show_link(client, &link, output).await;
    };

    // The user may have changed the password, or been disabled. Neither is undone.
    let name = &user.name;
    ensure!(
        existing.role == user.role && existing.scope == user.scope,
        "user {name} exists with a different role or scope\nhint: to change it, run `tiercelctl \
         user update {name}`"
    );
    let state = if existing.disabled {
        "is disabled"
    } else {
        "exists"
    };
    message(&format!(
        "already added: user {name} {state}; to set a new password, run `tiercelctl user \
         reset-password {name}`"
    ));
    if output.is_structured() {
        output.data(&PasswordLink::default())?;
    }
    Ok(())
}

fn user_path(name: &str) -> String {
    format!("{USERS}/{}", encode_segment(name))
}

/// Runs a `token` subcommand.
pub(crate) async fn run_token(
    client: &Client,
    command: &TokenCommand,
    output: &mut Output,
) -> anyhow::Result<()> {
    match command {
        TokenCommand::Create(NewTokenArguments {
            name,
            user,
            role,
            scope,
            expires_in,
        }) => {
            let token = NewToken {
                name: name.clone(),
                user: user.clone(),
                role: Some(role.as_str().into()),
                scope: scope.clone(),
                expires_in: Some(expires_in.clone()),
            };
            let added: TokenAdded = client.post(TOKENS, &token).await?;
            if output.is_structured() {
                return Ok(output.data(&added)?);
            }
            message(&format!(
                "this token has the `{role}` role and expires at {}; it will not be shown again",
                added.expires_at
            ));
            Ok(output.line(&added.token.0)?)
        }
        TokenCommand::List => {
            let Tokens { tokens } = client.get(TOKENS, &[]).await?;
            output.list(&tokens, token_table, "no tokens")
        }
        TokenCommand::Revoke { tokens } => {
            for token in tokens {
                let Empty {} = client.delete(&format!("{TOKENS}/{token}"), &[]).await?;
                message(&format!("revoked token {token}"));
            }
            Ok(())
        }
    }
}

/// Reads a password from `file`, if given. Passwords are never passed as arguments, because `ps`
/// would expose them.
pub(crate) fn read_password(file: Option<&Path>) -> anyhow::Result<Option<Secret>> {
    Ok(file.map(read_secret).transpose()?.map(Secret))
}

/// Prints the one-time password link, or a confirmation if the password was set directly.
async fn show_link(
    client: &Client,
    link: &PasswordLink,
    output: &mut Output,
) -> anyhow::Result<()> {
    if output.is_structured() {
        return Ok(output.data(link)?);
    }
    let (Some(Secret(path)), Some(expires_at)) = (&link.link, &link.expires_at) else {
        message("password set");
        return Ok(());
    };
    message(&format!(
        "one-time link to set the password, valid until {expires_at}:"
    ));
    Ok(output.line(&format!("{}{path}", client.web_ui_url().await?))?)
}

fn user_table(users: &[User]) -> Table {
    let mut table = Table::new(&[
        "NAME",
        "ROLE",
        "STATE",
        "LOGIN",
        "LAST USED",
        "SESSIONS",
        "TOKENS",
        "SCOPE",
    ])
    .with_wide_columns(&["SUBJECT", "ISSUER"]);

    for user in users {
        let state = if user.disabled { "disabled" } else { "enabled" };
        let last_used_at = optional(user.last_used_at.as_ref());
        let sessions = user.sessions.to_string();
        let tokens = user.tokens.to_string();
        let oidc = user.oidc.clone().unwrap_or_default();
        let login = if user.oidc.is_some() {
            &format!("{} as {}", user.login, oidc.name)
        } else {
            user.login.as_str()
        };

        table.row(&[
            &user.name,
            user.role.as_str(),
            state,
            login,
            &last_used_at,
            &sessions,
            &tokens,
            &user.scope,
            &oidc.subject,
            &oidc.issuer,
        ]);
    }
    table
}

fn token_table(tokens: &[Token]) -> Table {
    let mut table = Table::new(&["TOKEN", "ROLE", "EXPIRES", "LAST USED", "SCOPE"]);
    for token in tokens {
        let name = format!("{}/{}", token.user, token.name);
        table.row(&[
            &name,
            token.role.as_str(),
            &token.expires_at,
            &optional(token.last_used_at.as_ref()),
            &token.scope,
        ]);
    }
    table
}
