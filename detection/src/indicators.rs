//! Indicator of compromise (IoC) lists: addresses, networks, domains and file hashes.
//!
//! A threat feed can have a million entries, far too many for a list in a rule file. An indicator
//! list therefore hashes each entry to a 64-bit key and stores only a sorted array of keys. With a
//! million entries, the false positive rate is one in 10^13 lookups.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use tiercel_alert::Text;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::event::{Event, HashedFile, IndicatorMatch, kinds};

const SHA256_DIGITS: usize = 64;

/// Maximum length of a DNS name.
const NAME_BYTES_MAX: usize = 253;

/// An error parsing an indicator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidIndicator {
    #[error("expected an IP address, network, domain or SHA-256 hash")]
    Unknown,
    #[error("MD5 and SHA-1 hashes are not supported; use SHA-256")]
    UnsupportedHash,
    #[error("network matches every address; use a longer prefix")]
    MatchesEverything,
    #[error("network includes private or reserved addresses; list those individually")]
    ReservedNetwork,
    #[error("unsupported address range; use CIDR notation, such as 192.0.2.0/24")]
    UnsupportedRange,
}

/// An indicator list, indexed for lookups.
#[derive(Debug, Default)]
pub struct IndicatorList {
    name: Text,
    /// The [`Indicator::key`] of every entry, sorted.
    keys: Vec<u64>,
    /// The distinct prefix lengths of the list's networks.
    prefix_lengths: BTreeSet<u8>,
    has_hashes: bool,
}

/// Builds an [`IndicatorList`] line by line.
#[derive(Debug, Default)]
pub struct IndicatorListBuilder(IndicatorList);

#[derive(Clone, Copy)]
enum Indicator<'a> {
    /// A network with its host bits cleared. A single address has a full-length prefix.
    Network(IpNet),
    /// A lowercase domain. Also matches its subdomains.
    Domain(&'a str),
    /// A SHA-256 hash in lowercase hex.
    Hash(&'a str),
}

impl Indicator<'_> {
    /// Hashes the indicator. Each kind uses a different seed, so a domain can't be mistaken for a
    /// file hash.
    fn key(self) -> u64 {
        match self {
            Self::Domain(domain) => xxh3_64_with_seed(domain.as_bytes(), 0),
            Self::Hash(hash) => xxh3_64_with_seed(hash.as_bytes(), 1),
            Self::Network(network) => {
                let seed = 2 + u64::from(network.prefix_len());
                match network.addr() {
                    IpAddr::V4(address) => xxh3_64_with_seed(&address.octets(), seed),
                    IpAddr::V6(address) => xxh3_64_with_seed(&address.octets(), seed),
                }
            }
        }
    }
}

impl IndicatorListBuilder {
    /// Adds the indicators on one line, ignoring blank lines and comments.
    ///
    /// The indicator is the first word, so `sha256sum` output works as is. Many feeds use the
    /// `/etc/hosts` format instead, where the indicators follow a placeholder address such as
    /// `0.0.0.0`. A line can also give the first and last address of a network.
    ///
    /// # Errors
    /// Returns an error if the line contains an invalid indicator.
    pub fn add_line(&mut self, line: &str) -> Result<(), InvalidIndicator> {
        let without_comment = line.split(['#', ';']).next().unwrap_or_default();
        let mut words = without_comment
            .trim_start_matches('\u{feff}')
            .split_whitespace();
        let Some(first) = words.next() else {
            return Ok(());
        };
        let mut names = words.peekable();
        let without_interface = first.split('%').next().unwrap_or(first);
        if !without_interface.parse().is_ok_and(is_placeholder) || names.peek().is_none() {
            return match parse_range(line)? {
                Some(network) => self.add(&network.to_string()),
                None => self.add(first),
            };
        }

        // Skip the local entries at the top of a hosts file.
        let is_indicator = |name: &&str| {
            name.contains('.')
                && *name != "localhost.localdomain"
                && name.parse::<IpAddr>().is_err()
        };
        names
            .filter(is_indicator)
            .try_for_each(|name| self.add(name))
    }

    fn add(&mut self, word: &str) -> Result<(), InvalidIndicator> {
        // Threat reports defang addresses (`example[.]org`) to prevent accidental clicks.
        let word = word.to_ascii_lowercase().replace("[.]", ".");
        let indicator = parse(&word)?;

        let list = &mut self.0;
        match indicator {
            Indicator::Network(network) => drop(list.prefix_lengths.insert(network.prefix_len())),
            Indicator::Hash(_) => list.has_hashes = true,
            Indicator::Domain(_) => {}
        }
        list.keys.push(indicator.key());
        Ok(())
    }

