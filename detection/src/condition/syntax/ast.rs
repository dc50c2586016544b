//! The syntax tree of a condition.

use std::sync::Arc;

use smallvec::SmallVec;

/// Byte offset in the condition text.
pub type Offset = usize;

/// A condition or subexpression.
#[derive(Debug, Clone, PartialEq)]
pub enum Expression {
    /// All parts must match.
    And(Vec<Expression>),
    /// At least one part must match.
    Or(Vec<Expression>),
    /// The part must not match.
    Not(Box<Expression>),
    /// A reference to a macro.
    Macro(String, Offset),
    /// An expanded macro's name and body. Offsets in the body are relative to the macro's source.
    Expanded(Arc<str>, Arc<Expression>),
    /// A single check, such as `proc.name = sh`.
    Check(Box<Check>),
}

/// An operand and the test that is applied to it. In `proc.name = sh`, the operand is `proc.name`
/// and the test is `= sh`.
#[derive(Debug, Clone, PartialEq)]
pub struct Check {
    /// Byte offset of the check.
    pub offset: Offset,
    /// The value being tested.
    pub left: Operand,
    pub test: Test,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Operand {
    Field(FieldName),
    /// A value that is computed from fields and constants.
    Transformer(Transformer),
}

/// A field name in a condition.
#[derive(Debug, Clone, PartialEq)]
pub struct FieldName {
    /// Byte offset of the name.
    pub offset: Offset,
    /// The name without the argument.
    pub name: String,
    /// The text in brackets, such as the `2` in `proc.aname[2]`.
    pub argument: Option<String>,
}

/// A call to a transformer function, such as `tolower(proc.name)`.
#[derive(Debug, Clone, PartialEq)]
pub struct Transformer {
    /// Byte offset of the call.
    pub offset: Offset,
    pub function: Function,
    pub arguments: Vec<Argument>,
    /// The text in brackets after the call (`getopt(...)[c]`).
    pub selector: Option<String>,
}

/// An argument of a transformer.
#[derive(Debug, Clone, PartialEq)]
pub enum Argument {
    Field(FieldName),
    /// The result of another call.
    Transformer(Transformer),
    /// A constant.
    Literal(Literal),
    List(Vec<Argument>),
}

/// The transformer functions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Function {
    /// Converts to ASCII lowercase.
    ToLower,
    /// Converts to ASCII uppercase.
    ToUpper,
    /// Decodes Base64.
    Base64,
    /// Returns the text after the last slash.
    BaseName,
    /// Returns the number of bytes in a string or items in a list.
    Length,
    /// Joins the items of a list with a separator.
    Join,
    /// Concatenates strings.
    Concatenate,
    /// Parses command-line options.
    GetOption,
}

impl Function {
    pub const ALL: [Self; 8] = [
        Self::ToLower,
        Self::ToUpper,
        Self::Base64,
        Self::BaseName,
        Self::Length,
        Self::Join,
        Self::Concatenate,
        Self::GetOption,
    ];

    /// Returns the function's name in Falco.
    pub fn name(self) -> &'static str {
        match self {
            Self::ToLower => "tolower",
            Self::ToUpper => "toupper",
            Self::Base64 => "b64",
            Self::BaseName => "basename",
            Self::Length => "len",
            Self::Join => "join",
            Self::Concatenate => "concat",
            Self::GetOption => "getopt",
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub enum Test {
    Exists,
    /// A comparison with the right-hand side.
    Compare {
        operator: Operator,
        /// How many values on the right must match.
        modifier: Option<Modifier>,
        right: Right,
    },
}

/// The right-hand side of a comparison.
#[derive(Debug, Clone, PartialEq)]
pub enum Right {
    /// One constant.
    Literal(Literal),
    /// Several constants.
    List(Vec<Literal>),
    /// `val(field)`.
    Field(FieldName),
    Transformer(Transformer),
}

impl Right {
    /// Returns the constants; empty for fields and transformers.
    pub fn literals(&self) -> &[Literal] {
        match self {
            Self::Literal(literal) => std::slice::from_ref(literal),
            Self::List(items) => items,
            Self::Field(_) | Self::Transformer(_) => &[],
        }
    }
}

/// A constant. `\xHH` escapes allow it to contain arbitrary bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Literal {
    /// Byte offset of the constant.
    pub offset: Offset,
    /// The unquoted, unescaped value. Up to 16 bytes are stored inline, so that a long list of IPv4
    /// addresses from a threat feed doesn't need one allocation per address.
    pub bytes: SmallVec<[u8; 16]>,
}

impl Literal {
    pub fn text(&self) -> std::borrow::Cow<'_, str> {
        String::from_utf8_lossy(&self.bytes)
    }
}

/// Comparison operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Operator {
    Equal,
    NotEqual,
    Less,
    LessEqual,
    Greater,
    GreaterEqual,
    Contains,
    IgnoreCaseContains,
    BytesContain,
    StartsWith,
    BytesStartWith,
    EndsWith,
    Glob,
    IgnoreCaseGlob,
    Regex,
    /// `regex` in searches and routes, where `.` also matches a newline, so that an attacker can't
    /// evade a pattern with a multiline command.
    RegexDotAll,
    /// `rcontains`: an unanchored Perl-style regex. Not available in Falco.
    RegexContains,
    In,
    Intersects,
    PathMatch,
}

impl Operator {
    pub fn text(self) -> &'static str {
        match self {
            Self::Equal => "=",
            Self::NotEqual => "!=",
            Self::Less => "<",
            Self::LessEqual => "<=",
            Self::Greater => ">",
            Self::GreaterEqual => ">=",
            Self::Contains => "contains",
            Self::IgnoreCaseContains => "icontains",
            Self::BytesContain => "bcontains",
            Self::StartsWith => "startswith",
            Self::BytesStartWith => "bstartswith",
            Self::EndsWith => "endswith",
            Self::Glob => "glob",
            Self::IgnoreCaseGlob => "iglob",
            Self::Regex | Self::RegexDotAll => "regex",
            Self::RegexContains => "rcontains",
            Self::In => "in",
            Self::Intersects => "intersects",
            Self::PathMatch => "pmatch",
        }
    }

    /// Returns whether the right-hand side is a list.
    pub fn takes_list(self) -> bool {
        matches!(self, Self::In | Self::Intersects | Self::PathMatch)
    }

    /// Returns whether this is `<`, `<=`, `>` or `>=`.
    pub fn is_ordering(self) -> bool {
        matches!(
            self,
            Self::Less | Self::LessEqual | Self::Greater | Self::GreaterEqual
        )
    }
}

/// How many values on the right-hand side must match.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Modifier {
    /// Exactly one value.
    OneOf,
    /// At least one value.
    AnyOf,
    /// All values. An empty list never matches.
    AllOf,
}

impl Modifier {
    pub const ALL: [Self; 3] = [Self::OneOf, Self::AnyOf, Self::AllOf];

    /// Returns the modifier's name in Falco.
    pub fn name(self) -> &'static str {
        match self {
            Self::OneOf => "oneof",
            Self::AnyOf => "anyof",
            Self::AllOf => "allof",
        }
    }
}
