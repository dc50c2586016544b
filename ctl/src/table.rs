//! Text tables with aligned columns.

/// Rows below a heading.
#[derive(Debug)]
pub(crate) struct Table {
    rows: Vec<Vec<String>>,
    /// Number of columns that are always shown.
    narrow: usize,
}

impl Table {
    pub(crate) fn new(heading: &[&str]) -> Self {
        Self {
            rows: vec![heading.iter().map(|text| (*text).to_owned()).collect()],
            narrow: usize::MAX,
        }
    }

    /// Adds columns that are shown only with `--output wide`.
    pub(crate) fn with_wide(mut self, heading: &[&str]) -> Self {
        self.narrow = self.rows[0].len();
        self.rows[0].extend(heading.iter().map(|text| (*text).to_owned()));
        self
    }

    /// Removes the columns that [`Self::with_wide`] has added.
    pub(crate) fn without_wide(mut self) -> Self {
        for row in &mut self.rows {
            row.truncate(self.narrow);
        }
        self
    }

    pub(crate) fn row(&mut self, cells: &[&str]) {
        self.rows
            .push(cells.iter().map(|cell| (*cell).to_owned()).collect());
    }

    /// Returns the heading and the rows, aligned and without trailing spaces.
    pub(crate) fn lines(&self) -> Vec<String> {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let widths: Vec<usize> = (0..columns).map(|column| self.width(column)).collect();
        self.rows.iter().map(|row| line(row, &widths)).collect()
    }

    /// Returns the aligned rows without the heading.
    pub(crate) fn body_lines(&self) -> Vec<String> {
        self.lines().split_off(1)
    }

    /// Returns the number of characters in the longest cell of a column.
    fn width(&self, column: usize) -> usize {
        let cells = self.rows.iter().filter_map(|row| row.get(column));
        cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
    }
}

fn line(row: &[String], widths: &[usize]) -> String {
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
    fn columns_are_aligned_by_characters() {
        let mut table = Table::new(&["NAME", "N"]);
        table.row(&["é", "1"]);
        table.row(&["longer", "22"]);
        assert_eq!(table.lines(), ["NAME    N", "é       1", "longer  22"]);

        let mut table = Table::new(&["NAME"]).with_wide(&["TARGET"]);
        table.row(&["a", "b"]);
        assert_eq!(table.lines(), ["NAME  TARGET", "a     b"]);
        assert_eq!(table.without_wide().lines(), ["NAME", "a"]);
    }
}
