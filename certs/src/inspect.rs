//! Certificate inspection.

use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use tiercel_tls::{Identity, read_certificates};
use x509_parser::prelude::{ASN1Time, FromDer, GeneralName, X509Certificate};

use crate::error::CertsError;

/// How many days before expiration `inspect` starts to warn. This leaves time to schedule a
/// maintenance window.
pub const EXPIRY_WARNING_DAYS: i64 = 30;

const SECONDS_PER_DAY: i64 = 86_400;

/// A certificate's details.
#[derive(Debug, Clone)]
pub struct Inspection {
    pub path: PathBuf,
    pub subject: String,
    pub issuer: String,
    pub is_ca: bool,
    /// The peer identity, or `None` for a CA or a non-Tiercel certificate.
    pub identity: Option<Identity>,
    pub uris: Vec<String>,
    pub dns_names: Vec<String>,
    pub addresses: Vec<IpAddr>,
    /// Start of the validity period.
    pub not_before: SystemTime,
    /// Expiration time.
    pub not_after: SystemTime,
}

/// Reads the first certificate in a PEM file.
pub fn inspect(path: &Path) -> Result<Inspection, CertsError> {
    let invalid = |reason: String| CertsError::Content {
        path: path.to_owned(),
        reason,
    };

    let der = &read_certificates(path)?[0];
    let (_, certificate) = X509Certificate::from_der(der)
        .map_err(|error| invalid(format!("invalid X.509 certificate: {error}")))?;
    let extension = certificate
        .subject_alternative_name()
        .map_err(|error| invalid(error.to_string()))?;
    let names = extension
        .map(|extension| extension.value.general_names.as_slice())
        .unwrap_or_default();

    Ok(Inspection {
        path: path.to_owned(),
        subject: certificate.subject().to_string(),
        issuer: certificate.issuer().to_string(),
        is_ca: certificate.is_ca(),
        identity: Identity::from_certificate(der).ok(),
        uris: names.iter().filter_map(uri).collect(),
        dns_names: names.iter().filter_map(dns_name).collect(),
        addresses: names.iter().filter_map(address).collect(),
        not_before: system_time(certificate.validity().not_before),
        not_after: system_time(certificate.validity().not_after),
    })
}

impl Inspection {
    /// Returns the number of whole days until expiration, or a negative number if the certificate
    /// has expired.
    pub fn days_left(&self, now: SystemTime) -> i64 {
        let seconds = match self.not_after.duration_since(now) {
            Ok(left) => i64::try_from(left.as_secs()).unwrap_or(i64::MAX),
            Err(overdue) => {
                i64::try_from(overdue.duration().as_secs()).map_or(i64::MIN, |seconds| -seconds - 1)
            }
        };
        seconds.div_euclid(SECONDS_PER_DAY)
    }

    /// Returns whether the certificate has expired.
    pub fn is_expired(&self, now: SystemTime) -> bool {
        now > self.not_after
    }

    /// Returns the output of `tiercel-certs inspect`.
    pub fn render(&self, now: SystemTime) -> String {
        use fmt::Write as _;

        let role = match &self.identity {
            Some(identity) => match identity.client_role() {
                Some(client_role) => format!("client, {client_role}"),
                None => identity.role().to_string(),
            },
            None if self.is_ca => "CA".to_owned(),
            None => "none (not a Tiercel certificate)".to_owned(),
        };

        let names: Vec<_> = self
            .uris
            .iter()
            .map(|uri| format!("URI {uri}"))
            .chain(self.dns_names.iter().map(|name| format!("DNS {name}")))
            .chain(self.addresses.iter().map(|address| format!("IP {address}")))
            .collect();

        let mut text = format!("{}\n", self.path.display());
        let mut line = |key: &str, value: &dyn fmt::Display| {
            writeln!(text, "  {key:<12}{value}").expect("writing to a string cannot fail");
        };
        line("subject", &self.subject);
        line("issuer", &self.issuer);
        line("role", &role);
        line("names", &names.join(", "));
        line("not before", &format_time(self.not_before));
        line(
            "not after",
            &format_args!(
                "{} ({})",
                format_time(self.not_after),
                self.format_time_left(now)
            ),
        );
        text
    }

    fn format_time_left(&self, now: SystemTime) -> String {
        let days = self.days_left(now);
        match days {
            _ if self.is_expired(now) => format!("EXPIRED {} ago", format_days(-(days + 1))),
            ..EXPIRY_WARNING_DAYS => format!("{} left, WARNING: renew soon", format_days(days)),
            _ => format!("{days} days left"),
        }
    }
}

fn format_days(days: i64) -> String {
    let unit = if days == 1 { "day" } else { "days" };
    format!("{days} {unit}")
}

fn format_time(time: SystemTime) -> String {
    jiff::Timestamp::try_from(time)
        .map_or_else(|_| "out of range".to_owned(), |time| format!("{time:.0}"))
}

fn system_time(time: ASN1Time) -> SystemTime {
    let seconds = Duration::from_secs(time.timestamp().unsigned_abs());
    if time.timestamp() < 0 {
        SystemTime::UNIX_EPOCH - seconds
    } else {
        SystemTime::UNIX_EPOCH + seconds
    }
}

fn uri(name: &GeneralName<'_>) -> Option<String> {
    if let GeneralName::URI(uri) = name {
        Some((*uri).to_owned())
    } else {
        None
    }
}

fn dns_name(name: &GeneralName<'_>) -> Option<String> {
    if let GeneralName::DNSName(name) = name {
        Some((*name).to_owned())
    } else {
        None
    }
}

fn address(name: &GeneralName<'_>) -> Option<IpAddr> {
    let GeneralName::IPAddress(bytes) = name else {
        return None;
    };
    let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from))
        .ok()
}
