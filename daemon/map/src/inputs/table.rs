//! `--params`: a CSV or TSV file, as spreadsheets save it. Pure.

use crate::plan::repeated;
use anyhow::{Context, Result, anyhow, ensure};
use gaggle_model::format::document;
use std::cmp::Reverse;

const DELIMITERS: [u8; 3] = [b',', b';', b'\t'];
/// For a table of one column, whose cells may contain any of the others.
const NO_DELIMITER: u8 = 0;

#[derive(Debug, Default)]
pub(crate) struct Table {
    pub columns: Vec<String>,
    pub rows: Vec<Row>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Row {
    pub line: usize,
    /// One for each column.
    pub cells: Vec<String>,
}

pub(crate) fn parse(bytes: &[u8]) -> Result<Table> {
    let text = document::decode(bytes).map_err(|why| anyhow!("{why}; save a spreadsheet as CSV"))?;
    let text = unify_line_ends(text.check().map_err(|why| anyhow!(why))?);
    // Some programs add a byte order mark to a file that has one.
    let text = text.trim_start_matches('\u{feff}');
    // Excel's way to name the delimiter.
    let (text, delimiter) = match text.as_bytes() {
        [b's', b'e', b'p', b'=', delimiter, b'\n', ..] => (&text[5..], *delimiter),
        _ => (text, delimiter_of(text)),
    };
    let mut rows = rows(text, delimiter);
    let header = rows.next().context("the table is empty")??;
    let mut table = Table { columns: header.cells, rows: rows.collect::<Result<_>>()? };
    ensure!(!table.rows.is_empty(), "the table has no row below the names of its columns");
    while table.columns.pop_if(|name| name.is_empty()).is_some() {}
    let width = table.columns.len();
    for Row { line, cells } in &mut table.rows {
        while cells.len() > width && cells.pop_if(|cell| cell.is_empty()).is_some() {}
        let count = cells.len();
        ensure!(
            count == width,
            "line {line}: {count} cells, but line {} names {width}; the first line must name all columns, and a cell \
             with {:?} needs quotes",
            header.line,
            char::from(delimiter)
        );
    }
    for (name, number) in table.columns.iter_mut().zip(1..).filter(|(name, _)| name.is_empty()) {
        *name = format!("column {number}");
    }
    match repeated(&table.columns) {
        Some(name) => Err(anyhow!("line {}: two columns are named {name:?}", header.line)),
        None => Ok(table),
    }
}

/// Ends all rows with a line feed. Inside a quoted cell, a line break stays as it was typed.
fn unify_line_ends(text: &str) -> String {
    let mut unified = String::with_capacity(text.len());
    let (mut is_quoted, mut can_open) = (false, true);
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '\r' if !is_quoted && chars.peek() == Some(&'\n') => continue,
            '\r' if !is_quoted => unified.push('\n'),
            _ => unified.push(c),
        }
        // A quote opens a cell only at its start, or as the second of a doubled one.
        let toggles = c == '"' && (is_quoted || can_open);
        is_quoted ^= toggles;
        can_open = toggles || matches!(c, ',' | ';' | '\t' | '\r' | '\n' | '\u{feff}');
    }
    unified
}

/// The one that explains most of the header's quotes, and then gives it the most columns.
fn delimiter_of(text: &str) -> u8 {
    let rank = |delimiter: u8| {
        let names = rows(text, delimiter).next()?.ok()?.cells;
        let quotes_left = names.iter().flat_map(|name| name.matches('"')).count();
        (names.len() > 1).then_some(((Reverse(quotes_left), names.len()), delimiter))
    };
    let best = DELIMITERS.into_iter().filter_map(rank).max_by_key(|(rank, _)| *rank);
    best.map_or(NO_DELIMITER, |(_, delimiter)| delimiter)
}

/// Takes the text of `cell` and its delimiter off the start of `raw`, and returns the cell's value. `None` if it is
/// misquoted, which the library would repair in silence.
fn take_cell(raw: &mut &str, cell: &str) -> Option<String> {
    let is_quoted = raw.starts_with('"');
    let length = cell.len() + if is_quoted { cell.matches('"').count() + 2 } else { 0 };
    let (text, rest) = raw.split_at_checked(length)?;
    *raw = rest.get(1..).unwrap_or_default();
    if !is_quoted {
        return (!text.trim_start().starts_with('"')).then(|| text.trim().to_owned());
    }
    let value = text.trim_end().strip_prefix('"')?.strip_suffix('"')?.replace("\"\"", "\"");
    cell.strip_prefix(&value)?.trim().is_empty().then_some(value)
}

