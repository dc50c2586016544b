//! A process's certificate, key and CA, which are swapped atomically on reload.

use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use arc_swap::ArcSwap;
use rustls::Error as TlsError;
use rustls_pki_types::{ServerName, UnixTime};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use super::files::{CaVerifiers, KeyPair, TlsFileError, TlsFiles, unix_time};
use super::handshake_error::HandshakeError;
use super::identity::{Identity, Role, ca_role_constraint};
use super::rejections::Rejections;
use super::reloading::FileStamp;

/// A shared handle to a process's certificate, key and CA. [`Credentials::reload`] affects every
/// listener and connector created from this handle, but not existing connections.
#[derive(Debug, Clone)]
pub struct Credentials {
    files: Arc<TlsFiles>,
    role: Role,
    current: CurrentCredentials,
    rejections: Rejections,
}

impl Credentials {
    /// Loads the files and checks that the certificate has the given role.
    ///
    /// Use [`Credentials::verify`] to check whether peers will accept the certificate. The steps
    /// are separate because an agent must be able to start and spool alerts even if its certificate
    /// is rejected.
    pub fn load(files: TlsFiles, role: Role) -> Result<Self, TlsFileError> {
        let loaded = read(&files, role)?;
        let current = CurrentCredentials(Arc::new(ArcSwap::from_pointee(loaded)));
        Ok(Self {
            files: Arc::new(files),
            role,
            current,
            rejections: Rejections::default(),
        })
    }

    /// Returns an error if every peer would reject our certificate. `address` is the `host:port`
    /// advertised to other members, if any.
    pub fn verify(&self, address: Option<&str>) -> Result<(), TlsFileError> {
        self.verify_loaded(&self.current.0.load(), address)
    }

    fn verify_loaded(
        &self,
        loaded: &LoadedCredentials,
        address: Option<&str>,
    ) -> Result<(), TlsFileError> {
        let Err(error) = loaded.verify(self.role, address, UnixTime::now()) else {
            return Ok(());
        };

        let error = HandshakeError::from_tls(&error);
        let reason = if error == HandshakeError::UnknownAuthority {
            format!("not issued by the CA in {}", self.files.ca.display())
        } else if matches!(error, HandshakeError::WrongName(_)) {
            format!("{error}; add the name with `tiercel-certs renew FILE --dns NAME`")
        } else if matches!(error, HandshakeError::Expired { .. }) {
            format!("{error}; renew it with `tiercel-certs renew`")
        } else {
            error.to_string()
        };
        Err(TlsFileError::Rejected {
            path: self.files.certificate.clone(),
            reason,
        })
    }

    /// Reloads the files. Keeps the previous credentials if a file is invalid or peers would reject
    /// the new certificate.
    pub fn reload(&self) -> Result<(), TlsFileError> {
        let loaded = read(&self.files, self.role)?;
        self.verify_loaded(&loaded, None)?;
        self.current.0.store(Arc::new(loaded));
        Ok(())
    }

    /// Reloads the files if any of them has changed. Returns whether they were reloaded.
    pub fn refresh(&self) -> Result<bool, TlsFileError> {
        if self.current.0.load().stamps == file_stamps(&self.files) {
            return Ok(false);
        }
        self.reload().map(|()| true)
    }

    /// Returns our identity.
    pub fn identity(&self) -> Identity {
        self.with_key_pair(|key_pair| key_pair.identity.clone())
    }

    /// Returns the expiration time of our certificate.
    pub fn not_after(&self) -> SystemTime {
        self.with_key_pair(|key_pair| key_pair.not_after)
    }

    /// Returns whether our certificate has expired but is otherwise valid, meaning that it verifies
    /// as of its expiration time.
    pub fn is_valid_except_for_expiry(&self) -> bool {
        let not_after = self.not_after();
        let loaded = self.current.0.load();
        not_after < SystemTime::now()
            && loaded.verify(self.role, None, unix_time(not_after)).is_ok()
    }

    /// Returns whether our certificate was issued by an aggregator, which can therefore renew it.
    pub fn is_renewable(&self) -> bool {
        self.with_key_pair(|key_pair| {
            // The second certificate in the chain is the issuer. Aggregators sign with a CA that is
            // restricted to one role.
            let issuer = key_pair.certified.cert.get(1);
            issuer.is_some_and(|issuer| ca_role_constraint(issuer).is_some())
        })
    }

