//! Summarizes a silence in one sentence. The sentence is derived from the matchers instead of being
//! stored, so it stays accurate when the silence is edited.

use tiercel_alert::{CLUSTER_FIELD, Origin, OriginKey, OriginKind};
use tiercel_detection::search::matcher::Matcher;

use super::{
    AUDIT_POD, METACHARACTERS, POD, Predicate, WORKLOAD, administration, no_other_workload,
    workload_predicates,
};

/// Lists are truncated after this many values.
const LISTED_MAX: usize = 3;

/// Returns a sentence such as `Silences "Shell copied" from the service nginx, on web-1.`
pub(crate) fn describe<'a>(matchers: impl IntoIterator<Item = &'a Matcher>) -> String {
    let mut remaining = RemainingMatchers(matchers.into_iter().collect());

    let rules = remaining.take_rules();
    let origin = remaining
        .take_origin()
        .or_else(|| remaining.take_exec_sessions())
        .or_else(|| remaining.take_workload());
    let hosts = match remaining.take_values("hostname") {
        Some(hosts) => format!(", on {}", format_list(&hosts, "and")),
        None if remaining.has_field("hostname") => String::new(),
        None => ", on all hosts".to_owned(),
    };
    let cluster = remaining.take_cluster();

    // If the silence targets an origin, omit the matchers on `source` and on empty fields. They
    // only rule out other kinds of origin.
    if origin.is_some()
        || remaining.has_field("ka.user.name")
        || remaining
            .0
            .iter()
            .any(|matcher| matcher.parts() == ("origin.kind", "=", ""))
    {
        remaining
            .0
            .retain(|matcher| !matches!(matcher.parts(), (_, "=", "") | ("source", "=", _)));
    }

    let origin = origin.map(|origin| format!(" {origin}"));
    let conditions = Vec::from_iter(remaining.0.iter().map(ToString::to_string)).join(" and ");
    let separator = if conditions.is_empty() { "" } else { " where " };
    format!(
        "Silences {rules}{}{separator}{conditions}{hosts}{cluster}.",
        origin.unwrap_or_default()
    )
}

/// The matchers that the sentence hasn't covered yet.
struct RemainingMatchers<'a>(Vec<&'a Matcher>);

impl RemainingMatchers<'_> {
    fn has_field(&self, field: &str) -> bool {
        self.0.iter().any(|matcher| matcher.parts().0 == field)
    }

    /// Removes the matcher for a field if it's a plain list of values, and returns the values.
    fn take_values(&mut self, field: &str) -> Option<Vec<String>> {
        let index = self
            .0
            .iter()
            .position(|matcher| matcher.parts().0 == field)?;
        let values = match self.0[index].parts() {
            (_, "=", value) => vec![value.to_owned()],
            (_, "=~", pattern) => split_alternatives(pattern)?,
            _ => return None,
        };
        self.0.remove(index);
        Some(values)
    }

    fn take_cluster(&mut self) -> String {
        let is_cluster = |matcher: &&Matcher| matches!(matcher.parts(), (CLUSTER_FIELD, "=", _));
        let index = self.0.iter().position(is_cluster);
        match index.map(|index| self.0.remove(index).parts().2) {
            None | Some("") => String::new(),
            Some(cluster) => format!(" in cluster {cluster}"),
        }
    }

    fn take_rules(&mut self) -> String {
        match self.take_values("rule") {
            None => "all alerts".to_owned(),
            Some(rules) if rules == administration::RULES => {
                format!("routine administration ({} rules)", rules.len())
            }
            Some(rules) => {
                let quoted = rules.iter().map(|rule| format!("\"{rule}\""));
                format_list(&Vec::from_iter(quoted), "and")
            }
        }
    }

    fn take_origin(&mut self) -> Option<String> {
        let kinds = [OriginKind::Login, OriginKind::Job, OriginKind::Service];
        let is_kind = |matcher: &Matcher, kind: OriginKind| {
            matcher.parts() == ("origin.kind", "=", kind.name())
        };
        let kind = kinds
            .into_iter()
            .find(|kind| self.0.iter().any(|matcher| is_kind(matcher, *kind)))?;

        // The user, address and name each need a matcher. Otherwise, the silence isn't limited to
        // specific origins.
        let mut remaining = Self(self.0.clone());
        let mut take = |field| Some(format_list(&remaining.take_values(field)?, "or").into());
        let origin = Origin {
            key: OriginKey(0),
            kind,
            cluster: "".into(),
            host: "".into(),
            user: take("origin.user")?,
            address: take("origin.address")?,
            name: take("origin.name")?,
            users: [].into(),
            token_workload: "".into(),
        };

        remaining.0.retain(|matcher| !is_kind(matcher, kind));
        *self = remaining;
        let preposition = if kind == OriginKind::Login {
            "during any"
        } else {
            "from the"
        };
        Some(format!("{preposition} {}", origin.describe()))
    }

    fn take_exec_sessions(&mut self) -> Option<String> {
        let mut remaining = Self(self.0.clone());
        if remaining.take_values("origin.kind")? != [OriginKind::ExecSession.name()] {
            return None;
        }
        let sessions = format_list(&remaining.take_values("origin.name")?, "or");

        *self = remaining;
        Some(format!("during exec session {sessions}"))
    }

    fn take_workload(&mut self) -> Option<String> {
        if let Some(names) = self.take_values(WORKLOAD) {
            return Some(format!("from the workload {}", format_list(&names, "or")));
        }

        let is_same = |matcher: &Matcher, predicate: &Predicate| {
            matcher.parts() == (predicate.field, predicate.operator, &*predicate.value)
        };

        let (name, predicates) = POD.into_iter().chain(AUDIT_POD).find_map(|field| {
            let matcher = self.0.iter().find(|matcher| matcher.parts().0 == field)?;
            let (prefix, _) = matcher.parts().2.split_once('(')?;
            let name = split_alternatives(prefix)?.pop()?;
            let mut predicates = workload_predicates(field, &name);
            predicates.push(no_other_workload(&name));
            is_same(matcher, predicates.first()?).then_some((name, predicates))
        })?;

        self.0.retain(|matcher| {
            !predicates
                .iter()
                .any(|predicate| is_same(matcher, predicate))
        });
        Some(format!("from the workload {name}"))
    }
}

