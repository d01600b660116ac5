//! Compresses the chunks that are stored in the database. Most files are text, which then takes a third of the space
//! and of the write-ahead log.

use bytes::Bytes;
use waybill_store::uploads::StoredChunk;

/// A smaller chunk is not worth another thread.
const LEAST_BYTES: usize = 16 << 10;
/// The fastest of Zstandard's ordinary levels.
const LEVEL: i32 = 1;

/// A chunk stays as it is unless compression makes it smaller.
pub(crate) async fn compress(chunk: Bytes) -> std::io::Result<StoredChunk> {
    if chunk.len() >= LEAST_BYTES {
        let plain = chunk.clone();
        let content = tokio::task::spawn_blocking(move || zstd::bulk::compress(&plain, LEVEL)).await??;
        if content.len() < chunk.len() {
            return Ok(StoredChunk { content, is_compressed: true });
        }
    }
    Ok(StoredChunk { content: chunk.into(), is_compressed: false })
}

/// `None` if the chunk is damaged, or would have more than `most_bytes`.
pub(crate) async fn decompress(chunk: StoredChunk, most_bytes: usize) -> std::io::Result<Option<Vec<u8>>> {
    if !chunk.is_compressed {
        return Ok(Some(chunk.content));
    }
    Ok(tokio::task::spawn_blocking(move || zstd::bulk::decompress(&chunk.content, most_bytes).ok()).await?)
}