    /// Returns the rejection counters, which all listeners in this process share.
    pub fn rejections(&self) -> Rejections {
        self.rejections.clone()
    }

    pub(super) fn current(&self) -> CurrentCredentials {
        self.current.clone()
    }

    fn with_key_pair<T>(&self, f: impl FnOnce(&KeyPair) -> T) -> T {
        let loaded = self.current.0.load();
        f(loaded
            .key_pair
            .as_ref()
            .expect("credentials always include a key pair"))
    }
}

/// The metadata used to detect changes to the CA, certificate and key files. A missing file is
/// `None`.
type FileStamps = [Option<FileStamp>; 3];

fn file_stamps(files: &TlsFiles) -> FileStamps {
    [&files.ca, &files.certificate, &files.key].map(|path| FileStamp::for_path(path))
}

fn read(files: &TlsFiles, role: Role) -> Result<LoadedCredentials, TlsFileError> {
    // Read the metadata before the content, so that the next refresh notices a file that changes
    // while it is being read.
    let stamps = file_stamps(files);
    let ca = CaVerifiers::load(&files.ca)?;
    let key_pair = KeyPair::load(&files.certificate, &files.key, role)?;
    Ok(LoadedCredentials {
        ca,
        key_pair: Some(key_pair),
        stamps,
    })
}

/// The most recently loaded credentials, shared by all listeners and connectors.
#[derive(Debug, Clone)]
pub(super) struct CurrentCredentials(pub(super) Arc<ArcSwap<LoadedCredentials>>);

impl CurrentCredentials {
    /// Loads only the CA, for clients without a certificate.
    pub(super) fn anonymous(ca: &Path) -> Result<Self, TlsFileError> {
        let loaded = LoadedCredentials {
            ca: CaVerifiers::load(ca)?,
            key_pair: None,
            stamps: FileStamps::default(),
        };
        Ok(Self(Arc::new(ArcSwap::from_pointee(loaded))))
    }
}

#[derive(Debug)]
pub(super) struct LoadedCredentials {
    pub(super) ca: CaVerifiers,
    pub(super) key_pair: Option<KeyPair>,
    stamps: FileStamps,
}

impl LoadedCredentials {
    /// Verifies our certificate the way a peer would. `address` is our advertised `host:port`, if
    /// known. This is a no-op for a client without a certificate.
    fn verify(&self, role: Role, address: Option<&str>, now: UnixTime) -> Result<(), TlsError> {
        let Some((leaf, intermediates)) = self
            .key_pair
            .as_ref()
            .and_then(|key_pair| key_pair.certified.cert.split_first())
        else {
            return Ok(());
        };

        self.ca.verify_client(leaf, intermediates, now)?;

        // Only aggregators also act as servers.
        if role != Role::Aggregator {
            return Ok(());
        }

        if !has_hostname(leaf) {
            let reason = "certificate has no hostname (DNS or IP address SAN)".to_owned();
            return Err(HandshakeError::WrongName(reason).into_tls_error());
        }

        let host = address
            .and_then(parse_host)
            .and_then(|host| ServerName::try_from(host).ok());
        self.ca
            .verify_server(leaf, intermediates, host.as_ref(), now)
    }
}

fn has_hostname(certificate: &[u8]) -> bool {
    let Ok((_, certificate)) = X509Certificate::from_der(certificate) else {
        return false;
    };
    let names = certificate.subject_alternative_name().ok().flatten();
    let is_host = |name: &GeneralName<'_>| {
        matches!(name, GeneralName::DNSName(_) | GeneralName::IPAddress(_))
    };
    names.is_some_and(|names| names.value.general_names.iter().any(is_host))
}

/// Extracts the host from `host:port`. IPv6 addresses must be bracketed.
pub(crate) fn parse_host(address: &str) -> Option<&str> {
    let (host, port) = address.rsplit_once(':')?;
    port.parse::<u16>().ok()?;
    let host = match host.strip_prefix('[') {
        Some(literal) => literal.strip_suffix(']')?,
        None if host.contains(':') => return None,
        None => host,
    };
    (!host.is_empty()).then_some(host)
}
