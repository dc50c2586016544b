//! `tiercel-certs`: command-line tool for the PKI.
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a CLI prints its output"
)]

mod kubernetes;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::SystemTime;

use clap::error::ErrorKind;
use clap::{CommandFactory as _, Parser, Subcommand, ValueEnum};
use tiercel_certs::{
    CA_DAYS, CERTIFICATE_DAYS, Ca, CertsError, DEFAULT_TRUST_DOMAIN, KeyPairFiles, Names, Request,
    Validity, inspect, renew,
};
use tiercel_cli::Generate;
use tiercel_proto::error::Chain;
use tiercel_tls::{ClientRole, Role};

/// The maximum validity period: 100 years. The limit keeps expiration dates within the range that a
/// certificate can represent.
const DAYS_MAX: i64 = 36_500;

/// Create a CA and manage certificates for agents, aggregators and API clients.
#[derive(Debug, Parser)]
#[command(name = "tiercel-certs", version, after_help = EXAMPLES)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

const EXAMPLES: &str = "\
Examples:
  tiercel-certs init --dir /etc/tiercel/pki
  tiercel-certs init --dir /etc/tiercel/pki --ca-cert ca.crt --ca-key ca.key
  tiercel-certs issue aggregator agg-1 --dir /etc/tiercel/pki --dns agg-1.example.com --ip 10.0.0.5
  tiercel-certs issue agent web-1 --dir /etc/tiercel/pki --out /tmp/web-1
  tiercel-certs issue client alice --role analyst --dir /etc/tiercel/pki
  tiercel-certs inspect /etc/tiercel/pki/*.pem
  tiercel-certs renew /etc/tiercel/pki/agent-web-1.pem --dir /etc/tiercel/pki

Exit codes: 0 success, 1 error or expired certificate, 2 invalid usage.";

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a CA. Copy ca.pem to every host, and keep ca.key on this machine. Aggregators that
    /// have agent-ca.pem and agent-ca.key can issue certificates to agents.
    Init {
        /// Output directory; created if needed.
        #[arg(long)]
        dir: PathBuf,
        /// Trust domain that identifies this installation. Certificates from other trust domains
        /// are rejected [default: taken from --ca-cert, or tiercel].
        #[arg(long)]
        trust_domain: Option<String>,
        /// Existing CA certificate to import instead of creating a new CA.
        #[arg(long, value_name = "FILE", requires = "ca_key")]
        ca_cert: Option<PathBuf>,
        /// Private key for --ca-cert.
        #[arg(long, value_name = "FILE", requires = "ca_cert")]
        ca_key: Option<PathBuf>,
        /// CA validity period in days.
        #[arg(long, default_value_t = CA_DAYS, value_parser = clap::value_parser!(u32).range(1..=DAYS_MAX))]
        days: u32,
    },
    /// Issue a certificate and write it to ROLE-NAME.pem and ROLE-NAME.key.
    Issue {
        /// Role of the certificate holder.
        role: RoleArgument,
        /// Name of the certificate holder. For an agent, use the node name.
        name: String,
        /// API permissions for a client certificate: viewer, analyst, responder or admin [default:
        /// viewer].
        #[arg(long = "role", value_name = "CLIENT_ROLE")]
        client_role: Option<ClientRole>,
        /// CA directory.
        #[arg(long)]
        dir: PathBuf,
        /// DNS name to include; can be repeated. Aggregator certificates always include localhost.
        #[arg(long = "dns", value_name = "DNS_NAME")]
        dns_names: Vec<String>,
        /// IP address to include; can be repeated. Aggregator certificates always include 127.0.0.1
        /// and ::1.
        #[arg(long = "ip", value_name = "ADDR")]
        addresses: Vec<IpAddr>,
        /// Validity period in days.
        #[arg(long, default_value_t = CERTIFICATE_DAYS, value_parser = clap::value_parser!(u32).range(1..=DAYS_MAX))]
        days: u32,
        /// Output directory [default: the CA directory].
        #[arg(long)]
        out: Option<PathBuf>,
    },
    /// Replace a certificate and its key, keeping the identity, DNS names and IP addresses.
    Renew {
        /// Certificate file. The key file must have the same name, with a .key extension.
        #[arg(value_name = "FILE")]
        certificate: PathBuf,
        /// CA directory.
        #[arg(long)]
        dir: PathBuf,
        /// Validity period in days.
        #[arg(long, default_value_t = CERTIFICATE_DAYS, value_parser = clap::value_parser!(u32).range(1..=DAYS_MAX))]
        days: u32,
        /// Additional DNS name; can be repeated.
        #[arg(long = "dns", value_name = "DNS_NAME")]
        dns_names: Vec<String>,
        /// Additional IP address; can be repeated.
        #[arg(long = "ip", value_name = "ADDR")]
        addresses: Vec<IpAddr>,
    },
    /// Create the certificate Secrets for a Helm release, and renew expiring certificates. The
    /// chart runs this command in a pod.
    Kubernetes(kubernetes::Arguments),
    /// Show certificate details and expiration dates.
    Inspect {
        /// Certificate files.
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
    },
    #[command(flatten)]
    Generate(Generate),
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum RoleArgument {
    /// Node agent.
    Agent,
    /// Cluster member.
    Aggregator,
    /// Person or program that uses the API.
    Client,
}

impl From<RoleArgument> for Role {
    fn from(argument: RoleArgument) -> Self {
        match argument {
            RoleArgument::Agent => Self::Agent,
            RoleArgument::Aggregator => Self::Aggregator,
            RoleArgument::Client => Self::Client,
        }
    }
}

fn main() -> ExitCode {
    match run(Cli::parse().command) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {}", Chain(&*error));
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command) -> anyhow::Result<ExitCode> {
    let now = SystemTime::now();
    match command {
        Command::Init {
            dir,
            trust_domain,
            ca_cert,
            ca_key,
            days,
        } => {
            let validity = Validity::days(now, days);

            let existing = ca_cert
                .zip(ca_key)
                .map(|(certificate, key)| KeyPairFiles { certificate, key });
            init(&dir, trust_domain.as_deref(), existing.as_ref(), validity)?;
        }
        Command::Issue {
            role,
            name,
            client_role,
            dir,
            dns_names,
            addresses,
            days,
            out,
        } => {
            let ca = Ca::load(&dir)?;
            let validity = Validity::days(now, days);
            let role = Role::from(role);
            if client_role.is_some() && role != Role::Client {
                Cli::command()
                    .error(
                        ErrorKind::ArgumentConflict,
                        "--role applies only to client certificates",
                    )
                    .exit();
            }

            let request = Request {
                role,
                name: name.clone(),
                dns_names,
                addresses,
                validity,
            };
            let issued = ca.issue_with_role(&request, client_role.unwrap_or_default())?;
            print_files(&issued.save(out.as_deref().unwrap_or(&dir), role, &name)?);
        }
        Command::Renew {
            certificate,
            dir,
            days,
            dns_names,
            addresses,
        } => {
            let ca = Ca::load(&dir)?;
            let additional = Names {
                dns_names,
                addresses,
            };
            print_files(&renew(
                &ca,
                &certificate,
                additional,
                Validity::days(now, days),
            )?);
        }
        Command::Kubernetes(arguments) => kubernetes::run(&arguments, now)?,
        Command::Inspect { files } => return Ok(inspect_all(&files, now)?),
        Command::Generate(generate) => generate.run(Cli::command())?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Creates a CA or imports an `existing` one, then writes the CA and agent CA files.
fn init(
    dir: &Path,
    trust_domain: Option<&str>,
    existing: Option<&KeyPairFiles>,
    validity: Validity,
) -> Result<(), CertsError> {
    let (ca, reissue_reason) = match existing {
        Some(existing) => Ca::import(existing, trust_domain, validity)?,
        None => {
            let trust_domain = trust_domain.unwrap_or(DEFAULT_TRUST_DOMAIN);
            (Ca::create(trust_domain, validity)?, None)
        }
    };

    let files = ca.save(dir)?;
    print_files(&files);
    print_files(&ca.create_agent_ca(dir, validity)?);

    if let Some((existing, reason)) = existing.zip(reissue_reason) {
        let new = files.certificate.display();
        let old = existing.certificate.display();
        println!("reissued {old} as {new} with the same name and key: {reason}");
    }
    Ok(())
}

fn print_files(files: &KeyPairFiles) {
    println!("wrote {}", files.certificate.display());
    println!("wrote {} (secret)", files.key.display());
}

fn inspect_all(files: &[PathBuf], now: SystemTime) -> Result<ExitCode, CertsError> {
    let mut code = ExitCode::SUCCESS;
    for path in files {
        let inspection = inspect(Path::new(path))?;
        print!("{}", inspection.render(now));
        if inspection.is_expired(now) {
            code = ExitCode::FAILURE;
        }
    }
    Ok(code)
}
