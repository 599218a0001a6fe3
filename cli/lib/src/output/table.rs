//! Plain tables with space-separated columns and no borders, suitable for grep and awk.

use super::{Palette, Tone, or_dash, printable};
use comfy_table::presets::NOTHING;
use comfy_table::{ColumnConstraint, ContentArrangement, Table as Grid, Width};
use std::fmt;

/// Spaces between columns.
const COLUMN_GAP: u16 = 2;

/// A table builder.
#[derive(Debug)]
pub(crate) struct TextTable {
    grid: Grid,
    /// One for each line.
    tones: Vec<Tone>,
}

impl TextTable {
    /// Creates a table with these columns.
    pub(crate) fn new<const N: usize>(header: [&'static str; N]) -> Self {
        Self::with_header(header)
    }

    /// Creates a table whose columns are determined at run time.
    pub(crate) fn with_header(header: impl IntoIterator<Item = &'static str>) -> Self {
        let mut table = Self::without_header();
        table.grid.set_header(header);
        table.tones.push(Tone::Heading);
        table
    }

    /// Widens the columns to at least `widths` and stores the resulting widths there, so that
    /// successive batches line up.
    pub(crate) fn align(&mut self, widths: &mut Vec<u16>) {
        let own = self.grid.column_max_content_widths();
        widths.resize(widths.len().max(own.len()), 0);
        for ((width, own), column) in widths.iter_mut().zip(own).zip(self.grid.column_iter_mut()) {
            *width = own.max(*width);
            column.set_constraint(ColumnConstraint::Absolute(Width::Fixed(*width + COLUMN_GAP)));
        }
    }

    /// Creates a table without a header, such as a list of names and values.
    pub(crate) fn without_header() -> Self {
        let mut grid = Grid::new();
        // Never wrap: each row is one line.
        grid.load_style(NOTHING).set_content_arrangement(ContentArrangement::Disabled);
        Self { grid, tones: Vec::new() }
    }

    /// Adds a row. Empty cells become a dash.
    pub(crate) fn row<const N: usize>(&mut self, cells: [&dyn fmt::Display; N]) {
        self.add(cells.map(ToString::to_string));
    }

    /// Adds a row whose length is determined at run time. Empty cells become a dash.
    pub(crate) fn add(&mut self, cells: impl IntoIterator<Item = String>) {
        self.add_with_tone(Tone::Plain, cells);
    }

    /// Like [`Self::add`], for a row that [`Self::paint`] colours.
    pub(crate) fn add_with_tone(&mut self, tone: Tone, cells: impl IntoIterator<Item = String>) {
        self.tones.push(tone);
        let cell = |cell: String| or_dash(printable(&cell).replace('\n', " "));
        self.grid.add_row(cells.into_iter().map(cell));
    }

    /// Whether it has no rows.
    pub(crate) fn is_empty(&self) -> bool {
        self.grid.is_empty()
    }

    /// The text of the table, with colours if `palette` has them.
    pub(crate) fn paint(&self, palette: Palette) -> String {
        let text = self.to_string();
        let lines = text.lines().zip(&self.tones).map(|(line, tone)| palette.paint(*tone, line));
        lines.collect::<Vec<_>>().join("\n")
    }

    /// Adds a name and value row to a table without a header.
    pub(crate) fn field(&mut self, name: &str, value: impl fmt::Display) {
        self.row([&name, &value]);
    }
}

impl fmt::Display for TextTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut grid = self.grid.clone();
        for column in grid.column_iter_mut() {
            column.set_padding((0, COLUMN_GAP));
        }
        for (index, line) in grid.lines().enumerate() {
            if index > 0 {
                f.write_str("\n")?;
            }
            f.write_str(line.trim_end())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up_without_trailing_spaces() {
        let mut table = TextTable::new(["NAME", "PORTS", "STALE"]);
        table.row([&"payments.shop", &"80/http,81/tcp", &""]);
        table.row([&"a.b", &"", &"12s"]);
        let expected = "\
NAME           PORTS           STALE
payments.shop  80/http,81/tcp  -
a.b            -               12s";
        assert_eq!(table.to_string(), expected);
    }

    #[test]
    fn portions_line_up() {
        let mut widths = Vec::new();
        let mut first = TextTable::new(["NAME", "PORTS", "STALE"]);
        first.row([&"payments.shop", &"80/http", &"1"]);
        first.align(&mut widths);
        let mut second = TextTable::without_header();
        second.row([&"a.b", &"80/http,81/tcp", &""]);
        second.align(&mut widths);
        let mut third = TextTable::without_header();
        third.row([&"c.d", &"1", &"2"]);
        third.align(&mut widths);
        let expected = "\
NAME           PORTS    STALE
payments.shop  80/http  1
a.b            80/http,81/tcp  -
c.d            1               2";
        assert_eq!([first, second, third].map(|table| table.to_string()).join("\n"), expected);
    }

    #[test]
    fn a_row_is_a_line_without_control_characters() {
        let mut table = TextTable::without_header();
        table.field("cause", "one\ntwo\u{1b}[2J");
        table.field("much longer", "x".repeat(300));
        let text = table.to_string();
        assert_eq!(text.lines().count(), 2, "{text}");
        assert_eq!(text.lines().next(), Some("cause        one two?[2J"));
    }

    #[test]
    fn a_table_without_rows_has_its_header() {
        assert_eq!(TextTable::new(["A", "B"]).to_string(), "A  B");
    }
}
