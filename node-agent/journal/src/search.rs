//! Searches the journal for a hash, domain, address or arbitrary string.

use std::io;
use std::net::IpAddr;
use std::ops::ControlFlow;
use std::time::Instant;

use bytes::Bytes;
use memchr::memmem::Finder;
use prost::Message as _;
use rustc_hash::FxHashMap;
use tiercel_agent_host::clock::now;
use tiercel_proto::journal::{RESPONSE_PAYLOAD_BYTES_MAX, is_sha256, truncate_with_ellipsis};
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_proto::v1::{JournalEntry, JournalMatches, OriginMatches};

use super::entry::{JOURNAL_ORIGIN, decode_origin, micros};
use super::store::{Block, Reader, Stream};

/// The maximum number of origins in a result.
const ORIGINS_MAX: usize = 100;

/// The maximum length of each string in a result.
const FIELD_BYTES_MAX: usize = 300;

/// The maximum delay between the agent's first event and the gap entry that the journal writes on
/// startup.
const STARTUP_DELAY_MICROS_MAX: u64 = 30_000_000;

/// A compiled search term.
#[derive(Debug)]
pub(super) struct Needle {
    /// The term as given, plus its canonical form if it's a hash, domain or IP address. The journal
    /// records the canonical form, such as a lowercase hash.
    forms: Vec<Finder<'static>>,
    /// Whether to match whole words only, so that `192.0.2.1` doesn't match `192.0.2.17`.
    whole_word: bool,
}

impl Needle {
    pub(super) fn new(text: &str) -> Self {
        let is_domain = text.trim_matches('.') == text
            && text.contains('.')
            && text.bytes().all(|byte| is_word_byte(byte) || byte == b'.');
        let address = text.parse::<IpAddr>().ok();
        let whole_word = is_domain || is_sha256(text) || address.is_some();

        let canonical = address.map_or_else(|| text.to_lowercase(), |address| address.to_string());
        let mut forms = vec![Finder::new(text).into_owned()];
        if whole_word && canonical != text {
            forms.push(Finder::new(&canonical).into_owned());
        }
        Self { forms, whole_word }
    }

    fn may_match(&self, bytes: &[u8]) -> bool {
        self.forms.iter().any(|form| form.find(bytes).is_some())
    }

    pub(super) fn matches(&self, text: &str) -> bool {
        let text = text.as_bytes();
        self.forms.iter().any(|form| {
            form.find_iter(text).any(|start| {
                let after = &text[start + form.needle().len()..];

                // Allow a preceding dot, so that subdomains match.
                let continues_before = text[..start].last().copied().is_some_and(is_word_byte);
                let next = after.strip_prefix(b".").unwrap_or(after).first();
                !self.whole_word || !(continues_before || next.copied().is_some_and(is_word_byte))
            })
        })
    }
}

fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_')
}

/// A search in progress.
struct Search {
    needle: Needle,
    /// Whether the term is a SHA-256 hash. A hash search also decodes blocks that don't contain the
    /// term, to find out whether any executed files weren't hashed.
    is_hash_search: bool,
    is_address_search: bool,
    journal_origin_finder: Finder<'static>,
    origins: FxHashMap<Bytes, OriginMatches>,
    /// The timestamp of the latest gap or eviction entry.
    latest_gap_micros: u64,
    result: JournalMatches,
}

/// Searches the journal, newest first, until the deadline. Entries within their origin's quota are
/// searched first, so that a busy origin can't use up all the time.
pub fn search(reader: &Reader, text: &str, deadline: Instant) -> io::Result<JournalMatches> {
    let mut search = Search {
        needle: Needle::new(text),
        is_hash_search: is_sha256(text),
        is_address_search: text.parse::<IpAddr>().is_ok(),
        journal_origin_finder: Finder::new(&**JOURNAL_ORIGIN).into_owned(),
        origins: FxHashMap::default(),
        latest_gap_micros: 0,
        result: JournalMatches {
            searched_since_unix_micros: micros(now()),
            ..JournalMatches::default()
        },
    };

    for stream in Stream::ALL {
        let is_intact = reader.scan(stream, |block| {
            if Instant::now() >= deadline {
                search.result.truncated = true;
                return ControlFlow::Break(());
            }
            search.visit(block, stream);
            ControlFlow::Continue(())
        })?;
        search.result.has_gaps |= !is_intact;
    }
    Ok(search.finish())
}

