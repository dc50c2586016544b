//! Rate-limits internal alerts that a process can provoke. The first attempt raises an alert and
//! opens a window. Similar attempts within the window are summarized in a single follow-up alert.

use std::collections::VecDeque;

use tiercel_alert::Timestamp;
use tiercel_detection::OutputContext;

/// Maximum number of open windows. At the limit, the oldest is closed early.
const WINDOWS_MAX: usize = 256;

/// An action that may be meant to disable or evade the agent.
pub(crate) trait Attempt {
    type Alert;

    /// How long similar attempts are coalesced.
    const WINDOW_NS: u64;

    fn time(&self) -> Timestamp;

    fn is_similar(&self, other: &Self) -> bool;

    /// Builds the alert. If `repeats` is nonzero, the alert summarizes that many similar attempts,
    /// ending with this one.
    fn to_alert(&self, repeats: u64, context: &OutputContext) -> Self::Alert;
}

/// A series of similar attempts.
#[derive(Debug)]
struct Window<T> {
    opened_at: Timestamp,
    latest: T,
    repeats: u64,
}

impl<T: Attempt> Window<T> {
    /// Returns the summary alert, or `None` if there were no repeats.
    fn into_summary(self, context: &OutputContext) -> Option<T::Alert> {
        (self.repeats > 0).then(|| self.latest.to_alert(self.repeats, context))
    }
}

/// The open windows, oldest first.
#[derive(Debug)]
pub(crate) struct AlertLimiter<T> {
    windows: VecDeque<Window<T>>,
}

impl<T> Default for AlertLimiter<T> {
    fn default() -> Self {
        Self {
            windows: VecDeque::new(),
        }
    }
}

impl<T: Attempt> AlertLimiter<T> {
    /// Records an attempt and returns any alerts that are due.
    pub(crate) fn add(&mut self, attempt: T, context: &OutputContext) -> Vec<T::Alert> {
        let mut alerts = self.expire(attempt.time(), context);

        let similar = self
            .windows
            .iter_mut()
            .find(|window| window.latest.is_similar(&attempt));
        if let Some(window) = similar {
            window.repeats += 1;
            window.latest = attempt;
            return alerts;
        }

        if self.windows.len() == WINDOWS_MAX
            && let Some(oldest) = self.windows.pop_front()
        {
            alerts.extend(oldest.into_summary(context));
        }

        let repeats = 0;
        alerts.push(attempt.to_alert(repeats, context));
        self.windows.push_back(Window {
            opened_at: attempt.time(),
            latest: attempt,
            repeats,
        });
        alerts
    }

    /// Returns the latest attempt in each open window.
    pub(crate) fn open_windows(&self) -> impl Iterator<Item = &T> {
        self.windows.iter().map(|window| &window.latest)
    }

    /// Closes expired windows and returns their alerts.
    pub(crate) fn expire(&mut self, now: Timestamp, context: &OutputContext) -> Vec<T::Alert> {
        let is_expired =
            |window: &mut Window<T>| now.0.saturating_sub(window.opened_at.0) >= T::WINDOW_NS;
        let expired = std::iter::from_fn(|| self.windows.pop_front_if(is_expired));
        expired
            .filter_map(|window| window.into_summary(context))
            .collect()
    }

    /// Closes all windows and returns their alerts.
    pub(crate) fn finish(&mut self, context: &OutputContext) -> Vec<T::Alert> {
        self.windows
            .drain(..)
            .filter_map(|window| window.into_summary(context))
            .collect()
    }
}
