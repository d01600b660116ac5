//! The formats of cells. A spreadsheet knows a date from a number only by its format.

/// The most decimals that a format shows.
const MOST_DECIMALS: usize = 15;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Style {
    General,
    Header,
    /// The value stays text even after a person has edited the cell.
    Text,
    Date,
    Timestamp,
    UtcTimestamp,
    /// A number with this many decimals, and never with an exponent.
    Fixed(usize),
}

impl Style {
    /// The style's position in [`part`].
    pub const fn index(self) -> usize {
        match self {
            Self::Fixed(decimals @ 0..=MOST_DECIMALS) => 6 + decimals,
            Self::General | Self::Fixed(_) => 0,
            Self::Header => 1,
            Self::Text => 2,
            Self::Date => 3,
            Self::Timestamp => 4,
            Self::UtcTimestamp => 5,
        }
    }
}

/// The workbook's part `styles.xml`.
pub fn part() -> String {
    /// The ids of the built-in formats for any value and for text, and the first id that is free for others.
    const GENERAL: usize = 0;
    const TEXT: usize = 49;
    const FIRST_OWN: usize = 164;
    let times = [r"yyyy\-mm\-dd", r"yyyy\-mm\-dd\ hh:mm:ss", r"yyyy\-mm\-dd\ hh:mm:ss&quot; UTC&quot;", "0"];
    let decimals = (1..=MOST_DECIMALS).map(|decimals| format!("0.{}", "0".repeat(decimals)));
    let (mut formats, mut styles) = (Vec::new(), vec![style(GENERAL, false), style(TEXT, true), style(TEXT, false)]);
    for (id, code) in (FIRST_OWN..).zip(times.map(str::to_owned).into_iter().chain(decimals)) {
        formats.push(format!(r#"<numFmt numFmtId="{id}" formatCode="{code}"/>"#));
        styles.push(style(id, false));
    }
    format!(
        concat!(
            r#"<styleSheet xmlns="http://schemas.openxmlformats.org/spreadsheetml/2006/main">"#,
            r#"<numFmts count="{}">{}</numFmts>"#,
            r#"<fonts count="2"><font><sz val="11"/><name val="Calibri"/></font>"#,
            r#"<font><b/><sz val="11"/><name val="Calibri"/></font></fonts>"#,
            r#"<fills count="2"><fill><patternFill patternType="none"/></fill>"#,
            r#"<fill><patternFill patternType="gray125"/></fill></fills>"#,
            r#"<borders count="1"><border><left/><right/><top/><bottom/><diagonal/></border></borders>"#,
            r#"<cellStyleXfs count="1"><xf numFmtId="0" fontId="0" fillId="0" borderId="0"/></cellStyleXfs>"#,
            r#"<cellXfs count="{}">{}</cellXfs>"#,
            r#"<cellStyles count="1"><cellStyle name="Normal" xfId="0" builtinId="0"/></cellStyles>"#,
            "</styleSheet>",
        ),
        formats.len(),
        formats.concat(),
        styles.len(),
        styles.concat(),
    )
}

fn style(format: usize, is_bold: bool) -> String {
    let font = u8::from(is_bold);
    format!(
        r#"<xf numFmtId="{format}" fontId="{font}" fillId="0" borderId="0" xfId="0" applyNumberFormat="1" applyFont="1"/>"#
    )
}
