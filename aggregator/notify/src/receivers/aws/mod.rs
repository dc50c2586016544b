//! Receivers for AWS services, built directly on their HTTP APIs.

mod client;
mod cloudwatch_logs;
mod credentials;
mod kinesis;
mod lambda;
#[cfg(feature = "kafka")]
mod msk;
mod ocsf;
mod s3;
mod security_lake;
mod sns;
mod sqs;
#[cfg(test)]
mod tests;

pub(crate) use cloudwatch_logs::CloudWatchLogsConfig;
pub(crate) use kinesis::KinesisConfig;
pub(crate) use lambda::LambdaConfig;
#[cfg(feature = "kafka")]
pub(crate) use msk::MskOptions;
pub(crate) use s3::S3Config;
pub(crate) use security_lake::SecurityLakeConfig;
pub(crate) use sns::SnsConfig;
pub(crate) use sqs::SqsConfig;
