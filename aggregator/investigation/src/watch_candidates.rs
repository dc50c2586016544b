//! Decides which of an incident's indicators can be watched, and which may match routine activity.

use std::collections::HashSet;
use std::net::IpAddr;

use tiercel_detection::indicators::IndicatorListBuilder;
use tiercel_linux::{is_packaged_program, is_private_address, is_temporary_file};
use tiercel_rest::{self as rest, IndicatorKind};
use url::Url;

/// What is known about an incident's indicators.
#[derive(Debug, Default)]
pub struct Evidence {
    /// The indicators in the incident's activity.
    pub indicators: Vec<rest::Indicator>,
    /// The user and address of the incident's login.
    pub login: Option<(String, String)>,
    /// The files that the attack wrote.
    pub written_paths: HashSet<String>,
    /// Addresses and domains that appear in an alert.
    pub alerted: HashSet<String>,
    /// The addresses of monitored hosts.
    pub node_addresses: HashSet<String>,
    /// The addresses of logins that someone has judged harmless.
    pub expected_addresses: HashSet<String>,
}

impl Evidence {
    /// Returns the values that can be watched, with the recommended ones first.
    pub fn candidates(&self) -> Vec<rest::WatchCandidate> {
        let mut candidates = Vec::new();
        if let Some((user, address)) = &self.login
            && address.parse::<IpAddr>().is_ok()
        {
            candidates.push(rest::WatchCandidate {
                value: format!("{user}@{address}"),
                source: "the login".to_owned(),
                caution: self.address_caution(address).map(str::to_owned),
            });
        }

        for indicator in self
            .indicators
            .iter()
            .filter(|indicator| !indicator.routine)
        {
            if let Some(value) = watchable_value(indicator) {
                candidates.push(rest::WatchCandidate {
                    caution: self.caution(indicator, &value).map(str::to_owned),
                    source: indicator.source.clone(),
                    value,
                });
            }
        }

        let mut seen = HashSet::new();
        candidates.sort_by_key(|candidate| candidate.caution.is_some());
        candidates.retain(|candidate| seen.insert(candidate.value.clone()));
        candidates
    }

    fn caution(&self, indicator: &rest::Indicator, value: &str) -> Option<&'static str> {
        if indicator.kind == IndicatorKind::Hash && is_packaged_program(&indicator.source) {
            return Some("the file may be an installed program");
        }
        if indicator.kind == IndicatorKind::Hash {
            return (!self.is_planted(&indicator.source))
                .then_some("the file may predate the attack");
        }

        // An attacker who installs a package also contacts the mirror, for example.
        let is_from_implant = self.indicators.iter().any(|file| {
            file.kind == IndicatorKind::Hash
                && self.is_planted(&file.source)
                && file.source.rsplit('/').next() == indicator.source.rsplit('/').next()
        });
        let is_deliberate =
            indicator.kind == IndicatorKind::Url || is_from_implant || self.alerted.contains(value);
        self.address_caution(value)
            .or((!is_deliberate).then_some("may be incidental to the attack"))
    }

    fn is_planted(&self, path: &str) -> bool {
        !is_packaged_program(path) && (self.written_paths.contains(path) || is_temporary_file(path))
    }

    fn address_caution(&self, host: &str) -> Option<&'static str> {
        if self.node_addresses.contains(host) {
            Some("the address belongs to a monitored host")
        } else if self.expected_addresses.contains(host) {
            Some("expected logins also come from this address")
        } else {
            is_internal(host).then_some("the address is internal")
        }
    }
}

/// Returns the value in the form that agents match, which for a URL is its host.
fn watchable_value(indicator: &rest::Indicator) -> Option<String> {
    let value = if indicator.kind == IndicatorKind::Url {
        let url = Url::parse(&indicator.value).ok()?;
        url.host_str()?.trim_matches(['[', ']', '.']).to_owned()
    } else {
        indicator.value.clone()
    };

    // The attacker chose the text, so reject the rest of the list syntax, such as networks.
    let is_plain = value
        .chars()
        .all(|character| character.is_ascii_alphanumeric() || "-_.:".contains(character));
    let is_valid = !value.is_empty() && IndicatorListBuilder::default().add_line(&value).is_ok();
    (is_plain && is_valid).then_some(value)
}

fn is_internal(host: &str) -> bool {
    match host.parse::<IpAddr>() {
        Ok(address) => is_private_address(address),
        Err(_) => [".internal", ".local", ".svc"]
            .iter()
            .any(|suffix| host.ends_with(suffix)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_values_specific_to_the_attack_are_recommended() {
        let [implant, application, shell] = ["a", "b", "c"].map(|digit| digit.repeat(64));
        let indicators = [
            (IndicatorKind::Hash, &*implant, "/opt/netmon"),
            (IndicatorKind::Hash, &*application, "/usr/local/bin/python"),
            (IndicatorKind::Hash, &*shell, "/usr/bin/dash"),
            (IndicatorKind::Url, "http://user@Evil.test:81/a", "curl"),
            (IndicatorKind::Url, "http://[2001:db8::1]/a", "curl"),
            (IndicatorKind::Url, "http://169.254.169.254/latest", "curl"),
            (IndicatorKind::Url, "http://192.0.2.2/", "curl"),
            (IndicatorKind::Url, "http://com/", "curl"),
            (IndicatorKind::Domain, "evil.test", "curl"),
            (IndicatorKind::Domain, "mirror.test", "http"),
            (IndicatorKind::Domain, "8.0.0.0/7", "netmon"),
            (IndicatorKind::Address, "203.0.113.9", "netmon"),
        ];
        let evidence = Evidence {
            indicators: Vec::from(indicators.map(|(kind, value, source)| rest::Indicator {
                kind,
                value: value.to_owned(),
                source: source.to_owned(),
                routine: false,
                bytes_sent: None,
            })),
            login: Some(("alice".to_owned(), "192.0.2.1".to_owned())),
            written_paths: ["/opt/netmon", "/usr/bin/dash"].map(str::to_owned).into(),
            node_addresses: ["192.0.2.1".to_owned()].into(),
            expected_addresses: ["192.0.2.2".to_owned()].into(),
            ..Evidence::default()
        };

        let candidates = evidence.candidates();
        let recommendations = candidates
            .iter()
            .map(|candidate| (&*candidate.value, candidate.caution.is_none()));
        assert_eq!(
            Vec::from_iter(recommendations),
            [
                (&*implant, true),
                ("evil.test", true),
                ("2001:db8::1", true),
                ("203.0.113.9", true),
                ("alice@192.0.2.1", false),
                (&*application, false),
                (&*shell, false),
                ("169.254.169.254", false),
                ("192.0.2.2", false),
                ("mirror.test", false),
            ]
        );
    }
}
