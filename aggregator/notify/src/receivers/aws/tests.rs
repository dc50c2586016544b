//! Tests the AWS receivers against local servers that verify request signatures.

use std::fs;
use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use expect_test::expect;
use flate2::read::GzDecoder;
use jiff::{SignedDuration, Timestamp};
use reqsign_aws_v4::Credential;
use serde_json::{Value, json};
use tempfile::TempDir;
use tiercel_http_client::{HttpOptions, Method};
use tiercel_http_server::Json;
use tiercel_state::{ArchiveAlert, UnixMillis};

use super::client::{AwsClient, AwsOptions};
use super::credentials::{CredentialSource, Role};
use super::sns::xml_element_text;
use crate::message::percent_encode;
use crate::receivers::cloud::Environment;
use crate::testing::{Server, environment, free_port};
use crate::{Archive, DeliveryError, examples, testing};

/// The request timeout. It's generous because moto, the AWS emulator, loads each service on first
/// use.
const TIMEOUT: &str = "60s";

const ROLE: &str = "arn:aws:iam::123456789012:role/alerts";

/// An AWS-compatible server with a single account.
struct AwsServer {
    server: Server,
    port: u16,
    directory: TempDir,
}

impl AwsServer {
    /// Starts moto, creates a user and writes the user's key to the credentials file. Returns
    /// `None` if moto is not installed.
    async fn start(port: u16) -> Option<Self> {
        let server = Server::start(
            "moto_server",
            ["-H", "127.0.0.1", "-p", &port.to_string()],
            port,
        )?;
        let aws = Self {
            server,
            port,
            directory: tempfile::tempdir().unwrap(),
        };

        // The emulator accepts any key until signature verification is enabled below.
        aws.write_credentials("anyone", "anything");
        let iam = aws.client("iam");

        // Create a user with an allow-all policy and an access key.
        let policy = json!({"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Action": "*", "Resource": "*"}});
        let policy = percent_encode(&policy.to_string());
        query(&iam, "CreateUser&UserName=tiercel&Version=2010-05-08").await;
        let policy = format!(
            "PutUserPolicy&UserName=tiercel&PolicyName=all&PolicyDocument={policy}&Version=2010-05-08"
        );
        query(&iam, &policy).await;
        let key = query(&iam, "CreateAccessKey&UserName=tiercel&Version=2010-05-08").await;
        aws.write_credentials(
            xml_element_text(&key, "AccessKeyId").unwrap(),
            xml_element_text(&key, "SecretAccessKey").unwrap(),
        );
        aws.set_signature_verification(true).await;
        Some(aws)
    }

    async fn set_signature_verification(&self, enabled: bool) {
        let unchecked_requests = if enabled { "0" } else { "inf" };
        let body = unchecked_requests.into();
        self.client("moto")
            .send(Method::POST, "/moto-api/reset-auth", &[], body)
            .await
            .unwrap();
    }

    fn write_credentials(&self, id: &str, secret: &str) {
        let text = format!(
            "[other]\n[default]\naws_access_key_id = {id}\naws_secret_access_key={secret}\n"
        );
        fs::write(self.directory.path().join("credentials"), text).unwrap();
    }

    fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    fn client(&self, service: &'static str) -> AwsClient {
        let credentials_file = Some(self.directory.path().join("credentials"));
        let options = AwsOptions {
            region: Some("eu-central-1".to_owned()),
            credentials_file,
            ..AwsOptions::default()
        };
        let http = HttpOptions {
            url: Some(self.url()),
            timeout: Some(TIMEOUT.to_owned()),
            ..HttpOptions::default()
        };
        options.client(service, None, None, http).unwrap()
    }

    fn archive(&self, kind: &str, mut options: Value) -> Arc<dyn Archive> {
        options["url"] = self.url().into();
        options["timeout"] = TIMEOUT.into();
        options["region"] = "eu-central-1".into();
        options["credentials_file"] = self.directory.path().join("credentials").to_str().into();
        testing::archive_from_json(kind, &options)
    }

    /// Asserts that a receiver stores three alerts exactly once. The first attempt must fail
    /// because the bucket, queue or stream doesn't exist until `create` runs. `read` returns the
    /// stored alerts.
    async fn assert_stores_once(
        &self,
        (kind, options, deduplicates): (&str, Value, bool),
        create: impl AsyncFnOnce(),
        read: impl AsyncFnOnce() -> Vec<String>,
    ) {
        // Use the current time because CloudWatch rejects old events.
        let received_at = UnixMillis(Timestamp::now().as_millisecond().try_into().unwrap());
        let alerts = [1, 2, 3].map(|sequence| ArchiveAlert {
            received_at,
            ..examples::archived(sequence)
        });
        let archive = self.archive(kind, options.clone());
        let error = archive.store(&alerts).await.unwrap_err();
        assert!(
            matches!(error, DeliveryError::Retryable { .. }),
            "{kind}: {error:?}"
        );
        create().await;

        // Retrying the batch must be a no-op.
        assert_eq!(archive.store(&alerts).await.unwrap(), [], "{kind}");
        assert_eq!(archive.store(&alerts).await.unwrap(), [], "{kind}");
        if deduplicates {
            // A new receiver instance, as after a leader change, has no record of what was sent, so
            // the service has to deduplicate.
            assert_eq!(
                self.archive(kind, options).store(&alerts).await.unwrap(),
                [],
                "{kind}"
            );
        }
        let mut stored = read().await;
        stored.sort();
        assert_eq!(
            stored,
            alerts.each_ref().map(tiercel_state::ArchiveAlert::to_json),
            "{kind}"
        );
    }

    async fn read_queue(&self, url: &str) -> Vec<String> {
        let body = json!({"QueueUrl": url, "MaxNumberOfMessages": 10});
        let messages = self
            .client("sqs")
            .call("AmazonSQS.ReceiveMessage", &body)
            .await
            .unwrap();
        strings_at(&messages["Messages"], "Body")
    }

    /// Returns the lines of every object in the `alerts` bucket. Asserts that each object is under
    /// the `a b` prefix and named after example alert 1.
    async fn read_bucket(&self) -> Vec<String> {
        let s3 = self.client("s3");
        let get = async |path: &str| {
            s3.send(Method::GET, path, &[], Vec::new())
                .await
                .unwrap()
                .bytes()
                .await
                .unwrap()
        };
        let list = String::from_utf8(get("/alerts").await.to_vec()).unwrap();
        let mut lines = Vec::new();
        for key in list
            .split("<Contents>")
            .skip(1)
            .map(|object| xml_element_text(object, "Key").unwrap())
        {
            // Keys consist of the prefix, the date (20xx) and an alert ID.
            assert!(
                key.starts_with("a b/20") && key.ends_with("/5Dw8mHX2wYZfADG6WaEB0l-3-1-1.json.gz"),
                "{key}"
            );
            let object = get(&format!("/alerts/{}", key.replace(' ', "%20"))).await;
            let mut text = String::new();
            GzDecoder::new(&*object).read_to_string(&mut text).unwrap();
            lines.extend(text.lines().map(str::to_owned));
        }
        lines
    }
}

