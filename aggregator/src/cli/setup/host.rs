//! The files and directories of a member.

use std::fs::{self, OpenOptions, Permissions};
use std::io::Write as _;
use std::net::IpAddr;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _, chown, lchown};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context as _, bail, ensure};
use nix::fcntl::OFlag;
use nix::unistd::User;
use tiercel_aggregator_config::{DEFAULT_DATA_DIR, DEFAULT_PATH};
use tiercel_certs::{CERTIFICATE_DAYS, Ca, KeyPairFiles, Request, Validity};
use tiercel_raft::NodeId;
use tiercel_tls::{ClientRole, Role};

use super::api::Api;
use super::service::service_user;
use super::waiter::Waiter;
use super::{API_PORT, INGEST_PORT, RAFT_PORT, with_port};

/// Belongs to the service, which renews its own certificate.
pub(super) const CERTIFICATES: &str = "/etc/tiercel/certs";

/// Belongs to root. `tiercelctl` takes its server and its certificate from here by default.
const ADMIN: &str = "/etc/tiercel/admin";

/// For the secrets that operators write themselves. The service can only read them.
const SECRETS: &str = "/etc/tiercel/secrets";

pub(super) const PUBLIC_MODE: u32 = 0o644;
pub(super) const PRIVATE_MODE: u32 = 0o600;

/// The name and the addresses of the member on this host.
pub(super) struct Member {
    pub(super) id: NodeId,
    pub(super) name: String,
    /// The DNS name or the IP address at which others reach this host.
    pub(super) host: String,
}

/// A host that is being set up. Unless it is [kept](Self::keep), all that was created is removed
/// again, so that the command can be repeated after an error.
pub(super) struct NewHost {
    pub(super) user: User,
    is_kept: bool,
}

impl NewHost {
    /// Creates the directories. Fails if the host has anything of an earlier member.
    pub(super) fn prepare() -> anyhow::Result<Self> {
        ensure!(nix::unistd::geteuid().is_root(), "this command needs root");
        let user = service_user()?.context(
            "there is no user tiercel; create it with `systemd-sysusers tiercel-aggregator.conf`",
        )?;

        for path in [DEFAULT_PATH, CERTIFICATES, ADMIN, DEFAULT_DATA_DIR] {
            if Path::new(path).is_file() || content_of(path).next().is_some() {
                bail!(
                    "this host is set up already, or was once: {path} exists. To begin again and \
                     lose its data, stop the service and remove {DEFAULT_PATH}, {CERTIFICATES}, \
                     {ADMIN} and {DEFAULT_DATA_DIR}"
                );
            }
        }

        let host = Self {
            user,
            is_kept: false,
        };
        for (directory, mode) in [
            ("/etc/tiercel", 0o755),
            ("/var/lib/tiercel", 0o755),
            (ADMIN, 0o700),
            (CERTIFICATES, 0o700),
            (SECRETS, 0o2750),
            (DEFAULT_DATA_DIR, 0o750),
        ] {
            create_directory(directory, mode)?;
        }
        chown(SECRETS, None, Some(host.user.gid.as_raw()))?;

        // Root writes to these directories, so the user of the service must not put links into them meanwhile.
        for directory in [CERTIFICATES, DEFAULT_DATA_DIR] {
            chown(directory, Some(0), None)?;
        }
        Ok(host)
    }

    /// Issues the certificates of the member and of root, with the CA in [`CERTIFICATES`].
    pub(super) fn issue_certificates(&self, member: &Member) -> anyhow::Result<()> {
        let ca = Ca::load(Path::new(CERTIFICATES))?;
        let validity = Validity::days(SystemTime::now(), CERTIFICATE_DAYS);
        let address = member.host.parse::<IpAddr>().ok();

        let own = ca.issue(&Request {
            role: Role::Aggregator,
            name: member.name.clone(),
            dns_names: Vec::from_iter(address.is_none().then(|| member.host.clone())),
            addresses: Vec::from_iter(address),
            validity,
        })?;
        write(
            &certificate("member.pem"),
            &own.certificate_pem,
            PUBLIC_MODE,
        )?;
        write(&certificate("member.key"), &own.key_pem, PRIVATE_MODE)?;

        // The name tells the audit log on which member root has made a change.
        let root = Request {
            role: Role::Client,
            name: format!("root.{}", member.name),
            dns_names: Vec::new(),
            addresses: Vec::new(),
            validity,
        };
        let root = ca.issue_with_role(&root, ClientRole::Admin)?;
        let files = admin_files();
        write(&files.certificate, &root.certificate_pem, PUBLIC_MODE)?;
        write(&files.key, &root.key_pem, PRIVATE_MODE)?;

        let server = format!("{}\n", member.url());
        write(&Path::new(ADMIN).join("server"), &server, PUBLIC_MODE)
    }

