//! The shared configuration's `http_input` section.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use ring::digest::{Digest, SHA256, digest};
use tiercel_alert::{Redactor, SecretPattern, Text};
use tiercel_config::{Document, Located};
use tiercel_http_client::read_secret;
use tiercel_notify::{AlertTemplate, CustomFields};

use crate::CustomData;
use crate::raw::RawHttpInput;

/// Token authentication isn't rate-limited, so shorter tokens could be brute-forced.
const TOKEN_BYTES_MIN: usize = 16;

#[derive(Debug)]
pub struct HttpInputSettings {
    pub auth: InputAuth,
    /// Masks the secrets in posted alerts, unless redaction is disabled.
    pub redactor: Option<Redactor>,
    /// Added to all alerts, including those from agents.
    pub custom_data: CustomData,
}

impl Default for HttpInputSettings {
    fn default() -> Self {
        Self {
            auth: InputAuth::Unconfigured,
            redactor: Some(Redactor::default()),
            custom_data: CustomData::default(),
        }
    }
}

/// Who may post alerts.
#[derive(Debug, Clone, Copy)]
pub enum InputAuth {
    /// Nobody, unless the member's listener requires client certificates.
    Unconfigured,
    /// Anyone who can connect.
    Open,
    /// Senders that present the token with this hash.
    Token(Digest),
    /// Nobody, because the token is unusable on this member.
    Closed,
}

impl InputAuth {
    pub fn with_token(token: &str) -> Self {
        Self::Token(digest(&SHA256, token.as_bytes()))
    }

    /// Compares hashes, so that the timing doesn't reveal a prefix of the token.
    pub fn allows(&self, presented: Option<&str>) -> bool {
        match self {
            Self::Open => true,
            Self::Token(hash) => presented
                .is_some_and(|token| digest(&SHA256, token.as_bytes()).as_ref() == hash.as_ref()),
            Self::Unconfigured | Self::Closed => false,
        }
    }
}

/// Returns the names of the fixed and templated custom fields.
pub(crate) fn custom_fields(raw: &RawHttpInput) -> CustomFields {
    let names = raw.custom_fields.keys().chain(raw.templated_fields.keys());
    CustomFields(names.cloned().collect())
}

pub(crate) fn validate(raw: RawHttpInput, document: &mut Document) -> HttpInputSettings {
    let fields = raw.custom_fields.into_iter();
    let custom_data = CustomData {
        fields: fields
            .map(|(name, value)| (name.into(), value.into()))
            .collect(),
        templated_fields: templated_fields(raw.templated_fields, document),
        tags: raw.custom_tags.into_iter().map(Text::from).collect(),
        bracket_replacer: raw.bracket_replacer,
    };
    let patterns = raw.redaction.compile_patterns(SecretPattern::new, document);

    let auth = match raw.token_file {
        Some(path) => read_token(&path, document),
        None if raw.allow_unauthenticated => InputAuth::Open,
        None => InputAuth::Unconfigured,
    };

    HttpInputSettings {
        auth,
        redactor: patterns.map(|user_patterns| Redactor { user_patterns }),
        custom_data,
    }
}

fn read_token(file: &Located<PathBuf>, document: &mut Document) -> InputAuth {
    if document.is_forbidden(file) {
        return InputAuth::Closed;
    }

    let path = &file.value;
    let message = match read_secret(path) {
        Ok(token) if token.len() >= TOKEN_BYTES_MIN => return InputAuth::with_token(&token),
        Ok(_) => format!(
            "the token in {} is shorter than {TOKEN_BYTES_MIN} bytes; generate one with: openssl \
             rand -hex 32",
            path.display()
        ),
        Err(error) => error.to_string(),
    };

    document.error(file, message);
    InputAuth::Closed
}

fn templated_fields(
    raw: BTreeMap<String, Located<String>>,
    document: &mut Document,
) -> Vec<(Text, Arc<AlertTemplate>)> {
    let mut fields = Vec::new();
    for (name, source) in raw {
        match AlertTemplate::compile(&source.value) {
            Ok(template) => fields.push((name.into(), Arc::new(template))),
            Err(error) => document.error(&source, error.to_string()),
        }
    }
    fields
}
