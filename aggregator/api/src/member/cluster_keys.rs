//! The keys handed out to joining members, so that operators don't have to copy files.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::Context as _;
use tiercel_aggregator_config::Config;
use tiercel_certs::{KeyPairFiles, token_with_ca};
use tiercel_raft::CA_FILES;
use tiercel_rest as rest;
use tiercel_state::JoiningMember;

/// The certificate and key files of the cluster CA and the agent CA. The files can be replaced at
/// run time, so they are reread for each new member.
#[derive(Debug)]
pub struct ClusterKeys {
    ca: KeyPairFiles,
    agent_ca: KeyPairFiles,
}

impl ClusterKeys {
    /// Returns `None` unless the member has both `tls.ca_key_file` and `agent_ca`.
    pub fn from_config(config: &Config) -> Option<Self> {
        Some(Self {
            ca: KeyPairFiles {
                certificate: config.tls.ca.clone(),
                key: config.ca_key_file.clone()?,
            },
            agent_ca: config.agent_ca.as_ref()?.files.clone(),
        })
    }

    /// Appends the CA certificates to a join token, so that the joining member can verify the
    /// server before sending the token.
    pub(crate) fn append_ca_to_token(&self, token: &str) -> anyhow::Result<String> {
        Ok(token_with_ca(token, &self.ca.certificate)?)
    }

    /// Reads the files for an encrypted backup.
    pub(crate) fn read_files(&self) -> anyhow::Result<BTreeMap<&'static str, Vec<u8>>> {
        let Self { ca, agent_ca } = self;
        let paths = [
            &ca.certificate,
            &ca.key,
            &agent_ca.certificate,
            &agent_ca.key,
        ];
        let files = CA_FILES.into_iter().zip(paths);
        files
            .map(|(name, path)| Ok((name, read(path)?.into_bytes())))
            .collect()
    }

    /// Returns the keys for a joining member, along with its registered name and addresses.
    pub(crate) fn read_for(&self, member: &JoiningMember) -> anyhow::Result<rest::MemberKeys> {
        Ok(rest::MemberKeys {
            name: member.name.to_string(),
            raft: member.raft.to_string(),
            ingest: member.ingest.to_string(),
            ca_certificate: read(&self.ca.certificate)?,
            ca_key: rest::Secret(read(&self.ca.key)?),
            agent_ca_certificate: read(&self.agent_ca.certificate)?,
            agent_ca_key: rest::Secret(read(&self.agent_ca.key)?),
        })
    }
}

fn read(path: &Path) -> anyhow::Result<String> {
    fs::read_to_string(path).with_context(|| format!("failed to read {}", path.display()))
}
