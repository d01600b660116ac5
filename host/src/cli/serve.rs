//! `waybill serve`: this host, until a signal.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::Context as _;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;
use waybill_service::app::{self, Host};
use waybill_service::config::Config;

use super::output::Output;
use super::plugin::compiled_directory;
use crate::cli::output::Ended;

/// Runs this host until SIGTERM or SIGINT.
pub(super) async fn run(
    mut config: Config,
    roles: Vec<waybill_store::hosts::HostRole>,
    embedded: bool,
    output: Output,
) -> anyhow::Result<Ended> {
    if !roles.is_empty() {
        config.host.roles = roles;
    }
    let shutdown = CancellationToken::new();
    // The handlers are installed first, because a signal may come before the start is done.
    let signals = tokio::spawn(signals(Signals::install()?, shutdown.clone()));
    let private = if embedded { Some(app::start_embedded(&config).await?) } else { None };
    if let Some(private) = &private {
        config.database.url = Some(private.url());
        config.http.listen.get_or_insert(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
        config.http.corrections = true;
        let partners = &config.directories.partners;
        std::fs::create_dir_all(partners).with_context(|| format!("{} cannot be created", partners.display()))?;
        // `--embedded` usually runs where the plugins were tested, so it reuses what `plugin test` compiled.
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
    let link = if embedded { host.sign_in_link().await? } else { None };
    let sign_in = link.as_ref().map(|link| format!("sign in, once and within an hour: {link}\n")).unwrap_or_default();
    output.say(&(host.summary() + &sign_in))?;
    if output.is_json() && link.is_some() {
        output.notice(sign_in.trim_end());
    }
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
