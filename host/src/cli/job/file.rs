//! The file of `waybill job create --file`, read a piece at a time.

use std::io;
use std::path::Path;

use futures::StreamExt as _;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use tokio::io::AsyncReadExt as _;
use waybill_uploads::Content;

use crate::cli::arguments::UsageError;

pub(in crate::cli) async fn open(path: &Path, shows_progress: bool) -> anyhow::Result<Content> {
    let wrong = |why: String| UsageError(format!("--file {}: {why}", path.display()));
    let before = tokio::fs::metadata(path).await.map_err(|error| wrong(error.to_string()))?;
    if !before.is_file() {
        // A pipe ends in the same way whether its writer finished or failed.
        return Err(wrong("it is not a regular file; write the content to one first".to_owned()).into());
    }
    let (file, modified) =
        (tokio::fs::File::open(path).await.map_err(|error| wrong(error.to_string()))?, before.modified()?);
    let bar = if shows_progress { ProgressBar::new(before.len()) } else { ProgressBar::hidden() };
    let bar = bar
        .with_style(ProgressStyle::with_template("uploading {bar:30} {bytes} of {total_bytes}")?)
        .with_finish(ProgressFinish::AndClear);
    let stream = futures::stream::try_unfold((file, bar), move |(mut file, bar)| async move {
        let mut piece = Vec::with_capacity(1 << 20);
        bar.inc(file.read_buf(&mut piece).await? as u64);
        if file.metadata().await?.modified()? != modified {
            return Err(io::Error::other("it was changed while it was read"));
        }
        Ok((!piece.is_empty()).then(|| (piece.into(), (file, bar))))
    });
    Ok(Content { announced_bytes: Some(before.len()), stream: stream.boxed() })
}