/// Splits a pattern such as `db\.1|web-.*` into `db.1` and `web-*`. Returns `None` if it uses any
/// other regular expression syntax.
fn split_alternatives(pattern: &str) -> Option<Vec<String>> {
    let mut values = Vec::new();
    let mut value = String::new();

    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        match character {
            '|' => values.push(std::mem::take(&mut value)),
            '\\' => value.push(characters.next().filter(|c| METACHARACTERS.contains(*c))?),
            '.' => value.push(characters.next().filter(|c| *c == '*')?),
            _ if METACHARACTERS.contains(character) => return None,
            _ => value.push(character),
        }
    }

    values.push(value);
    Some(values)
}

fn format_list(values: &[String], conjunction: &str) -> String {
    // A wildcard can match anything, so never hide one behind "and 2 more".
    if values.len() > LISTED_MAX && !values.iter().any(|value| value.contains('*')) {
        let (listed, others) = values.split_at(LISTED_MAX);
        return format!("{} {conjunction} {} more", listed.join(", "), others.len());
    }

    match values {
        [] => String::new(),
        [only] => only.clone(),
        [others @ .., last] => format!("{} {conjunction} {last}", others.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn description_never_understates_matchers() {
        for (matchers, expected) in [
            ("hostname = db-1", "all alerts, on db-1"),
            (
                "k8s.cluster.name = prod",
                "all alerts, on all hosts in cluster prod",
            ),
            ("hostname != db-1", "all alerts where hostname != db-1"),
            (r"hostname =~ db-\d", r"all alerts where hostname =~ db-\d"),
            ("hostname =~ a|b|c|d|e", "all alerts, on a, b, c and 2 more"),
            ("hostname =~ a|b|c|.*", "all alerts, on a, b, c and *"),
            (
                "rule =~ A|B; origin.kind = login",
                r#""A" and "B" where origin.kind = login, on all hosts"#,
            ),
            (
                "k8s.pod.name =~ cart(-0)|.*",
                "all alerts where k8s.pod.name =~ cart(-0)|.*, on all hosts",
            ),
        ] {
            let matchers = matchers
                .split(';')
                .map(|text| Matcher::parse(text).unwrap());
            let sentence = describe(&Vec::from_iter(matchers));
            assert_eq!(sentence, format!("Silences {expected}."));
        }
    }

    #[test]
    fn pod_patterns_are_described_as_a_workload() {
        let predicates = workload_predicates("k8s.pod.name", "cart");
        let matchers = Vec::from_iter(
            predicates
                .iter()
                .map(|predicate| predicate.compile().unwrap()),
        );
        assert_eq!(
            describe(&matchers),
            "Silences all alerts from the workload cart, on all hosts."
        );
    }
}
