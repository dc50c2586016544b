//! Alerts as Detection Findings (https://schema.ocsf.io/1.1.0/classes/detection_finding) in a Parquet file.

use std::sync::Arc;

use parquet::basic::Compression;
use parquet::data_type::{ByteArray, ByteArrayType, DataType, Int32Type, Int64Type};
use parquet::errors::Result;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::parser::parse_message_type;
use tiercel_alert::Priority;

use crate::receivers::batches::Item;

/// `parquet` writes the columns in this order.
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

/// Activity Create of the class, which is in the category Findings.
const ACTIVITY: i32 = 1;
const CATEGORY: i32 = 2;
const CLASS: i32 = 2004;
const UNKNOWN_DEVICE: i32 = 0;

/// An alert may be this much older or newer than its arrival. Otherwise a sender could make each of its alerts an object.
const CLOCK_ERROR_MAX_MS: u64 = 30 * 24 * 3_600_000;

/// Returns the time of the event, in milliseconds.
pub(super) fn time(item: &Item) -> i64 {
    let time = Some(item.alert.time.0 / 1_000_000)
        .filter(|time| time.abs_diff(item.at.0) <= CLOCK_ERROR_MAX_MS);
    i64::try_from(time.unwrap_or(item.at.0)).unwrap_or_default()
}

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
    let same = |number: i32| vec![number; items.len()];
    let severities = items
        .iter()
        .map(|item| severity(item.alert.priority))
        .collect();
    for numbers in [same(ACTIVITY), same(CATEGORY), same(CLASS), severities] {
        write::<Int32Type>(&mut rows, &numbers, None)?;
    }
    write::<Int64Type>(
        &mut rows,
        &vec![i64::from(CLASS * 100 + ACTIVITY); items.len()],
        None,
    )?;
    write::<Int64Type>(
        &mut rows,
        &items.iter().map(|item| time(item)).collect::<Vec<_>>(),
        None,
    )?;
    let texts: [fn(&Item) -> &str; _] = [
        |item| &item.alert.output,
        |item| &item.json,
        |_| "1.1.0",
        |item| &item.id,
        |_| "Tiercel",
        |_| "Tiercel",
        |item| &item.key,
        |item| &item.alert.rule,
        |item| &item.alert.hostname,
    ];
    for text in texts {
        write::<ByteArrayType>(
            &mut rows,
            &items
                .iter()
                .map(|item| text(item).into())
                .collect::<Vec<_>>(),
            None,
        )?;
    }
    write::<Int32Type>(&mut rows, &same(UNKNOWN_DEVICE), None)?;
    let entries = items.iter().flat_map(|item| unmapped(item).enumerate());
    let (repetitions, (keys, values)): (Vec<_>, (Vec<_>, Vec<_>)) = entries
        .map(|(index, entry)| (i16::from(index > 0), entry))
        .unzip();
    for texts in [keys, values] {
        write::<ByteArrayType>(&mut rows, &texts, Some(&repetitions))?;
    }
    rows.close()?;
    file.into_inner()
}

/// Writes the next column. That of a map has `repetitions`: 0 for the first entry of each row. No map is empty.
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

/// From Informational to Fatal, as falcosidekick.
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
