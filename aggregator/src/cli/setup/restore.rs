//! `restore` on a new host: sets up the host from an encrypted backup.
//!
//! This runs as root, so the backup must not be able to choose where files are written.

use std::fs;
use std::io::{self, Write as _};
use std::net::UdpSocket;
use std::os::unix::fs::fchown;
use std::path::Path;

use anyhow::{Context as _, ensure};
use tiercel_aggregator_config::{Config, DEFAULT_DATA_DIR, DEFAULT_PATH};
use tiercel_raft::{CA_FILES, RestoreMode, verify_backup};

use super::host::{
    Member, NewHost, PRIVATE_MODE, PUBLIC_MODE, SECRETS_DIR, cert_path, local_api, write,
};
use super::service;
use super::waiter::Waiter;
use crate::cli::recovery::{self, Source};

/// Root owns the secrets that operators install, and the service reads them through its group.
const SECRET_MODE: u32 = 0o640;

pub(in crate::cli) fn restore(
    mut source: Source,
    address: Option<&str>,
    mode: RestoreMode,
) -> anyhow::Result<()> {
    let old_hosts = old_hosts(&source)?;
    ensure!(
        source.backup.ca_files.len() == CA_FILES.len(),
        "{} is not enough to set up a new host, because it has no CA keys; first restore your \
         copy of /etc/tiercel, or set --config",
        source.path.display()
    );
    let member = Member::first(choose_host(address, &old_hosts)?);

    let waiter = Waiter::new()?;
    let new_host = NewHost::prepare()?;
    for (name, content) in &source.backup.ca_files {
        let permissions = if name.ends_with(".pem") {
            PUBLIC_MODE
        } else {
            PRIVATE_MODE
        };
        write(&cert_path(name), str::from_utf8(content)?, permissions)?;
    }
    new_host.issue_certificates(&member)?;
    restore_data(&mut source, &member, mode)?;

    for (path, secret) in &source.backup.secrets {
        install_secret(path, secret, &new_host)
            .with_context(|| format!("failed to write {path:?}"))?;
    }
    source.warn_about_missing_secrets();

    let api = local_api(&waiter)?;
    new_host.chown_to_service_user()?;
    new_host.commit(&member)?;
    service::start_and_wait(&waiter, &api)?;

    println!(
        "\nRestored the cluster with one member, {}. Add more with `tiercelctl cluster add`.\n\
         Don't leave the backup's secret key on this host.",
        member.name
    );
    Ok(())
}

/// Returns the hostnames or IP addresses at which agents look for the cluster.
fn old_hosts(source: &Source) -> anyhow::Result<Vec<String>> {
    let members = verify_backup(&source.path, &source.backup.state)
        .with_context(|| format!("failed to use backup {}", source.path.display()))?;

    let hosts = members.iter().filter_map(|member| {
        let (host, _) = member.ingest.rsplit_once(':')?;
        Some(host.trim_matches(['[', ']']).to_owned())
    });
    Ok(hosts.collect())
}

/// Returns `address`, or else the old member address that now leads to this machine.
fn choose_host(address: Option<&str>, old_hosts: &[String]) -> anyhow::Result<String> {
    let known = old_hosts.join(", ");
    let Some(address) = address else {
        let local = old_hosts
            .iter()
            .find(|host| UdpSocket::bind((host.as_str(), 0)).is_ok());
        return local.cloned().with_context(|| {
            format!(
                "agents look for the cluster at {known}, and none of those leads to this host; \
                 update DNS, or set --address"
            )
        });
    };

    if !old_hosts.iter().any(|host| host == address) {
        println!("warning: agents may not find {address}, because the members were at {known}");
    }
    Ok(address.to_owned())
}

fn restore_data(source: &mut Source, member: &Member, mode: RestoreMode) -> anyhow::Result<()> {
    let config = Config::parse(Path::new(DEFAULT_PATH), &member.config(), [])?;

    // The history opens its files by path, so give it a copy that can't contain planted links.
    if let Some(history) = &mut source.history {
        let copy = Path::new(DEFAULT_DATA_DIR).join("backup.history");
        copy_without_links(history, &copy)
            .with_context(|| format!("failed to copy {}", history.display()))?;
        *history = copy;
    }

    recovery::restore(&config, source, Some(&member.host), mode)?;
    if let Some(copy) = source.history.take() {
        fs::remove_dir_all(copy)?;
    }
    Ok(())
}

fn copy_without_links(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (path, kind) = (entry.path(), entry.file_type()?);
        let target = to.join(entry.file_name());

        if kind.is_dir() {
            copy_without_links(&path, &target)?;
        } else if kind.is_file() {
            let mut copy = tiercel_disk::create_new(&target, PRIVATE_MODE)?;
            io::copy(&mut tiercel_disk::open(&path)?, &mut copy)?;
        } else {
            return Err(io::Error::other(format!("{path:?} is not a regular file")));
        }
    }
    Ok(())
}

/// Writes a secret if it belongs in [`SECRETS_DIR`]. An existing file is kept, because it may be
/// newer than the backup.
fn install_secret(path: &Path, secret: &[u8], host: &NewHost) -> io::Result<()> {
    let directory = path
        .parent()
        .filter(|parent| parent.starts_with(SECRETS_DIR));
    let Some(directory) = directory.filter(|_| !path.exists()) else {
        return Ok(());
    };

    tiercel_disk::create_public_directory(directory)?;
    let mut file = tiercel_disk::create_new(path, SECRET_MODE)?;
    fchown(&file, None, Some(host.user.gid.as_raw()))?;
    file.write_all(secret)?;
    file.sync_all()
}
