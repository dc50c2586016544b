//! `user` and `token`.

use std::path::Path;

use tiercel_http_client::read_secret;
use tiercel_rest::{
    Empty, NewToken, NewUser, PasswordLink, PasswordReset, Secret, Token, TokenAdded, Tokens, User, UserChange, Users,
};

use crate::cli::{NewTokenArguments, NewUserArguments, TokenCommand, UserCommand};
use crate::client::Client;
use crate::output::{Output, message, optional};
use crate::table::Table;

const USERS: &str = "/api/v1/users";
const TOKENS: &str = "/api/v1/tokens";

/// Runs `user ...`.
pub(crate) async fn run(client: &Client, command: &UserCommand, output: &mut Output) -> anyhow::Result<()> {
    let update = async |name: &str, change: UserChange, done: &str| -> anyhow::Result<()> {
        let Empty {} = client.patch(&format!("{USERS}/{name}"), &change).await?;
        message(&format!("{done} user {name}"));
        Ok(())
    };
    match command {
        UserCommand::Add(NewUserArguments { name, role, scope, password_file }) => {
            let password = read_password(password_file.as_deref())?;
            let user = NewUser { name: name.clone(), role: role.clone(), scope: scope.clone(), password };
            show_link(client, &client.post(USERS, &user).await?, output)
        }
        UserCommand::List => {
            let Users { users } = client.get(USERS, &[]).await?;
            output.list(&users, user_table, "no users")
        }
        UserCommand::Disable { name } => {
            update(name, UserChange { disabled: Some(true), ..UserChange::default() }, "disabled").await
        }
        UserCommand::Enable { name } => {
            update(name, UserChange { disabled: Some(false), ..UserChange::default() }, "enabled").await
        }
        UserCommand::SetRole { name, role, scope } => {
            let change = UserChange { role: Some(role.clone()), scope: scope.clone(), disabled: None };
            update(name, change, "changed").await
        }
        UserCommand::Delete { name } => {
            let Empty {} = client.delete(&format!("{USERS}/{name}"), &[]).await?;
            message(&format!("deleted user {name}"));
            Ok(())
        }
        UserCommand::ResetPassword { name, password_file } => {
            let reset = PasswordReset { password: read_password(password_file.as_deref())? };
            show_link(client, &client.post(&format!("{USERS}/{name}/reset-password"), &reset).await?, output)
        }
    }
}

/// Runs `token ...`.
pub(crate) async fn run_token(client: &Client, command: &TokenCommand, output: &mut Output) -> anyhow::Result<()> {
    match command {
        TokenCommand::Create(NewTokenArguments { name, user, role, scope, expires_in }) => {
            let token = NewToken {
                name: name.clone(),
                user: user.clone(),
                role: Some(role.clone()),
                scope: scope.clone(),
                expires_in: Some(expires_in.clone()),
            };
            let added: TokenAdded = client.post(TOKENS, &token).await?;
            if output.is_data() {
                return Ok(output.data(&added)?);
            }
            message(&format!("the token is shown only once and expires at {}", added.expires_at));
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

/// Reads a password from a file, which `ps` does not show.
pub(crate) fn read_password(file: Option<&Path>) -> anyhow::Result<Option<Secret>> {
    Ok(file.map(read_secret).transpose().map_err(anyhow::Error::msg)?.map(Secret))
}

fn show_link(client: &Client, link: &PasswordLink, output: &mut Output) -> anyhow::Result<()> {
    if output.is_data() {
        return Ok(output.data(link)?);
    }
    let (Some(Secret(path)), Some(expires_at)) = (&link.link, &link.expires_at) else {
        message("the password is set");
        return Ok(());
    };
    message(&format!("one-time link to set the password, valid until {expires_at}:"));
    Ok(output.line(&format!("{}{path}", client.server()))?)
}

fn user_table(users: &[User]) -> Table {
    let mut table = Table::new(&["NAME", "ROLE", "STATE", "LOGIN", "LAST USED", "SESSIONS", "TOKENS", "SCOPE"]);
    for user in users {
        let state = if user.disabled { "disabled" } else { "enabled" };
        let last_used_at = optional(user.last_used_at.as_ref());
        let sessions = user.sessions.to_string();
        let tokens = user.tokens.to_string();
        table.row(&[&user.name, &user.role, state, &user.login, &last_used_at, &sessions, &tokens, &user.scope]);
    }
    table
}

fn token_table(tokens: &[Token]) -> Table {
    let mut table = Table::new(&["TOKEN", "ROLE", "EXPIRES", "LAST USED", "SCOPE"]);
    for token in tokens {
        let name = format!("{}/{}", token.user, token.name);
        table.row(&[&name, &token.role, &token.expires_at, &optional(token.last_used_at.as_ref()), &token.scope]);
    }
    table
}
