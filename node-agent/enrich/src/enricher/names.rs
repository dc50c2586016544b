//! Fills in user and group names that were unknown when a process started.

use std::sync::Arc;

use tiercel_alert::Text;
use tiercel_detection::event::{Event, ParameterValue, Process};

use super::Enricher;
use crate::accounts::files::AccountId;
use crate::accounts::name_service::NameService;
use crate::accounts::{AccountScope, is_unnamed};
use crate::process::ProcessInstance;
use crate::process::process_attributes::AccountNames;

impl Enricher {
    /// Returns whether any name service lookup is pending.
    pub fn has_pending_names(&self) -> bool {
        self.options
            .name_service
            .is_some_and(NameService::has_pending)
    }

    /// Returns whether a name service lookup is pending for any ID in the event.
    pub(super) fn awaits_names(&self, event: &Event) -> bool {
        let Some(service) = self.options.name_service else {
            return false;
        };
        service.has_pending()
            && any_unnamed(event, |id| service.is_pending(id))
            && matches!(self.account_scope(&event.process), AccountScope::Host)
    }

    /// Looks up an event's missing names and stores them in the process table.
    pub(super) fn resolve_missing_names(
        &mut self,
        id: ProcessInstance,
        event: &mut Event,
        now_ns: u64,
    ) {
        if !any_unnamed(event, |_| true) {
            return;
        }

        let scope = self.account_scope(&event.process);
        self.reload_accounts(&scope, true, now_ns);
        if self.complete_names(event) {
            let names = self.current_names(&event.process);
            self.processes.update(id, |process| names.apply(process));
        }
    }

    /// Fills in any missing user and group names that have since been resolved. Returns whether the
    /// event changed.
    pub fn complete_names(&self, event: &mut Event) -> bool {
        let has_new_name = any_unnamed(event, |id| {
            let scope = self.account_scope(&event.process);
            self.accounts.find(&scope, id).is_some()
        });
        if !has_new_name {
            return false;
        }

        let names = self.current_names(&event.process);
        names.apply(Arc::make_mut(&mut event.process));

        let scope = self.account_scope(&event.process);

        // Unresolved IDs have placeholder names, so look up every name again. Skip `None`, which
        // stands for ID -1 (no account).
        for parameter in &mut event.parameters {
            if let ParameterValue::Uid { id, name } = &mut parameter.value
                && let Some(name) = name
            {
                *name = self.accounts.user(&scope, *id).name.clone();
            } else if let ParameterValue::Gid { id, name } = &mut parameter.value
                && let Some(name) = name
            {
                *name = self.accounts.group(&scope, *id).name.clone();
            }
        }
        true
    }

    /// Reloads a container's `/etc/passwd` and `/etc/group` if a reload is due. Reads them through
    /// the container's oldest process, because short-lived commands will already have exited and
    /// other processes may have changed their root directory.
    pub(super) fn reload_accounts(
        &mut self,
        scope: &AccountScope,
        has_unnamed_id: bool,
        now_ns: u64,
    ) {
        let AccountScope::Container { id, .. } = scope else {
            return;
        };
        if !self.accounts.claim_reload(id, has_unnamed_id, now_ns) {
            return;
        }

        if let Some(pid) = self.oldest_process_in(id)
            && let Some(tables) = self.host.accounts_for_pid(pid)
        {
            self.accounts.replace_container(id, &tables);
        }
    }

    /// Returns the PID of the oldest process that uses this container's accounts.
    fn oldest_process_in(&self, id: &Text) -> Option<u32> {
        self.processes
            .iter()
            .filter(|process| {
                let container = process.container.as_ref();
                container.is_some_and(|container| container.full_id == *id)
            })
            .filter(|process| !matches!(self.account_scope(process), AccountScope::Host))
            .min_by_key(|process| (process.key.started_boot_ns, process.key.pid))
            .map(|process| process.key.pid)
    }

    fn current_names(&self, process: &Process) -> AccountNames {
        let ids = [process.user.id, process.group.id, process.login_user.id];
        AccountNames::look_up(&self.accounts, &self.account_scope(process), ids)
    }

    pub(super) fn account_scope(&self, process: &Process) -> AccountScope {
        self.containers
            .account_scope(process.container.as_ref(), process.mount_namespace, None)
    }
}

/// Returns whether any unnamed user or group ID in the event matches `predicate`. Checks the
/// process's IDs and, unless the syscall failed, the IDs in its parameters.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "other values are not account IDs"
)]
fn any_unnamed(event: &Event, predicate: impl Fn(AccountId) -> bool) -> bool {
    let user = |id, name: &str| is_unnamed(id, name) && predicate(AccountId::User(id));
    let group = |id, name: &str| is_unnamed(id, name) && predicate(AccountId::Group(id));

    let process = &event.process;
    if user(process.user.id, &process.user.name)
        || user(process.login_user.id, &process.login_user.name)
        || group(process.group.id, &process.group.name)
    {
        return true;
    }
    if event.result.is_some_and(|result| result < 0) {
        return false;
    }

    let mut values = event.parameters.iter().map(|parameter| &parameter.value);
    values.any(|value| match value {
        ParameterValue::Uid { id, name } => name.as_ref().is_some_and(|name| user(*id, name)),
        ParameterValue::Gid { id, name } => name.as_ref().is_some_and(|name| group(*id, name)),
        _ => false,
    })
}
