//! `kubernetes`: keeps the certificates of a Helm release in Secrets.
//!
//! The CA is in a Secret that no pod mounts, because a node can read the Secrets of its pods.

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
use tiercel_http_client::{HttpClient, HttpOptions, Method, StatusCode, header, read_text};
use tiercel_tls::{ClientRole, Role};

/// Files of the service account, in every pod that has one.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Name of the release. The Secrets are NAME-ca, NAME-aggregator and NAME-agent.
    name: String,
    /// Name of the installation. Peers of other installations are rejected.
    #[arg(long, default_value = DEFAULT_TRUST_DOMAIN)]
    trust_domain: String,
    /// Number of aggregators. Their pods are NAME-aggregator-1 and so on.
    #[arg(long, default_value_t = 3)]
    replicas: u32,
    /// DNS name of all aggregators; can be repeated.
    #[arg(long = "dns", value_name = "NAME")]
    dns_names: Vec<String>,
}

impl Arguments {
    /// Returns the names of the pods, with the DNS names of each.
    fn aggregators(&self) -> impl Iterator<Item = (String, Vec<String>)> {
        (1..=self.replicas).map(|number| {
            let pod = format!("{}-aggregator-{number}", self.name);
            let own = format!("{pod}.{}-aggregator", self.name);
            (pod, [std::slice::from_ref(&own), &self.dns_names].concat())
        })
    }
}

/// The content of a Secret: the texts of files by name.
type Data = BTreeMap<String, String>;

/// Creates the Secrets that are missing, and renews certificates that expire soon or lack a name.
#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run(arguments: &Arguments, now: SystemTime) -> anyhow::Result<()> {
    let Arguments { name, .. } = arguments;
    let secrets = Secrets::of_this_pod()?;

    // The directory holds the key of the CA, and is removed when this function returns.
    let temporary = tempfile::tempdir().context("failed to create a temporary directory")?;
    let directory = temporary.path();

    // The Secret of the CA. `read_ca` creates a CA if there is no Secret yet.
    let (ca, must_write) = read_ca(
        arguments,
        secrets.read(&format!("{name}-ca")).await?,
        &directory.join("ca"),
        now,
    )?;
    if must_write {
        let files = ca.save(&directory.join("new"))?;
        let data = [("tls.crt", &files.certificate), ("tls.key", &files.key)];
        secrets
            .write(&format!("{name}-ca"), &read_files(&data)?)
            .await?;
    }

    // The Secret of the aggregators. `renew` returns it unchanged if nothing is due.
    let stored = secrets
        .read(&format!("{name}-aggregator"))
        .await?
        .unwrap_or_default();
    let aggregator = renew(stored.clone(), &ca, arguments, directory, now)?;
    if aggregator != stored {
        secrets
            .write(&format!("{name}-aggregator"), &aggregator)
            .await?;
    }

    // Agents need only the CA: they join with the tokens of their service account.
    let for_agents: Data = aggregator
        .get_key_value("ca.crt")
        .into_iter()
        .map(|(file, text)| (file.clone(), text.clone()))
        .collect();
    if secrets.read(&format!("{name}-agent")).await?.as_ref() != Some(&for_agents) {
        secrets.write(&format!("{name}-agent"), &for_agents).await?;
    }

    println!("certificates are valid");
    Ok(())
}

/// Returns the CA, and whether its Secret has to be written.
fn read_ca(
    arguments: &Arguments,
    data: Option<Data>,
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
    let (ca, reason) = Ca::take_over(&files, Some(&arguments.trust_domain), validity)?;
    Ok((ca, reason.is_some()))
}

/// Returns the Secret of the aggregators with valid certificates. Its token is never replaced:
/// aggregators read it only at startup, and external senders have copies.
fn renew(
    mut data: Data,
    ca: &Ca,
    arguments: &Arguments,
    directory: &Path,
    now: SystemTime,
) -> anyhow::Result<Data> {
    if let Some(reason) = reason_to_renew(&data, ca, arguments, directory, now)? {
        println!("new certificates: {reason}");
        data.extend(issue(ca, arguments, directory, now)?);
    }
    data.entry("http-input-token".to_owned())
        .or_insert_with(|| format!("{:032x}", rand::random::<u128>()));
    Ok(data)
}

/// Returns why the certificates in the Secret of the aggregators must be replaced, if they must.
/// `data` has the files of the Secret by name. `directory` is for temporary copies, because
/// `inspect` reads only files.
fn reason_to_renew(
    data: &Data,
    ca: &Ca,
    arguments: &Arguments,
    directory: &Path,
    now: SystemTime,
) -> anyhow::Result<Option<&'static str>> {
    if data.get("ca.crt").map(String::as_str) != Some(ca.certificate_pem()) {
        return Ok(Some("there are none of this CA"));
    }

    for (pod, dns_names) in arguments.aggregators() {
        let file = format!("{pod}.crt");
        if !data.contains_key(&file) {
            return Ok(Some("an aggregator has none"));
        }
        let certificate = inspect(&write_file(directory, &file, data)?)?;
        if certificate.days_left(now) < EXPIRY_WARNING_DAYS {
            return Ok(Some("the old ones expire soon"));
        }
        if dns_names
            .iter()
            .any(|name| !certificate.dns_names.contains(name))
        {
            return Ok(Some("the aggregators have other names"));
        }
    }
    Ok(None)
}

