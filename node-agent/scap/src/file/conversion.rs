//! Rules for converting legacy events to the current format.

/// How to handle a legacy event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ConversionRule {
    /// Save this enter event's parameters for its exit event, and skip the event.
    Store,
    /// Return the event unchanged.
    Pass,
    /// Save this enter event's parameters for its exit event, and also return the event.
    StoreAndPass,
    /// Append the parameters that the steps describe.
    Extend,
    /// Change the event to this code, and rebuild its parameters from the steps.
    Become(u16),
}

/// The source of one parameter in a converted event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// One of the event's own parameters.
    Own(u8),
    /// A parameter from the enter event, or zero if that event is missing.
    Enter(u8),
    /// A parameter from the enter event, or empty if that event is missing.
    EnterOrEmpty(u8),
    Empty,
    /// A zero value.
    Default,
    /// A container's JSON description, built from the legacy event's parameters.
    ContainerJson,
}

/// The conversion for events with a given code and parameter count.
#[derive(Debug)]
pub(super) struct Conversion {
    pub(super) code: u16,
    pub(super) parameter_count: u8,
    pub(super) rule: ConversionRule,
    pub(super) steps: &'static [Step],
}

pub(super) const fn conversion(
    code: u16,
    parameter_count: u8,
    rule: ConversionRule,
    steps: &'static [Step],
) -> Conversion {
    Conversion {
        code,
        parameter_count,
        rule,
        steps,
    }
}
