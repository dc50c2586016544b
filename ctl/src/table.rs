//! Text tables with aligned columns.

/// A table with a header row.
#[derive(Debug)]
pub(crate) struct Table {
    rows: Vec<Vec<String>>,
    /// Number of columns that are always shown.
    narrow_columns: usize,
}

impl Table {
    pub(crate) fn new(header: &[&str]) -> Self {
        Self {
            rows: vec![header.iter().map(|text| (*text).to_owned()).collect()],
            narrow_columns: usize::MAX,
        }
    }

    /// Adds columns that are shown only with `--output wide`.
    pub(crate) fn with_wide_columns(mut self, header: &[&str]) -> Self {
        self.narrow_columns = self.rows[0].len();
        self.rows[0].extend(header.iter().map(|text| (*text).to_owned()));
        self
    }

    /// Removes the columns added by [`Self::with_wide_columns`].
    pub(crate) fn without_wide_columns(mut self) -> Self {
        for row in &mut self.rows {
            row.truncate(self.narrow_columns);
        }
        self
    }

    pub(crate) fn row(&mut self, cells: &[&str]) {
        self.rows
            .push(cells.iter().map(|cell| (*cell).to_owned()).collect());
    }

    /// Returns the header and rows, aligned and without trailing spaces.
    pub(crate) fn lines(&self) -> Vec<String> {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let widths: Vec<usize> = (0..columns).map(|column| self.width(column)).collect();
        self.rows
            .iter()
            .map(|row| format_row(row, &widths))
            .collect()
    }

    /// Returns the aligned rows without the header.
    pub(crate) fn body_lines(&self) -> Vec<String> {
        self.lines().split_off(1)
    }

    /// Returns the width of the column's longest cell, in characters.
    fn width(&self, column: usize) -> usize {
        let cells = self.rows.iter().filter_map(|row| row.get(column));
        cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
    }
}

fn format_row(row: &[String], widths: &[usize]) -> String {
    let padded = row
        .iter()
        .zip(widths)
        .map(|(cell, width)| format!("{cell:width$}"));
    padded.collect::<Vec<_>>().join("  ").trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aligns_columns_by_char_count() {
        let mut table = Table::new(&["NAME", "N"]);
        table.row(&["é", "1"]);
        table.row(&["longer", "22"]);
        assert_eq!(table.lines(), ["NAME    N", "é       1", "longer  22"]);

        let mut table = Table::new(&["NAME"]).with_wide_columns(&["TARGET"]);
        table.row(&["a", "b"]);
        assert_eq!(table.lines(), ["NAME  TARGET", "a     b"]);
        assert_eq!(table.without_wide_columns().lines(), ["NAME", "a"]);
    }
}
