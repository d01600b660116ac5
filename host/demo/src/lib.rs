//! `waybill demo` delivers files to local OpenSSH servers, causes failures along the way, and verifies the results.
//!
//! `installation` starts the database, the servers and the hosts. `scenes` creates the jobs and causes the failures.
//! `checks` compares each job's recorded outcome with the files on the partners' servers, and `summary` prints the
//! result. With `--keep`, `showcase` and `keep` add deliveries to explore in the console.
//!
//! The demo shows only a few failures. The crash matrix and the chaos test cover many more.

mod checks;
mod customers;
mod directory;
mod installation;
mod jobs;
mod keep;
mod output;
mod partners;
mod program;
mod proxy;
mod scenes;
mod showcase;
mod summary;

use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context as _, bail};
use futures::future::LocalBoxFuture;
use tokio::signal::unix::{SignalKind, signal};

use crate::directory::DemoDirectory;
use crate::installation::Installation;
pub use crate::output::Output;
use crate::summary::Summary;

const INTERRUPTED: &str = "interrupted; everything that was started has been stopped";

/// How to run the demo.
#[derive(Debug)]
pub struct Demo {
    /// Leave everything running until a signal.
    pub keep: bool,
    /// A directory with plugins to use in place of the built-in ones.
    pub plugins: Option<PathBuf>,
    /// Where everything is stored and kept; a temporary directory if absent.
    pub directory: Option<PathBuf>,
}

impl Demo {
    /// Fails unless everything that the demo prints is true.
    pub fn run(self, output: Output) -> LocalBoxFuture<'static, anyhow::Result<()>> {
        Box::pin(self.run_until_signal(output))
    }

    async fn run_until_signal(self, output: Output) -> anyhow::Result<()> {
        let started = Instant::now();
        let plugins = self.plugins.as_deref().map(partners::plugin_files).transpose()?;
        let directory = DemoDirectory::prepare(self.directory.as_deref())?;
        let mut stop_signal = Box::pin(stop_signal().context("the signal handlers could not be installed")?);

        let mut installation = tokio::select! {
            () = &mut stop_signal => bail!(INTERRUPTED),
            started = Box::pin(Installation::start(&directory, plugins.as_ref(), self.keep, output)) => started?,
        };
        let result = tokio::select! {
            () = &mut stop_signal => Err(anyhow::anyhow!(INTERRUPTED)),
            result = Box::pin(self.show(&mut installation, &directory, started, output)) => result,
        };
        if self.keep && result.is_ok() {
            stop_signal.await;
        }
        installation.stop().await?;
        result
    }

    async fn show(
        &self,
        installation: &mut Installation,
        directory: &DemoDirectory,
        started: Instant,
        output: Output,
    ) -> anyhow::Result<()> {
        if self.keep {
            output.step("adding a bank that receives SEPA payments, and a partner that receives a set of files")?;
            showcase::add_partners(installation, directory).await?;
        }
        let mut jobs = scenes::ordinary_day(installation, output).await?;
        jobs.extend(scenes::killed_worker(installation, output).await?);

        output.step("downloading every file with OpenSSH's sftp, and comparing it with the source data")?;
        let findings = checks::check(installation, &jobs, &directory.fetched()).await?;
        Summary::new(installation, &jobs, findings, started).await?.print(output, !self.keep)?;

        if self.keep {
            output.say("")?;
            let payments = Box::pin(showcase::deliver(installation, directory, output));
            let (link, ()) = tokio::try_join!(payments, keep::leave_work(installation))?;
            output.say(&keep::instructions(installation, directory, &link))?;
        }
        Ok(())
    }
}

/// Starts to listen for Ctrl-C, SIGTERM and SIGHUP. The future ends with the first of them.
fn stop_signal() -> std::io::Result<impl Future<Output = ()>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hang_up = signal(SignalKind::hangup())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hang_up.recv() => {}
        }
    })
}
