//! Converts messages to Falco's wording, for scripts that search for it.

use tiercel_detection::LoadReport;
use tiercel_detection::rule::Code;

/// Errors of the YAML parser with the texts of Falco's parser.
const YAML_ERRORS: [(&str, &str); 1] = [(
    "mapping values are not allowed in this context",
    "illegal map value",
)];

/// Replaces the texts of YAML errors in the report.
pub(super) fn adapt(report: &mut LoadReport) {
    let errors = report.files.iter_mut().flat_map(|file| &mut file.errors);
    for error in errors.filter(|error| error.code == Code::YamlParse) {
        if let Some(message) = yaml(&error.message) {
            error.message = message;
        }
    }
}

fn yaml(message: &str) -> Option<String> {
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
    fn yaml_errors_have_the_text_of_falco() {
        let ours = "mapping values are not allowed in this context at line 1, column 11";
        assert_eq!(
            yaml(ours).as_deref(),
            Some("yaml-cpp: error at line 1, column 11: illegal map value")
        );
        assert_eq!(yaml("something else"), None);
    }
}