/// Issues the files for the Secret of the aggregators: a certificate for each pod, the CA with
/// which they admit agents, and an admin's certificate for `tiercelctl` inside the pods.
fn issue(
    ca: &Ca,
    arguments: &Arguments,
    directory: &Path,
    now: SystemTime,
) -> anyhow::Result<Data> {
    let validity = Validity::days(now, CERTIFICATE_DAYS);
    let request = |role, name: &str, dns_names| {
        let request = Request {
            role,
            name: name.to_owned(),
            dns_names,
            addresses: Vec::new(),
            validity,
        };

        // The client role has an effect only on the certificate of a client.
        ca.issue_with_role(&request, ClientRole::Admin)
    };

    let client = request(Role::Client, "kubectl-exec", Vec::new())?;
    let agent_ca = ca.create_agent_ca(&directory.join("agent-ca"), Validity::days(now, CA_DAYS))?;

    let mut data = read_files(&[
        ("agent-ca.crt", &agent_ca.certificate),
        ("agent-ca.key", &agent_ca.key),
    ])?;
    for (pod, dns_names) in arguments.aggregators() {
        let issued = request(Role::Aggregator, &pod, dns_names)?;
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

fn read_files(files: &[(&str, &PathBuf)]) -> anyhow::Result<Data> {
    let read = |(name, path): &(&str, &PathBuf)| {
        fs::read_to_string(path).map(|text| ((*name).to_owned(), text))
    };
    files
        .iter()
        .map(read)
        .collect::<std::io::Result<_>>()
        .context("failed to read new certificates")
}

fn write_file(directory: &Path, name: &str, data: &Data) -> anyhow::Result<PathBuf> {
    let text = data
        .get(name)
        .with_context(|| format!("the Secret has no {name}"))?;
    let path = directory.join(name);
    let written = fs::create_dir_all(directory).and_then(|()| fs::write(&path, text));
    written.with_context(|| format!("failed to write {}", path.display()))?;
    Ok(path)
}

/// The Secrets in the namespace of this pod.
struct Secrets(HttpClient);

/// The part of a Secret that is used.
#[derive(Deserialize)]
struct Secret {
    #[serde(default)]
    data: Data,
}

impl Secrets {
    fn of_this_pod() -> anyhow::Result<Self> {
        let file = |name| Path::new(ACCOUNT).join(name);
        let namespace =
            fs::read_to_string(file("namespace")).context("this command runs only in a pod")?;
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

    async fn read(&self, name: &str) -> anyhow::Result<Option<Data>> {
        let response = match self.0.send(self.0.get(self.0.url_below(name))).await {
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
            .collect::<anyhow::Result<Data>>();
        Ok(Some(data.with_context(|| {
            format!("Secret {name} does not contain text")
        })?))
    }

    /// Creates or replaces a Secret by server-side apply. Unlike a POST, an apply can be restricted
    /// by RBAC to Secrets with certain names.
    async fn write(&self, name: &str, data: &Data) -> anyhow::Result<()> {
        let data: BTreeMap<_, _> = data
            .iter()
            .map(|(file, text)| (file, STANDARD.encode(text)))
            .collect();
        let secret =
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "data": data});

        let mut url = self.0.url_below(name);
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
    use std::time::Duration;

    use super::*;

    #[test]
    fn certificates_are_renewed_before_they_expire_and_for_new_names() {
        let directory = tempfile::tempdir().unwrap();
        let now = SystemTime::now();
        let arguments = |replicas, dns_names: &[&str]| {
            let dns_names = dns_names.iter().map(|name| (*name).to_owned()).collect();
            Arguments {
                name: "t".to_owned(),
                trust_domain: "example.org".to_owned(),
                replicas,
                dns_names,
            }
        };

        // The settings of an installation: its number of aggregators and their additional DNS
        // names.
        let three = arguments(3, &["tiercel"]);
        let five = arguments(5, &[]);
        let with_new_name = arguments(3, &["ui.example.org"]);

        // A new installation gets a CA and the certificates for three aggregators. `data` has the
        // files of their Secret by name.
        let (ca, is_new) = read_ca(&three, None, directory.path(), now).unwrap();
        assert!(is_new);
        let data = renew(Data::new(), &ca, &three, directory.path(), now).unwrap();

        // `reason` says why the certificates must be renewed after this many days, if they must.
        let reason = |data: &Data, arguments: &Arguments, days: u64| {
            let now = now + Duration::from_hours(24 * days);
            reason_to_renew(data, &ca, arguments, directory.path(), now).unwrap()
        };
        assert_eq!(
            reason(&Data::new(), &three, 0),
            Some("there are none of this CA")
        );
        assert_eq!(reason(&data, &three, 0), None);
        // Certificates last 365 days and are renewed in the last 30.
        assert_eq!(reason(&data, &three, 340), Some("the old ones expire soon"));
        assert_eq!(reason(&data, &five, 0), Some("an aggregator has none"));
        assert_eq!(
            reason(&data, &with_new_name, 0),
            Some("the aggregators have other names")
        );

        // A renewal replaces all files except for the token and the certificate of the CA.
        let renewed = renew(
            data.clone(),
            &ca,
            &five,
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
