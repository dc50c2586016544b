//! The `kubernetes` subcommand, which stores a Helm release's certificates in Secrets.
//!
//! The CA is stored in a Secret that no pod mounts, because a node can read its pods' Secrets.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use serde::Deserialize;
use serde_json::json;
use tiercel_certs::{
    CA_DAYS, CERTIFICATE_DAYS, Ca, DEFAULT_TRUST_DOMAIN, EXPIRY_WARNING_DAYS, KeyPairFiles,
    Request, Validity, inspect,
};
use tiercel_disk::{Durability, create_private_directory, write_atomically};
use tiercel_http_client::{HttpClient, HttpOptions, Method, StatusCode, header, read_text};
use tiercel_tls::{ClientRole, Role};

const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Helm release name. The Secrets are named RELEASE-ca, RELEASE-aggregator and RELEASE-agent.
    release: String,
    /// Trust domain that identifies this installation. Certificates from other trust domains are
    /// rejected.
    #[arg(long, default_value = DEFAULT_TRUST_DOMAIN)]
    trust_domain: String,
    /// Number of aggregators. Their pods are named RELEASE-aggregator-1, RELEASE-aggregator-2 and
    /// so on.
    #[arg(long, default_value_t = 3)]
    replicas: u32,
    /// DNS name shared by all aggregators; can be repeated.
    #[arg(long = "dns", value_name = "DNS_NAME")]
    dns_names: Vec<String>,
}

impl Arguments {
    /// Returns each aggregator's pod name and DNS names.
    fn aggregators(&self) -> impl Iterator<Item = (String, Vec<String>)> {
        (1..=self.replicas).map(|number| {
            let pod = format!("{}-aggregator-{number}", self.release);
            let pod_dns_name = format!("{pod}.{}-aggregator", self.release);
            (
                pod,
                [std::slice::from_ref(&pod_dns_name), &self.dns_names].concat(),
            )
        })
    }
}

/// A Secret's file contents, keyed by filename.
type SecretData = BTreeMap<String, String>;

/// Creates any missing Secrets, and renews certificates that expire soon or are missing a DNS name.
#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run(arguments: &Arguments, now: SystemTime) -> anyhow::Result<()> {
    let Arguments { release, .. } = arguments;
    let secrets = SecretsClient::in_cluster()?;

    // The directory holds the CA key and is removed when this function returns.
    let temp_dir = tempfile::tempdir().context("failed to create a temporary directory")?;
    let directory = temp_dir.path();

    let (ca, must_write) = load_or_create_ca(
        arguments,
        secrets.read(&format!("{release}-ca")).await?,
        &directory.join("ca"),
        now,
    )?;
    if must_write {
        let files = ca.save(&directory.join("new"))?;
        let data = [("tls.crt", &files.certificate), ("tls.key", &files.key)];
        secrets
            .write(&format!("{release}-ca"), &read_files(&data)?)
            .await?;
    }

    let stored = secrets
        .read(&format!("{release}-aggregator"))
        .await?
        .unwrap_or_default();
    let aggregator_data = renew(stored.clone(), &ca, arguments, directory, now)?;
    if aggregator_data != stored {
        secrets
            .write(&format!("{release}-aggregator"), &aggregator_data)
            .await?;
    }

    // Agents need only the CA certificate, because they enroll with their service account tokens.
    let agent_data: SecretData = aggregator_data
        .get_key_value("ca.crt")
        .into_iter()
        .map(|(file, text)| (file.clone(), text.clone()))
        .collect();
    if secrets.read(&format!("{release}-agent")).await?.as_ref() != Some(&agent_data) {
        secrets
            .write(&format!("{release}-agent"), &agent_data)
            .await?;
    }

    println!("certificates are valid");
    Ok(())
}

/// Returns the CA and whether its Secret needs to be written.
fn load_or_create_ca(
    arguments: &Arguments,
    data: Option<SecretData>,
    directory: &Path,
    now: SystemTime,
) -> anyhow::Result<(Ca, bool)> {
    let validity = Validity::days(now, CA_DAYS);
    let Some(data) = data else {
        return Ok((Ca::create(&arguments.trust_domain, validity)?, true));
    };

    let [certificate, key] = ["tls.crt", "tls.key"].map(|file| write_file(directory, file, &data));
    let files = KeyPairFiles {
        certificate: certificate?,
        key: key?,
    };
    let (ca, reason) = Ca::import(&files, Some(&arguments.trust_domain), validity)?;
    Ok((ca, reason.is_some()))
}

