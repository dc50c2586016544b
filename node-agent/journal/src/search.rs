//! Searches the journal for a hash, domain, address or arbitrary string, or for the login that an
//! SSH connection led to.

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
use tiercel_proto::journal_search::{LoginMatch, Needle};
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_proto::v1::{Connection, JournalEntry, JournalMatches, OriginMatches};

use super::entry::{JOURNAL_ORIGIN, decode_origin, micros};
use super::store::{Block, Reader, Stream};

/// The maximum number of origins in a result.
const ORIGINS_MAX: usize = 100;

/// The maximum length of each string in a result.
const FIELD_BYTES_MAX: usize = 300;

/// The maximum delay between the agent's first event and the gap entry that the journal writes on
/// startup.
pub(super) const STARTUP_DELAY_MICROS_MAX: u64 = 30_000_000;

/// How long before and after an SSH connection to look for its login's commands.
const LOGIN_WINDOW_MILLIS: u64 = 600_000;

/// A search in progress.
struct Search {
    needle: Needle,
    /// One finder for each of the needle's forms.
    finders: Vec<Finder<'static>>,
    /// Set if the term is an SSH connection.
    connection: Option<Connection>,
    best_login: Option<LoginMatch>,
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
    let needle = Needle::new(text);
    let mut search = Search {
        finders: needle
            .forms()
            .iter()
            .map(|form| Finder::new(form).into_owned())
            .collect(),
        needle,
        connection: Connection::parse(text),
        best_login: None,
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
        let mut block_end_micros = u64::MAX;
        let is_intact = reader.scan(stream, |block| {
            if Instant::now() >= deadline {
                search.result.truncated = true;
                return ControlFlow::Break(());
            }
            let end_micros = std::mem::replace(&mut block_end_micros, block.first_unix_micros);
            search.visit(block, end_micros, stream);
            ControlFlow::Continue(())
        })?;
        search.result.has_gaps |= !is_intact;
    }
    Ok(search.finish())
}

impl Search {
    fn visit(&mut self, block: Block<'_>, end_micros: u64, stream: Stream) {
        if stream == Stream::Quota {
            let searched_since = &mut self.result.searched_since_unix_micros;
            *searched_since = block.first_unix_micros.min(*searched_since);
        }

        // Most blocks don't need to be decoded.
        let check_unhashed = self.is_hash_search && !self.result.has_unhashed_files;
        if !check_unhashed
            && !self.may_match(block.bytes)
            && !self.is_near_connection(block.first_unix_micros, end_micros)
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

            if let Some(connection) = &self.connection {
                self.add_login(connection.match_login(&entry), entry);
            } else if self.needle.matches_entry(&entry) || self.matches_login_address(&entry) {
                self.add(entry);
            }
        }
    }

    fn may_match(&self, bytes: &[u8]) -> bool {
        self.finders
            .iter()
            .any(|finder| finder.find(bytes).is_some())
    }

    /// Returns whether a block's period is close to the SSH connection being searched for.
    fn is_near_connection(&self, start_micros: u64, end_micros: u64) -> bool {
        let start = (start_micros / 1_000).saturating_sub(LOGIN_WINDOW_MILLIS);
        let end = end_micros / 1_000 + LOGIN_WINDOW_MILLIS;
        let connection = self.connection.as_ref();
        connection.is_some_and(|connection| (start..=end).contains(&connection.opened_unix_millis))
    }

    /// Returns whether an entry is a command run by a user who logged in from or to the address
    /// being searched for.
    fn matches_login_address(&self, entry: &JournalEntry) -> bool {
        if !self.is_address_search || entry.kind() != Kind::Exec {
            return false;
        }

        let login = entry.login_connection();
        if login.is_some_and(|login| self.needle.matches(&login.server)) {
            return true;
        }
        if !self.may_match(&entry.origin) {
            return false;
        }

        let origin = decode_origin(entry);
        let addresses = origin.fields.get("origin.address");
        addresses.is_some_and(|addresses| self.needle.matches(addresses))
    }

    /// Keeps only the logins that match best.
    fn add_login(&mut self, quality: Option<LoginMatch>, entry: JournalEntry) {
        if quality > self.best_login {
            self.best_login = quality;
            self.origins.clear();
        }
        if quality.is_some() && quality == self.best_login {
            self.add(entry);
        }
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

        // A login is read from its beginning.
        let is_better = match self.connection {
            Some(_) => time == matches.first_unix_micros,
            None => latest_time(matches) <= time,
        };
        if is_better {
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