impl Search {
    fn visit(&mut self, block: Block<'_>, stream: Stream) {
        if stream == Stream::Quota {
            let searched_since = &mut self.result.searched_since_unix_micros;
            *searched_since = block.first_unix_micros.min(*searched_since);
        }

        // Most blocks don't need to be decoded.
        let check_unhashed = self.is_hash_search && !self.result.has_unhashed_files;
        if !check_unhashed
            && !self.needle.may_match(block.bytes)
            && self.journal_origin_finder.find(block.bytes).is_none()
        {
            return;
        }

        for entry in block.entries() {
            if matches!(entry.kind(), Kind::Gap | Kind::Eviction) {
                self.latest_gap_micros = self.latest_gap_micros.max(entry.time_unix_micros);
                continue;
            }

            let file_count = 1 + usize::from(!entry.script.is_empty());
            let is_unhashed =
                entry.kind() == Kind::Exec && entry.hashed_files().count() < file_count;
            self.result.has_unhashed_files |= self.is_hash_search && is_unhashed;

            let matches_field = entry
                .searchable_fields()
                .iter()
                .any(|text| self.needle.matches(text));
            if matches_field || self.matches_login_address(&entry) {
                self.add(entry);
            }
        }
    }

    /// Returns whether an entry is a command run by a user who logged in from the address being
    /// searched for.
    fn matches_login_address(&self, entry: &JournalEntry) -> bool {
        let is_candidate = self.is_address_search
            && entry.kind() == Kind::Exec
            && self.needle.may_match(&entry.origin);
        if !is_candidate {
            return false;
        }

        let origin = decode_origin(entry);
        let addresses = origin.fields.get("origin.address");
        addresses.is_some_and(|addresses| self.needle.matches(addresses))
    }

    fn add(&mut self, mut entry: JournalEntry) {
        if self.origins.len() >= ORIGINS_MAX && !self.origins.contains_key(&entry.origin) {
            self.result.has_more_origins = true;
            return;
        }

        let time = entry.time_unix_micros;
        let matches = self.origins.entry(entry.origin.clone());
        let matches = matches.or_insert_with(|| {
            let mut origin = decode_origin(&entry);
            for value in origin.fields.values_mut() {
                truncate_with_ellipsis(value, FIELD_BYTES_MAX);
            }
            OriginMatches {
                origin: Some(origin),
                first_unix_micros: time,
                ..OriginMatches::default()
            }
        });

        matches.entries += 1;
        matches.first_unix_micros = matches.first_unix_micros.min(time);
        if latest_time(matches) <= time {
            entry.origin.clear();
            entry.truncate(FIELD_BYTES_MAX);
            matches.latest = Some(entry);
        }
    }

    fn finish(self) -> JournalMatches {
        let mut result = self.result;

        // The agent writes a gap entry on every startup, so a new journal has a gap at or near its
        // beginning. Treat such an early gap as the start of the searched range instead of setting
        // `has_gaps`.
        let gap_micros = self.latest_gap_micros;
        if gap_micros > result.searched_since_unix_micros + STARTUP_DELAY_MICROS_MAX {
            result.has_gaps = true;
        } else {
            result.searched_since_unix_micros = result.searched_since_unix_micros.max(gap_micros);
        }

        result.origins = self.origins.into_values().collect();
        result
            .origins
            .sort_by_key(|matches| std::cmp::Reverse(latest_time(matches)));

        while result.encoded_len() > RESPONSE_PAYLOAD_BYTES_MAX {
            result.origins.pop();
            result.has_more_origins = true;
        }
        result
    }
}

fn latest_time(matches: &OriginMatches) -> u64 {
    let latest = matches.latest.as_ref();
    latest.map_or(0, |entry| entry.time_unix_micros)
}