async fn query(client: &AwsClient, action: &str) -> String {
    let form = [("content-type", "application/x-www-form-urlencoded")];
    let response = client
        .send(
            Method::POST,
            "/",
            &form,
            format!("Action={action}").into_bytes(),
        )
        .await;
    response.unwrap().text().await.unwrap()
}

fn strings_at(values: &Value, key: &str) -> Vec<String> {
    values
        .as_array()
        .into_iter()
        .flatten()
        .map(|value| value[key].as_str().unwrap().to_owned())
        .collect()
}

/// Tests `cloudwatch_logs`, `kinesis`, `s3`, `sns` and `sqs` against an emulator (moto).
#[tokio::test]
async fn each_service_stores_alerts_once_with_server() {
    let Some(aws) = AwsServer::start(free_port()).await else {
        return;
    };

    // S3 deduplicates because a retried batch has the same object key.
    let s3 = aws.client("s3");
    let create = async || {
        drop(
            s3.send(Method::PUT, "/alerts", &[], CREATE_BUCKET_BODY.into())
                .await
                .unwrap(),
        )
    };
    let options = json!({"bucket": "alerts", "prefix": "/a b/", "headers": {"X-Amz-Storage-Class": "STANDARD_IA"}});
    aws.assert_stores_once(("s3", options, true), create, async || {
        aws.read_bucket().await
    })
    .await;

    // CloudWatch Logs needs only the log group to exist.
    let logs = aws.client("logs");
    let group = json!({"logGroupName": "alerts"});
    let create = async || {
        drop(
            logs.call("Logs_20140328.CreateLogGroup", &group)
                .await
                .unwrap(),
        )
    };
    let read = async || {
        let stream =
            json!({"logGroupName": "alerts", "logStreamName": "tiercel", "startFromHead": true});
        strings_at(
            &logs
                .call("Logs_20140328.GetLogEvents", &stream)
                .await
                .unwrap()["events"],
            "message",
        )
    };
    aws.assert_stores_once(
        ("cloudwatch_logs", json!({"log_group": "alerts"}), false),
        create,
        read,
    )
    .await;

    // SQS deduplicates only in FIFO queues.
    let sqs = aws.client("sqs");
    for (name, attributes) in [
        ("plain", json!({})),
        ("alerts.fifo", json!({"FifoQueue": "true"})),
    ] {
        let url = format!("{}/123456789012/{name}", aws.url());
        let queue = json!({"QueueName": name, "Attributes": attributes});
        let create = async || drop(sqs.call("AmazonSQS.CreateQueue", &queue).await.unwrap());
        let options = json!({"queue_url": url});
        aws.assert_stores_once(
            ("sqs", options, name.ends_with(".fifo")),
            create,
            async || aws.read_queue(&url).await,
        )
        .await;
    }

    // SNS topics can't be read directly, so subscribe a queue to the topic.
    let sns = aws.client("sns");
    let arn = "arn:aws:sns:eu-central-1:123456789012:topic";
    let queue = json!({"QueueName": "subscriber"});
    sqs.call("AmazonSQS.CreateQueue", &queue).await.unwrap();
    let create = async || {
        query(&sns, "CreateTopic&Name=topic").await;
        let subscriber = percent_encode("arn:aws:sqs:eu-central-1:123456789012:subscriber");
        let topic = percent_encode(arn);
        let raw = "Attributes.entry.1.key=RawMessageDelivery&Attributes.entry.1.value=true";
        query(
            &sns,
            &format!("Subscribe&TopicArn={topic}&Protocol=sqs&Endpoint={subscriber}&{raw}"),
        )
        .await;
    };
    let read = async || {
        aws.read_queue(&format!("{}/123456789012/subscriber", aws.url()))
            .await
    };
    aws.assert_stores_once(("sns", json!({"topic_arn": arn}), false), create, read)
        .await;

    // Read the only Kinesis shard from the beginning.
    let kinesis = aws.client("kinesis");
    let call = async |operation: &str, body| {
        kinesis
            .call(&format!("Kinesis_20131202.{operation}"), &body)
            .await
            .unwrap()
    };
    let create = async || {
        drop(
            call(
                "CreateStream",
                json!({"StreamName": "alerts", "ShardCount": 1}),
            )
            .await,
        )
    };
    let read = async || {
        let shard = json!({"StreamName": "alerts", "ShardId": "shardId-000000000000", "ShardIteratorType": "TRIM_HORIZON"});
        let iterator = call("GetShardIterator", shard).await["ShardIterator"].clone();
        let records = call("GetRecords", json!({"ShardIterator": iterator})).await;
        let decode = |data: String| String::from_utf8(STANDARD.decode(data).unwrap()).unwrap();
        strings_at(&records["Records"], "Data")
            .into_iter()
            .map(decode)
            .collect()
    };
    aws.assert_stores_once(
        ("kinesis", json!({"stream_name": "alerts"}), false),
        create,
        read,
    )
    .await;
}

