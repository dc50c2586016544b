//! Rewrites messages to match Falco's wording, for scripts that depend on it.

use tiercel_detection::LoadReport;
use tiercel_detection::rule::Code;

/// Maps our YAML parser's error messages to Falco's.
const YAML_ERRORS: [(&str, &str); 1] = [(
    "mapping values are not allowed in this context",
    "illegal map value",
)];

/// Rewrites the YAML error messages in the report.
pub(super) fn rewrite_yaml_errors(report: &mut LoadReport) {
    let errors = report.files.iter_mut().flat_map(|file| &mut file.errors);
    for error in errors.filter(|error| error.code == Code::YamlParse) {
        if let Some(message) = translate_yaml_error(&error.message) {
            error.message = message;
        }
    }
}

fn translate_yaml_error(message: &str) -> Option<String> {
    let (error, position) = message.rsplit_once(" at line ")?;
    let error = YAML_ERRORS
        .iter()
        .find(|(ours, _)| *ours == error)
        .map_or(error, |(_, falco)| falco);
    Some(format!("yaml-cpp: error at line {position}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yaml_errors_match_falco() {
        let ours = "mapping values are not allowed in this context at line 1, column 11";
        assert_eq!(
            translate_yaml_error(ours).as_deref(),
            Some("yaml-cpp: error at line 1, column 11: illegal map value")
        );
        assert_eq!(translate_yaml_error("something else"), None);
    }
}