    /// Gives the certificates and the data to the user of the service.
    pub(super) fn hand_over(&self) -> anyhow::Result<()> {
        for directory in [CERTIFICATES, DEFAULT_DATA_DIR] {
            fs::canonicalize(directory)
                .and_then(|directory| change_owner(&directory, &self.user))
                .with_context(|| format!("failed to change the owner of {directory}"))?;
        }
        Ok(())
    }

    /// Writes `aggregator.yaml`, without which the service does not start.
    pub(super) fn keep(mut self, member: &Member) -> anyhow::Result<()> {
        write(Path::new(DEFAULT_PATH), &member.config(), PUBLIC_MODE)?;
        self.is_kept = true;
        Ok(())
    }
}

impl Drop for NewHost {
    fn drop(&mut self) {
        if self.is_kept {
            return;
        }
        // Only the contents are removed, because the directories may be mounts or links. They were
        // empty before the set-up. If a file remains, the next set-up fails and names its
        // directory.
        for entry in [CERTIFICATES, ADMIN, DEFAULT_DATA_DIR]
            .into_iter()
            .flat_map(content_of)
        {
            drop(fs::remove_file(&entry).or_else(|_| fs::remove_dir_all(&entry)));
        }
    }
}

impl Member {
    /// Returns the URL of the web UI and the API.
    pub(super) fn url(&self) -> String {
        format!("https://{}", with_port(&self.host, API_PORT))
    }

    /// Returns the text of `aggregator.yaml`. It ends within the section `cluster`.
    pub(super) fn config(&self) -> String {
        let id = self.id;
        let raft = with_port(&self.host, RAFT_PORT);
        let ingest = with_port(&self.host, INGEST_PORT);
        format!(
            r#"# The settings of this member. More keys: /usr/share/doc/tiercel-aggregator/examples/aggregator.yaml
# The cluster stores the routes and receivers: see `tiercelctl config show`.
member: {{id: {id}}}
listen: {{ingest: "[::]:{INGEST_PORT}", raft: "[::]:{RAFT_PORT}", api: "[::]:{API_PORT}"}}
tls:
  ca_file: {CERTIFICATES}/ca.pem
  ca_key_file: {CERTIFICATES}/ca.key
  cert_file: {CERTIFICATES}/member.pem
  key_file: {CERTIFICATES}/member.key
agent_ca:
  cert_file: {CERTIFICATES}/agent-ca.pem
  key_file: {CERTIFICATES}/agent-ca.key
cluster:
  # The cluster knows all its members. `restore` and `recover` take the addresses of this one from here.
  members: [{{id: {id}, raft: "{raft}", ingest: "{ingest}"}}]
"#
        )
    }
}

/// Returns a client for the member on this host, with the certificate of root.
pub(super) fn local_api(waiter: &Waiter) -> anyhow::Result<Api<'_>> {
    let server = with_port("127.0.0.1", API_PORT);
    Api::new(waiter, &server, certificate("ca.pem"), Some(admin_files()))
}

/// Returns the path of a file in [`CERTIFICATES`].
pub(super) fn certificate(name: &str) -> PathBuf {
    Path::new(CERTIFICATES).join(name)
}

fn admin_files() -> KeyPairFiles {
    KeyPairFiles {
        certificate: Path::new(ADMIN).join("client.pem"),
        key: Path::new(ADMIN).join("client.key"),
    }
}

/// Writes a file with exactly this mode, whatever the umask is.
pub(super) fn write(path: &Path, text: &str, mode: u32) -> anyhow::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(mode);
    options.custom_flags(OFlag::O_NOFOLLOW.bits());

    let written = options.open(path).and_then(|mut file| {
        file.set_permissions(Permissions::from_mode(mode))?;
        file.write_all(text.as_bytes())?;
        file.sync_all()
    });
    written.with_context(|| format!("failed to write {}", path.display()))
}

/// Creates a directory with this mode. An existing directory keeps its mode.
fn create_directory(path: &str, mode: u32) -> anyhow::Result<()> {
    if Path::new(path).is_dir() {
        return Ok(());
    }
    fs::create_dir(path)
        .and_then(|()| fs::set_permissions(path, Permissions::from_mode(mode)))
        .with_context(|| format!("failed to create {path}"))
}

/// Returns the entries of a directory, except `lost+found`, which even a new volume has.
fn content_of<P: AsRef<Path>>(directory: P) -> impl Iterator<Item = PathBuf> + use<P> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_name() != "lost+found")
        .map(|entry| entry.path())
}

fn change_owner(path: &Path, user: &User) -> std::io::Result<()> {
    if fs::symlink_metadata(path)?.is_dir() {
        for entry in content_of(path) {
            change_owner(&entry, user)?;
        }
    }
    lchown(path, Some(user.uid.as_raw()), Some(user.gid.as_raw()))
}
