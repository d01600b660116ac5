//! The workbook as a ZIP archive of XML parts. The sheet is the last part, and is compressed as it is written.
//!
//! No part has a time in it, so the same rows give the same bytes.

use std::io::Write;

use waybill_guest::Failure;

use crate::archive::{Archive, Entry};
use crate::escape::escape;
use crate::styles;

/// A larger sheet would need the ZIP64 format, which must be chosen before its size is known, and which Excel does not
/// read in every form.
const MOST_SHEET_BYTES: u64 = 4000 << 20;

const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\" standalone=\"yes\"?>\n";
const RELATIONSHIPS: &str = "http://schemas.openxmlformats.org/officeDocument/2006/relationships";
const CONTENT_TYPES: &str = concat!(
    r#"<Types xmlns="http://schemas.openxmlformats.org/package/2006/content-types">"#,
    r#"<Default Extension="rels" ContentType="application/vnd.openxmlformats-package.relationships+xml"/>"#,
    r#"<Default Extension="xml" ContentType="application/xml"/>"#,
    r#"<Override PartName="/xl/workbook.xml" ContentType="application/vnd.openxmlformats-officedocument.spreadsheetml.sheet.main+xml"/>"#,
    r#"<Override PartName="/xl/styles.xml" ContentType="application/vnd.openxmlformats-officedocument.spreadsheetml.styles+xml"/>"#,
    r#"<Override PartName="/xl/worksheets/sheet1.xml" ContentType="application/vnd.openxmlformats-officedocument.spreadsheetml.worksheet+xml"/>"#,
    "</Types>",
);

pub struct Workbook<W> {
    archive: Archive<W>,
    sheet: Entry,
    sheet_bytes: u64,
}

impl<W: Write> Workbook<W> {
    /// Writes all other parts, and opens the sheet.
    pub fn begin(sheet_name: &str, output: W) -> Result<Self, Failure> {
        let mut archive = Archive::new(output);
        for (name, xml) in [
            ("[Content_Types].xml", CONTENT_TYPES.to_owned()),
            ("_rels/.rels", relationships(&[("officeDocument", "xl/workbook.xml")])),
            ("xl/workbook.xml", list_of_sheets(sheet_name)),
            (
                "xl/_rels/workbook.xml.rels",
                relationships(&[("worksheet", "worksheets/sheet1.xml"), ("styles", "styles.xml")]),
            ),
            ("xl/styles.xml", styles::part()),
        ] {
            let mut part = archive.open(name)?;
            archive.append(&mut part, [DECLARATION, &xml].concat().as_bytes())?;
            archive.close(part)?;
        }
        let mut sheet = archive.open("xl/worksheets/sheet1.xml")?;
        archive.append(&mut sheet, DECLARATION.as_bytes())?;
        Ok(Self { archive, sheet, sheet_bytes: 0 })
    }

    pub fn append_to_sheet(&mut self, xml: &str) -> Result<(), Failure> {
        self.sheet_bytes += xml.len() as u64;
        if self.sheet_bytes > MOST_SHEET_BYTES {
            return Err(Failure::Invalid(
                "the sheet has more than 4,000 MiB before it is compressed; export fewer rows in each file, or use CSV"
                    .to_owned(),
            ));
        }
        Ok(self.archive.append(&mut self.sheet, xml.as_bytes())?)
    }

    pub fn finish(mut self) -> Result<(), Failure> {
        self.archive.close(self.sheet)?;
        Ok(self.archive.finish()?)
    }
}

fn list_of_sheets(sheet_name: &str) -> String {
    let mut xml = format!(
        r#"<workbook xmlns="http://schemas.openxmlformats.org/spreadsheetml/2006/main" xmlns:r="{RELATIONSHIPS}">"#
    );
    xml.push_str(r#"<bookViews><workbookView/></bookViews><sheets><sheet name=""#);
    escape(sheet_name, &mut xml);
    xml + r#"" sheetId="1" r:id="rId1"/></sheets></workbook>"#
}

/// `targets` holds the kind and the path of each part that is referred to.
fn relationships(targets: &[(&str, &str)]) -> String {
    let mut xml = r#"<Relationships xmlns="http://schemas.openxmlformats.org/package/2006/relationships">"#.to_owned();
    for (id, (kind, path)) in (1..).zip(targets) {
        xml.push_str(&format!(r#"<Relationship Id="rId{id}" Type="{RELATIONSHIPS}/{kind}" Target="{path}"/>"#));
    }
    xml + "</Relationships>"
}
