//! Alerts as Detection Findings (https://schema.ocsf.io/1.1.0/classes/detection_finding) in a
//! Parquet file.

use std::sync::Arc;

use parquet::basic::Compression;
use parquet::data_type::{ByteArray, ByteArrayType, DataType, Int32Type, Int64Type};
use parquet::errors::Result;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::parser::parse_message_type;
use tiercel_alert::Priority;

use crate::receivers::batches::Item;

/// The function [`parquet()`] must write the columns in the order of this schema.
const SCHEMA: &str = "message detection_finding {
    required int32 activity_id;
    required int32 category_uid;
    required int32 class_uid;
    required int32 severity_id;
    required int64 type_uid;
    required int64 time;
    required binary message (STRING);
    required binary raw_data (STRING);
    required group metadata {
        required binary version (STRING);
        required binary uid (STRING);
        required group product { required binary name (STRING); required binary vendor_name (STRING); }
    }
    required group finding_info { required binary uid (STRING); required binary title (STRING); }
    required group device { required binary hostname (STRING); required int32 type_id; }
    required group unmapped (MAP) {
        repeated group key_value { required binary key (STRING); required binary value (STRING); }
    }
}";

/// The IDs of OCSF for the activity Create, the category Findings and the class Detection Finding.
const ACTIVITY: i32 = 1;
const CATEGORY: i32 = 2;
const CLASS: i32 = 2004;
const UNKNOWN_DEVICE: i32 = 0;

/// The time of an alert is used only if it is this close to the time of its arrival. Each day has
/// its own object, so a sender could otherwise cause one object for each of its alerts.
const CLOCK_ERROR_MAX_MS: u64 = 30 * 24 * 3_600_000;

/// Returns the time of the event, in milliseconds.
pub(super) fn time(item: &Item) -> i64 {
    let time = Some(item.alert.time.0 / 1_000_000)
        .filter(|time| time.abs_diff(item.at.0) <= CLOCK_ERROR_MAX_MS);
    i64::try_from(time.unwrap_or(item.at.0)).unwrap_or_default()
}

/// Returns a Parquet file with a row for each item, in the event format OCSF. It is written column
/// by column: each call of `write` fills the next column of [`SCHEMA`].
pub(super) fn parquet(items: &[&Item]) -> Result<Vec<u8>> {
    let properties = WriterProperties::builder()
        .set_compression(Compression::SNAPPY)
        .build();
    let mut file = SerializedFileWriter::new(
        Vec::new(),
        Arc::new(parse_message_type(SCHEMA)?),
        Arc::new(properties),
    )?;
    let mut rows = file.next_row_group()?;

    // The columns from `activity_id` to `time`. The last argument of `write` is `None` for each
    // column that has exactly one value in each row.
    let constant_column = |number: i32| vec![number; items.len()];
    let severities = items
        .iter()
        .map(|item| severity(item.alert.priority))
        .collect();
    for numbers in [
        constant_column(ACTIVITY),
        constant_column(CATEGORY),
        constant_column(CLASS),
        severities,
    ] {
        write::<Int32Type>(&mut rows, &numbers, None)?;
    }

    // OCSF defines `type_uid` as this combination of the class and the activity.
    let type_uids = vec![i64::from(CLASS * 100 + ACTIVITY); items.len()];
    write::<Int64Type>(&mut rows, &type_uids, None)?;
    let times: Vec<_> = items.iter().map(|item| time(item)).collect();
    write::<Int64Type>(&mut rows, &times, None)?;

    // The columns from `message` to `device.type_id`.
    let texts: [fn(&Item) -> &str; _] = [
        |item| &item.alert.output,   // message
        |item| &item.json,           // raw_data
        |_| "1.1.0",                 // metadata.version
        |item| &item.id,             // metadata.uid
        |_| "Tiercel",               // metadata.product.name
        |_| "Tiercel",               // metadata.product.vendor_name
        |item| &item.key,            // finding_info.uid
        |item| &item.alert.rule,     // finding_info.title
        |item| &item.alert.hostname, // device.hostname
    ];
    for text in texts {
        let column: Vec<_> = items.iter().map(|item| text(item).into()).collect();
        write::<ByteArrayType>(&mut rows, &column, None)?;
    }
    write::<Int32Type>(&mut rows, &constant_column(UNKNOWN_DEVICE), None)?;

    // The map `unmapped` is a column of keys and a column of values.
    let mut repetitions = Vec::new();
    let mut keys = Vec::new();
    let mut values = Vec::new();
    for (index, (key, value)) in items.iter().flat_map(|item| unmapped(item).enumerate()) {
        // In Parquet, the repetition level 0 starts the map of a new row, and 1 continues it.
        repetitions.push(i16::from(index > 0));
        keys.push(key);
        values.push(value);
    }
    for texts in [keys, values] {
        write::<ByteArrayType>(&mut rows, &texts, Some(&repetitions))?;
    }

    rows.close()?;
    file.into_inner()
}

/// Writes the next column. A column of a map needs `repetitions`, which has 0 for the first entry
/// of each row and 1 for further entries. Every row must have at least one entry.
fn write<T: DataType>(
    rows: &mut SerializedRowGroupWriter<'_, Vec<u8>>,
    values: &[T::T],
    repetitions: Option<&[i16]>,
) -> Result<()> {
    let mut column = rows.next_column()?.expect("the schema has each column");
    let definitions = repetitions.map(|_| vec![1; values.len()]);
    column
        .typed::<T>()
        .write_batch(values, definitions.as_deref(), repetitions)?;
    column.close()
}

/// Returns the values of an alert for which OCSF has no attribute: source, tags and output fields.
fn unmapped(item: &Item) -> impl Iterator<Item = (ByteArray, ByteArray)> {
    let own = [
        ("source", item.alert.source.to_string()),
        ("tags", item.alert.tags.join(",")),
    ];
    let fields = item
        .alert
        .fields
        .iter()
        .map(|(name, value)| (&**name, value.texts().join(",")));
    let fields =
        fields.filter(|(name, value)| !value.is_empty() && !["source", "tags"].contains(name));
    own.into_iter()
        .chain(fields)
        .map(|(name, value)| (name.into(), value.into_bytes().into()))
}

/// Returns the severity of OCSF, from 1 (Informational) to 6 (Fatal), as falcosidekick does.
fn severity(priority: Priority) -> i32 {
    match priority {
        Priority::Debug | Priority::Informational => 1,
        Priority::Notice => 2,
        Priority::Warning => 3,
        Priority::Error => 4,
        Priority::Critical => 5,
        Priority::Alert | Priority::Emergency => 6,
    }
}