    /// Returns the number of entries so far, including duplicates.
    pub fn entry_count(&self) -> usize {
        self.0.keys.len()
    }

    pub fn finish(self, name: Text) -> IndicatorList {
        let mut list = IndicatorList { name, ..self.0 };
        list.keys.sort_unstable();
        list.keys.dedup();
        list.keys.shrink_to_fit();
        list
    }
}

/// Returns whether an address is a hosts file placeholder, such as `0.0.0.0` or `127.0.0.1`, rather
/// than an indicator.
fn is_placeholder(address: IpAddr) -> bool {
    let is_special = match address {
        IpAddr::V4(ipv4) => ipv4.is_broadcast(),
        IpAddr::V6(ipv6) => ipv6.segments()[0] >= 0xfe00,
    };
    is_special || address.is_loopback() || address.is_unspecified()
}

/// Parses a line that starts with the first and last address of a network. Rejects anything else
/// that looks like a range, because matching only its first address would go unnoticed.
fn parse_range(line: &str) -> Result<Option<IpNet>, InvalidIndicator> {
    let line = line.split('#').next().unwrap_or(line).replace("[.]", ".");
    let mut words = line
        .split(|character: char| character.is_whitespace() || "-–,;\u{feff}".contains(character))
        .filter(|word| !["", "..", "to", "mask", "netmask"].contains(word));
    let (Some(Ok(first)), Some(second)) = (words.next().map(str::parse), words.next()) else {
        return Ok(None);
    };
    let network_at_first = |length| {
        let network = IpNet::new(first, length).ok()?;
        (network.network() == first).then_some(network)
    };

    // Two addresses that don't delimit a network could be unrelated.
    if let Ok(last) = second.parse::<IpAddr>() {
        let mut networks = (0..=128).filter_map(network_at_first);
        let network = networks.find(|network| network.broadcast() == last);
        return network.map(Some).ok_or(InvalidIndicator::UnsupportedRange);
    }

    // Some feeds put a score after the address, so not every number is a prefix length.
    let number = second.parse::<u8>().ok();
    let is_prefix_length = number
        .and_then(network_at_first)
        .is_some_and(|network| network.broadcast() != first);
    let is_last_octet = number.is_some() && line.contains(&format!(" - {second}"));
    let is_mistyped_address =
        second.matches('.').count() == 3 && !second.contains(char::is_alphabetic);
    let has_slash = second.trim_end_matches(char::is_numeric) == "/";
    if is_prefix_length || is_last_octet || is_mistyped_address || has_slash {
        return Err(InvalidIndicator::UnsupportedRange);
    }
    Ok(None)
}

/// Parses a lowercase indicator.
fn parse(word: &str) -> Result<Indicator<'_>, InvalidIndicator> {
    if let Ok(address) = word.parse::<IpAddr>() {
        return Ok(Indicator::Network(address.to_canonical().into()));
    }
    if let Ok(network) = word.parse::<IpNet>() {
        if network.prefix_len() == 0 {
            return Err(InvalidIndicator::MatchesEverything);
        }
        if network.prefix_len() == network.max_prefix_len() {
            return Ok(Indicator::Network(network.addr().to_canonical().into()));
        }
        // Firewall feeds list private networks because they must not appear on the internet, but a
        // host connects to them all the time.
        if !tiercel_linux::Network::new(network.addr(), network.prefix_len()).is_public() {
            return Err(InvalidIndicator::ReservedNetwork);
        }
        return Ok(Indicator::Network(network.trunc()));
    }

    if word.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        match word.len() {
            SHA256_DIGITS => return Ok(Indicator::Hash(word)),
            32 | 40 => return Err(InvalidIndicator::UnsupportedHash),
            _ => {}
        }
    }

    let domain = word.trim_start_matches("*.").trim_matches('.');
    if is_domain(domain) {
        Ok(Indicator::Domain(domain))
    } else {
        Err(InvalidIndicator::Unknown)
    }
}

