//! Alerts submitted to the uplink.

use tiercel_alert::Alert;
use tiercel_proto::response::Record;
use tiercel_proto::v1;

/// An alert on its way to the spool.
#[derive(Debug, Clone)]
pub struct OutgoingAlert {
    pub alert: Alert,
    /// If the alert reports a response action, such as killing a process, the record of that
    /// action. The alert and the record are stored and acked as one item.
    pub response: Option<Box<Record>>,
}

impl From<Alert> for OutgoingAlert {
    fn from(alert: Alert) -> Self {
        Self {
            alert,
            response: None,
        }
    }
}

impl From<&OutgoingAlert> for v1::Alert {
    fn from(outgoing: &OutgoingAlert) -> Self {
        let record = outgoing.response.as_deref().cloned();
        Self {
            response: record.map(|record| Box::new(record.into())),
            ..Self::from(&outgoing.alert)
        }
    }
}
