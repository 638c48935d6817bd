//! `--params`: a CSV or TSV file, as spreadsheets save it. Pure.

use super::args::repeated;
use anyhow::{Context, Result, anyhow, ensure};
use gaggle_model::format::document;

const DELIMITERS: [u8; 3] = [b',', b';', b'\t'];
/// For a table of one column, whose cells may contain any of the others.
const NO_DELIMITER: u8 = 0;

#[derive(Debug, Default)]
pub struct Table {
    pub columns: Vec<String>,
    pub rows: Vec<Row>,
}

#[derive(Clone, Debug, Default)]
pub struct Row {
    pub line: usize,
    /// One for each column.
    pub cells: Vec<String>,
}

pub fn parse(bytes: &[u8]) -> Result<Table> {
    let text = document::decode(bytes).map_err(|why| anyhow!("{why}; save a spreadsheet as CSV"))?;
    let text = text.check().map_err(|why| anyhow!(why))?.replace("\r\n", "\n").replace('\r', "\n");
    // Excel's way to name the delimiter.
    let (text, delimiter) = match text.as_bytes() {
        [b's', b'e', b'p', b'=', delimiter, b'\n', ..] => (&text[5..], *delimiter),
        _ => (text.as_str(), delimiter_of(&text)),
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

/// The one that gives the header the most columns.
fn delimiter_of(text: &str) -> u8 {
    let columns =
        |delimiter: &u8| rows(text, *delimiter).next().and_then(Result::ok).map_or(0, |row| row.cells.len());
    DELIMITERS
        .into_iter()
        .filter(|delimiter| columns(delimiter) > 1)
        .max_by_key(columns)
        .unwrap_or(NO_DELIMITER)
}

/// The rows that are not blank. Spaces around a cell count only inside quotes.
fn rows(text: &str, delimiter: u8) -> impl Iterator<Item = Result<Row>> {
    let mut reader = csv::ReaderBuilder::new()
        .has_headers(false)
        .flexible(true)
        .delimiter(delimiter)
        .from_reader(text.as_bytes());
    let mut record = csv::StringRecord::new();
    let mut next = move || {
        let start = reader.position().clone();
        if !reader.read_record(&mut record)? {
            return Ok(None);
        }
        let with_blank_lines =
            &text[usize::try_from(start.byte())?..usize::try_from(reader.position().byte())?];
        let raw = with_blank_lines.trim_start_matches('\n');
        let line = usize::try_from(start.line())? + with_blank_lines.len() - raw.len();
        ensure!(
            !raw.starts_with('#'),
            "line {line}: a table has no comments; remove the line, or put the cell in quotes"
        );
        let cells = record.iter().map(|cell| {
            if raw.contains(&format!("\"{}\"", cell.replace('"', "\"\""))) {
                return Ok(cell.to_owned());
            }
            let is_misquoted = cell.contains('\n') || cell.trim_start().starts_with('"');
            ensure!(!is_misquoted, "line {line}: a quote is not closed, or does not enclose the whole cell");
            Ok(cell.trim().to_owned())
        });
        Ok(Some(Row { line, cells: cells.collect::<Result<_>>()? }))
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
        assert_eq!(read("mass\n1,5\n").unwrap(), ["mass", "1,5"]);
        assert_eq!(read(",a\n0,\"x\ny\"\n").unwrap(), ["column 1|a", "0|x\ny"]);
    }

    #[test]
    fn a_broken_line_is_named() {
        for line in [&b"1"[..], b"1,2,3", b"# note,", b"1,\"2\n3,4\n", b"1, \"2\"", b"1,\xe9"] {
            let told = read([&b"a,b\n\n0,0\n"[..], line].concat()).unwrap_err().to_string();
            assert!(told.starts_with("line 4: "), "{told}");
        }
        for (table, why) in
            [("", "empty"), ("a,b\n", "no row"), ("a,a\n1,2", "two columns"), ("PK\x03\x04\0", "as CSV")]
        {
            assert!(read(table).unwrap_err().to_string().contains(why), "{table}");
        }
    }
}