/// Returns whether `text` is a domain with at least two labels and a TLD that starts with a letter.
/// A single word is more likely to be a column header than a TLD, and a numeric last label suggests
/// a mistyped IP address.
fn is_domain(text: &str) -> bool {
    let is_label = |label: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        !label.is_empty() && label.bytes().all(is_allowed)
    };
    let has_valid_tld = text
        .rsplit_once('.')
        .is_some_and(|(_, tld)| tld.starts_with(|first: char| first.is_ascii_alphabetic()));

    has_valid_tld && text.len() <= NAME_BYTES_MAX && text.split('.').all(is_label)
}

impl IndicatorList {
    pub fn name(&self) -> &Text {
        &self.name
    }

    /// Returns the number of distinct entries.
    pub fn entry_count(&self) -> usize {
        self.keys.len()
    }

    fn contains(&self, indicator: Indicator<'_>) -> bool {
        self.keys.binary_search(&indicator.key()).is_ok()
    }

    /// Returns the entry that matches `name` or one of its parent domains.
    fn find_domain(&self, name: &str) -> Option<String> {
        let mut domains = std::iter::successors(Some(name), |name| Some(name.split_once('.')?.1));
        let found = domains.find(|domain| self.contains(Indicator::Domain(domain)))?;
        Some(found.to_owned())
    }

    /// Returns the most specific entry that contains this address.
    fn find_address(&self, address: IpAddr) -> Option<String> {
        let lengths = self.prefix_lengths.iter().rev();
        let found = lengths
            .filter_map(|length| IpNet::new(address, *length).ok())
            .map(|network| network.trunc())
            .find(|network| self.contains(Indicator::Network(*network)))?;

        if found.prefix_len() == found.max_prefix_len() {
            Some(address.to_string())
        } else {
            Some(found.to_string())
        }
    }

    fn find_hash(&self, hash: &str) -> Option<String> {
        self.contains(Indicator::Hash(hash))
            .then(|| hash.to_owned())
    }
}

/// An agent's indicator lists, in search order.
#[derive(Debug, Default)]
pub struct Indicators(pub Vec<Arc<IndicatorList>>);

impl Indicators {
    /// Returns whether any list contains file hashes, in which case programs must be hashed on
    /// exec.
    pub fn has_hashes(&self) -> bool {
        self.0.iter().any(|list| list.has_hashes)
    }

    /// Returns the first indicator that matches the event. The values checked depend on the event:
    ///
    /// - DNS: the queried name and the addresses in the answer.
    /// - Socket syscalls: the remote address and its hostname.
    /// - Execs: the executable and script hashes, as returned by `sha256`.
    pub fn find(
        &self,
        event: &Event,
        sha256: impl Fn(HashedFile) -> Option<Text>,
    ) -> Option<IndicatorMatch> {
        if let Some(message) = &event.dns {
            return self.search(|list| {
                let mut addresses = message.addresses.iter();
                list.find_domain(&message.name)
                    .or_else(|| addresses.find_map(|address| list.find_address(*address)))
            });
        }

        if let Some(socket) = event.fd.as_ref().and_then(|fd| fd.socket.as_ref()) {
            return self.search(|list| {
                list.find_address(socket.remote?.address)
                    .or_else(|| list.find_domain(socket.remote_name.as_ref()?))
            });
        }

        if event.kind == kinds::EXECVE && event.result == Some(0) && self.has_hashes() {
            let mut hashes = HashedFile::ALL.into_iter().filter_map(sha256);
            return hashes.find_map(|hash| self.search(|list| list.find_hash(&hash)));
        }
        None
    }