/// Returns the aggregator Secret, with its certificates renewed if necessary. The HTTP input token
/// is created once and never rotated, because aggregators read it only at startup and external
/// senders have copies.
fn renew(
    mut data: SecretData,
    ca: &Ca,
    arguments: &Arguments,
    directory: &Path,
    now: SystemTime,
) -> anyhow::Result<SecretData> {
    if let Some(reason) = reason_to_renew(&data, ca, arguments, directory, now)? {
        println!("issuing new certificates: {reason}");
        data.extend(issue(ca, arguments, directory, now)?);
    }
    data.entry("http-input-token".to_owned())
        .or_insert_with(|| format!("{:032x}", rand::random::<u128>()));
    Ok(data)
}

/// Returns why the certificates in the aggregator Secret need renewal, or `None` if they don't.
/// `directory` holds temporary copies, because `inspect` can only read files.
fn reason_to_renew(
    data: &SecretData,
    ca: &Ca,
    arguments: &Arguments,
    directory: &Path,
    now: SystemTime,
) -> anyhow::Result<Option<&'static str>> {
    if data.get("ca.crt").map(String::as_str) != Some(ca.certificate_pem()) {
        return Ok(Some("no certificates from this CA"));
    }

    for (pod, dns_names) in arguments.aggregators() {
        let file = format!("{pod}.crt");
        if !data.contains_key(&file) {
            return Ok(Some("an aggregator has no certificate"));
        }
        let certificate = inspect(&write_file(directory, &file, data)?)?;
        if certificate.days_left(now) < EXPIRY_WARNING_DAYS {
            return Ok(Some("the current certificates expire soon"));
        }
        if dns_names
            .iter()
            .any(|name| !certificate.dns_names.contains(name))
        {
            return Ok(Some("the aggregator DNS names changed"));
        }
    }
    Ok(None)
}

/// Creates the files for the aggregator Secret: a certificate for each pod, the agent CA, and an
/// admin certificate for running `tiercelctl` inside the pods.
fn issue(
    ca: &Ca,
    arguments: &Arguments,
    directory: &Path,
    now: SystemTime,
) -> anyhow::Result<SecretData> {
    let validity = Validity::days(now, CERTIFICATE_DAYS);
    let issue_for = |role, name: &str, dns_names| {
        let request = Request {
            role,
            name: name.to_owned(),
            dns_names,
            addresses: Vec::new(),
            validity,
        };

        // The client role applies only to client certificates.
        ca.issue_with_role(&request, ClientRole::Admin)
    };

    let client = issue_for(Role::Client, "kubectl-exec", Vec::new())?;
    let agent_ca = ca.create_agent_ca(&directory.join("agent-ca"), Validity::days(now, CA_DAYS))?;

    let mut data = read_files(&[
        ("agent-ca.crt", &agent_ca.certificate),
        ("agent-ca.key", &agent_ca.key),
    ])?;
    for (pod, dns_names) in arguments.aggregators() {
        let issued = issue_for(Role::Aggregator, &pod, dns_names)?;
        data.insert(format!("{pod}.crt"), issued.certificate_pem);
        data.insert(format!("{pod}.key"), issued.key_pem);
    }

    data.extend(
        [
            ("ca.crt", ca.certificate_pem().to_owned()),
            ("client.crt", client.certificate_pem),
            ("client.key", client.key_pem),
        ]
        .map(|(file, text)| (file.to_owned(), text)),
    );
    Ok(data)
}

fn read_files(files: &[(&str, &PathBuf)]) -> anyhow::Result<SecretData> {
    let read = |(name, path): &(&str, &PathBuf)| {
        fs::read_to_string(path).map(|text| ((*name).to_owned(), text))
    };
    files
        .iter()
        .map(read)
        .collect::<std::io::Result<_>>()
        .context("failed to read new certificates")
}

fn write_file(directory: &Path, name: &str, data: &SecretData) -> anyhow::Result<PathBuf> {
    let text = data
        .get(name)
        .with_context(|| format!("the Secret is missing {name}"))?;
    let path = directory.join(name);
    let result = create_private_directory(directory)
        .and_then(|()| write_atomically(&path, text.as_bytes(), Durability::Cached));
    result.with_context(|| format!("failed to write {}", path.display()))?;
    Ok(path)
}

/// A client for the Secrets in this pod's namespace.
struct SecretsClient(HttpClient);

/// The subset of a Secret that we use.
#[derive(Deserialize)]
struct Secret {
    #[serde(default)]
    data: SecretData,
}

