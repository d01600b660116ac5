//! PLG-03: a plugin cannot hide an error that the host has reported to it. If it ignores the error and finishes its file, the
//! build still fails.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use waybill_plugin::{CallError, OpenQuery};
use waybill_rules::job::remedy::Remedy;
use waybill_source::{Column, Rows, SourceError, Value};
use waybill_spool::Spool;
use waybill_tests::SmallDisk;

use super::fixture::{Away, Broken, Partners, destination, job};

fn rows() -> String {
    "rows".to_owned()
}

#[tokio::test]
async fn plg_03_a_build_fails_if_its_plugin_treats_a_broken_row_stream_as_ended() -> anyhow::Result<()> {
    let partners = Partners::sharing_the_cache()?;
    partners.bundle("one", "misbehaving-builder", "misbehaving-destination", "")?;
    let bundle = partners.load_only().await?;
    let lost: fn() -> SourceError = || SourceError::Lost { query: rows(), row: 5000, why: "reset".to_owned() };
    let off: fn() -> SourceError = || SourceError::BrokenOff { query: rows(), row: 5000, why: "conflict".to_owned() };
    let address: fn() -> SourceError = || SourceError::Address { query: rows(), why: "CRM_URL is not set".to_owned() };
    for (error, remedy) in [(lost, Remedy::Reachable), (off, Remedy::AnotherAttempt), (address, Remedy::Person)] {
        for before in [0, 5000] {
            let one = destination(&bundle, &[("behaviour", "swallow-lost-rows")], Broken(before, error));
            let ended = partners.build(&bundle, &one).await.map(|built| built.rows);
            assert_eq!(ended, Err(CallError::Host { what: error().to_string(), remedy }));
        }
    }
    let refused: fn() -> SourceError = || SourceError::Refused { query: rows(), why: "SQLSTATE 22012".to_owned() };
    let unreadable: fn() -> SourceError = || SourceError::Unreadable {
        query: rows(),
        row: 5001,
        column: "name".to_owned(),
        why: "it is not UTF-8".to_owned(),
    };
    for error in [refused, unreadable] {
        let one = destination(&bundle, &[("behaviour", "swallow-lost-rows")], Broken(5000, error));
        let ended = partners.build(&bundle, &one).await.map(|built| built.rows);
        assert!(matches!(&ended, Err(CallError::Broke { what }) if what.ends_with(&error().to_string())), "{ended:?}");
    }
    Ok(())
}

#[tokio::test]
async fn plg_03_a_plugin_that_traps_because_of_a_fault_of_the_host_is_not_blamed_for_it() -> anyhow::Result<()> {
    let partners = Partners::sharing_the_cache()?;
    partners.bundle("one", "misbehaving-builder", "misbehaving-destination", "")?;
    let bundle = partners.load_only().await?;
    // It panics where it is not given another handle.
    let panicking = destination(&bundle, &[("behaviour", "leak-handles")], Away);
    let ended = partners.build(&bundle, &panicking).await.map(|built| built.rows);
    assert!(matches!(&ended, Err(CallError::Host { remedy: Remedy::Reachable, .. })), "{ended:?}");
    Ok(())
}

/// So many rows, each a batch of its own, as a database may give them. The end is as slow as a scan that finds nothing more.
struct OneByOne(u64);

impl OpenQuery for OneByOne {
    fn open<'a>(&'a self, _: &'a str, _: &'a [(String, String)]) -> BoxFuture<'a, Result<Box<dyn Rows>, SourceError>> {
        let columns = vec![Column { name: "name".to_owned(), of: "text".to_owned() }];
        let rows = SingleRows { columns, left: self.0 };
        Box::pin(async move { Ok(Box::new(rows) as Box<dyn Rows>) })
    }
}

struct SingleRows {
    columns: Vec<Column>,
    left: u64,
}

impl Rows for SingleRows {
    fn columns(&self) -> &[Column] {
        &self.columns
    }

