//! Summarizes who did what, based on common output fields.

use super::Alert;

impl Alert {
    /// The command line, falling back to the process name.
    pub fn command(&self) -> Option<&str> {
        self.first_text(&["proc.cmdline", "proc.name"])
    }

    /// The object that the process acted on: a file, or the server end of a connection.
    pub fn object(&self) -> Option<&str> {
        let object = self.first_text(&[
            "fs.path.written",
            "fs.path.removed",
            "fd.name",
            "fs.path.name",
            "fd.sip",
        ])?;

        // A connection is written as `client->server`.
        match object.split_once("->") {
            Some((_, server)) if !object.starts_with('/') => Some(server),
            _ => Some(object),
        }
    }

    /// The command, followed by the [object](Self::object) unless the command already mentions that
    /// object. Falls back to the rule's message if both are missing.
    pub fn activity(&self) -> String {
        match (self.command(), self.object()) {
            (Some(command), Some(object)) if !command.contains(object) => {
                format!("{command} → {object}")
            }
            (Some(text), _) | (None, Some(text)) => text.to_owned(),
            (None, None) => self.indirect_activity().unwrap_or_else(|| {
                let message = self.message();
                message
                    .strip_prefix(&*self.rule)
                    .and_then(|rest| rest.strip_prefix(" | "))
                    .unwrap_or(message)
                    .to_owned()
            }),
        }
    }

    /// Describes an alert that is about a download, an API request or several commands.
    fn indirect_activity(&self) -> Option<String> {
        if let Some(download) = self.text("proc.download.cmdline") {
            return Some(format!("code downloaded by {download}"));
        }
        if let Some(user) = self.kubernetes_user() {
            let parts = [
                "ka.verb",
                "ka.target.resource",
                "ka.target.subresource",
                "ka.target.name",
            ];
            let request = Vec::from_iter(parts.into_iter().filter_map(|name| self.text(name)));
            let separator = if request.is_empty() { "" } else { ": " };
            return Some(format!(
                "API request by {user}{separator}{}",
                request.join(" ")
            ));
        }
        if let Some(uri) = self.text("ka.uri") {
            return Some(format!("API request for {uri}"));
        }
        if let Some(command) = self.first_text(&["step2.proc.cmdline", "step1.proc.cmdline"]) {
            return Some(command.to_owned());
        }
        let parent = self.text("proc.pname")?;
        Some(format!("commands started by {parent}"))
    }

    /// The user, plus the login user if different, as in `root (login carol)`.
    pub fn actor(&self) -> Option<String> {
        match (self.text("user.name"), self.text("user.loginname")) {
            (Some(user), Some(login)) if user != login => Some(format!("{user} (login {login})")),
            (user, login) => user
                .or(login)
                .map(str::to_owned)
                .or_else(|| self.kubernetes_user()),
        }
    }
}
