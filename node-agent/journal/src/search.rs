//! Searches the journal for a hash, a domain, an address or any other text.

use std::io;
use std::net::IpAddr;
use std::ops::ControlFlow;
use std::time::Instant;

use bytes::Bytes;
use memchr::memmem::Finder;
use prost::Message as _;
use rustc_hash::FxHashMap;
use tiercel_agent_host::clock::now;
use tiercel_proto::journal::{ANSWER_BYTES_MAX, is_sha256, shorten};
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_proto::v1::{JournalEntry, JournalMatches, OriginMatches};

use super::entry::{JOURNAL_ORIGIN, decode_origin, micros};
use super::store::{Block, Reader, Stream};

/// Limit for the origins in a result.
const ORIGINS_MAX: usize = 100;

/// Limit for each text in a result.
const SHOWN_BYTES_MAX: usize = 300;

/// The longest time between the first event of an agent and the start of its journal.
const START_MICROS: u64 = 30_000_000;

/// What a search looks for.
#[derive(Debug)]
pub(super) struct Needle {
    /// The spellings that are searched: the text as given and, for a hash, a domain or an IP
    /// address, also the form in which the journal records it, such as lower case.
    forms: Vec<Finder<'static>>,
    /// Whether the text must not be a part of a longer name, as `192.0.2.1` is of `192.0.2.17`.
    is_whole: bool,
}

impl Needle {
    pub(super) fn new(text: &str) -> Self {
        let is_domain = text.trim_matches('.') == text
            && text.contains('.')
            && text.bytes().all(|byte| is_of_name(byte) || byte == b'.');
        let address = text.parse::<IpAddr>().ok();
        let is_whole = is_domain || is_sha256(text) || address.is_some();

        let usual = address.map_or_else(|| text.to_lowercase(), |address| address.to_string());
        let mut forms = vec![Finder::new(text).into_owned()];
        if is_whole && usual != text {
            forms.push(Finder::new(&usual).into_owned());
        }
        Self { forms, is_whole }
    }

    fn may_be_in(&self, bytes: &[u8]) -> bool {
        self.forms.iter().any(|form| form.find(bytes).is_some())
    }

    pub(super) fn is_in(&self, text: &str) -> bool {
        let text = text.as_bytes();
        self.forms.iter().any(|form| {
            form.find_iter(text).any(|start| {
                let after = &text[start + form.needle().len()..];

                // A dot may come before a domain, which then has a subdomain.
                let continues_before = text[..start].last().copied().is_some_and(is_of_name);
                let next = after.strip_prefix(b".").unwrap_or(after).first();
                !self.is_whole || !(continues_before || next.copied().is_some_and(is_of_name))
            })
        })
    }
}

fn is_of_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_')
}

/// A search in progress.
struct Search {
    needle: Needle,
    /// Whether all entries are decoded, to find the programs that have no hash.
    is_for_hash: bool,
    is_for_address: bool,
    about_journal: Finder<'static>,
    origins: FxHashMap<Bytes, OriginMatches>,
    /// The time of the latest entry which says that entries before it are missing.
    latest_gap_micros: u64,
    result: JournalMatches,
}

/// Searches the journal until the deadline, the newest entries first. The entries within the shares
/// of their origins come before all others, so a busy origin cannot use up the time.
pub fn search(reader: &Reader, text: &str, deadline: Instant) -> io::Result<JournalMatches> {
    let mut search = Search {
        needle: Needle::new(text),
        is_for_hash: is_sha256(text),
        is_for_address: text.parse::<IpAddr>().is_ok(),
        about_journal: Finder::new(&**JOURNAL_ORIGIN).into_owned(),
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
        if stream == Stream::Share {
            let searched_since = &mut self.result.searched_since_unix_micros;
            *searched_since = block.first_unix_micros.min(*searched_since);
        }

        // Most blocks need not be decoded.
        let looks_for_unhashed = self.is_for_hash && !self.result.has_unhashed_files;
        if !looks_for_unhashed
            && !self.needle.may_be_in(block.bytes)
            && self.about_journal.find(block.bytes).is_none()
        {
            return;
        }

        for entry in block.entries() {
            if matches!(entry.kind(), Kind::Gap | Kind::Eviction) {
                self.latest_gap_micros = self.latest_gap_micros.max(entry.time_unix_micros);
                continue;
            }

            let files = 1 + usize::from(!entry.script.is_empty());
            let is_unhashed = entry.kind() == Kind::Exec && entry.hashed_files().count() < files;
            self.result.has_unhashed_files |= self.is_for_hash && is_unhashed;

            let has_text = entry.texts().iter().any(|text| self.needle.is_in(text));
            if has_text || self.is_command_of_login(&entry) {
                self.add(entry);
            }
        }
    }

    /// Returns whether an entry is a command of somebody who has logged in from the wanted address.
    fn is_command_of_login(&self, entry: &JournalEntry) -> bool {
        let is_candidate = self.is_for_address
            && entry.kind() == Kind::Exec
            && self.needle.may_be_in(&entry.origin);
        if !is_candidate {
            return false;
        }

        let origin = decode_origin(entry);
        let addresses = origin.fields.get("origin.address");
        addresses.is_some_and(|addresses| self.needle.is_in(addresses))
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
                shorten(value, SHOWN_BYTES_MAX);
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
            entry.shorten(SHOWN_BYTES_MAX);
            matches.latest = Some(entry);
        }
    }

    fn finish(self) -> JournalMatches {
        let mut result = self.result;

        // Each start of the agent writes a gap entry, so a new journal has a gap at its beginning,
        // or just after its first few events. A gap that early does not set `has_gaps`. Instead,
        // the result says that the journal reaches back only to that gap.
        let gap = self.latest_gap_micros;
        if gap > result.searched_since_unix_micros + START_MICROS {
            result.has_gaps = true;
        } else {
            result.searched_since_unix_micros = result.searched_since_unix_micros.max(gap);
        }

        result.origins = self.origins.into_values().collect();
        result
            .origins
            .sort_by_key(|matches| std::cmp::Reverse(latest_time(matches)));

        while result.encoded_len() > ANSWER_BYTES_MAX {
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
