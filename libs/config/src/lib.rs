//! Deserializes configuration files and environment variables with serde, and reports every error
//! with its location.
//!
//! Your types define the file format: `#[serde(deny_unknown_fields)]` turns misspelled keys into
//! errors, and `schemars` derives a JSON schema for editors. [`Located`] records a value's location
//! so that it can be validated after deserialization.
//!
//! This crate must not read files or depend on other workspace crates.
//!
//! Start with [`Document`], which holds a file, its environment overrides and the errors found so
//! far. [`yaml`] parses the text into nodes with source positions, and `reader.rs` feeds those
//! nodes to serde.
//!
//! ```
//! use serde::Deserialize;
//! use tiercel_config::{Document, Located, TimeSpan};
//!
//! #[derive(Deserialize)]
//! #[serde(deny_unknown_fields)]
//! struct RawConfig {
//!     directory: std::path::PathBuf,
//!     interval: Option<Located<TimeSpan>>,
//! }
//!
//! let text = "directroy: /var/backups\ninterval: 1s\n";
//! let variables = [("BACKUP__DIRECTORY".to_owned(), "/backups".to_owned())];
//! let mut document = Document::parse("backup.yaml", text, "BACKUP__", variables);
//! let config = document.read::<RawConfig>(&document.root()).map(|raw| {
//!     let minute = TimeSpan(std::time::Duration::from_secs(60));
//!     (raw.directory, document.in_range(raw.interval, minute.., minute))
//! });
//! let errors = document.finish(config).unwrap_err().to_string();
//! assert!(errors.contains("unknown key `directroy`"), "{errors}");
//! assert!(errors.contains("expected at least 1m, found 1s"), "{errors}");
//! ```
//!
//! # Sections
//!
//! A [`Section`] is an untyped part of the document. Code that knows its type can deserialize it
//! later, and any errors are reported along with the rest. For example, a registry can read a list
//! of receivers of different types:
//!
//! ```
//! # use std::collections::BTreeMap;
//! # use serde::Deserialize;
//! # use tiercel_config::{Document, Located, Section};
//! /// Keys common to all receivers. The type-specific key is ignored here.
//! #[derive(Deserialize)]
//! struct Common {
//!     name: String,
//! }
//!
//! #[derive(Deserialize)]
//! #[serde(deny_unknown_fields)]
//! struct Webhook {
//!     url: Located<String>,
//! }
//!
//! fn read_receiver(document: &mut Document, receiver: &Section) -> Option<(String, Webhook)> {
//!     let Common { name } = document.read(receiver)?;
//!     let mut kinds: BTreeMap<String, Section> = document.read(receiver)?;
//!     kinds.remove("name");
//!     let (kind, section) = kinds.pop_first()?;
//!     if kind != "webhook" {
//!         document.unknown_key(&section, &["webhook"]);
//!         return None;
//!     }
//!     let webhook: Webhook = document.read(&section)?;
//!     if !webhook.url.value.starts_with("https://") {
//!         document.error(&webhook.url, "expected https://host/path");
//!     }
//!     Some((name, webhook))
//! }
//!
//! let text = "receivers:\n  - {name: a, webhok: {}}\n  - {name: b, webhook: {url: ftp://b}}\n";
//! let mut document = Document::parse("receivers.yaml", text, "RECEIVERS__", []);
//! let raw: BTreeMap<String, Vec<Section>> = document.read(&document.root()).unwrap();
//! for receiver in &raw["receivers"] {
//!     read_receiver(&mut document, receiver);
//! }
//! let errors = document.finish(Some(())).unwrap_err().to_string();
//! assert!(errors.contains("did you mean `webhook`?"), "{errors}");
//! assert!(errors.contains("receivers.yaml:3:30"), "{errors}");
//! ```

mod document;
mod environment;
mod error;
mod key_hashes;
mod plural;
mod reader;
mod redaction;
mod scalar;
pub mod sigma;
mod units;
pub mod yaml;

pub use document::{Document, Part, Section};
pub use environment::environment;
pub use error::{ConfigErrors, ConfigWarning};
pub use key_hashes::KeyHashes;
pub use plural::pluralize;
pub use reader::Located;
pub use redaction::Redaction;
pub use units::{ByteSize, ParseUnitError, TimeSpan};

/// Returns the best "did you mean" suggestion for `name`, if any candidate is close enough.
pub fn closest<'a>(name: &str, candidates: &[&'a str]) -> Option<&'a str> {
    /// High enough that `ring_size` doesn't suggest `source`.
    const SIMILARITY_MIN: f64 = 0.7;

    most_similar(name, candidates.iter().copied(), SIMILARITY_MIN)
}

/// Longer text is not a misspelled name, and comparing it with every candidate would be slow.
pub const MISSPELLING_BYTES_MAX: usize = 128;

/// Returns the candidate with the highest Jaro-Winkler similarity to `name`, if that is at least
/// `similarity_min`.
pub fn most_similar<'a>(
    name: &str,
    candidates: impl Iterator<Item = &'a str>,
    similarity_min: f64,
) -> Option<&'a str> {
    if name.len() > MISSPELLING_BYTES_MAX {
        return None;
    }
    candidates
        .map(|candidate| (strsim::jaro_winkler(name, candidate), candidate))
        .filter(|(similarity, _)| *similarity >= similarity_min)
        .max_by(|(left, _), (right, _)| left.total_cmp(right))
        .map(|(_, candidate)| candidate)
}
