//! Rules for converting legacy events to the current format.
//!
//! Older `.scap` files split each syscall into an enter event and an exit event. In the current
//! format, the exit event carries all the parameters.

/// How to handle a legacy event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ConversionRule {
    /// Save this enter event's parameters for its exit event, and skip the event.
    Store,
    /// Return the event unchanged.
    Pass,
    /// Save this enter event's parameters for its exit event, and also return the event.
    StoreAndPass,
    /// Append one parameter for each of the conversion's `sources`.
    Extend,
    /// Change the event's type to this code, and replace its parameters with one for each of the
    /// conversion's `sources`.
    Become(u16),
}

/// The source of one parameter in a converted event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ParameterSource {
    /// One of the event's own parameters.
    Own(u8),
    /// A parameter from the enter event, or zero if that event is missing.
    Enter(u8),
    /// A parameter from the enter event, or empty if that event is missing.
    EnterOrEmpty(u8),
    Empty,
    Zero,
    /// A container's JSON description, built from the legacy event's parameters.
    ContainerJson,
}

/// The conversion for events with a given type code and parameter count.
#[derive(Debug)]
pub(super) struct Conversion {
    pub(super) code: u16,
    pub(super) parameter_count: u8,
    pub(super) rule: ConversionRule,
    pub(super) sources: &'static [ParameterSource],
}

pub(super) const fn conversion(
    code: u16,
    parameter_count: u8,
    rule: ConversionRule,
    sources: &'static [ParameterSource],
) -> Conversion {
    Conversion {
        code,
        parameter_count,
        rule,
        sources,
    }
}
