//! Creates a member's files and directories.

use std::fs::{self, Permissions};
use std::io::Write as _;
use std::net::IpAddr;
use std::os::unix::fs::{PermissionsExt as _, chown, lchown};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context as _, bail, ensure};
use nix::unistd::User;
use tiercel_aggregator::app::{FIRST_MEMBER_ID, load_credentials};
use tiercel_aggregator_config::{DEFAULT_DATA_DIR, DEFAULT_PATH};
use tiercel_certs::{CERTIFICATE_DAYS, Ca, KeyPairFiles, Request, Validity};
use tiercel_raft::{MemberId, has_log};
use tiercel_tls::{ClientRole, Credentials, Role, TlsFiles};

use super::api::ApiClient;
use super::service::service_user;
use super::waiter::Waiter;
use super::{API_PORT, INGEST_PORT, RAFT_PORT, with_port};

/// Owned by the service user, because the member renews its own certificate.
pub(super) const CERTS_DIR: &str = "/etc/tiercel/certs";

/// Owned by root. `tiercelctl` reads its default certificate from here.
const ADMIN_DIR: &str = "/etc/tiercel/admin";

/// Holds secrets that operators manage themselves. Read-only for the service.
pub(super) const SECRETS_DIR: &str = "/etc/tiercel/secrets";

/// Created on every member, because any of them can become the leader and write scheduled backups.
const BACKUPS_DIR: &str = "/var/backups/tiercel";

pub(super) const PUBLIC_MODE: u32 = 0o644;
pub(super) const PRIVATE_MODE: u32 = 0o600;

/// The member on this host.
pub(super) struct Member {
    pub(super) id: MemberId,
    pub(super) name: String,
    /// The DNS name or IP address used to reach this host.
    pub(super) host: String,
}

/// A host that is being set up. Dropping it without calling [`commit`](Self::commit) rolls back the
/// setup, so that the command can be rerun after an error.
pub(super) struct NewHost {
    pub(super) user: User,
    is_committed: bool,
}

impl NewHost {
    /// Creates the directories. Fails if a previous member left any files behind.
    pub(super) fn prepare() -> anyhow::Result<Self> {
        ensure!(
            nix::unistd::geteuid().is_root(),
            "this command must be run as root"
        );
        let user = service_user()?.context(
            "the tiercel user does not exist; create it with `systemd-sysusers \
             tiercel-aggregator.conf`",
        )?;

        ensure_no_leftovers()?;
        for (directory, group, mode) in [
            (ADMIN_DIR, 0, 0o700),
            (CERTS_DIR, 0, 0o700),
            (SECRETS_DIR, user.gid.as_raw(), 0o2750),
            (DEFAULT_DATA_DIR, 0, 0o700),
        ] {
            claim_directory(Path::new(directory), group, mode)
                .with_context(|| format!("failed to create {directory}"))?;
        }

        if !Path::new(BACKUPS_DIR).exists() {
            claim_directory(Path::new(BACKUPS_DIR), 0, 0o700)
                .and_then(|()| lchown(BACKUPS_DIR, Some(user.uid.as_raw()), None))
                .with_context(|| format!("failed to create {BACKUPS_DIR}"))?;
        }

        // A directory's previous owner could have planted something since the first check.
        ensure_no_leftovers()?;
        Ok(Self {
            user,
            is_committed: false,
        })
    }

    /// Issues the member's certificate and an admin client certificate for the root user, using the
    /// CA in [`CERTS_DIR`].
    pub(super) fn issue_certificates(&self, member: &Member) -> anyhow::Result<()> {
        let ca = Ca::load(Path::new(CERTS_DIR))?;
        let validity = Validity::days(SystemTime::now(), CERTIFICATE_DAYS);
        let address = member.host.parse::<IpAddr>().ok();

        let member_cert = ca.issue(&Request {
            role: Role::Aggregator,
            name: member.name.clone(),
            dns_names: Vec::from_iter(address.is_none().then(|| member.host.clone())),
            addresses: Vec::from_iter(address),
            validity,
        })?;
        write(
            &cert_path("member.pem"),
            &member_cert.certificate_pem,
            PUBLIC_MODE,
        )?;
        write(&cert_path("member.key"), &member_cert.key_pem, PRIVATE_MODE)?;

        // Include the member name, so that the audit log shows which host's root user made a
        // change.
        let admin_request = Request {
            role: Role::Client,
            name: format!("root.{}", member.name),
            dns_names: Vec::new(),
            addresses: Vec::new(),
            validity,
        };
        let admin_cert = ca.issue_with_role(&admin_request, ClientRole::Admin)?;
        let files = admin_files();
        write(&files.certificate, &admin_cert.certificate_pem, PUBLIC_MODE)?;
        write(&files.key, &admin_cert.key_pem, PRIVATE_MODE)
    }

    /// Makes the service user the owner of the certificates and data.
    pub(super) fn chown_to_service_user(&self) -> anyhow::Result<()> {
        for directory in [CERTS_DIR, DEFAULT_DATA_DIR] {
            fs::canonicalize(directory)
                .and_then(|directory| chown_recursively(&directory, &self.user))
                .with_context(|| format!("failed to change the owner of {directory}"))?;
        }
        Ok(())
    }

    /// Commits the setup by writing `aggregator.yaml`, which the service needs in order to start.
    pub(super) fn commit(mut self, member: &Member) -> anyhow::Result<()> {
        write(Path::new(DEFAULT_PATH), &member.config(), PUBLIC_MODE)?;
        self.is_committed = true;
        Ok(())
    }
}

