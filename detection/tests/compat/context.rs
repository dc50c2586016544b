//! Maps the event names used in the test cases to fixtures.

use tiercel_alert::Timestamp;
use tiercel_detection::field::{EventView, FieldRef, Fields, Value};
use tiercel_detection::{Event, EventKind, FieldMap, OutputContext};

use crate::events;

/// An event, plus extra fields that an `Event` can't represent.
pub(crate) struct Context {
    event: Event,
    output: OutputContext,
    extra_fields: FieldMap,
}

/// Maps each mock field from Falco's tests to a real field of the same type.
const MOCK_FIELDS: [(&str, &str); 5] = [
    ("c.true", "proc.env[true]"),
    ("c.false", "proc.env[false]"),
    ("c.singlequote", "proc.env[singlequote]"),
    ("c.doublequote", "proc.env[doublequote]"),
    ("c.buffer", "evt.buffer"),
];

/// Replaces the fields that exist only in Falco's tests.
pub(crate) fn replace_mock_fields(condition: &str) -> String {
    let mut text = condition.to_owned();
    for (mock, real) in MOCK_FIELDS {
        let mut from = 0;
        while let Some(at) = text[from..].find(mock).map(|at| from + at) {
            let is_word = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_');
            let is_inside_word =
                text[..at].ends_with(is_word) || text[at + mock.len()..].starts_with(is_word);
            from = at
                + if is_inside_word {
                    mock.len()
                } else {
                    real.len()
                };
            if !is_inside_word {
                text.replace_range(at..at + mock.len(), real);
            }
        }
    }
    text
}

/// Returns the fixture for an event name from the test case files, such as `E4`. U+FFFD stands in
/// for an invalid UTF-8 byte; `extra_fields_json` supplies the real bytes.
pub(crate) fn by_name(name: &str) -> Option<Context> {
    let event = match name {
        "E0" | "E17" => events::execve("myexe", &["bash", "init"]),
        "E1" => events::getcwd(),
        "E2" => events::read(b"hello"),
        "E3" => events::read(b"a\0b"),
        "E4" => events::open(1, "/opt/dir/SUBDIR/file.txt"),
        "E5" => events::connect("172.40.111.222", "142.251.111.147"),
        "E6" => events::connect("::1", "2001:4860:4860::8888"),
        "E7" => events::epoll_create(),
        "E7b" => events::open(-1, "/tmp/the_file"),
        "E8" => events::open(3, "/opt/dir/subdir/file.txt"),
        "E9" => events::open(3, "/tmp/file_to_run"),
        "E9s" => events::socket(),
        "E9r" => events::read(&[1, 2, 3, 4, 5, 6]),
        "E10" => events::execve("good-exe", &["bash", "bash", "bash", "bash", "init"]),
        "E11" => events::read(b"gigi"),
        "E12" => events::open(3, "/p\u{fffd}/q\u{fffd}"),
        "E13" => events::execve("bad\u{fffd}", &["bash", "init"]),
        "E14" => events::rename(),
        "E15" => events::open_by_handle_at("/tmp/a\u{fffd}"),
        "E16" => events::chdir("/tmp/c\u{fffd}"),
        _ => return None,
    };
    let extra_fields = FieldMap::parse(extra_fields_json(name)).expect("fields are in the catalog");
    let output = OutputContext::new("test".into(), jiff::tz::TimeZone::UTC);
    Some(Context {
        event,
        output,
        extra_fields,
    })
}

/// Returns the fields that an `Event` can't hold because they exist only in Falco's tests or
/// contain invalid UTF-8 (the `ff` bytes in the hex strings).
fn extra_fields_json(name: &str) -> &'static str {
    match name {
        "E0" => {
            r#"{"proc.env[true]": "1", "proc.env[false]": "0", "proc.env[singlequote]": "hello 'quoted'",
                "proc.env[doublequote]": "hello \"quoted\""}"#
        }
        "E12" => {
            r#"{"fd.name": {"hex": "2f70ff2f71ff"}, "fd.nameraw": {"hex": "2f70ff2f71ff"},
                "fd.directory": {"hex": "2f70ff"}, "fd.filename": {"hex": "71ff"},
                "evt.arg.name": {"hex": "2f70ff2f71ff"}, "evt.arg[1]": {"hex": "2f70ff2f71ff"},
                "evt.rawarg.name": {"hex": "2f70ff2f71ff"}, "evt.abspath": {"hex": "2f70ff2f71ff"},
                "fs.path.name": {"hex": "2f70ff2f71ff"}, "fs.path.nameraw": {"hex": "2f70ff2f71ff"}}"#
        }
        "E13" => {
            r#"{"proc.name": {"hex": "626164ff"}, "proc.exe": {"hex": "2f62696e2f626164ff"},
                "proc.exepath": {"hex": "2f62696e2f626164ff"}, "proc.cmdline": {"hex": "626164ff"},
                "evt.arg.comm": {"hex": "626164ff"}, "evt.arg.exe": {"hex": "2f62696e2f626164ff"}}"#
        }
        "E14" => {
            r#"{"fs.path.source": {"hex": "2f746d702f73ff"}, "fs.path.sourceraw": {"hex": "2f746d702f73ff"},
                "fs.path.target": {"hex": "2f746d702f74ff"}, "fs.path.targetraw": {"hex": "2f746d702f74ff"},
                "evt.arg.oldpath": {"hex": "2f746d702f73ff"}, "evt.arg.newpath": {"hex": "2f746d702f74ff"}}"#
        }
        "E15" => {
            r#"{"evt.abspath": {"hex": "2f746d702f61ff"}, "fd.name": {"hex": "2f746d702f61ff"},
                "fd.directory": "/tmp", "fd.filename": {"hex": "61ff"}, "evt.arg.path": {"hex": "2f746d702f61ff"}}"#
        }
        "E16" => {
            r#"{"proc.cwd": {"hex": "2f746d702f63ff2f"}, "evt.arg.path": {"hex": "2f746d702f63ff"}}"#
        }
        _ => "{}",
    }
}

impl Fields for Context {
    fn value(&self, field: &FieldRef) -> Option<Value<'_>> {
        let view = EventView::new(&self.event, &self.output);
        self.extra_fields
            .value(field)
            .or_else(|| view.value(field).map(Value::into_owned))
    }

    fn any_value(&self, field: &FieldRef, test: impl FnMut(&Value<'_>) -> bool) -> bool {
        match self.extra_fields.value(field) {
            Some(_) => self.extra_fields.any_value(field, test),
            None => EventView::new(&self.event, &self.output).any_value(field, test),
        }
    }

    fn kind(&self) -> Option<EventKind> {
        Some(self.event.kind)
    }

    fn time(&self) -> Timestamp {
        self.event.time
    }
}