/// Tests `s3` against a real server (MinIO).
#[tokio::test]
async fn minio_stores_each_batch_once_with_server() {
    let (port, directory) = (free_port(), tempfile::tempdir().unwrap());
    let data = directory.path().join("data");
    let [address, console] = [port, free_port()].map(|port| format!("127.0.0.1:{port}"));
    let options = format!(
        "server --quiet --address {address} --console-address {console} --certs-dir {0} {0}",
        data.display()
    );
    let Some(server) = Server::start("minio", options.split(' '), port) else {
        return;
    };
    let minio = AwsServer {
        server,
        port,
        directory,
    };

    // MinIO accepts connections before it is ready.
    while testing::get(format!("http://{address}/minio/health/cluster"))
        .await
        .is_err()
    {
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }

    // MinIO verifies signatures, so a wrong key fails.
    minio.write_credentials("minioadmin", "wrong");
    let error = testing::store_examples(&*minio.archive("s3", json!({"bucket": "alerts"})), [1])
        .await
        .unwrap_err();
    assert!(error.contains("SignatureDoesNotMatch"), "{error}");

    // Switch to MinIO's default credentials.
    minio.write_credentials("minioadmin", "minioadmin");
    let create = async || {
        drop(
            minio
                .client("s3")
                .send(Method::PUT, "/alerts", &[], Vec::new())
                .await
                .unwrap(),
        )
    };
    let deduplicates = true;
    let options =
        json!({"bucket": "alerts", "prefix": "a b", "headers": {"X-Amz-Meta-Source": "tiercel"}});
    minio
        .assert_stores_once(("s3", options, deduplicates), create, async || {
            minio.read_bucket().await
        })
        .await;
}

/// Tests `lambda` against an emulator (moto).
#[tokio::test]
async fn invokes_lambda_function_with_server() {
    let Some(aws) = AwsServer::start(free_port()).await else {
        return;
    };
    let lambda = aws.client("lambda");
    let post = async |path: &str, body: Value| {
        lambda
            .send(
                Method::POST,
                path,
                &[("content-type", "application/json")],
                body.to_string().into(),
            )
            .await
            .unwrap()
    };
    let archive = aws.archive(
        "lambda",
        json!({"function_name": "arn:aws:lambda:eu-central-1:123456789012:function:alerts"}),
    );

    // The function does not exist yet.
    let alerts = [1, 2].map(examples::archived);
    let error = archive.store(&alerts).await.unwrap_err();
    assert!(error.to_string().contains("returned 404"), "{error}");

    // Create the function. moto doesn't run code without Docker, so an empty ZIP file will do. The
    // function also needs a role, whose policy is an empty object (`%7B%7D`).
    post("/moto-api/config", json!({"lambda": {"use_docker": false}})).await;
    query(
        &aws.client("iam"),
        "CreateRole&RoleName=alerts&AssumeRolePolicyDocument=%7B%7D&Version=2010-05-08",
    )
    .await;
    let empty_zip = "UEsFBgAAAAAAAAAAAAAAAAAAAAAAAA==";
    let function = json!({
        "FunctionName": "alerts", "Runtime": "python3.12", "Handler": "alerts.handle", "Code": {"ZipFile": empty_zip},
        "Role": ROLE,
    });
    post("/2015-03-31/functions", function).await;
    assert_eq!(archive.store(&alerts).await.unwrap(), []);
}

const CREATE_BUCKET_BODY: &str = "<CreateBucketConfiguration><LocationConstraint>eu-central-1</LocationConstraint></CreateBucketConfiguration>";

