//! Adds the names of users and groups that were unknown when a process was started.

use std::sync::Arc;

use tiercel_detection::event::{Event, ParameterValue, Process};

use super::Enricher;
use crate::enrich::accounts::files::AccountId;
use crate::enrich::accounts::{AccountScope, is_unnamed};
use crate::enrich::name_service::NameService;
use crate::enrich::process::ProcessInstance;
use crate::enrich::process::process_attributes::AccountNames;

impl Enricher {
    /// Returns whether the name service has not yet answered for some ID.
    pub fn awaits_any_name(&self) -> bool {
        self.options
            .name_service
            .is_some_and(NameService::has_pending)
    }

    /// Returns whether the name service has not yet answered for an ID in the event.
    pub(super) fn awaits_names(&self, event: &Event) -> bool {
        let Some(service) = self
            .options
            .name_service
            .filter(|service| service.has_pending())
        else {
            return false;
        };
        any_unnamed(event, |id| service.is_pending(id))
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

    /// Adds the names that have become known to an event. Returns whether there are any.
    pub fn complete_names(&self, event: &mut Event) -> bool {
        if !any_unnamed(event, |id| {
            self.accounts
                .find(&self.scope_of(&event.process), id)
                .is_some()
        }) {
            return false;
        }
        self.current_names(&event.process)
            .apply(Arc::make_mut(&mut event.process));
        let scope = self.scope_of(&event.process);
        for parameter in &mut event.parameters {
            if let ParameterValue::Uid {
                id,
                name: Some(name),
            } = &mut parameter.value
            {
                *name = self.accounts.user(&scope, *id).name.clone();
            } else if let ParameterValue::Gid {
                id,
                name: Some(name),
            } = &mut parameter.value
            {
                *name = self.accounts.group(&scope, *id).name.clone();
            }
        }
        true
    }

    /// Reads the files of a container again if this is due. They are read through its oldest process: a short command has
    /// exited by now, and any other process can have changed its root directory.
    pub(super) fn reload_accounts(&mut self, scope: &AccountScope, lacks_name: bool, now_ns: u64) {
        let AccountScope::Container { id, .. } = scope else {
            return;
        };
        if !self.accounts.take_reload(id, lacks_name, now_ns) {
            return;
        }
        let is_inside = |process: &&Arc<Process>| {
            process
                .container
                .as_ref()
                .is_some_and(|container| container.full_id == *id)
                && !matches!(self.scope_of(process), AccountScope::Host)
        };
        let oldest = self
            .processes
            .iter()
            .filter(is_inside)
            .map(|it| (it.key.started_boot_ns, it.key.pid))
            .min();
        if let Some(tables) = oldest.and_then(|(_, pid)| self.host.accounts_of(pid)) {
            self.accounts.replace_container(id, &tables);
        }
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

/// Calls `test` with the IDs without a name in the process, and in the parameters unless the call has failed, until it
/// returns true.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other values are no accounts"
)]
fn any_unnamed(event: &Event, test: impl Fn(AccountId) -> bool) -> bool {
    let user = |id, name: &str| is_unnamed(id, name) && test(AccountId::User(id));
    let group = |id, name: &str| is_unnamed(id, name) && test(AccountId::Group(id));
    let process = &event.process;
    user(process.user.id, &process.user.name)
        || user(process.login_user.id, &process.login_user.name)
        || group(process.group.id, &process.group.name)
        || event.result.is_none_or(|result| result >= 0)
            && event
                .parameters
                .iter()
                .any(|parameter| match &parameter.value {
                    ParameterValue::Uid {
                        id,
                        name: Some(name),
                    } => user(*id, name),
                    ParameterValue::Gid {
                        id,
                        name: Some(name),
                    } => group(*id, name),
                    _ => false,
                })
}