    fn next(&mut self, _: u32) -> BoxFuture<'_, Result<Vec<Vec<Value>>, SourceError>> {
        Box::pin(async move {
            let Some(left) = self.left.checked_sub(1) else {
                tokio::time::sleep(Duration::from_millis(1200)).await;
                return Ok(Vec::new());
            };
            self.left = left;
            Ok(vec![vec![Value::Text(left.to_string())]])
        })
    }
}

#[tokio::test]
async fn plg_03_a_builder_that_takes_a_short_batch_for_the_end_makes_no_file() -> anyhow::Result<()> {
    for (manifest, rows, whole) in [("", 2, false), ("", 1, true), ("[builder]\nreads_all = false\n", 2, true)] {
        let partners = Partners::sharing_the_cache()?;
        partners.bundle("one", "misbehaving-builder", "misbehaving-destination", manifest)?;
        let bundle = partners.load_only().await?;
        for hold in [&[][..], &[("hold", "yes")]] {
            let settings = [&[("behaviour", "stop-at-a-short-batch")], hold].concat();
            let one = destination(&bundle, &settings, OneByOne(rows));
            let ended = partners.build(&bundle, &one).await.map(|built| built.rows);
            if whole {
                assert_eq!(ended, Ok(1), "{manifest} {rows}");
            } else {
                let unread = "not all rows of rows were read";
                assert!(matches!(&ended, Err(CallError::Broke { what }) if what.contains(unread)), "{ended:?}");
            }
        }
    }
    Ok(())
}

/// Two rows; room is made on the disk before the second one.
struct Freeing(Arc<PathBuf>);

impl OpenQuery for Freeing {
    fn open<'a>(&'a self, _: &'a str, _: &'a [(String, String)]) -> BoxFuture<'a, Result<Box<dyn Rows>, SourceError>> {
        let columns = vec![Column { name: "name".to_owned(), of: "text".to_owned() }];
        let rows = FreeingRows { columns, filler: Arc::clone(&self.0), given: 0 };
        Box::pin(async move { Ok(Box::new(rows) as Box<dyn Rows>) })
    }
}

struct FreeingRows {
    columns: Vec<Column>,
    filler: Arc<PathBuf>,
    given: u8,
}

impl Rows for FreeingRows {
    fn columns(&self) -> &[Column] {
        &self.columns
    }

    fn next(&mut self, _: u32) -> BoxFuture<'_, Result<Vec<Vec<Value>>, SourceError>> {
        Box::pin(async move {
            self.given += 1;
            if self.given == 2 {
                std::fs::remove_file(self.filler.as_path()).unwrap();
            }
            // The row is larger than the spool's buffer, so it is written to the file system.
            let row = vec![Value::Text(self.given.to_string().repeat(300 * 1024))];
            Ok(if self.given > 2 { Vec::new() } else { vec![row] })
        })
    }
}

#[tokio::test]
async fn plg_03_a_spool_that_was_full_for_a_moment_makes_no_file_with_a_hole() -> anyhow::Result<()> {
    let partners = Partners::sharing_the_cache()?;
    partners.bundle("one", "misbehaving-builder", "misbehaving-destination", "")?;
    let bundle = partners.load_only().await?;
    let directory = tempfile::tempdir()?;
    let _disk = SmallDisk::mount(directory.path(), 2048)?;
    let filler = directory.path().join("filler");
    let full = std::fs::write(&filler, vec![0; 4 << 20]).unwrap_err();
    assert_eq!(full.kind(), std::io::ErrorKind::StorageFull);
    let draft = Spool::open(directory.path())?.create(1 << 30)?;
    let one = destination(&bundle, &[("behaviour", "swallow-full-spool")], Freeing(Arc::new(filler.clone())));
    let ended = bundle.build(&one, &job(&one), draft, &CancellationToken::new()).await;
    assert!(!filler.exists(), "there was never room");
    let ended = ended.map(|built| built.file.bytes());
    assert!(
        matches!(&ended, Err(CallError::Host { what, remedy: Remedy::AnotherAttempt }) if what.contains("no space left")),
        "{ended:?}"
    );
    Ok(())
}