#[tokio::test]
async fn outages_and_bad_credentials_are_retryable_with_server() {
    let port = free_port();
    let Some(aws) = AwsServer::start(port).await else {
        return;
    };
    let create = async |aws: &AwsServer| {
        drop(
            aws.client("s3")
                .send(Method::PUT, "/alerts", &[], CREATE_BUCKET_BODY.into())
                .await
                .unwrap(),
        )
    };
    create(&aws).await;
    let archive = aws.archive("s3", json!({"bucket": "alerts", "prefix": "a b"}));
    let alerts = [examples::archived(1)];

    // An error caused by a wrong secret key or key ID is retryable.
    let credentials = fs::read_to_string(aws.directory.path().join("credentials")).unwrap();
    for invalid in [
        credentials.replace("access_key=", "access_key=x"),
        credentials.replace("key_id = ", "key_id = x"),
    ] {
        fs::write(aws.directory.path().join("credentials"), invalid).unwrap();
        let error = archive.store(&alerts).await.unwrap_err();
        assert!(
            matches!(error, DeliveryError::Retryable { .. }),
            "{error:?}"
        );
        assert!(
            error.to_string().contains("returned 403 Forbidden"),
            "{error}"
        );
    }

    // Stop the server but keep the directory, which holds the archive's credentials.
    let AwsServer {
        server, directory, ..
    } = aws;
    drop(server);
    let error = archive.store(&alerts).await.unwrap_err();
    assert!(
        matches!(
            error,
            DeliveryError::Retryable {
                may_have_arrived: false,
                ..
            }
        ),
        "{error:?}"
    );

    // The new server has a different key. The archive recovers once the credentials file is
    // updated.
    let aws = AwsServer::start(port).await.unwrap();
    create(&aws).await;
    fs::copy(
        aws.directory.path().join("credentials"),
        directory.path().join("credentials"),
    )
    .unwrap();
    assert_eq!(archive.store(&alerts).await.unwrap(), []);
    assert_eq!(
        aws.read_bucket().await,
        alerts.each_ref().map(tiercel_state::ArchiveAlert::to_json)
    );
}

fn credential_source(
    environment: Environment,
    credentials_file: Option<&Path>,
    role: Option<&str>,
) -> CredentialSource {
    let role = role.map(|arn| Role {
        arn: arn.to_owned(),
        external_id: None,
    });
    CredentialSource::new(
        environment,
        credentials_file,
        role,
        "eu-central-1".to_owned(),
    )
}

/// Asserts that `source` yields temporary credentials and caches them. Returns the credentials.
async fn assert_temporary_credentials(source: CredentialSource) -> Credential {
    let credential = source.get().await.unwrap();
    assert!(
        credential.session_token.is_some() && credential.expires_in.is_some(),
        "{credential:?}"
    );
    assert_eq!(
        source.get().await.unwrap().access_key_id,
        credential.access_key_id
    );
    credential
}

#[tokio::test]
async fn assumes_role_using_key_or_web_identity_with_server() {
    let Some(aws) = AwsServer::start(free_port()).await else {
        return;
    };
    let (url, path) = (aws.url(), aws.directory.path().join("credentials"));
    let sts = ("AWS_ENDPOINT_URL_STS", &*url);
    assert_temporary_credentials(credential_source(
        environment(&[sts]),
        Some(&path),
        Some(ROLE),
    ))
    .await;
    // Web identity requests are unsigned.
    aws.set_signature_verification(false).await;
    let pod = [
        sts,
        ("AWS_WEB_IDENTITY_TOKEN_FILE", "/proc/self/comm"),
        ("AWS_ROLE_ARN", ROLE),
    ];
    assert_temporary_credentials(credential_source(environment(&pod), None, None)).await;
    assert_temporary_credentials(credential_source(environment(&pod), None, Some(ROLE))).await;
}

#[tokio::test]
async fn assumes_role_using_external_id_via_proxy_with_server() {
    let Some(aws) = AwsServer::start(free_port()).await else {
        return;
    };

    // The role requires the external ID `agreed`. Getting temporary credentials proves that the
    // role was assumed.
    let trust = json!({"Version": "2012-10-17", "Statement": [{
        "Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"AWS": "arn:aws:iam::123456789012:user/tiercel"},
        "Condition": {"StringEquals": {"sts:ExternalId": "agreed"}},
    }]});
    let trust = percent_encode(&trust.to_string());
    query(
        &aws.client("iam"),
        &format!("CreateRole&RoleName=alerts&AssumeRolePolicyDocument={trust}&Version=2010-05-08"),
    )
    .await;

    // External ID from a profile. Each profile is named after the external ID that it uses.
    let home = aws.directory.path();
    fs::create_dir(home.join(".aws")).unwrap();
    fs::copy(home.join("credentials"), home.join(".aws/credentials")).unwrap();
    let profile = |name| {
        format!("[profile {name}]\nrole_arn={ROLE}\nsource_profile=default\nexternal_id={name}\n")
    };
    fs::write(
        home.join(".aws/config"),
        profile("agreed") + &profile("guessed"),
    )
    .unwrap();

    // Requests to the real STS hostname reach the emulator only if they go through the proxy.
    let http = testing::proxy_with_tls(home, "sts.eu-central-1.amazonaws.com", aws.port).await;
    let with_profile = |profile| {
        let variables = environment(&[("HOME", home.to_str().unwrap()), ("AWS_PROFILE", profile)]);
        let environment = Environment {
            http: http.clone(),
            ..variables
        };
        let credentials_file = None;
        let role = None;
        credential_source(environment, credentials_file, role)
    };
    assert_temporary_credentials(with_profile("agreed")).await;
    let error = format!("{:#}", with_profile("guessed").get().await.unwrap_err());
    assert!(
        error.contains("profile `guessed`") && error.contains("returned 403 Forbidden"),
        "{error}"
    );

    // External ID from the receiver options.
    let with_option = |id: &str| {
        let options = json!({"credentials_file": home.join("credentials"), "role_arn": ROLE, "external_id": id});
        let environment = Environment {
            http: http.clone(),
            ..environment(&[])
        };
        let options: AwsOptions = serde_json::from_value(options).unwrap();
        let uses_default_endpoint = true;
        options
            .credentials(environment, Some("eu-central-1"), uses_default_endpoint)
            .unwrap()
    };
    assert_temporary_credentials(with_option("agreed")).await;
    let error = format!("{:#}", with_option("guessed").get().await.unwrap_err());
    assert!(error.contains("returned 403 Forbidden"), "{error}");
}

