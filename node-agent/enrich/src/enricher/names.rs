//! Adds the names of users and groups that were unknown when a process was started.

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
    /// Returns whether the name service has not yet answered for some ID.
    pub fn awaits_any_name(&self) -> bool {
        self.options
            .name_service
            .is_some_and(NameService::has_pending)
    }

    /// Returns whether the name service has not yet answered for an ID in the event.
    pub(super) fn awaits_names(&self, event: &Event) -> bool {
        let Some(service) = self.options.name_service else {
            return false;
        };
        service.has_pending()
            && any_unnamed(event, |id| service.is_pending(id))
            && matches!(self.scope_of(&event.process), AccountScope::Host)
    }

    /// Looks for the names that an event lacks, and stores them in the process table.
    pub(super) fn find_missing_names(
        &mut self,
        id: ProcessInstance,
        event: &mut Event,
        now_ns: u64,
    ) {
        if !any_unnamed(event, |_| true) {
            return;
        }

        let scope = self.scope_of(&event.process);
        self.reload_accounts(&scope, true, now_ns);
        if self.complete_names(event) {
            let names = self.current_names(&event.process);
            self.processes.update(id, |process| names.apply(process));
        }
    }

    /// Fills in the user and group names that the event lacks and that are known by now. Returns
    /// whether any name was added.
    pub fn complete_names(&self, event: &mut Event) -> bool {
        let has_new_name = any_unnamed(event, |id| {
            let scope = self.scope_of(&event.process);
            self.accounts.find(&scope, id).is_some()
        });
        if !has_new_name {
            return false;
        }

        let names = self.current_names(&event.process);
        names.apply(Arc::make_mut(&mut event.process));

        let scope = self.scope_of(&event.process);

        // An ID whose name is lacking has a placeholder as its name, so each name is looked up
        // again. `None` is left as it is: it belongs to the ID -1, which refers to no account.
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

    /// Reads `/etc/passwd` and `/etc/group` of a container again if this is due. The files are read
    /// through the container's oldest process: a short command has exited by now, and other
    /// processes can have changed their root directory.
    pub(super) fn reload_accounts(&mut self, scope: &AccountScope, lacks_name: bool, now_ns: u64) {
        let AccountScope::Container { id, .. } = scope else {
            return;
        };
        if !self.accounts.take_reload(id, lacks_name, now_ns) {
            return;
        }

        if let Some(pid) = self.oldest_process_in(id)
            && let Some(tables) = self.host.accounts_of(pid)
        {
            self.accounts.replace_container(id, &tables);
        }
    }

    /// Returns the ID of the oldest process that uses the accounts of the container with this ID.
    fn oldest_process_in(&self, id: &Text) -> Option<u32> {
        self.processes
            .iter()
            .filter(|process| {
                let container = process.container.as_ref();
                container.is_some_and(|container| container.full_id == *id)
            })
            .filter(|process| !matches!(self.scope_of(process), AccountScope::Host))
            .min_by_key(|process| (process.key.started_boot_ns, process.key.pid))
            .map(|process| process.key.pid)
    }

    fn current_names(&self, process: &Process) -> AccountNames {
        let ids = [process.user.id, process.group.id, process.login_user.id];
        AccountNames::find(&self.accounts, &self.scope_of(process), ids)
    }

    /// Returns whose users and groups apply to a process.
    pub(super) fn scope_of(&self, process: &Process) -> AccountScope {
        self.containers
            .account_scope(process.container.as_ref(), process.mount_namespace, None)
    }
}

/// Returns whether the event has a user or group without a name for which `test` is true. Checks
/// the IDs of the process, and also the IDs in the parameters unless the call has failed.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other values are no accounts"
)]
fn any_unnamed(event: &Event, test: impl Fn(AccountId) -> bool) -> bool {
    let user = |id, name: &str| is_unnamed(id, name) && test(AccountId::User(id));
    let group = |id, name: &str| is_unnamed(id, name) && test(AccountId::Group(id));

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
