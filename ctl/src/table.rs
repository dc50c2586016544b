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

    /// Removes these columns.
    pub(crate) fn without_wide(mut self) -> Self {
        self.rows
            .iter_mut()
            .for_each(|row| row.truncate(self.narrow));
        self
    }

    pub(crate) fn row(&mut self, cells: &[&str]) {
        self.rows
            .push(cells.iter().map(|cell| (*cell).to_owned()).collect());
    }

    /// Returns the lines without trailing spaces.
    pub(crate) fn lines(&self) -> Vec<String> {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let width = |column: usize| {
            self.rows
                .iter()
                .filter_map(|row| row.get(column))
                .map(|cell| cell.chars().count())
                .max()
                .unwrap_or(0)
        };
        let widths: Vec<usize> = (0..columns).map(width).collect();
        self.rows.iter().map(|row| line(row, &widths)).collect()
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
