//! Rules that convert older forms of an event to the current one.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ConversionRule {
    /// An enter event: keep its parameters until the exit event.
    Store,
    /// No change.
    Pass,
    /// Keep the parameters, and return the event as well.
    StoreAndPass,
    /// Append parameters.
    Extend,
    /// Replace by another event type.
    Become(u16),
}

/// Source of one parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Parameter of the event itself.
    Own(u8),
    /// Parameter of the enter event, or zero if there is none.
    Entry(u8),
    /// Parameter of the enter event, or empty if there is none.
    EntryOrEmpty(u8),
    Empty,
    /// Zero.
    Default,
    /// JSON description of a container, built from the parameters of the older event.
    ContainerJson,
}

/// Conversion of events with this code and number of parameters.
#[derive(Debug)]
pub(super) struct Conversion {
    pub(super) code: u16,
    pub(super) parameters: u8,
    pub(super) rule: ConversionRule,
    pub(super) steps: &'static [Step],
}

pub(super) const fn conversion(
    code: u16,
    parameters: u8,
    rule: ConversionRule,
    steps: &'static [Step],
) -> Conversion {
    Conversion {
        code,
        parameters,
        rule,
        steps,
    }
}
