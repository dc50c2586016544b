//! Describes any silence in one sentence. The sentence is derived from the matchers instead of being
//! stored, so it stays accurate when somebody edits the silence.

use tiercel_alert::{Origin, OriginKey, OriginKind};
use tiercel_detection::search::matcher::Matcher;

use super::{AUDITED_POD, METACHARACTERS, POD, Test, administration, workload_tests};

/// Longer lists are cut off after this many values.
const LISTED_MAX: usize = 3;

/// Returns a sentence such as `Silences "Shell copied" from service nginx, on web-1.`
pub(crate) fn describe<'a>(matchers: impl IntoIterator<Item = &'a Matcher>) -> String {
    let mut rest = Undescribed(matchers.into_iter().collect());

    let rules = rest.take_rules();
    let origin = rest.take_origin().or_else(|| rest.take_workload());
    let hosts = match rest.take_values("hostname") {
        Some(hosts) => format!(", on {}", list(&hosts, "and")),
        None if rest.tests("hostname") => String::new(),
        None => ", on all hosts".to_owned(),
    };

    // These matchers only rule out other kinds of origin.
    if origin.is_some()
        || rest
            .0
            .iter()
            .any(|it| it.parts() == ("origin.kind", "=", ""))
    {
        rest.0
            .retain(|it| !matches!(it.parts(), (_, "=", "") | ("source", "=", _)));
    }

    let origin = origin.map(|origin| format!(" from {origin}"));
    let conditions = Vec::from_iter(rest.0.iter().map(ToString::to_string)).join(" and ");
    let separator = if conditions.is_empty() { "" } else { " where " };
    format!(
        "Silences {rules}{}{separator}{conditions}{hosts}.",
        origin.unwrap_or_default()
    )
}

/// The matchers that the sentence hasn't covered yet.
struct Undescribed<'a>(Vec<&'a Matcher>);

impl Undescribed<'_> {
    fn tests(&self, field: &str) -> bool {
        self.0.iter().any(|matcher| matcher.parts().0 == field)
    }

    /// Removes the matcher for a field if it's a plain list of values, and returns the values.
    fn take_values(&mut self, field: &str) -> Option<Vec<String>> {
        let index = self.0.iter().position(|it| it.parts().0 == field)?;
        let values = match self.0[index].parts() {
            (_, "=", value) => vec![value.to_owned()],
            (_, "=~", pattern) => alternatives(pattern)?,
            _ => return None,
        };
        self.0.remove(index);
        Some(values)
    }

    fn take_rules(&mut self) -> String {
        match self.take_values("rule") {
            None => "all alerts".to_owned(),
            Some(rules) if rules == administration::RULES => {
                format!("routine administration ({} rules)", rules.len())
            }
            Some(rules) => {
                let quoted = rules.iter().map(|rule| format!("\"{rule}\""));
                list(&Vec::from_iter(quoted), "and")
            }
        }
    }

    fn take_origin(&mut self) -> Option<String> {
        let kinds = [OriginKind::Login, OriginKind::Job, OriginKind::Service];
        let is_kind =
            |it: &Matcher, kind: OriginKind| it.parts() == ("origin.kind", "=", kind.name());
        let kind = kinds
            .into_iter()
            .find(|kind| self.0.iter().any(|it| is_kind(it, *kind)))?;

        // Unless all parts are spelled out, the matchers select more than one origin.
        let mut rest = Self(self.0.clone());
        let mut take = |field| Some(list(&rest.take_values(field)?, "or").into());
        let origin = Origin {
            key: OriginKey(0),
            kind,
            host: "".into(),
            user: take("origin.user")?,
            address: take("origin.address")?,
            name: take("origin.name")?,
        };

        rest.0.retain(|it| !is_kind(it, kind));
        *self = rest;
        Some(origin.describe())
    }

    fn take_workload(&mut self) -> Option<String> {
        let is_same =
            |it: &Matcher, test: &Test| it.parts() == (test.field, test.operator, &*test.value);

        let (name, tests) = POD.into_iter().chain(AUDITED_POD).find_map(|field| {
            let matcher = self.0.iter().find(|it| it.parts().0 == field)?;
            let (prefix, _) = matcher.parts().2.split_once('(')?;
            let name = alternatives(prefix)?.pop()?;
            let tests = workload_tests(field, &name);
            is_same(matcher, tests.first()?).then_some((name, tests))
        })?;

        self.0
            .retain(|it| !tests.iter().any(|test| is_same(it, test)));
        Some(format!("workload {name}"))
    }
}

/// Splits a pattern such as `db\.1|web-.*` into `db.1` and `web-*`. Returns `None` if it uses any
/// other regular expression syntax.
fn alternatives(pattern: &str) -> Option<Vec<String>> {
    let mut values = Vec::new();
    let mut value = String::new();

    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        match character {
            '|' => values.push(std::mem::take(&mut value)),
            '\\' => value.push(
                characters
                    .next()
                    .filter(|it| METACHARACTERS.contains(*it))?,
            ),
            '.' => value.push(characters.next().filter(|it| *it == '*')?),
            _ if METACHARACTERS.contains(character) => return None,
            _ => value.push(character),
        }
    }

    values.push(value);
    Some(values)
}

fn list(values: &[String], conjunction: &str) -> String {
    // A wildcard can stand for anything, so it must not disappear in "and 2 more".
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
    fn sentence_never_sounds_narrower_than_its_matchers() {
        for (matchers, expected) in [
            ("hostname = db-1", "all alerts, on db-1"),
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
            let matchers = matchers.split(';').map(|it| Matcher::parse(it).unwrap());
            let sentence = describe(&Vec::from_iter(matchers));
            assert_eq!(sentence, format!("Silences {expected}."));
        }
    }

    #[test]
    fn pod_patterns_are_described_as_a_workload() {
        let tests = workload_tests("k8s.pod.name", "cart");
        let matchers = Vec::from_iter(tests.iter().map(|test| test.compile().unwrap()));
        assert_eq!(
            describe(&matchers),
            "Silences all alerts from workload cart, on all hosts."
        );
    }
}
