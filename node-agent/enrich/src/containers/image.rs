//! Parses image references such as `registry:5000/name:tag@sha256:digest`.

use tiercel_alert::Text;

/// Parts of an image reference; missing parts are empty.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ImageReference {
    pub(super) repository: Text,
    pub(super) tag: Text,
    pub(super) digest: Text,
}

/// Parses a reference. For an image ID (`sha256:...` or 64 hex digits), all parts are empty.
pub(super) fn parse(reference: &str) -> ImageReference {
    let (name, digest) = reference.split_once('@').unwrap_or((reference, ""));
    if name.starts_with("sha256:") || tiercel_detection::event::cgroup::is_id(name) {
        return ImageReference::default();
    }

    // A colon before the last slash introduces the registry port, not a tag.
    let (repository, tag) = match name.rsplit_once(':') {
        Some((repository, tag)) if !tag.contains('/') => (repository, tag),
        _ => (name, ""),
    };
    ImageReference {
        repository: repository.into(),
        tag: tag.into(),
        digest: digest.into(),
    }
}

/// Strips the hash algorithm prefix from an image ID.
pub(super) fn bare_id(id: &str) -> &str {
    id.strip_prefix("sha256:").unwrap_or(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_references() {
        for (text, repository, tag, digest) in [
            ("busybox", "busybox", "", ""),
            (
                "docker.io/library/nginx:1.27",
                "docker.io/library/nginx",
                "1.27",
                "",
            ),
            ("registry:5000/web", "registry:5000/web", "", ""),
            (
                "registry:5000/web:v1@sha256:ab",
                "registry:5000/web",
                "v1",
                "sha256:ab",
            ),
            ("web@sha256:ab", "web", "", "sha256:ab"),
            // An image ID is not a reference, so all parts are empty.
            ("sha256:0123", "", "", ""),
        ] {
            let expected = ImageReference {
                repository: repository.into(),
                tag: tag.into(),
                digest: digest.into(),
            };
            assert_eq!(parse(text), expected, "{text}");
        }
    }
}