impl Drop for NewHost {
    fn drop(&mut self) {
        if self.is_committed {
            return;
        }
        // Remove only the contents, because the directories may be mount points or symlinks. They
        // were empty before setup. If a file can't be removed, the next setup fails and reports its
        // directory.
        for entry in [CERTS_DIR, ADMIN_DIR, DEFAULT_DATA_DIR]
            .into_iter()
            .flat_map(dir_entries)
        {
            drop(fs::remove_file(&entry).or_else(|_| fs::remove_dir_all(&entry)));
        }
    }
}

impl Member {
    /// Returns the first member of a new cluster.
    pub(super) fn first(host: String) -> Self {
        Self {
            id: FIRST_MEMBER_ID,
            name: host.replace(':', "-"),
            host,
        }
    }

    /// Returns the URL of the web UI and the API.
    pub(super) fn url(&self) -> String {
        format!("https://{}", with_port(&self.host, API_PORT))
    }

    /// Returns the `cluster` section that bootstraps a cluster with only this member.
    pub(super) fn bootstrap_section(&self) -> String {
        let id = self.id;
        let raft = with_port(&self.host, RAFT_PORT);
        let ingest = with_port(&self.host, INGEST_PORT);
        format!(
            "cluster:\n  bootstrap: true\n  members: [{{id: {id}, raft: {raft:?}, ingest: {ingest:?}}}]\n"
        )
    }

    /// Returns the contents of `aggregator.yaml`. Only the cluster stores the member's address.
    pub(super) fn config(&self) -> String {
        let id = self.id;
        format!(
            r#"# Settings for this member. For more options, see /usr/share/doc/tiercel-aggregator/examples/aggregator.yaml
# The cluster stores all other settings, such as receivers, retention and backups: see `tiercelctl config show`.
member: {{id: {id}}}
listen: {{ingest: "[::]:{INGEST_PORT}", raft: "[::]:{RAFT_PORT}", api: "[::]:{API_PORT}", metrics: "127.0.0.1:2804"}}
tls:
  ca_file: {CERTS_DIR}/ca.pem
  ca_key_file: {CERTS_DIR}/ca.key
  cert_file: {CERTS_DIR}/member.pem
  key_file: {CERTS_DIR}/member.key
agent_ca:
  cert_file: {CERTS_DIR}/agent-ca.pem
  key_file: {CERTS_DIR}/agent-ca.key
"#
        )
    }
}

/// Returns whether a setup command has completed on this host, and the member still has its data.
pub(super) fn is_set_up() -> bool {
    Path::new(DEFAULT_PATH).exists()
        && cert_path("member.pem").exists()
        && has_log(Path::new(DEFAULT_DATA_DIR))
}

/// Loads the member's certificate and key.
pub(super) fn member_credentials() -> anyhow::Result<Credentials> {
    load_credentials(&TlsFiles {
        ca: cert_path("ca.pem"),
        certificate: cert_path("member.pem"),
        key: cert_path("member.key"),
    })
}

/// Returns a client for the local member's API. It authenticates with the admin certificate.
pub(super) fn local_api(waiter: &Waiter) -> anyhow::Result<ApiClient<'_>> {
    let server = with_port("127.0.0.1", API_PORT);
    ApiClient::new(waiter, &server, cert_path("ca.pem"), Some(admin_files()))
}

/// Returns the path of a file in [`CERTS_DIR`].
pub(super) fn cert_path(name: &str) -> PathBuf {
    Path::new(CERTS_DIR).join(name)
}

fn admin_files() -> KeyPairFiles {
    KeyPairFiles {
        certificate: Path::new(ADMIN_DIR).join("client.pem"),
        key: Path::new(ADMIN_DIR).join("client.key"),
    }
}

/// Writes a file with exactly this mode, regardless of the umask.
pub(super) fn write(path: &Path, text: &str, mode: u32) -> anyhow::Result<()> {
    let result = tiercel_disk::create(path, mode).and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        file.sync_all()
    });
    result.with_context(|| format!("failed to write {}", path.display()))
}

fn ensure_no_leftovers() -> anyhow::Result<()> {
    for path in [DEFAULT_PATH, CERTS_DIR, ADMIN_DIR, DEFAULT_DATA_DIR] {
        if Path::new(path).is_file() || dir_entries(path).next().is_some() {
            bail!(
                "{path} is left from an earlier setup; if you no longer need that member, stop \
                 the service and move {DEFAULT_PATH}, {CERTS_DIR}, {ADMIN_DIR} and \
                 {DEFAULT_DATA_DIR} to another place"
            );
        }
    }
    Ok(())
}

/// Creates a directory or takes over an existing one, so that only root can write to it.
fn claim_directory(path: &Path, group: u32, mode: u32) -> std::io::Result<()> {
    tiercel_disk::create_public_directory(path)?;
    chown(path, Some(0), Some(group))?;
    fs::set_permissions(path, Permissions::from_mode(mode))
}

/// Lists a directory, skipping `lost+found`, which exists even on a new volume.
fn dir_entries<P: AsRef<Path>>(directory: P) -> impl Iterator<Item = PathBuf> + use<P> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_name() != "lost+found")
        .map(|entry| entry.path())
}

/// A directory changes hands after its contents, so its new owner can't redirect the walk.
fn chown_recursively(path: &Path, user: &User) -> std::io::Result<()> {
    if fs::symlink_metadata(path)?.is_dir() {
        for entry in dir_entries(path) {
            chown_recursively(&entry, user)?;
        }
    }
    lchown(path, Some(user.uid.as_raw()), Some(user.gid.as_raw()))
}
