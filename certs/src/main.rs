//! `tiercel-certs`: command-line tool for the PKI.
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "the output of a command is its purpose"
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

/// Limit for validity periods: 100 years, within the range of the date format.
const DAYS_MAX: i64 = 36_500;

/// Create a CA, and issue, renew and inspect certificates of agents, aggregators and clients.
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
    /// Create a CA: ca.pem is copied to every node, ca.key must stay on this machine. Aggregators
    /// with agent-ca.pem and agent-ca.key can issue certificates to agents.
    Init {
        /// Directory for the two files; created if needed.
        #[arg(long)]
        dir: PathBuf,
        /// Name of the installation. Peers of other installations are rejected [default: tiercel,
        /// or that of --ca-cert].
        #[arg(long)]
        trust_domain: Option<String>,
        /// Certificate of an existing CA to use instead of a new one.
        #[arg(long, value_name = "FILE", requires = "ca_key")]
        ca_cert: Option<PathBuf>,
        /// Private key of the existing CA.
        #[arg(long, value_name = "FILE", requires = "ca_cert")]
        ca_key: Option<PathBuf>,
        /// Validity of the CA in days.
        #[arg(long, default_value_t = CA_DAYS, value_parser = clap::value_parser!(u32).range(1..=DAYS_MAX))]
        days: u32,
    },
    /// Issue a certificate: writes ROLE-NAME.pem and ROLE-NAME.key.
    Issue {
        /// Role of the peer.
        role: RoleArgument,
        /// Name of the peer; for an agent, the name of the node.
        name: String,
        /// Permissions of a client: viewer, analyst, responder or admin [default: viewer].
        #[arg(long = "role", value_name = "ROLE")]
        client_role: Option<ClientRole>,
        /// Directory of the CA.
        #[arg(long)]
        dir: PathBuf,
        /// DNS name of the peer; can be repeated. Aggregator certificates always include localhost.
        #[arg(long = "dns", value_name = "NAME")]
        dns_names: Vec<String>,
        /// IP address of the peer; can be repeated. Aggregator certificates always include
        /// 127.0.0.1 and ::1.
        #[arg(long = "ip", value_name = "ADDR")]
        addresses: Vec<IpAddr>,
        /// Validity of the certificate in days.
        #[arg(long, default_value_t = CERTIFICATE_DAYS, value_parser = clap::value_parser!(u32).range(1..=DAYS_MAX))]
        days: u32,
        /// Directory for the two files [default: directory of the CA].
        #[arg(long)]
        out: Option<PathBuf>,
    },
    /// Replace a certificate and its key with new ones for the same identity and names.
    Renew {
        /// Certificate file. The key is the file with the same name and extension .key.
        #[arg(value_name = "FILE")]
        certificate: PathBuf,
        /// Directory of the CA.
        #[arg(long)]
        dir: PathBuf,
        /// Validity of the new certificate in days.
        #[arg(long, default_value_t = CERTIFICATE_DAYS, value_parser = clap::value_parser!(u32).range(1..=DAYS_MAX))]
        days: u32,
        /// Additional DNS name; can be repeated.
        #[arg(long = "dns", value_name = "NAME")]
        dns_names: Vec<String>,
        /// Additional IP address; can be repeated.
        #[arg(long = "ip", value_name = "ADDR")]
        addresses: Vec<IpAddr>,
    },
    /// Create the certificates of a Helm release as Secrets, and renew those that expire soon. Runs
    /// in a pod of the chart.
    Kubernetes(kubernetes::Arguments),
    /// Show the content of certificates and when they expire.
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
    /// Agent of a node.
    Agent,
    /// Member of the cluster.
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

/// Runs one subcommand of `tiercel-certs`.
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

            // With `--ca-cert` and `--ca-key`, an existing CA is taken over instead of a new one
            // being created.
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
                        "--role is only for client certificates",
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

/// Writes the files of a new CA, or of an `existing` one that is taken over, and those of the agent
/// CA.
fn init(
    dir: &Path,
    trust_domain: Option<&str>,
    existing: Option<&KeyPairFiles>,
    validity: Validity,
) -> Result<(), CertsError> {
    let (ca, reason) = match existing {
        Some(existing) => Ca::take_over(existing, trust_domain, validity)?,
        None => {
            let trust_domain = trust_domain.unwrap_or(DEFAULT_TRUST_DOMAIN);
            (Ca::create(trust_domain, validity)?, None)
        }
    };

    let files = ca.save(dir)?;
    print_files(&files);
    print_files(&ca.create_agent_ca(dir, validity)?);

    if let Some((existing, reason)) = existing.zip(reason) {
        let new = files.certificate.display();
        let old = existing.certificate.display();
        println!("{new} is a new certificate for the same name and key as {old}: {reason}");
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
