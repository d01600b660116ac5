//! `waybill serve`: this host, until a signal.

use anyhow::Context as _;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;
use waybill_service::app::{self, Host};
use waybill_service::config::Config;

use super::Ended;
use super::output::Output;
use super::plugin::compiled_directory;

/// Runs this host until SIGTERM or SIGINT.
pub(super) async fn run(mut config: Config, embedded: bool, output: Output) -> anyhow::Result<Ended> {
    let shutdown = CancellationToken::new();
    // From the beginning: a signal may come before the start is done.
    let signals = tokio::spawn(signals(Signals::install()?, shutdown.clone()));
    let private = if embedded { Some(app::start_embedded(&config).await?) } else { None };
    if let Some(private) = &private {
        config.database.url = Some(private.url());
        let partners = &config.directories.partners;
        std::fs::create_dir_all(partners).with_context(|| format!("{} cannot be created", partners.display()))?;
        // A trial, on the machine of whoever tests the plugins: what the tests compiled is compiled.
        config.directories.compiled = config.directories.compiled.or_else(compiled_directory);
    }
    let host = tokio::select! {
        biased;
        () = shutdown.cancelled() => None,
        host = Host::start(&config, shutdown.clone()) => Some(host?),
    };
    let Some(host) = host else {
        if let Some(private) = private {
            private.stop().await?;
        }
        output.say("stopped before it was ready; no work in progress")?;
        return Ok(Ended::Done);
    };
    output.say(&host.summary())?;
    let ended = match private {
        None => host.run().await,
        Some(mut private) => {
            let ended = tokio::select! {
                ended = host.run() => Ok(ended),
                died = private.died() => Err(died),
            };
            match ended {
                Ok(ended) => {
                    private.stop().await?;
                    ended
                }
                Err(died) => return Err(died.into()),
            }
        }
    };
    signals.abort();
    if ended {
        output.say("stopped; no work in progress")?;
    } else {
        output.say("stopped at the time limit with work in progress; recovery will settle it")?;
    }
    Ok(Ended::Done)
}

/// The signals that ask a process to end.
struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    fn install() -> std::io::Result<Self> {
        Ok(Self { terminate: signal(SignalKind::terminate())?, interrupt: signal(SignalKind::interrupt())? })
    }
}

/// The first signal asks for a graceful stop, the second ends the process.
async fn signals(signals: Signals, shutdown: CancellationToken) {
    let Signals { mut terminate, mut interrupt } = signals;
    for first in [true, false] {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        if first {
            tracing::info!("stopping; a second signal ends the process immediately");
            shutdown.cancel();
        }
    }
    // 128 + SIGINT, as a shell reports it.
    std::process::exit(130);
}
