//! `waybill serve`: this host, until a signal.

use std::io::IsTerminal as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context as _;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use waybill_service::app::{self, Host};
use waybill_service::config::{Config, Log};
use waybill_store::hosts::HostRole;
use waybill_telemetry::log::LogFilter;

use super::output::Output;
use super::plugin::compiled_directory;
use crate::cli::output::Ended;

/// The options of the command that bear on the configuration. They also hold for each reload.
pub(super) struct Options {
    pub file: Option<PathBuf>,
    pub roles: Vec<HostRole>,
    pub embedded: bool,
    /// The filter of `--log` or `WAYBILL_LOG`.
    pub log: Option<String>,
}

/// Runs this host until SIGTERM or SIGINT. SIGHUP reloads its configuration.
pub(super) async fn run(config: Config, options: Options, output: Output) -> anyhow::Result<Ended> {
    let (shutdown, reloads, embedded) = (CancellationToken::new(), Arc::new(Notify::new()), options.embedded);
    // The handlers are installed first, because a signal may come before the start is done.
    let signals = tokio::spawn(signals(Signals::install()?, shutdown.clone(), Arc::clone(&reloads)));
    if embedded && config.database_url().is_ok() {
        tracing::warn!(
            "--embedded ignores the configured database, so rows that are recorded only there will be sent again; to \
             use that database, stop this host and start it without --embedded"
        );
    }
    let private = if embedded { Some(app::start_embedded(&config).await?) } else { None };
    if embedded {
        let partners = &config.directories.partners;
        std::fs::create_dir_all(partners).with_context(|| format!("{} cannot be created", partners.display()))?;
    }
    let private_url = private.as_ref().map(app::Embedded::url);
    let config = options.apply(config, private_url.as_deref());
    config.log_filter()?.apply();
    let read = Box::new(move || {
        let (config, faults) = Config::load_with_faults(options.file.as_deref());
        (config.map(|config| options.apply(config, private_url.as_deref())), faults)
    });
    let host = tokio::select! {
        biased;
        () = shutdown.cancelled() => None,
        host = Host::start(&config, shutdown.clone()) => Some(host?.reloading(reloads, read)),
    };
    let Some(host) = host else {
        if let Some(private) = private {
            private.stop().await?;
        }
        output.say("stopped before it was ready; no work in progress")?;
        return Ok(Ended::Done);
    };
    let link = if embedded { host.sign_in_link().await? } else { None };
    // People take the link as the sign that they can send, so it is printed only after all bundles have been compiled.
    let compilation = if link.is_some() { host.compilation().await } else { None };
    output.say(host.summary().trim_end())?;
    // This does not wait for bundles that are still compiling, so that no number of plugins makes the start time out.
    if let Err(error) = waybill_systemd::report_ready() {
        tracing::warn!(%error, "systemd could not be told that this host is ready; check NOTIFY_SOCKET");
    }
    let announcement = tokio::spawn(async move {
        if let Some(compilation) = compilation {
            output.say("the sign-in link follows when compiling has finished")?;
            compilation.await;
        }
        link.map_or(Ok(()), |link| output.remark(&format!("sign in, once and within an hour: {link}")))
    });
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
    announcement.abort();
    if ended {
        output.say("stopped; no work in progress")?;
    } else {
        output.say("stopped at the time limit with work in progress; recovery will settle it")?;
    }
    Ok(Ended::Done)
}

impl Options {
    /// `private_url` is the address of the private database, with `--embedded`.
    fn apply(&self, mut config: Config, private_url: Option<&str>) -> Config {
        if !self.roles.is_empty() {
            config.host.roles.clone_from(&self.roles);
        }
        // An option that is no filter was reported when the log started.
        if let Some(filter) = self.log.as_ref().filter(|filter| LogFilter::parse(filter).is_ok()) {
            if config.log != Log::default() && config.log.filter != *filter {
                tracing::warn!("[log] filter has no effect, because --log or WAYBILL_LOG overrides it");
            }
            config.log.filter.clone_from(filter);
        }
        if let Some(url) = private_url {
            config.database.url = Some(url.to_owned());
            config.database_url_file = None;
            config.http.listen.get_or_insert(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
            config.http.corrections = true;
            // `--embedded` usually runs where the plugins were tested, so it reuses what `plugin test` compiled.
            config.directories.compiled = config.directories.compiled.or_else(compiled_directory);
        }
        config
    }
}

struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
    logs_to_terminal: bool,
}

impl Signals {
    fn install() -> std::io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: signal(SignalKind::hangup())?,
            logs_to_terminal: std::io::stderr().is_terminal(),
        })
    }
}

/// SIGHUP asks for a reload. Of the other signals, the first asks for a graceful stop, and the second ends the process.
async fn signals(signals: Signals, shutdown: CancellationToken, reloads: Arc<Notify>) {
    let Signals { mut terminate, mut interrupt, mut hangup, logs_to_terminal } = signals;
    loop {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
            _ = hangup.recv() => {
                // When a terminal is closed, it sends SIGHUP and stops being a terminal. The host then stops instead of
                // running on unnoticed.
                if logs_to_terminal && !std::io::stderr().is_terminal() {
                    shutdown.cancel();
                } else {
                    reloads.notify_one();
                }
                continue;
            }
        }
        if shutdown.is_cancelled() {
            break;
        }
        tracing::info!("stopping; a second signal ends the process immediately");
        shutdown.cancel();
    }
    // 128 + SIGINT, as a shell reports it.
    std::process::exit(130);
}
