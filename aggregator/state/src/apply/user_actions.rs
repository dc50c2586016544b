//! Applies user actions.

use tiercel_config::pluralize;
use tiercel_tls::Role;

use super::State;
use crate::audit::{Author, Change};
use crate::command::Item;
use crate::effect::Effect;
use crate::error::UserActionError;
use crate::fleet::revocations::{NewRevocation, Revocation};
use crate::handover::{KeyGrant, KeyHandover};
use crate::suppress::silences::Silence;
use crate::time::rfc3339;
use crate::user_action::UserAction;

/// How long `UserAction::AuditOnce` deduplicates identical changes by the same author. Agents
/// reject repeated requests for longer than this, so a request can't run twice with only one audit
/// log entry.
const AUDIT_DEDUP_WINDOW_MS: u64 = 5 * 60_000;

impl State {
    /// Applies an action and adds it to the audit log. `author` also becomes the author of the
    /// silence or decision that the action creates.
    pub(super) fn apply_user_action(
        &mut self,
        author: Author,
        action: UserAction,
        effects: &mut Vec<Effect>,
    ) -> Result<(), UserActionError> {
        let now = self.now;

        // Arms that return early don't add an audit log entry.
        let change = match action {
            UserAction::SetSilence(silence) => self.set_silence(silence, &author, effects)?,
            UserAction::ExpireSilence { id } => {
                let before = self.silences.get(id).map(Silence::describe);
                self.silences.expire(id, now)?;
                Change::new("expire silence", id, before.unwrap_or_default(), "")
            }
            UserAction::Decide {
                incidents,
                decision,
                note,
            } => match self.apply_decision(&incidents, &decision, &note, &author, effects)? {
                Some(change) => change,
                None => return Ok(()),
            },
            UserAction::ResendDeadLetters { ids } => {
                self.resend(&ids, effects)?;
                let ids: Vec<String> = ids.iter().map(ToString::to_string).collect();
                Change::new("resend dead letters", ids.join(", "), "failed", "pending")
            }
            UserAction::DiscardDeadLetters {
                receiver,
                notifications,
                alerts,
            } => {
                let before = self.dead_letter_count();
                for &id in &notifications {
                    self.dead_letters.take(id);
                }
                self.archives.remove_dead_letters(&receiver, &alerts);

                let count = before - self.dead_letter_count();
                let mut ids = Vec::from_iter(notifications.iter().map(ToString::to_string));
                ids.extend(alerts.iter().map(ToString::to_string));
                let discarded = format!("{}: {}", pluralize(count, "dead letter"), ids.join(", "));
                Change::new("discard dead letters", receiver, discarded, "")
            }
            UserAction::RetryNow { receiver } => {
                let pending = self.retry_now(&receiver, effects)?;
                Change::new(
                    "retry notifications",
                    receiver,
                    format_args!("{pending} pending"),
                    "",
                )
            }
            UserAction::RemoveAgent { agent } => {
                self.remove_agent(&agent, &author, "the agent was removed", effects)?;
                Change::new("remove agent", agent, "", "")
            }
            UserAction::ApplyConfig(config) => match self.config.apply(config, &author, now)? {
                Some(change) => change,
                None => return Ok(()),
            },
            UserAction::StoreSecret { name, revision } => {
                match self.secrets.store(name, revision, now)? {
                    Some(change) => change,
                    None => return Ok(()),
                }
            }
            UserAction::StoreRules(rule_set) => {
                return self.rule_sets.store(rule_set, &self.agents);
            }
            UserAction::ChangeAccount(change) => match self.accounts.apply(change, now)? {
                Some(change) => change,
                None => return Ok(()),
            },
            UserAction::ChangeAgentToken(change) => self.agent_tokens.apply(change, now)?,
            UserAction::EnrollAgent { agent, token_hash } => {
                self.enroll_new_agent(agent, token_hash)?
            }
            UserAction::ReplaceAgent(replacement) => self.replace_agent(*replacement, effects)?,
            UserAction::RejectEnrollment {
                agent,
                token_hash,
                reason,
            } => {
                self.agent_tokens
                    .record_rejection(token_hash, agent, reason, now);
                return Ok(());
            }
            UserAction::Revoke(revocation) => self.revoke_certificates(revocation, &author)?,
            UserAction::ConfirmTime { time } => {
                self.expiry_clock.confirm(time);
                self.advance_time(time, effects);
                Change::new("confirm time", "cluster", rfc3339(now), rfc3339(self.now))
            }
            UserAction::ResentToArchive { receiver, alerts } => {
                self.archives.remove_dead_letters(&receiver, &alerts);
                let count = pluralize(alerts.len(), "alert");
                Change::new("resend dead letters", receiver, "", count)
            }
            UserAction::AuditOnce(change) if self.was_recently_recorded(&author, &change) => {
                return Ok(());
            }
            UserAction::Audit(change) | UserAction::AuditOnce(change) => change,
            UserAction::SuspendResponse { is_suspended } => {
                self.is_response_suspended = is_suspended;
                let action = if is_suspended {
                    "suspend response"
                } else {
                    "resume response"
                };
                Change::new(action, "all nodes", "", "")
            }
            UserAction::ResumeCluster if !self.is_on_hold => return Ok(()),
            UserAction::ResumeCluster => {
                self.is_on_hold = false;
                Change::new("resume cluster", "cluster", "on hold", "")
            }
            UserAction::ChangeWatches(change) => self.watches.apply(change, now)?,
            UserAction::HandOverKeys(handover) => {
                match self.hand_over_keys(*handover, &author, effects)? {
                    Some(change) => change,
                    None => return Ok(()),
                }
            }
            UserAction::ChangeBundles(change) => {
                match self
                    .rule_bundles
                    .apply(change, &author, &self.agents, now)?
                {
                    Some(change) => change,
                    None => return Ok(()),
                }
            }
        };

        self.record_change(author.clone(), change);
        self.cancel_orphaned_member_tokens(&author);
        Ok(())
    }

