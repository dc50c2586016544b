//! `/api/v1/fields` and `/api/v1/conditions/check`: help for writing conditions.

use axum::http::request::Parts;
use tiercel_detection::field::properties::PROPERTIES;
use tiercel_detection::field::{ArgumentRule, FieldFlags, FieldId, FieldType};
use tiercel_detection::search::{SearchCondition, SearchError, SearchErrorKind};
use tiercel_rest as rest;

use crate::ApiError;
use crate::server::endpoint::Constant;
use crate::server::extract::Json;

/// Lists the fields that conditions can use.
pub(crate) async fn fields(request: Parts) -> Result<Constant<rest::Fields>, ApiError> {
    let properties = PROPERTIES.iter().map(|property| rest::Field {
        name: property.name.to_owned(),
        kind: if property.name == "priority" {
            "priority"
        } else {
            "text"
        }
        .to_owned(),
        list: property.list,
        argument: "none".to_owned(),
        description: property.description.to_owned(),
    });
    // Alerts contain only fields of outputs.
    let unusable = [
        FieldFlags::HIDDEN,
        FieldFlags::FILTER_ONLY,
        FieldFlags::PRINT_ONLY,
        FieldFlags::NEVER,
    ];
    let fields = FieldId::all()
        .map(FieldId::field)
        .filter(|field| !unusable.iter().any(|flag| field.flags.has(*flag)));
    let fields = fields.map(|field| rest::Field {
        name: field.name.to_owned(),
        kind: type_name(field.kind).to_owned(),
        list: field.flags.has(FieldFlags::LIST),
        argument: argument_name(field.argument).to_owned(),
        description: field.description.to_owned(),
    });
    let document = rest::Fields {
        fields: properties.chain(fields).collect(),
    };
    Ok(Constant::new(&document, &request))
}

fn type_name(kind: FieldType) -> &'static str {
    match kind {
        FieldType::Text | FieldType::Dynamic => "text",
        FieldType::Signed
        | FieldType::Unsigned
        | FieldType::AbsoluteTime
        | FieldType::RelativeTime
        | FieldType::Double
        | FieldType::Port => "number",
        FieldType::Bool => "boolean",
        FieldType::Address | FieldType::Network => "address",
        FieldType::Bytes => "bytes",
    }
}

fn argument_name(rule: ArgumentRule) -> &'static str {
    match rule {
        ArgumentRule::None => "none",
        ArgumentRule::Optional => "optional",
        ArgumentRule::Required => "required",
    }
}

/// Checks a condition. An empty one is valid and matches all alerts.
pub(crate) async fn check(
    Json(body): Json<rest::Condition>,
) -> Result<Json<rest::ConditionCheck>, ApiError> {
    let text = &body.condition;
    let error = SearchCondition::parse_or_words(text)
        .err()
        .filter(|_| !text.trim().is_empty());
    Ok(Json(rest::ConditionCheck {
        errors: error
            .map(|error| describe(text, error))
            .into_iter()
            .collect(),
    }))
}

fn describe(text: &str, error: SearchError) -> rest::ConditionError {
    let (before, after) = text.split_at(error.offset);
    let length = match after
        .chars()
        .next()
        .filter(|first| matches!(first, '"' | '\''))
    {
        Some(quote) => after[1..].find(quote).map_or(after.len(), |end| end + 2),
        None => after
            .find(|next: char| next.is_whitespace() || "(),=<>!".contains(next))
            .unwrap_or(after.len()),
    };
    let from = before.encode_utf16().count();
    let code = match error.kind {
        SearchErrorKind::Syntax => "syntax",
        SearchErrorKind::UnknownField => "unknown_field",
        SearchErrorKind::InvalidValue => "invalid_value",
    };
    rest::ConditionError {
        from,
        to: from + after[..length].encode_utf16().count(),
        code: code.to_owned(),
        message: error.message,
        hint: error.hint.unwrap_or_default(),
        suggestions: error.suggestion.into_iter().map(str::to_owned).collect(),
    }
}