/// The rows that are not blank. Spaces around a cell count only inside quotes.
fn rows(text: &str, delimiter: u8) -> impl Iterator<Item = Result<Row>> {
    let mut builder = csv::ReaderBuilder::new();
    let mut reader =
        builder.has_headers(false).flexible(true).delimiter(delimiter).from_reader(text.as_bytes());
    let mut record = csv::StringRecord::new();
    let mut next = move || {
        let start = reader.position().clone();
        if !reader.read_record(&mut record)? {
            return Ok(None);
        }
        let with_blank_lines =
            &text[usize::try_from(start.byte())?..usize::try_from(reader.position().byte())?];
        let mut raw = with_blank_lines.trim_start_matches('\n');
        let line = usize::try_from(start.line())? + with_blank_lines.len() - raw.len();
        ensure!(
            !raw.starts_with('#'),
            "line {line}: a table has no comments; remove the line, or put the cell in quotes"
        );
        let cells: Option<_> = record.iter().map(|cell| take_cell(&mut raw, cell)).collect();
        let misquoted = || format!("line {line}: a quote is not closed, or does not enclose the whole cell");
        Ok(Some(Row { line, cells: cells.with_context(misquoted)? }))
    };
    let rows = std::iter::from_fn(move || next().transpose());
    rows.filter(|row: &Result<Row>| !row.as_ref().is_ok_and(|row| row.cells.iter().all(String::is_empty)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: impl AsRef<[u8]>) -> Result<Vec<String>> {
        let Table { columns, rows } = parse(bytes.as_ref())?;
        Ok([columns]
            .into_iter()
            .chain(rows.into_iter().map(|row| row.cells))
            .map(|cells| cells.join("|"))
            .collect())
    }

    #[test]
    fn a_table_is_read_however_it_was_saved() {
        let plain = "mass,note\n1.0,007\n1e3,\"a, \"\"b\"\" \"\n";
        let tabs = "mass\tnote\r\n1.0\t007\r\n1e3\t\"a, \"\"b\"\" \"\r\n";
        let utf16: Vec<u8> = format!("\u{feff}{tabs}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [
            plain.into(),
            format!("\u{feff}{}", plain.replace('\n', "\r")).into(),
            "sep=;\nmass;note;;\n1.0;007;;\n;;;\n1e3;\"a, \"\"b\"\" \";;".into(),
            "\n\"mass\";\"note\"\n 1.0 ; 007 \n\n1e3;\"a, \"\"b\"\" \"\n\n".into(),
            utf16,
        ] {
            assert_eq!(read(&bytes).unwrap(), ["mass|note", "1.0|007", "1e3|a, \"b\" "]);
        }
        assert_eq!(
            read("v\r\n\"cr\rx\"\r\n5\" a\r\n\"a\"\"\r\nb\"\r").unwrap(),
            ["v", "cr\rx", "5\" a", "a\"\r\nb"]
        );
        assert_eq!(read("mass\n1,5\n").unwrap(), ["mass", "1,5"]);
        assert_eq!(read(",a\n0,\"x\ny\"\n").unwrap(), ["column 1|a", "0|x\ny"]);
    }

    #[test]
    fn a_delimiter_inside_quotes_is_not_the_tables() {
        for table in ["a,\"b;c\"\n1,\"2;3\"\n", "\"a\",\"b;c\"\n\"1\" ,\"2;3\"\n"] {
            assert_eq!(read(table).unwrap(), ["a|b;c", "1|2;3"], "{table}");
        }
        assert_eq!(read("a;b\n\" 1\"; 1\n5\" disk;2").unwrap(), ["a|b", " 1|1", "5\" disk|2"]);
    }

    #[test]
    fn a_broken_line_is_named() {
        for line in
            [&b"1"[..], b"1,2,3", b"# note,", b"1,\"2\n3,4\n", b"1, \"2\"", b"1,\xe9", b"1,\"2", b"\"1\"0,2"]
        {
            let told = read([&b"a,b\n\n0,0\n"[..], line].concat()).unwrap_err().to_string();
            assert!(told.starts_with("line 4: "), "{told}");
        }
        for (table, why) in
            [("", "empty"), ("a,b\n", "no row"), ("a,a\n1,2", "two columns"), ("PK\x03\x04\0", "as CSV")]
        {
            assert!(read(table).unwrap_err().to_string().contains(why), "{table}");
        }
    }

    /// A table that is accepted must read the same when it is saved with every cell quoted.
    #[test]
    fn fuzz_tables() {
        let seeds: [&[u8]; 4] = [
            b"mass,note\n1.0,007\n1e3,\"a, \"\"b\"\"\n \"\n",
            b"sep=;\r\na;b;;\r\n 1 ;\xc3\xa9;;\r\n",
            b"\xff\xfea\0\t\0b\0\r\0x\0\t\0y\0",
            b"n=098..101,7,0..-10..5",
        ];
        gaggle_fuzz::run(seeds, |bytes| {
            _ = crate::cli::params::parse(&String::from_utf8_lossy(bytes));
            let Ok(Table { columns, rows }) = parse(bytes) else { return };
            assert!(rows.iter().all(|row| row.cells.len() == columns.len()));
            let mut saved =
                csv::WriterBuilder::new().quote_style(csv::QuoteStyle::Always).from_writer(Vec::new());
            saved.write_record(&columns).unwrap();
            rows.iter().for_each(|row| saved.write_record(&row.cells).unwrap());
            assert_eq!(read(saved.into_inner().unwrap()).unwrap(), read(bytes).unwrap());
        });
    }
}
