//! Tiercel's PKI library. It creates the CA, and issues, renews and inspects certificates.
//!
//! An installation has one CA and one trust domain, which is stored as a SAN URI in the CA
//! certificate. Issued certificates have the SAN URI `spiffe://<trust domain>/<role>/<name>`, which
//! `tiercel_tls` reads.
//!
//! Start with [`Ca`]. `ca.rs` creates, saves and loads the CA, and `issue.rs` uses it to issue a
//! certificate for a [`Request`]. [`inspect()`] and [`renew()`] work on existing files. The
//! `tiercel-certs` binary exposes all of this, and aggregators use the library to enroll agents.

mod ca;
mod error;
mod files;
mod inspect;
mod issue;
mod renew;
mod token;
mod validity;

pub use ca::{CA_DAYS, Ca, DEFAULT_TRUST_DOMAIN};
pub use error::CertsError;
pub use files::{KeyPairFiles, replace_ca_file};
pub use inspect::{EXPIRY_WARNING_DAYS, Inspection, inspect};
pub use issue::{CERTIFICATE_DAYS, IssuedCertificate, Request, SigningRequest};
pub use renew::{Names, renew, renew_files};
pub use token::{ca_certificates, is_service_account_token, split_token, token_with_ca};
pub use validity::Validity;
