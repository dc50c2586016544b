//! The Prometheus text format, version 0.0.4.

use std::fmt::Display;

use metrics::{Key, Label};
use metrics_exporter_prometheus::LabelSet;
use metrics_exporter_prometheus::formatting::{
    write_help_line, write_metric_line, write_type_line,
};
use metrics_util::storage::Histogram;

/// Value of the `Content-Type` header.
pub(crate) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Type of a metric family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FamilyKind {
    Counter,
    Gauge,
    Histogram,
}

/// A metric family.
#[derive(Debug, Clone, Copy)]
pub(super) struct Family {
    pub(super) name: &'static str,
    pub(super) kind: FamilyKind,
    pub(super) help: &'static str,
}

pub(super) const fn counter(name: &'static str, help: &'static str) -> Family {
    Family {
        name,
        kind: FamilyKind::Counter,
        help,
    }
}

pub(super) const fn gauge(name: &'static str, help: &'static str) -> Family {
    Family {
        name,
        kind: FamilyKind::Gauge,
        help,
    }
}

pub(super) const fn histogram(name: &'static str, help: &'static str) -> Family {
    Family {
        name,
        kind: FamilyKind::Histogram,
        help,
    }
}

/// Label names and values.
pub(super) type Labels<'a> = &'a [(&'a str, &'a str)];

/// A builder for a scrape response.
#[derive(Debug, Default)]
pub(super) struct Exposition {
    text: String,
}

impl Exposition {
    /// Starts a family. The format requires all of its samples to follow immediately.
    pub(super) fn family(&mut self, family: Family) -> Samples<'_> {
        let kind = match family.kind {
            FamilyKind::Counter => "counter",
            FamilyKind::Gauge => "gauge",
            FamilyKind::Histogram => "histogram",
        };
        write_help_line(&mut self.text, family.name, None, None, family.help);
        write_type_line(&mut self.text, family.name, None, None, kind);
        Samples {
            exposition: self,
            name: family.name,
        }
    }

    /// Writes a family with a single unlabeled sample.
    pub(super) fn single(&mut self, family: Family, value: impl Display) {
        self.family(family).sample(&[], value);
    }

    /// Writes a family with one label, given pairs of label value and sample value.
    pub(super) fn by_label<'a>(
        &mut self,
        family: Family,
        label: &str,
        values: impl IntoIterator<Item = (&'a str, impl Display)>,
    ) {
        let mut samples = self.family(family);
        for (label_value, value) in values {
            samples.sample(&[(label, label_value)], value);
        }
    }

    pub(super) fn finish(self) -> String {
        self.text
    }
}

/// Writes the samples of one family.
pub(super) struct Samples<'a> {
    exposition: &'a mut Exposition,
    name: &'static str,
}

impl Samples<'_> {
    pub(super) fn sample(&mut self, labels: Labels<'_>, value: impl Display) {
        self.write(None, labels, None, value);
    }

    pub(super) fn histogram(&mut self, labels: Labels<'_>, histogram: &Histogram) {
        for (bound, count) in histogram.buckets() {
            self.write(Some("bucket"), labels, Some(&bound.to_string()), count);
        }
        self.write(Some("bucket"), labels, Some("+Inf"), histogram.count());
        self.write(Some("sum"), labels, None, histogram.sum());
        self.write(Some("count"), labels, None, histogram.count());
    }

    fn write(
        &mut self,
        suffix: Option<&'static str>,
        labels: Labels<'_>,
        bound: Option<&str>,
        value: impl Display,
    ) {
        let labels: Vec<Label> = labels
            .iter()
            .map(|(name, value)| Label::new((*name).to_owned(), (*value).to_owned()))
            .collect();
        let labels =
            LabelSet::from_key_and_global(&Key::from_parts(self.name, labels), &Default::default());
        write_metric_line(
            &mut self.exposition.text,
            self.name,
            suffix,
            &labels,
            bound.map(|bound| ("le", bound)),
            value,
            None,
        );
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn output_is_in_prometheus_format() {
        let mut exposition = Exposition::default();
        exposition
            .family(gauge("plain", "Nothing special."))
            .sample(&[], 7);

        // Backslashes, quotes and line breaks in a label must be escaped.
        let mut samples = exposition.family(counter("labeled_total", "With labels."));
        samples.sample(&[("path", "C:\\x \"y\"\nz"), ("empty", "")], 1);

        let mut latency = Histogram::new(&[0.5, 1.0]).unwrap();
        latency.record_many(&[0.25, 1.0, 6.0]);
        let mut samples = exposition.family(histogram("latency_seconds", "Request latency."));
        samples.histogram(&[("receiver", "pager")], &latency);

        expect![[r#"
            # HELP plain Nothing special.
            # TYPE plain gauge
            plain 7
            # HELP labeled_total With labels.
            # TYPE labeled_total counter
            labeled_total{path="C:\\x \"y\"\nz",empty=""} 1
            # HELP latency_seconds Request latency.
            # TYPE latency_seconds histogram
            latency_seconds_bucket{receiver="pager",le="0.5"} 1
            latency_seconds_bucket{receiver="pager",le="1"} 2
            latency_seconds_bucket{receiver="pager",le="+Inf"} 3
            latency_seconds_sum{receiver="pager"} 7.25
            latency_seconds_count{receiver="pager"} 3
        "#]]
        .assert_eq(&exposition.finish());
    }
}
