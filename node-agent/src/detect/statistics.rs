//! Alert statistics, printed at shutdown as in Falco.

use std::collections::BTreeMap;
use std::io::{self, Write};

use tiercel_alert::{Alert, Priority, Text};

/// Counts alerts by priority and rule.
#[derive(Debug, Default)]
pub struct Statistics {
    by_priority: BTreeMap<Priority, u64>,
    /// Ordered by when each rule first fired.
    by_rule: Vec<(Text, u64)>,
}

impl Statistics {
    /// Counts an alert. Internal alerts are ignored.
    pub fn count(&mut self, alert: &Alert) {
        if &*alert.source == "internal" {
            return;
        }
        *self.by_priority.entry(alert.priority).or_default() += 1;
        match self
            .by_rule
            .iter_mut()
            .find(|(name, _)| *name == alert.rule)
        {
            Some((_, count)) => *count += 1,
            None => self.by_rule.push((alert.rule.clone(), 1)),
        }
    }

    /// Prints the statistics in Falco's format.
    pub fn print(&self, out: &mut impl Write) -> io::Result<()> {
        writeln!(
            out,
            "Events detected: {}",
            self.by_priority.values().sum::<u64>()
        )?;
        writeln!(out, "Rule counts by severity:")?;
        for (priority, count) in &self.by_priority {
            writeln!(out, "   {}: {count}", priority.name().to_uppercase())?;
        }
        writeln!(out, "Triggered rules by rule name:")?;
        self.by_rule
            .iter()
            .try_for_each(|(name, count)| writeln!(out, "   {name}: {count}"))
    }
}