/// Mocks the container and EC2 instance metadata services and returns their URL. Each response has
/// a new key ID. Credentials expire after an hour, or after a minute for `/soon`.
fn serve_metadata() -> String {
    testing::serve(0, |request, _| {
        let has_header = |name, value: &str| {
            request
                .headers
                .get(name)
                .is_some_and(|actual| actual == value)
        };
        let credentials = |owner: &str, minutes| {
            Json(json!({
                "Code": "Success", "AccessKeyId": format!("{owner}-{}", uuid::Uuid::new_v4()), "SecretAccessKey": "s",
                "Token": "t", "Expiration": (Timestamp::now() + SignedDuration::from_mins(minutes)).to_string(),
            })).into_response()
        };
        match request.uri.path() {
            "/container" if has_header("authorization", "pod-token") => {
                credentials("container", 60)
            }
            "/soon" => credentials("container", 1),
            // On EC2, the client gets a session token, then uses it to fetch its role name (`node`)
            // and the role's credentials.
            "/latest/api/token" if request.method == "PUT" => "session".into_response(),
            _ if !has_header("x-aws-ec2-metadata-token", "session") => {
                StatusCode::UNAUTHORIZED.into_response()
            }
            "/latest/meta-data/iam/security-credentials/" => "node".into_response(),
            "/latest/meta-data/iam/security-credentials/node" => credentials("instance", 60),
            _ => StatusCode::NOT_FOUND.into_response(),
        }
    })
}

#[tokio::test]
async fn caches_temporary_credentials_until_near_expiry() {
    let url = serve_metadata();
    assert_temporary_credentials(credential_source(
        environment(&[("AWS_EC2_METADATA_SERVICE_ENDPOINT", &url)]),
        None,
        None,
    ))
    .await;
    let expiring_soon = credential_source(
        environment(&[("AWS_CONTAINER_CREDENTIALS_FULL_URI", &format!("{url}/soon"))]),
        None,
        None,
    );
    assert_ne!(
        expiring_soon.get().await.unwrap().access_key_id,
        expiring_soon.get().await.unwrap().access_key_id
    );
}

