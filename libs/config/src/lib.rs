//! Reads configuration files and environment variables into serde types, and reports every error
//! with its place.
//!
//! The types describe a file: `#[serde(deny_unknown_fields)]` makes misspelt keys an error, and
//! `schemars` derives a JSON schema for editors. [`Located`] keeps the place of a value that has to
//! be checked after reading.
//!
//! Start with [`Document`], which holds a file, its variables and the errors found so far. [`yaml`]
//! parses the text into nodes with positions, and `reader.rs` hands these nodes to serde.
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
//! A [`Section`] has a place but no type yet. Whoever knows the type reads it later, and its errors
//! appear among all others. This is how a registry reads a list of receivers, each of one of many
//! kinds:
//!
//! ```
//! # use std::collections::BTreeMap;
//! # use serde::Deserialize;
//! # use tiercel_config::{Document, Located, Section};
//! /// What every receiver has. Other keys are ignored here: one of them is its kind.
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
//! assert!(errors.contains("did you mean `webhook`?") && errors.contains("receivers.yaml:3:30"), "{errors}");
//! ```

mod document;
mod environment;
mod error;
mod key_hashes;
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
pub use reader::Located;
pub use redaction::Redaction;
pub use units::{ByteSize, ParseUnitError, TimeSpan};

/// Returns the known name that is most like `name`, if one is similar.
pub fn closest<'a>(name: &str, known: &[&'a str]) -> Option<&'a str> {
    /// The lowest similarity for a suggestion. It keeps `ring_size` from suggesting `source`.
    const SIMILARITY_MIN: f64 = 0.7;

    let similar = known
        .iter()
        .map(|candidate| (strsim::jaro_winkler(name, candidate), *candidate));
    similar
        .filter(|(similarity, _)| *similarity >= SIMILARITY_MIN)
        .max_by(|(left, _), (right, _)| left.total_cmp(right))
        .map(|(_, candidate)| candidate)
}
