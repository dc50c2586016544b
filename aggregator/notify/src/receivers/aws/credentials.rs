//! Resolves credentials in the same order as the AWS CLI. See
//! <https://docs.aws.amazon.com/sdkref/latest/guide/standardized-credentials.html>.

use std::path::Path;

use anyhow::Context as _;
use reqsign_aws_v4::{
    AssumeRoleCredentialProvider, AssumeRoleWithWebIdentityCredentialProvider, Credential,
    DefaultCredentialProvider, ECSCredentialProvider, EnvCredentialProvider,
    IMDSv2CredentialProvider, RequestSigner, SharedConfig, StaticCredentialProvider,
};
use reqsign_core::{Context, Signer, SigningCredential as _};
use tokio::sync::Mutex;

use crate::receivers::cloud::Environment;

/// The role session name shown in CloudTrail.
const SESSION_NAME: &str = "tiercel";

/// A profile with any of these keys defines an identity, not just settings such as the region.
const IDENTITY_KEYS: [&str; 5] = [
    "aws_access_key_id",
    "role_arn",
    "credential_process",
    "sso_session",
    "sso_start_url",
];

#[derive(Debug)]
pub(super) struct CredentialSource {
    environment: Environment,
    role: Option<Role>,
    pub(super) region: String,
    cached: Mutex<Option<Credential>>,
}

/// A role to assume.
#[derive(Debug)]
pub(super) struct Role {
    pub(super) arn: String,
    pub(super) external_id: Option<String>,
}

impl CredentialSource {
    pub(super) fn new(
        mut environment: Environment,
        credentials_file: Option<&Path>,
        role: Option<Role>,
        region: String,
    ) -> Self {
        let variables = &mut environment.variables;
        if let Some(path) = credentials_file {
            // An explicit `credentials_file` overrides all other credential sources.
            variables
                .retain(|name, _| name == "AWS_PROFILE" || name.starts_with("AWS_ENDPOINT_URL"));
            variables.insert(
                "AWS_SHARED_CREDENTIALS_FILE".to_owned(),
                path.display().to_string(),
            );
        }
        variables.insert("AWS_REGION".to_owned(), region.clone());
        Self {
            environment,
            role,
            region,
            cached: Mutex::default(),
        }
    }

    /// Returns the current credentials. Temporary credentials are cached until two minutes before
    /// they expire, and long-term keys are reloaded every time.
    pub(super) async fn get(&self) -> anyhow::Result<Credential> {
        let mut cached = self.cached.lock().await;
        if let Some(credential) = cached
            .as_ref()
            .filter(|credential| credential.expires_in.is_some() && credential.is_valid())
        {
            return Ok(credential.clone());
        }

        let mut credential = self
            .load()
            .await
            .context("failed to load AWS credentials")?;
        if let Some(role) = &self.role {
            let assumed = self.assume_role(role, &credential).await;
            credential = assumed.with_context(|| format!("failed to assume role {}", role.arn))?;
        }

        Ok(cached.insert(credential).clone())
    }

    /// Loads credentials from the first configured source, with no fallback if it fails.
    async fn load(&self) -> anyhow::Result<Credential> {
        let environment = &self.environment;
        let is_set = |name| environment.variable(name).is_some();

        if is_set("AWS_ACCESS_KEY_ID") || is_set("AWS_SECRET_ACCESS_KEY") {
            let result = environment.load(EnvCredentialProvider::new()).await;
            return result.context("access key from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY");
        }

        if is_set("AWS_WEB_IDENTITY_TOKEN_FILE") {
            let provider =
                AssumeRoleWithWebIdentityCredentialProvider::new().with_regional_sts_endpoint();
            let result = environment
                .load(provider.with_role_session_name(SESSION_NAME.to_owned()))
                .await;
            return result
                .context("web identity from AWS_WEB_IDENTITY_TOKEN_FILE and AWS_ROLE_ARN");
        }

        if let Some(profile) = self.describe_profile().await? {
            // Disable every provider in the default chain except the profile.
            let provider = DefaultCredentialProvider::builder()
                .no_env()
                .no_sso()
                .no_process();
            return environment
                .load(provider.no_web_identity().no_ecs().no_imds().build())
                .await
                .context(profile);
        }

        // The remaining sources are metadata services, which a proxy cannot reach.
        let environment = environment.without_proxy_url();
        if is_set("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
            || is_set("AWS_CONTAINER_CREDENTIALS_FULL_URI")
        {
            return environment
                .load(ECSCredentialProvider::new())
                .await
                .context("container role");
        }

        let mut provider = IMDSv2CredentialProvider::new();
        if let Some(url) = environment.variable("AWS_EC2_METADATA_SERVICE_ENDPOINT") {
            provider = provider.with_endpoint(url.trim_end_matches('/'));
        }
        environment.load(provider).await.context("instance role")
    }

    /// If credentials come from a profile in the shared AWS files, returns a description of that
    /// profile for error messages.
    async fn describe_profile(&self) -> anyhow::Result<Option<String>> {
        let context = self.environment.context();
        let credentials_file = shared_file(
            &context,
            "AWS_SHARED_CREDENTIALS_FILE",
            "~/.aws/credentials",
        );
        let has_file_or_profile_name =
            credentials_file.is_some() || context.env_var("AWS_PROFILE").is_some();
        let files: Vec<_> = credentials_file
            .into_iter()
            .chain(shared_file(&context, "AWS_CONFIG_FILE", "~/.aws/config"))
            .collect();

        // `reqsign` would silently ignore a file that it cannot read.
        for path in &files {
            context.file_read(path).await?;
        }

        let files = if files.is_empty() {
            "~/.aws".to_owned()
        } else {
            files.join(" and ")
        };
        let profile = SharedConfig::new()
            .load(&context)
            .await
            .with_context(|| files.clone())?;

        // Always use the profile if there is a credentials file or `AWS_PROFILE` is set. Otherwise,
        // use it only if it defines an identity, since `~/.aws/config` might just set a region.
        let uses_profile =
            has_file_or_profile_name || IDENTITY_KEYS.iter().any(|key| profile.get(key).is_some());
        Ok(uses_profile.then(|| {
            format!(
                "access key or role from profile `{}` in {files}",
                profile.name()
            )
        }))
    }

    /// Exchanges `credential` for temporary role credentials via STS.
    async fn assume_role(
        &self,
        role: &Role,
        credential: &Credential,
    ) -> anyhow::Result<Credential> {
        let mut source =
            StaticCredentialProvider::new(&credential.access_key_id, &credential.secret_access_key);
        if let Some(token) = &credential.session_token {
            source = source.with_session_token(token);
        }
        let signer = Signer::new(
            self.environment.context(),
            source,
            RequestSigner::new("sts", &self.region),
        );

        let mut provider = AssumeRoleCredentialProvider::new(role.arn.clone(), signer)
            .with_region(self.region.clone());
        if let Some(id) = &role.external_id {
            provider = provider.with_external_id(id.clone());
        }
        let provider = provider
            .with_regional_sts_endpoint()
            .with_role_session_name(SESSION_NAME.to_owned());

        self.environment.load(provider).await
    }
}

/// Returns the path that the environment variable `variable` specifies. If it isn't set, returns
/// `default`, provided that the file exists.
fn shared_file(context: &Context, variable: &str, default: &str) -> Option<String> {
    context.env_var(variable).or_else(|| {
        context
            .expand_home_dir(default)
            .filter(|path| Path::new(path).exists())
    })
}
