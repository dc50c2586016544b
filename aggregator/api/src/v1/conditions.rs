//! `/api/v1/fields` and `/api/v1/conditions/check`: the searchable fields and condition validation.

use axum::http::request::Parts;
use tiercel_alert::{split_at_boundary, truncate};
use tiercel_detection::field::properties::PROPERTIES;
use tiercel_detection::field::{ArgumentRule, FieldFlags, FieldId, FieldType};
use tiercel_detection::search::{SearchCondition, SearchError, SearchErrorKind};
use tiercel_rest as rest;

use crate::ApiError;
use crate::server::endpoint::Cacheable;
use crate::server::extract::Json;

/// Lists the fields that conditions can use.
pub(crate) async fn fields(request: Parts) -> Result<Cacheable<rest::Fields>, ApiError> {
    // Properties such as rule and priority belong to the alert. All other fields belong to the
    // event.
    let properties = PROPERTIES.iter().map(|property| rest::Field {
        name: property.name.to_owned(),
        kind: if property.name == "priority" {
            rest::FieldType::Priority
        } else {
            rest::FieldType::Text
        },
        list: property.is_list,
        argument: rest::FieldArgument::None,
        description: property.description.to_owned(),
    });

    // A field is searchable only if it is valid in both rule outputs and conditions. Also skip
    // fields that are hidden or never set.
    let unusable = [
        FieldFlags::HIDDEN,
        FieldFlags::CONDITION_ONLY,
        FieldFlags::OUTPUT_ONLY,
        FieldFlags::NEVER_SET,
    ];
    let fields = FieldId::all()
        .filter(|id| !id.describes_alert())
        .map(FieldId::field)
        .filter(|field| !unusable.iter().any(|flag| field.flags.has(*flag)));
    let fields = fields.map(|field| rest::Field {
        name: field.name.to_owned(),
        kind: field_type(field.kind),
        list: field.flags.has(FieldFlags::LIST),
        argument: field_argument(field.argument),
        description: field.description.to_owned(),
    });

    let document = rest::Fields {
        fields: properties.chain(fields).collect(),
    };

    Ok(Cacheable::new(&document, &request))
}

fn field_type(kind: FieldType) -> rest::FieldType {
    match kind {
        FieldType::Text | FieldType::Dynamic => rest::FieldType::Text,
        FieldType::Signed
        | FieldType::Unsigned
        | FieldType::AbsoluteTime
        | FieldType::RelativeTime
        | FieldType::Double
        | FieldType::Port => rest::FieldType::Number,
        FieldType::Bool => rest::FieldType::Boolean,
        FieldType::Address | FieldType::Network => rest::FieldType::Address,
        FieldType::Bytes => rest::FieldType::Bytes,
    }
}

fn field_argument(rule: ArgumentRule) -> rest::FieldArgument {
    match rule {
        ArgumentRule::None => rest::FieldArgument::None,
        ArgumentRule::Optional => rest::FieldArgument::Optional,
        ArgumentRule::Required => rest::FieldArgument::Required,
    }
}

/// Validates a condition. An empty condition is valid and matches all alerts.
pub(crate) async fn check(
    Json(body): Json<rest::Condition>,
) -> Result<Json<rest::ConditionCheck>, ApiError> {
    let text = &body.condition;
    let error = SearchCondition::parse_or_free_text(text)
        .err()
        .filter(|_| !text.trim().is_empty());
    let errors = error
        .into_iter()
        .map(|error| to_rest_error(text, error))
        .collect();
    Ok(Json(rest::ConditionCheck { errors }))
}

/// Converts a condition error to its REST representation, including the span to highlight.
fn to_rest_error(text: &str, error: SearchError) -> rest::ConditionError {
    let (before, after) = split_at_boundary(text, error.offset);

    // Highlight a single token: a word or a quoted string, including its quotes.
    let length = match after.chars().next() {
        Some(quote @ ('"' | '\'')) => {
            let closing = after.match_indices(quote).nth(1);
            closing.map_or(after.len(), |(end, _)| end + 1)
        }
        _ => after
            .find(|next: char| next.is_whitespace() || "(),=<>!".contains(next))
            .unwrap_or(after.len()),
    };

    // Browsers count positions in UTF-16 code units.
    let from = before.encode_utf16().count();
    let code = match error.kind {
        SearchErrorKind::Syntax => rest::ConditionErrorCode::Syntax,
        SearchErrorKind::UnknownField => rest::ConditionErrorCode::UnknownField,
        SearchErrorKind::InvalidValue => rest::ConditionErrorCode::InvalidValue,
    };

    rest::ConditionError {
        from,
        to: from + truncate(after, length).encode_utf16().count(),
        code,
        message: error.message,
        hint: error.hint.unwrap_or_default(),
        suggestions: error.suggestion.into_iter().map(str::to_owned).collect(),
    }
}
