//! Divides a file into chunks for an API. Only the host does this, so a plugin cannot cause a gap or an overlap.
//!
//! A file that is sent whole counts as one chunk.
//!
//! A stage is a request that prepares the commit, such as an upload. The partner must not act on it.

use std::ops::Range;

use super::ApiTerms;
use super::route::PartnerRoute;

/// The most chunks of one file, as the plugin interface promises.
const MOST_CHUNKS: u32 = 10_000;

/// The placeholders that the host fills in a request that carries a chunk.
pub const OF_A_CHUNK: [&str; 7] =
    ["chunk_offset", "chunk_last", "chunk_end", "chunk_bytes", "chunk_number", "chunk_id", "chunk_sha256_base64"];
/// The only headers that the host reads in a reply from a presigned address. Others may quote its signature.
pub const PRESIGNED_REPLY_HEADERS: [&str; 3] = ["etag", "range", "upload-offset"];

/// The chunks of one file. Their indexes begin with 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Chunks {
    file_bytes: u64,
    chunk_bytes: u64,
    pub count: u32,
    /// How many chunks may be sent before the commit. That is all of them, or all but the last if the last one completes
    /// the upload and is therefore sent as the commit.
    pub stageable: u32,
}

impl Chunks {
    pub fn range(&self, index: u32) -> Range<u64> {
        let start = |index: u64| self.chunk_bytes.saturating_mul(index).min(self.file_bytes);
        start(index.into())..start(u64::from(index) + 1)
    }

    /// The placeholders that say where a chunk lies in the file.
    pub fn values(&self, index: u32) -> Vec<(&'static str, String)> {
        let (Range { start, end }, number) = (self.range(index), u64::from(index) + 1);
        vec![
            ("bytes", self.file_bytes.to_string()),
            ("chunk_offset", start.to_string()),
            ("chunk_last", end.saturating_sub(1).to_string()),
            ("chunk_end", end.to_string()),
            ("chunk_bytes", (end - start).to_string()),
            ("chunk_number", number.to_string()),
            // Eight digits are also Base64 of a constant length, which Azure demands of a block's id.
            ("chunk_id", format!("{number:08}")),
        ]
    }
}

impl ApiTerms {
    /// The stage that takes the file in chunks, with its name.
    pub fn chunk_stage(&self) -> Option<(&String, &PartnerRoute)> {
        self.stage.iter().find(|(_, route)| route.chunk_bytes.is_some())
    }

    /// True if the last chunk completes the upload, and is therefore the commit.
    pub fn commits_last_chunk(&self) -> bool {
        self.chunk_stage().is_some() && self.commit.placeholders().any(|name| OF_A_CHUNK.contains(&name))
    }

    /// Cuts a file of this size, or says why it cannot be sent.
    pub fn chunks(&self, file_bytes: u64) -> Result<Chunks, String> {
        let Some(chunk_bytes) = self.chunk_stage().and_then(|(_, route)| route.chunk_bytes) else {
            return Ok(Chunks { file_bytes, chunk_bytes: file_bytes, count: 1, stageable: 1 });
        };
        let needed = file_bytes.div_ceil(chunk_bytes.get());
        match u32::try_from(needed) {
            // A server may complete an upload of 0 bytes as soon as it is created, which is before the publish fence.
            Ok(0) => Err("a file of 0 bytes cannot be uploaded in chunks; give it a header line, or set `empty = \"skip\"` under [contract] in partner.toml".to_owned()),
            Ok(count @ ..=MOST_CHUNKS) => {
                let stageable = count - u32::from(self.commits_last_chunk());
                Ok(Chunks { file_bytes, chunk_bytes: chunk_bytes.get(), count, stageable })
            }
            Ok(_) | Err(_) => Err(format!(
                "the file would have {needed} chunks, and the limit is {MOST_CHUNKS}; raise `chunk_bytes` in partner.toml to {} or more",
                file_bytes.div_ceil(MOST_CHUNKS.into())
            )),
        }
    }
}
