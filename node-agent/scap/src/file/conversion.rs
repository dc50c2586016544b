//! Rules that convert older forms of an event to the current one.

/// What to do with an event of an older form.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ConversionRule {
    /// Keep the parameters of this enter event for its exit event, and do not return the event.
    Store,
    /// Return the event unchanged.
    Pass,
    /// Keep the parameters of this enter event for its exit event, and return the event as well.
    StoreAndPass,
    /// Append the parameters that the steps describe.
    Extend,
    /// Replace the event by one with this code, whose parameters the steps describe.
    Become(u16),
}

/// Where one parameter of the converted event comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Parameter of the event itself.
    Own(u8),
    /// Parameter of the enter event, or zero if there is none.
    Entry(u8),
    /// Parameter of the enter event, or empty if there is none.
    EntryOrEmpty(u8),
    Empty,
    /// The value zero.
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