    fn search(&self, find: impl Fn(&IndicatorList) -> Option<String>) -> Option<IndicatorMatch> {
        self.0.iter().find_map(|list| {
            let value = find(list)?;
            Some(IndicatorMatch {
                list: list.name.clone(),
                value,
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(lines: &str) -> IndicatorList {
        let mut builder = IndicatorListBuilder::default();
        for line in lines.lines() {
            builder.add_line(line).unwrap();
        }
        builder.finish("feed".into())
    }

    #[test]
    fn domain_matches_only_itself_and_subdomains() {
        let list = list("Evil.test.\n*.wild.test\nfanged[.]test");
        for (name, entry) in [
            ("evil.test", Some("evil.test")),
            ("a.b.evil.test", Some("evil.test")),
            ("www.wild.test", Some("wild.test")),
            ("fanged.test", Some("fanged.test")),
            ("notevil.test", None),
            ("evil.test.example", None),
            ("test", None),
        ] {
            assert_eq!(list.find_domain(name).as_deref(), entry, "{name}");
        }
    }

    #[test]
    fn address_matches_longest_prefix() {
        let list = list("192.0.2.7\n192.0.2.99/24 ; SBL1\n2001:db8::/32\n::ffff:198.51.100.1");
        for (address, entry) in [
            ("192.0.2.7", Some("192.0.2.7")),
            ("192.0.2.8", Some("192.0.2.0/24")),
            ("2001:db8:1::1", Some("2001:db8::/32")),
            ("198.51.100.1", Some("198.51.100.1")),
            ("192.0.3.7", None),
            ("2001:db9::1", None),
        ] {
            let actual = list.find_address(address.parse().unwrap());
            assert_eq!(actual.as_deref(), entry, "{address}");
        }
    }

    #[test]
    fn range_matches_all_of_its_addresses() {
        for separator in ["\t", "-", " - ", " to ", ",", ";"] {
            let list = list(&format!("192.0.2.64{separator}192.0.2.127\t26"));
            for host in 0..=255 {
                let entry = list.find_address([192, 0, 2, host].into());
                assert_eq!(entry.is_some(), (64..=127).contains(&host), "{separator}");
            }
        }

        let entry = list("2001:db8:: 2001:db8::ff").find_address("2001:db8::7".parse().unwrap());
        assert_eq!(entry.as_deref(), Some("2001:db8::/120"));
    }

    #[test]
    fn rejects_ranges_that_would_match_partially() {
        for rest in [
            "192.0.2.9",
            "192.0.1.0",
            "192.0.2.256",
            "::1",
            "255.255.255.0",
            "24",
            "/24",
            "- 9",
        ] {
            let result = IndicatorListBuilder::default().add_line(&format!("192.0.2.0 {rest}"));
            assert_eq!(result, Err(InvalidIndicator::UnsupportedRange), "{rest}");
        }
    }

    #[test]
    fn rejects_private_and_reserved_networks() {
        for line in [
            "10.1.0.0/16",
            "127.0.0.0/8",
            "192.0.0.0/2",
            "172.16.0.0 172.31.255.255",
            "fd00::/8",
            "fe80::/10",
            "::ffff:192.0.2.0/120",
        ] {
            let result = IndicatorListBuilder::default().add_line(line);
            assert_eq!(result, Err(InvalidIndicator::ReservedNetwork), "{line}");
        }
    }

    #[test]
    fn accepts_one_private_address_with_annotations() {
        for rest in [
            "",
            "/32",
            "\t8",
            " - infected",
            " 2026-01-31",
            " # 10.1.2.9",
        ] {
            let entry = list(&format!("10.1.2.4{rest}")).find_address([10, 1, 2, 4].into());
            assert_eq!(entry.as_deref(), Some("10.1.2.4"), "{rest}");
        }
    }

    #[test]
    fn skips_local_entries_in_hosts_file() {
        let list = list(
            "# a feed
            127.0.0.1 localhost localhost.localdomain
            255.255.255.255 broadcasthost
            ::1 ip6-localhost
            fe80::1%lo0 localhost
            ff02::1 ip6-allnodes
            0.0.0.0 0.0.0.0

            0.0.0.0\ta.test b.test # old
            :: c.test",
        );
        assert_eq!(list.entry_count(), 3);
        for name in ["a.test", "b.test", "c.test"] {
            assert!(list.find_domain(name).is_some(), "{name}");
        }
    }

    #[test]
    fn accepts_sha256sum_output() {
        let hash = "ab".repeat(32);
        let list = list(&format!("{}  /tmp/miner", hash.to_uppercase()));
        assert_eq!(list.find_hash(&hash), Some(hash));
    }

    #[test]
    fn rejects_invalid_lines() {
        for (line, error) in [
            ("domain", InvalidIndicator::Unknown),
            ("192.0.2.300", InvalidIndicator::Unknown),
            ("192.0.2.1:443", InvalidIndicator::Unknown),
            ("https://evil.test/x", InvalidIndicator::Unknown),
            ("0.0.0.0/0", InvalidIndicator::MatchesEverything),
            (&"a".repeat(32), InvalidIndicator::UnsupportedHash),
        ] {
            let result = IndicatorListBuilder::default().add_line(line);
            assert_eq!(result, Err(error), "{line}");
        }
    }
}
