//! Enums that serialize as JSON strings.

/// Defines an enum that is represented as a string in JSON and in the OpenAPI document.
///
/// Each enum also gets an `Unknown` variant that preserves any unrecognized string. This lets a
/// client display values added in a later release, and lets the server quote an invalid value in
/// its error message. The OpenAPI document lists only the known values.
macro_rules! string_enum {
    (
        $(#[doc = $doc:literal])+
        pub enum $name:ident {
            $($variant:ident = $text:literal,)+
        }
    ) => {
        $(#[doc = $doc])+
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum $name {
            $(
                #[doc = concat!("`", $text, "` in JSON.")]
                $variant,
            )+
            /// A value that this release doesn't recognize. Empty if the field was missing.
            Unknown(String),
        }

        impl $name {
            /// The JSON representations of all known values.
            pub const NAMES: &[&str] = &[$($text),+];

            /// Returns the value's JSON representation.
            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$variant => $text,)+
                    Self::Unknown(text) => text,
                }
            }
        }

        impl From<&str> for $name {
            fn from(text: &str) -> Self {
                match text {
                    $($text => Self::$variant,)+
                    _ => Self::Unknown(text.to_owned()),
                }
            }
        }

        impl Default for $name {
            fn default() -> Self {
                Self::Unknown(String::new())
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                formatter.pad(self.as_str())
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.as_str())
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = <String as serde::Deserialize>::deserialize(deserializer)?;
                Ok(Self::from(text.as_str()))
            }
        }

        impl schemars::JsonSchema for $name {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
                schemars::json_schema!({
                    "description": concat!($($doc),+).trim(),
                    "type": "string",
                    "enum": Self::NAMES,
                })
            }
        }
    };
}

pub(crate) use string_enum;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::{Agent, AgentState};

    #[test]
    fn known_and_unknown_values_round_trip() {
        for (text, state) in [
            ("offline", AgentState::Offline),
            ("paused", AgentState::Unknown("paused".to_owned())),
        ] {
            let agent: Agent = serde_json::from_value(json!({"state": text})).unwrap();
            assert_eq!(agent.state, state);
            assert_eq!(serde_json::to_value(agent).unwrap()["state"], text);
        }
    }

    #[test]
    fn schema_lists_only_the_known_values() {
        let schema = schemars::schema_for!(AgentState).to_value();
        assert_eq!(
            schema["enum"],
            json!(["connected", "offline", "pending", "rejected", "stopped"])
        );
    }
}
