//! Encodes alerts as OCSF Detection Findings
//! (https://schema.ocsf.io/1.1.0/classes/detection_finding) in Parquet.

use std::sync::Arc;

use parquet::basic::Compression;
use parquet::data_type::{ByteArray, ByteArrayType, DataType, Int32Type, Int64Type};
use parquet::errors::Result;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::parser::parse_message_type;
use tiercel_alert::Priority;

use crate::receivers::batches::Item;

/// The Parquet schema. [`encode_parquet`] must write the columns in this order.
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

const ACTIVITY_CREATE: i32 = 1;
const CATEGORY_FINDINGS: i32 = 2;
const CLASS_DETECTION_FINDING: i32 = 2004;
const DEVICE_TYPE_UNKNOWN: i32 = 0;

/// An alert's timestamp is trusted only if it is at most this far from the arrival time. Security
/// Lake partitions its S3 objects by day, so a sender could otherwise forge timestamps to force one
/// object per alert.
const CLOCK_SKEW_MAX_MS: u64 = 30 * 24 * 3_600_000;

pub(super) fn event_time_ms(item: &Item) -> i64 {
    let time = Some(item.alert.time.0 / 1_000_000)
        .filter(|time| time.abs_diff(item.at.0) <= CLOCK_SKEW_MAX_MS);
    i64::try_from(time.unwrap_or(item.at.0)).unwrap_or_default()
}

/// Encodes `items` as a Parquet file with one row per item.
pub(super) fn encode_parquet(items: &[&Item]) -> Result<Vec<u8>> {
    let properties = WriterProperties::builder()
        .set_compression(Compression::SNAPPY)
        .build();
    let mut file = SerializedFileWriter::new(
        Vec::new(),
        Arc::new(parse_message_type(SCHEMA)?),
        Arc::new(properties),
    )?;
    let mut row_group = file.next_row_group()?;

    // Columns `activity_id` through `time`.
    let constant_column = |number: i32| vec![number; items.len()];
    let severities = items
        .iter()
        .map(|item| severity(item.alert.priority))
        .collect();
    for numbers in [
        constant_column(ACTIVITY_CREATE),
        constant_column(CATEGORY_FINDINGS),
        constant_column(CLASS_DETECTION_FINDING),
        severities,
    ] {
        write_column::<Int32Type>(&mut row_group, &numbers, None)?;
    }

    // OCSF derives `type_uid` from the class and activity.
    let type_uids = vec![i64::from(CLASS_DETECTION_FINDING * 100 + ACTIVITY_CREATE); items.len()];
    write_column::<Int64Type>(&mut row_group, &type_uids, None)?;
    let times: Vec<_> = items.iter().map(|item| event_time_ms(item)).collect();
    write_column::<Int64Type>(&mut row_group, &times, None)?;

    // Columns `message` through `device.type_id`.
    let getters: [fn(&Item) -> &str; _] = [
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
    for getter in getters {
        let column: Vec<_> = items.iter().map(|item| getter(item).into()).collect();
        write_column::<ByteArrayType>(&mut row_group, &column, None)?;
    }
    write_column::<Int32Type>(&mut row_group, &constant_column(DEVICE_TYPE_UNKNOWN), None)?;

    // The `unmapped` map is stored as a key column and a value column.
    let mut repetitions = Vec::new();
    let mut keys = Vec::new();
    let mut values = Vec::new();
    for (index, (key, value)) in items.iter().flat_map(|item| unmapped(item).enumerate()) {
        // Repetition level 0 starts a new row's map, and 1 continues it.
        repetitions.push(i16::from(index > 0));
        keys.push(key);
        values.push(value);
    }
    for strings in [keys, values] {
        write_column::<ByteArrayType>(&mut row_group, &strings, Some(&repetitions))?;
    }

    row_group.close()?;
    file.into_inner()
}

/// Writes the next column. Map columns need `repetitions`: 0 for each row's first entry and 1 for
/// the rest. Every row must have at least one entry.
fn write_column<T: DataType>(
    row_group: &mut SerializedRowGroupWriter<'_, Vec<u8>>,
    values: &[T::T],
    repetitions: Option<&[i16]>,
) -> Result<()> {
    let mut column = row_group
        .next_column()?
        .expect("schema should have another column");
    let definitions = repetitions.map(|_| vec![1; values.len()]);
    column
        .typed::<T>()
        .write_batch(values, definitions.as_deref(), repetitions)?;
    column.close()
}

/// Returns the alert values that have no OCSF attribute: source, tags and output fields.
fn unmapped(item: &Item) -> impl Iterator<Item = (ByteArray, ByteArray)> {
    let metadata = [
        ("source", item.alert.source.to_string()),
        ("tags", item.alert.tags.join(",")),
    ];
    let fields = item
        .alert
        .fields
        .iter()
        .map(|(name, value)| (&**name, value.to_strings().join(",")));
    let fields =
        fields.filter(|(name, value)| !value.is_empty() && !["source", "tags"].contains(name));
    metadata
        .into_iter()
        .chain(fields)
        .map(|(name, value)| (name.into(), value.into_bytes().into()))
}

/// Maps a priority to an OCSF severity, from 1 (Informational) to 6 (Fatal), as falcosidekick does.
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
