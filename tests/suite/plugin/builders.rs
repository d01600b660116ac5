//! What the shipped builders make, read back: gzip by its crate, OpenPGP by GnuPG.

use std::io::Read as _;
use std::sync::Arc;

use time::OffsetDateTime;
use time::macros::datetime;
use tokio_util::sync::CancellationToken;
use waybill_plugin::{Bundle, CallError, OpenQuery};
use waybill_rules::job::model::ClaimedJob;
use waybill_source::Value;

use super::fixture::{Batches, Partners, Table, destination, job};
use super::gpg::Gpg;

const NOW: OffsetDateTime = datetime!(2026-03-02 08:15:00 UTC);

async fn bundle(partners: &Partners, builder: &str, limits: &str) -> anyhow::Result<Arc<Bundle>> {
    partners.bundle(
        builder,
        builder,
        "sftp-destination",
        &format!(
            "{limits}[options]\nname = '{{key}}'\ncolumns = 'name={}'\n",
            if builder.starts_with("fixed") { "20" } else { "name" }
        ),
    )?;
    let loaded = partners.load().await?;
    let found = loaded.into_iter().find(|bundle| bundle.partner == builder);
    found.ok_or_else(|| anyhow::anyhow!("no bundle for {builder}"))
}

/// The bytes that a build makes of these rows, or how it failed.
async fn built(
    partners: &Partners,
    bundle: &Bundle,
    settings: &[(&str, &str)],
    rows: impl OpenQuery + 'static,
    created_at: OffsetDateTime,
) -> anyhow::Result<Result<Vec<u8>, CallError>> {
    let destination = destination(bundle, settings, rows);
    let job = ClaimedJob { created_at, ..job(&destination) };
    let draft = partners.spool.create(bundle.manifest.limits.output_bytes())?;
    Ok(match bundle.build(&destination, &job, draft, &CancellationToken::new()).await {
        Ok(built) => Ok(built.file.read_at(0, usize::try_from(built.file.bytes())?).await?.to_vec()),
        Err(error) => Err(error),
    })
}

#[tokio::test]
async fn gzip_is_the_same_bytes_every_time_and_reads_back_as_the_plain_file() -> anyhow::Result<()> {
    let partners = Partners::sharing_the_cache()?;
    for (builder, columns) in
        [("csv-builder", ""), ("fixed-width-builder", "name=20"), ("json-lines-builder", ""), ("xml-builder", "")]
    {
        let bundle = bundle(&partners, builder, "").await?;
        let plain = built(&partners, &bundle, &[("columns", columns)], Table(3000), NOW).await??;
        let settings = [("columns", columns), ("compress", "gzip")];
        let first = built(&partners, &bundle, &settings, Table(3000), NOW).await??;
        let second = built(&partners, &bundle, &settings, Table(3000), NOW).await??;
        assert!(first == second, "{builder}: two builds of the same rows differ");
        assert!(first.len() < plain.len() / 2, "{builder}: {} bytes of {}", first.len(), plain.len());
        let mut back = Vec::new();
        flate2::read::GzDecoder::new(first.as_slice()).read_to_end(&mut back)?;
        assert!(back == plain, "{builder}: another file came out of it");
    }
    Ok(())
}

/// So many rows of one long text, four in a batch.
fn long_rows(rows: usize) -> Batches {
    let rows = vec![vec![Value::Text("x".repeat(64 * 1024))]; rows];
    Batches::new(&[("name", "text")], rows.chunks(4).map(<[_]>::to_vec).collect())
}

#[tokio::test]
async fn a_file_larger_than_the_memory_is_compressed_and_encrypted_on_the_way() -> anyhow::Result<()> {
    const ROWS: usize = 320;
    let partners = Partners::sharing_the_cache()?;
    let bundle = bundle(&partners, "csv-builder", "[limits]\nmemory_mib = 8\noutput_mib = 64\n").await?;
    let gpg = Gpg::new()?;
    let key = gpg.key("rsa2048", "encr", "never")?;
    let recipients = gpg.public(&key)?;
    let settings = [("recipients", recipients.as_str())];
    let message = built(&partners, &bundle, &settings, long_rows(ROWS), NOW).await??;
    assert!(message.len() > ROWS * 64 * 1024, "{} bytes", message.len());
    assert_eq!(gpg.decrypt(&message)?.len(), "name\r\n".len() + ROWS * (64 * 1024 + 2));
    let settings = [("recipients", recipients.as_str()), ("compress", "gzip")];
    let message = built(&partners, &bundle, &settings, long_rows(ROWS), NOW).await??;
    assert!(message.len() < 64 * 1024, "{} bytes", message.len());
    Ok(())
}