    /// Returns the audit log entry, or `None` if nothing changed.
    fn hand_over_keys(
        &mut self,
        handover: KeyHandover,
        author: &Author,
        effects: &mut Vec<Effect>,
    ) -> Result<Option<Change>, UserActionError> {
        let source = format!("from {}", handover.source);
        let change = match handover.grant {
            KeyGrant::Member {
                member_id,
                token_hash,
            } => {
                self.membership
                    .redeem_for_keys(member_id, token_hash, self.now)?;
                Change::new("fetch cluster keys", member_id, "", source)
            }
            KeyGrant::Backups { config, recipients } => {
                let version = |state: &Self| state.config.current().map(|version| version.number);
                let previous_version = version(self);
                self.apply_user_action(author.clone(), UserAction::ApplyConfig(config), effects)?;
                if version(self) == previous_version {
                    return Ok(None);
                }
                Change::new("change backup recipients", recipients, "", source)
            }
        };

        self.accept_direct(Item::Alert(handover.alert), &handover.policy, effects);
        Ok(Some(change))
    }

    fn was_recently_recorded(&self, author: &Author, change: &Change) -> bool {
        let mut recent = self
            .audit_log()
            .take_while(|entry| self.now.since_ms(entry.at) < AUDIT_DEDUP_WINDOW_MS);
        recent.any(|entry| entry.author == *author && entry.change == *change)
    }

    /// Creates or updates a silence, and cancels the pending notifications that it covers.
    fn set_silence(
        &mut self,
        silence: Silence,
        author: &Author,
        effects: &mut Vec<Effect>,
    ) -> Result<Change, UserActionError> {
        self.silences.prune_expired(self.expiry_time(self.now));
        let id = silence.id;
        let before = self.silences.get(id).map(Silence::describe);

        let silence = Silence {
            author: author.to_string().into(),
            updated_at: self.now,
            alerts: 0,
            ..silence
        };
        self.silences.set(silence, self.now)?;
        self.cancel_silenced(effects);

        // A silence without a start time starts now, so its duration isn't known until it's stored.
        let after = self.silences.get(id).map(Silence::describe);
        let action = if before.is_some() {
            "update silence"
        } else {
            "create silence"
        };
        Ok(Change::new(
            action,
            id,
            before.unwrap_or_default(),
            after.unwrap_or_default(),
        ))
    }

    fn revoke_certificates(
        &mut self,
        new: NewRevocation,
        author: &Author,
    ) -> Result<Change, UserActionError> {
        // Record the current join tokens' hashes with the revocation, because an attacker who stole
        // an agent's key may also have those tokens.
        let token_hashes = self
            .agent_tokens
            .iter()
            .filter(|(_, issued)| new.role == Role::Agent && issued.allows_retries(self.now))
            .map(|(_, issued)| issued.token.hash)
            .collect();

        let revocation = Revocation {
            at: self.now,
            author: author.clone(),
            reason: new.reason,
            token_hashes,
        };
        self.revocations.add(new.role, new.name, revocation)
    }
}
