//! `waybill demo`: everything at work, with nothing played.
//!
//! A private PostgreSQL holds the host's schema and a customer database; private OpenSSH servers are the partners; the
//! plugins are the built-in ones, in the bundles of `plugins/bundles`; jobs are created and canceled through the store,
//! as the other commands do it, and run by the same worker and dispatcher that `waybill serve` runs. In a second act that
//! is `waybill serve` itself, in processes that are killed and paused (`lost_workers`). What is said at the end was asked of
//! those servers through their own clients (`verify`). It promises nothing about speed.

mod directory;
mod findings;
mod history;
mod jobs;
mod line;
mod lost_workers;
mod open_work;
mod output;
mod partners;
mod psql;
mod scenes;
mod stage;
mod table;
mod tenants;
mod verify;
mod watch;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail};
use directory::Directory;
use futures::future::LocalBoxFuture;
pub use output::Output;
use stage::Stage;
use tokio_util::sync::CancellationToken;

/// How to run the demo.
#[derive(Debug)]
pub struct Demo {
    /// Leave everything running until a signal.
    pub keep: bool,
    /// A directory with components to use in place of the built-in ones.
    pub plugins: Option<PathBuf>,
    /// Where everything is stored and kept; a temporary directory if absent.
    pub directory: Option<PathBuf>,
}

/// All jobs have ended by then, or something is wrong.
const WITHIN: Duration = Duration::from_secs(120);

impl Demo {
    /// Fails unless everything that it reports is true.
    pub fn run(self, output: Output) -> LocalBoxFuture<'static, anyhow::Result<()>> {
        Box::pin(self.perform(output))
    }

    async fn perform(self, output: Output) -> anyhow::Result<()> {
        let began = tokio::time::Instant::now();
        if let Some(plugins) = &self.plugins {
            partners::plugin_files(plugins)?;
        }
        let directory = Directory::prepare(self.directory.as_deref())?;
        let interrupted = interruption()?;
        let mut stage = unless(&interrupted, Box::pin(Stage::set(&directory, output, self.keep))).await?;
        let performed =
            unless(&interrupted, Box::pin(stage.perform(&directory, self.plugins.as_deref(), WITHIN))).await;
        let mut told = match performed {
            Ok(mut told) => {
                told.seconds = began.elapsed().as_secs_f32();
                told.print(output)
            }
            Err(error) => Err(error),
        };
        if self.keep && told.is_ok() {
            told = unless(&interrupted, Box::pin(stage.keep(&directory))).await.and_then(|text| output.say(&text));
            if told.is_ok() {
                interrupted.cancelled().await;
            }
        }
        stage.end().await?;
        told
    }
}

/// Set by the first Ctrl-C, SIGTERM or SIGHUP.
fn interruption() -> anyhow::Result<CancellationToken> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut interrupt = signal(SignalKind::interrupt()).context("signals cannot be received")?;
    let mut terminate = signal(SignalKind::terminate()).context("signals cannot be received")?;
    let mut hang_up = signal(SignalKind::hangup()).context("signals cannot be received")?;
    let interrupted = CancellationToken::new();
    let token = interrupted.clone();
    tokio::spawn(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hang_up.recv() => {}
        }
        token.cancel();
    });
    Ok(interrupted)
}

async fn unless<T>(
    interrupted: &CancellationToken,
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    tokio::select! {
        biased;
        () = interrupted.cancelled() => bail!("interrupted; everything that was started has been stopped"),
        done = work => done,
    }
}