impl SecretsClient {
    fn in_cluster() -> anyhow::Result<Self> {
        let file = |name| Path::new(SERVICE_ACCOUNT_DIR).join(name);
        let namespace =
            fs::read_to_string(file("namespace")).context("this command must run in a pod")?;
        let options = HttpOptions {
            url: Some(format!(
                "https://kubernetes.default.svc/api/v1/namespaces/{namespace}/secrets"
            )),
            ca_file: Some(file("ca.crt")),
            bearer_token_file: Some(file("token")),
            ..HttpOptions::default()
        };
        Ok(Self(options.client(&[])?))
    }

    async fn read(&self, name: &str) -> anyhow::Result<Option<SecretData>> {
        let response = match self.0.send(self.0.get(self.0.endpoint_url(name))).await {
            Err(error) if error.status == Some(StatusCode::NOT_FOUND) => return Ok(None),
            response => response.with_context(|| format!("failed to read Secret {name}"))?,
        };
        let secret: Secret =
            serde_json::from_str(&read_text(response).await?).context("unexpected response")?;

        let decode = |(file, text): (String, String)| {
            anyhow::Ok((file, String::from_utf8(STANDARD.decode(text)?)?))
        };
        let data = secret
            .data
            .into_iter()
            .map(decode)
            .collect::<anyhow::Result<SecretData>>();
        Ok(Some(data.with_context(|| {
            format!("Secret {name} does not contain text")
        })?))
    }

    /// Creates or replaces a Secret. This uses server-side apply instead of POST so that RBAC can
    /// restrict access to specific Secret names.
    async fn write(&self, name: &str, data: &SecretData) -> anyhow::Result<()> {
        let data: BTreeMap<_, _> = data
            .iter()
            .map(|(file, text)| (file, STANDARD.encode(text)))
            .collect();
        let secret =
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "data": data});

        let mut url = self.0.endpoint_url(name);
        url.set_query(Some("fieldManager=tiercel-certs&force=true"));
        let request = self
            .0
            .request(Method::PATCH, url)
            .header(header::CONTENT_TYPE, "application/apply-patch+yaml");
        self.0
            .send(request.body(secret.to_string()))
            .await
            .with_context(|| format!("failed to write Secret {name}"))?;
        println!("wrote Secret {name}");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;
    use std::time::Duration;

    use super::*;

    #[test]
    fn copy_of_ca_key_is_private() {
        let directory = tempfile::tempdir().unwrap();
        let data = SecretData::from([("tls.key".to_owned(), "key".to_owned())]);

        let path = write_file(directory.path(), "tls.key", &data).unwrap();
        assert_eq!(fs::metadata(path).unwrap().mode() & 0o777, 0o600);
    }

    #[test]
    fn renews_on_expiry_or_name_change() {
        let directory = tempfile::tempdir().unwrap();
        let now = SystemTime::now();
        let arguments = |replicas, dns_names: &[&str]| {
            let dns_names = dns_names.iter().map(|name| (*name).to_owned()).collect();
            Arguments {
                release: "t".to_owned(),
                trust_domain: "example.org".to_owned(),
                replicas,
                dns_names,
            }
        };

        let three_replicas = arguments(3, &["tiercel"]);
        let five_replicas = arguments(5, &[]);
        let with_new_name = arguments(3, &["ui.example.org"]);

        // A new installation gets a CA and certificates for three aggregators.
        let (ca, is_new) = load_or_create_ca(&three_replicas, None, directory.path(), now).unwrap();
        assert!(is_new);
        let data = renew(
            SecretData::new(),
            &ca,
            &three_replicas,
            directory.path(),
            now,
        )
        .unwrap();

        let reason = |data: &SecretData, arguments: &Arguments, days: u64| {
            let now = now + Duration::from_hours(24 * days);
            reason_to_renew(data, &ca, arguments, directory.path(), now).unwrap()
        };
        assert_eq!(
            reason(&SecretData::new(), &three_replicas, 0),
            Some("no certificates from this CA")
        );
        assert_eq!(reason(&data, &three_replicas, 0), None);
        // Certificates last 365 days and are renewed in the last 30.
        assert_eq!(
            reason(&data, &three_replicas, 340),
            Some("the current certificates expire soon")
        );
        assert_eq!(
            reason(&data, &five_replicas, 0),
            Some("an aggregator has no certificate")
        );
        assert_eq!(
            reason(&data, &with_new_name, 0),
            Some("the aggregator DNS names changed")
        );

        // A renewal replaces everything except the token and the CA certificate.
        let renewed = renew(
            data.clone(),
            &ca,
            &five_replicas,
            &directory.path().join("later"),
            now,
        )
        .unwrap();
        let kept: Vec<_> = data
            .keys()
            .filter(|file| data[*file] == renewed[*file])
            .collect();
        assert_eq!(kept, ["ca.crt", "http-input-token"]);
    }
}