/// The instance role is the last source in the lookup order and is available in every case, so each
/// error in the snapshot proves that there is no fallback when an earlier source fails.
#[tokio::test]
async fn uses_only_first_configured_credential_source() {
    let (url, directory) = (serve_metadata(), tempfile::tempdir().unwrap());
    let directory = directory.path().to_str().unwrap();

    // Each key ID identifies its source.
    let key = |section, id| {
        format!("[{section}]\naws_access_key_id = {id}\naws_secret_access_key = SECRET\n")
    };
    for (name, text) in [
        ("keys", key("default", "file") + &key("other", "other")),
        (
            "indented",
            key("default", "indented").replace("\naws", "\n  aws"),
        ),
        ("token", "pod-token\n".to_owned()),
        (
            "broken",
            "[default\naws_secret_access_key = SECRET".to_owned(),
        ),
        ("shared/.aws/credentials", key("default", "shared")),
        ("config/.aws/config", key("default", "config")),
        (
            "region/.aws/config",
            "[default]\nregion = eu-west-1\n".to_owned(),
        ),
        (
            "process/.aws/config",
            "[default]\ncredential_process = /bin/true\n".to_owned(),
        ),
    ] {
        let path = Path::new(directory).join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    // Each case sets environment variables (uppercase) and receiver options (lowercase). `DIR`,
    // `URL` and `ROLE` stand for the directory, the metadata service URL and the role ARN.
    let mut results = String::new();
    for case in [
        "",
        "HOME=DIR/region",
        "HOME=DIR/shared",
        "HOME=DIR/config",
        "HOME=DIR/process",
        "AWS_PROFILE=missing",
        "AWS_SHARED_CREDENTIALS_FILE=DIR/missing",
        "AWS_ACCESS_KEY_ID=variable AWS_SECRET_ACCESS_KEY=SECRET HOME=DIR/shared",
        "AWS_SECRET_ACCESS_KEY=SECRET",
        "AWS_WEB_IDENTITY_TOKEN_FILE=DIR/token",
        "AWS_WEB_IDENTITY_TOKEN_FILE=DIR/missing AWS_ROLE_ARN=ROLE",
        "AWS_WEB_IDENTITY_TOKEN_FILE=DIR/token AWS_ROLE_ARN=ROLE AWS_ENDPOINT_URL_STS=URL",
        "AWS_CONTAINER_CREDENTIALS_FULL_URI=URL/container \
         AWS_CONTAINER_AUTHORIZATION_TOKEN=pod-token",
        "AWS_CONTAINER_CREDENTIALS_FULL_URI=URL/container AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=DIR/token",
        "AWS_CONTAINER_CREDENTIALS_FULL_URI=URL/container",
        "credentials_file=DIR/keys AWS_ACCESS_KEY_ID=variable AWS_SECRET_ACCESS_KEY=SECRET",
        "credentials_file=DIR/keys AWS_PROFILE=other",
        "credentials_file=/dev/null HOME=DIR/config",
        "credentials_file=DIR/indented",
        "credentials_file=DIR/missing",
        "credentials_file=DIR/broken",
        "credentials_file=DIR/keys role_arn=ROLE AWS_ENDPOINT_URL_STS=http://127.0.0.1:1",
    ] {
        let text = format!("AWS_EC2_METADATA_SERVICE_ENDPOINT=URL/ {case}");
        let text = text
            .replace("DIR", directory)
            .replace("=URL", &format!("={url}"))
            .replace("=ROLE", &format!("={ROLE}"));
        let env = environment(
            &text
                .split_whitespace()
                .map(|pair| pair.split_once('=').unwrap())
                .collect::<Vec<_>>(),
        );
        let source = credential_source(
            env.clone(),
            env.variable("credentials_file").map(Path::new),
            env.variable("role_arn"),
        );

        // Strip the random suffix that the metadata service adds.
        let result = match source.get().await {
            Ok(credential) => credential
                .access_key_id
                .split('-')
                .next()
                .unwrap()
                .to_owned(),
            Err(error) => format!("{error:#}")
                .replace(directory, "DIR")
                .replace(&url, "URL"),
        };

        // The secret key must not leak into errors or debug output. Variable names may contain
        // `_SECRET_`.
        assert!(
            !format!("{result} {source:?}")
                .replace("_SECRET_", "")
                .contains("SECRET"),
            "{case}"
        );
        results += &format!("[{case}]\n  {result}\n");
    }

    // Each case is followed by the selected key ID or the error.
    expect![[r#"
        []
          instance
        [HOME=DIR/region]
          instance
        [HOME=DIR/shared]
          shared
        [HOME=DIR/config]
          config
        [HOME=DIR/process]
          failed to load AWS credentials: access key or role from profile `default` in DIR/process/.aws/config: missing, incomplete or not supported
        [AWS_PROFILE=missing]
          failed to load AWS credentials: access key or role from profile `missing` in ~/.aws: missing, incomplete or not supported
        [AWS_SHARED_CREDENTIALS_FILE=DIR/missing]
          failed to load AWS credentials: failed to read DIR/missing: No such file or directory (os error 2)
        [AWS_ACCESS_KEY_ID=variable AWS_SECRET_ACCESS_KEY=SECRET HOME=DIR/shared]
          variable
        [AWS_SECRET_ACCESS_KEY=SECRET]
          failed to load AWS credentials: access key from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY: missing, incomplete or not supported
        [AWS_WEB_IDENTITY_TOKEN_FILE=DIR/token]
          failed to load AWS credentials: web identity from AWS_WEB_IDENTITY_TOKEN_FILE and AWS_ROLE_ARN: missing, incomplete or not supported
        [AWS_WEB_IDENTITY_TOKEN_FILE=DIR/missing AWS_ROLE_ARN=ROLE]
          failed to load AWS credentials: web identity from AWS_WEB_IDENTITY_TOKEN_FILE and AWS_ROLE_ARN: failed to read web identity token file: failed to read DIR/missing: No such file or directory (os error 2)
        [AWS_WEB_IDENTITY_TOKEN_FILE=DIR/token AWS_ROLE_ARN=ROLE AWS_ENDPOINT_URL_STS=URL]
          failed to load AWS credentials: web identity from AWS_WEB_IDENTITY_TOKEN_FILE and AWS_ROLE_ARN: URL returned 401 Unauthorized
        [AWS_CONTAINER_CREDENTIALS_FULL_URI=URL/container AWS_CONTAINER_AUTHORIZATION_TOKEN=pod-token]
          container
        [AWS_CONTAINER_CREDENTIALS_FULL_URI=URL/container AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=DIR/token]
          container
        [AWS_CONTAINER_CREDENTIALS_FULL_URI=URL/container]
          failed to load AWS credentials: container role: URL returned 401 Unauthorized
        [credentials_file=DIR/keys AWS_ACCESS_KEY_ID=variable AWS_SECRET_ACCESS_KEY=SECRET]
          file
        [credentials_file=DIR/keys AWS_PROFILE=other]
          other
        [credentials_file=/dev/null HOME=DIR/config]
          failed to load AWS credentials: access key or role from profile `default` in /dev/null: missing, incomplete or not supported
        [credentials_file=DIR/indented]
          indented
        [credentials_file=DIR/missing]
          failed to load AWS credentials: failed to read DIR/missing: No such file or directory (os error 2)
        [credentials_file=DIR/broken]
          failed to load AWS credentials: DIR/broken: invalid AWS shared configuration on line 1: invalid section header
        [credentials_file=DIR/keys role_arn=ROLE AWS_ENDPOINT_URL_STS=http://127.0.0.1:1]
          failed to assume role arn:aws:iam::123456789012:role/alerts: failed to send request to http://127.0.0.1:1: Connection refused (os error 111)
    "#]].assert_eq(&results);
}

/// Runs a Python script with the packages from `dev/setup.sh` and returns its stdout.
fn run_python(script: &str, argument: &str) -> String {
    let output = testing::command("python3")
        .args(["-c", script, argument])
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap()
}

/// Tests `security_lake` against an emulator (moto), with Apache Arrow as the reader.
#[tokio::test]
async fn writes_one_parquet_file_per_day_with_server() {
    let Some(aws) = AwsServer::start(free_port()).await else {
        return;
    };
    let s3 = aws.client("s3");
    s3.send(Method::PUT, "/lake", &[], CREATE_BUCKET_BODY.into())
        .await
        .unwrap();

    let shifted_alert = |sequence, seconds: i64| {
        let alert = examples::archived(sequence);
        let time = tiercel_alert::Timestamp(
            alert
                .alert
                .time
                .0
                .saturating_add_signed(seconds * 1_000_000_000),
        );
        ArchiveAlert {
            alert: tiercel_alert::Alert {
                time,
                ..(*alert.alert).clone()
            }
            .into(),
            ..alert
        }
    };

    // Alerts 1 and 2 are from the same day but out of order, and alert 3 is from the day before.
    // Alert 4 is off by a year, so its arrival time is used instead.
    let alerts = [
        shifted_alert(1, 0),
        shifted_alert(2, -5),
        shifted_alert(3, -86_400),
        shifted_alert(4, -365 * 86_400),
    ];
    let options =
        json!({"bucket": "lake", "prefix": "/ext/tiercel/", "account_id": "012345678901"});

    // A second archive instance retries the batch, as after a leader change. The retry must not add
    // objects.
    for _ in 0..2 {
        assert_eq!(
            aws.archive("security_lake", options.clone())
                .store(&alerts)
                .await
                .unwrap(),
            []
        );
    }

    // Download each object and read it with PyArrow. The last character of `uid` is the alert
    // number. `raw_data` is long, so only check that its length is plausible.
    let get = async |path: &str| {
        s3.send(Method::GET, path, &[], Vec::new())
            .await
            .unwrap()
            .bytes()
            .await
            .unwrap()
    };
    let list = String::from_utf8(get("/lake").await.to_vec()).unwrap();
    let script = "import sys, pyarrow.parquet as p\nrows = p.read_table(sys.argv[1]).to_pylist()\n\
        print([(row['metadata']['uid'][-1], row['time']) for row in rows])\n\
        print({**rows[0], 'raw_data': len(rows[0]['raw_data']) > 400})";
    let (mut text, file) = (String::new(), aws.directory.path().join("object"));
    for key in list
        .split("<Contents>")
        .skip(1)
        .map(|object| xml_element_text(object, "Key").unwrap())
    {
        fs::write(
            &file,
            get(&format!("/lake/{}", key.replace('=', "%3D"))).await,
        )
        .unwrap();
        text += &format!("{key}\n{}", run_python(script, file.to_str().unwrap()));
    }

    // Three lines per object: its key, each alert's number and timestamp, and its first row.
    expect![[r#"
        ext/tiercel/region=eu-central-1/accountId=012345678901/eventDay=20261122/5Dw8mHX2wYZfADG6WaEB0l-3-1-3.parquet
        [('3', 1795343633419)]
        {'activity_id': 1, 'category_uid': 2, 'class_uid': 2004, 'severity_id': 3, 'type_uid': 200401, 'time': 1795343633419, 'message': '10:33:53.419063181: Warning Sensitive file opened (file=/etc/shadow)', 'raw_data': True, 'metadata': {'version': '1.1.0', 'uid': '5Dw8mHX2wYZfADG6WaEB0l-3-1-3', 'product': {'name': 'Tiercel', 'vendor_name': 'Tiercel'}}, 'finding_info': {'uid': '0000000000000000000000000000feed', 'title': 'Read sensitive file'}, 'device': {'hostname': 'web-1', 'type_id': 0}, 'unmapped': [('source', 'syscall'), ('tags', 'T1555,host'), ('container.id', 'host'), ('fd.name', '/etc/shadow'), ('user.loginuid', '1000')]}
        ext/tiercel/region=eu-central-1/accountId=012345678901/eventDay=20261123/5Dw8mHX2wYZfADG6WaEB0l-3-1-1.parquet
        [('2', 1795430028419), ('1', 1795430033419), ('4', 1795430033500)]
        {'activity_id': 1, 'category_uid': 2, 'class_uid': 2004, 'severity_id': 3, 'type_uid': 200401, 'time': 1795430028419, 'message': '10:33:53.419063181: Warning Sensitive file opened (file=/etc/shadow)', 'raw_data': True, 'metadata': {'version': '1.1.0', 'uid': '5Dw8mHX2wYZfADG6WaEB0l-3-1-2', 'product': {'name': 'Tiercel', 'vendor_name': 'Tiercel'}}, 'finding_info': {'uid': '0000000000000000000000000000feed', 'title': 'Read sensitive file'}, 'device': {'hostname': 'web-1', 'type_id': 0}, 'unmapped': [('source', 'syscall'), ('tags', 'T1555,host'), ('container.id', 'host'), ('fd.name', '/etc/shadow'), ('user.loginuid', '1000')]}
    "#]].assert_eq(&text);
}

#[tokio::test]
async fn sns_text_format_supports_filter_policies_with_server() {
    let Some(aws) = AwsServer::start(free_port()).await else {
        return;
    };
    let (sns, sqs) = (aws.client("sns"), aws.client("sqs"));
    let arn = "arn:aws:sns:eu-central-1:123456789012:topic";
    query(&sns, "CreateTopic&Name=topic").await;

    // Subscribe two queues, each filtering on one priority and two fields.
    for priority in ["Warning", "Critical"] {
        sqs.call("AmazonSQS.CreateQueue", &json!({"QueueName": priority}))
            .await
            .unwrap();
        let policy = json!({"priority": [priority], "user.loginuid": [{"numeric": ["=", 1000]}], "proc.aname.2": ["sh"]});
        let queue = format!("arn:aws:sqs:eu-central-1:123456789012:{priority}");
        let [topic, queue, policy] = [arn, &queue, &policy.to_string()].map(percent_encode);
        let policy =
            format!("Attributes.entry.1.key=FilterPolicy&Attributes.entry.1.value={policy}");
        query(
            &sns,
            &format!("Subscribe&TopicArn={topic}&Protocol=sqs&Endpoint={queue}&{policy}"),
        )
        .await;
    }

    // The example alert is a warning with `user.loginuid` 1000. `proc.aname[2]` must be renamed to
    // match the filter. `a b`, `aws.region` and `empty` aren't valid SNS attributes and must be
    // omitted. `control` is kept, with its control character replaced.
    let mut alert = examples::archived(1);
    let fields = [
        ("proc.aname[2]", "sh"),
        ("a b", "c"),
        ("aws.region", "d"),
        ("empty", ""),
        ("control", "\x1b"),
    ];
    let fields =
        fields.map(|(name, value)| (name.into(), tiercel_alert::FieldValue::Text(value.into())));
    Arc::make_mut(&mut alert.alert).fields.extend(fields);
    let archive = aws.archive("sns", json!({"topic_arn": arn, "format": "text"}));
    assert_eq!(
        archive.store(std::slice::from_ref(&alert)).await.unwrap(),
        []
    );
    let read = async |name| {
        aws.read_queue(&format!("{}/123456789012/{name}", aws.url()))
            .await
    };

    assert_eq!(read("Critical").await, [""; 0]);
    let message: Value = serde_json::from_str(&read("Warning").await[0]).unwrap();
    assert_eq!(message["Message"], *alert.alert.output);
    let names: Vec<_> = message["MessageAttributes"]
        .as_object()
        .unwrap()
        .keys()
        .cloned()
        .collect();
    expect![
        "container.id control fd.name hostname priority proc.aname.2 rule source tags user.loginuid"
    ]
    .assert_eq(&names.join(" "));
}

#[tokio::test]
async fn lambda_event_is_single_alert_or_array() {
    for (extra_options, expected) in [
        (&[][..], &["[{\"uuid\""][..]),
        (&["batch_size: 1"], &["{\"uuid\":"; 2]),
    ] {
        let bodies = Arc::new(std::sync::Mutex::new(Vec::new()));
        let server_bodies = bodies.clone();
        let url = testing::serve(0, move |_, body| {
            server_bodies
                .lock()
                .unwrap()
                .push(tiercel_alert::truncate(body, 8).to_owned());
            StatusCode::OK.into_response()
        });
        let kind = crate::registry::kinds()
            .find(|kind| kind.name() == "lambda")
            .unwrap();
        let (_secrets, receivers) = testing::from_example(kind, &url, extra_options);
        testing::store_examples(&**receivers.archive("test").unwrap(), [1, 2])
            .await
            .unwrap();
        assert_eq!(*bodies.lock().unwrap(), expected);
    }
}

/// Compares our MSK token with a URL presigned by botocore, which is how the official AWS signers
/// create the token.
#[cfg(feature = "kafka")]
#[tokio::test]
async fn msk_token_matches_botocore_signature() {
    if !testing::command("python3")
        .args(["-c", "import botocore"])
        .output()
        .is_ok_and(|output| output.status.success())
    {
        return tiercel_skip::skip("botocore is not installed; run `make setup`");
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "[default]\naws_access_key_id = id\naws_secret_access_key = key\naws_session_token = a/b+c=\n")
        .unwrap();
    let options: super::MskOptions =
        serde_json::from_value(json!({"credentials_file": file.path()})).unwrap();
    let token = options
        .token_source("b-1.alerts.a1b2c3.c2.kafka.eu-west-3.amazonaws.com")
        .unwrap()
        .get()
        .await
        .unwrap();

    // The script signs the same request with the same timestamp. It prints the host, the parameters
    // that differ from botocore's, and any missing parameters. Only `User-Agent` may differ,
    // because it is added after signing.
    let script = "
import base64, sys
from urllib.parse import parse_qs, urlsplit
from botocore import auth, awsrequest, credentials
url = urlsplit(base64.urlsafe_b64decode(sys.argv[1] + '==').decode())
request = awsrequest.AWSRequest('GET', 'https://kafka.eu-west-3.amazonaws.com/', params={'Action': 'kafka-cluster:Connect'})
signer = auth.SigV4QueryAuth(credentials.Credentials('id', 'key', 'a/b+c='), 'kafka-cluster', 'eu-west-3', expires=900)
ours = parse_qs(url.query)
request.context['timestamp'] = ours['X-Amz-Date'][0]
signer._modify_request_before_signing(request)
text = signer.string_to_sign(request, signer.canonical_request(request))
signer._inject_signature_to_request(request, signer.signature(text, request))
theirs = parse_qs(urlsplit(request.url).query)
print(url.netloc, {key: value for key, value in ours.items() if theirs.get(key) != value}, theirs.keys() - ours.keys())";
    assert_eq!(
        run_python(script, &token),
        "kafka.eu-west-3.amazonaws.com {'User-Agent': ['tiercel']} set()\n"
    );
}
