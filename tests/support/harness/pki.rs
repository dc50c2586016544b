//! Certificates for tests, created with `tiercel-certs`.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use tiercel_certs::KeyPairFiles;
use tiercel_tls::{Role, TlsFiles};

use super::binaries::binary;
use super::wait::run_with_timeout;

/// Timeout for generating a key and certificate.
const ISSUE_TIMEOUT: Duration = Duration::from_secs(20);

/// A test CA.
#[derive(Debug, Clone)]
pub struct Pki {
    directory: PathBuf,
}

impl Pki {
    /// Creates a CA in a new directory.
    ///
    /// # Errors
    /// Fails if `tiercel-certs init` fails.
    pub fn create(directory: &Path) -> anyhow::Result<Self> {
        let pki = Self {
            directory: directory.to_path_buf(),
        };
        pki.run_certs(&["init"])?;
        Ok(pki)
    }

    /// Issues a certificate and returns its files. Client certificates get the `admin` role.
    ///
    /// # Errors
    /// Fails if `tiercel-certs issue` fails.
    pub fn issue(&self, role: Role, name: &str) -> anyhow::Result<TlsFiles> {
        let role_options: &[&str] = if role == Role::Client {
            &["--role", "admin"]
        } else {
            &[]
        };
        self.issue_with(role, name, role_options)
    }

    /// Issues a certificate that is also valid for an IP address.
    ///
    /// # Errors
    /// Fails if `tiercel-certs issue` fails.
    pub fn issue_for_ip(
        &self,
        role: Role,
        name: &str,
        address: IpAddr,
    ) -> anyhow::Result<TlsFiles> {
        self.issue_with(role, name, &["--ip", &address.to_string()])
    }

    fn issue_with(
        &self,
        role: Role,
        name: &str,
        extra_arguments: &[&str],
    ) -> anyhow::Result<TlsFiles> {
        self.run_certs(&[&["issue", role.name(), name], extra_arguments].concat())?;
        let KeyPairFiles { certificate, key } = KeyPairFiles::for_peer(&self.directory, role, name);
        Ok(TlsFiles {
            ca: self.directory.join("ca.pem"),
            certificate,
            key,
        })
    }

    fn run_certs(&self, arguments: &[&str]) -> anyhow::Result<()> {
        let mut command = Command::new(binary("tiercel-certs")?);
        let output = run_with_timeout(
            command.args(arguments).arg("--dir").arg(&self.directory),
            ISSUE_TIMEOUT,
        )?;
        let error = String::from_utf8_lossy(&output.stderr);
        anyhow::ensure!(
            output.status.success(),
            "failed to run tiercel-certs {arguments:?}: {error}"
        );
        Ok(())
    }
}

/// Returns the `tls` configuration section.
pub(super) fn tls_section(files: &TlsFiles) -> serde_json::Value {
    serde_json::json!({ "ca_file": files.ca, "cert_file": files.certificate, "key_file": files.key })
}

/// Creates TLS settings for a client with this certificate.
pub(super) fn client_tls(files: TlsFiles, role: Role) -> anyhow::Result<tiercel_tls::ClientTls> {
    let credentials = tiercel_tls::Credentials::load(files, role)
        .context("failed to load the client certificate")?;
    Ok(tiercel_tls::ClientTls::new(&credentials))
}
