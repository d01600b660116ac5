//! `waybill plugin test`: a bundle tested alone, with a report for people, scripts and build servers.

mod failures;
mod junit;
mod summary;
mod watch;
mod whole;

use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use junit::Junit;
use serde_json::json;
use waybill_operations::text::words::counted;
use waybill_rehearsal::{
    Against, Options, Progress, Recording, RehearsalError, record_session, rehearse, rehearse_quickly,
};

use super::cached::Compiled;
use super::sources::outdated;
use crate::cli::output::{Ended, Output};

pub(super) const HELP: &str = "Examples:
  waybill plugin test partners/northwind
  waybill plugin test partners/northwind --only contacts --json
  waybill plugin test partners/northwind --fault plain  # one delivery without a fault
  waybill plugin test partners/northwind --whole        # every delivery, not only the failures
  waybill plugin test partners/northwind --bless        # update the golden files
  waybill plugin test partners/northwind --watch        # build and test quickly after each change
  waybill plugin test partners/northwind --record their-test-server --against \"Northwind test\"

DIR contains partner.toml, the components that it names, and one file tests/NAME.toml per case:

  key = \"K-1001\"                           # the delivery key
  created_at = 2026-03-02T08:15:00Z        # when the job was created
  time_zone = \"Europe/Berlin\"              # the destination's time zone
  serial = 1                               # the delivery's serial number
  final_name = \"inbox/contacts-K-1001.csv\" # the file name that the plugin must return
  golden = \"golden/contacts.csv\"           # the expected content, relative to tests/
  last = \"golden/last-week.csv\"            # our earlier file, still there under the same name
  calendar.file = \"days-off.txt\"           # as in destinations.toml, and relative to the bundle
  calendar.days_off = [\"12-25\"]
  calendar.weekend = [\"saturday\", \"sunday\"]
  repeatable = true                        # false if two builds differ, for example by encryption
  compute_seconds = 10                     # a call that computes for longer is treated as an endless loop
  file = \"files/contacts.csv\"              # only for a bundle without a builder: the file to deliver

  [scope]                                  # the job's scope; put dates in quotes, as in JSON
  country = \"DE\"

  [settings]                               # the operator's settings, which override [options]

  [rows]                                   # the rows of each query, as JSON lines
  contacts = \"rows/contacts.jsonl\"

  [[acknowledgment]]                       # the partner's answer, if any; when: \"published\" or \"later\"
  when = \"published\"
  name = \"ack/{key}.txt\"
  text = \"accepted {key}\"                  # without this, our own file gets that name

  [[beside]]                               # the expected content of an auxiliary file from the contract
  name = \"{final}.done\"
  golden = \"golden/contacts.csv.done\"

  [[member]]                               # for a set, instead of final_name and golden: each file, in order
  name = \"orders-K-1001.csv\"
  golden = \"golden/orders.csv\"

  [server]                                 # how the partner's server differs from OpenSSH
  hard_links = false
  collects = true                          # the partner takes the file immediately
  collects_later = true                    # or before the host checks again
  hides = [\"drop\"]                         # folders that it does not show

  [replies.create]                         # for an API: the reply of the route with this name
  status = 201
  headers = { location = \"/uploads/17\" }
  body = '{\"id\": \"17\"}'

  [expects]                                # what the host must conclude if nothing goes wrong
  at_once = \"Completed(checksum)\"
  later = \"Unknown(partner_refused)\"

Names and texts of the partner's files and of auxiliary files can contain {key}, {attempt}, {final}, \
{final.stem}, {final.extension}, {final.name}, {final.name.stem} and {sha256}, the digest of our file. Other \
braces in a text, such as those of JSON, stay as they are.

A file of rows starts with the columns, followed by one array per row; bytes are base64:

  [{\"name\": \"number\", \"of\": \"integer\"}, {\"name\": \"name\", \"of\": \"text\"}]
  [1, \"Ada\"]

With `part = \"builder\"` in partner.toml, files are built and compared but not delivered. With `part = \
\"destination\"`, the files of the cases are delivered.

With [answers] in partner.toml, each file tests/answers/NAME is a sample of the partner's answers, and a case \
named answers/NAME. What the reader finds in it is compared with tests/answers/NAME.findings, which --bless \
writes. Empty and cut-off copies must not crash the reader or yield new findings. The report also says which \
case's delivery the sample names.

Each case is delivered once under every simulated fault (refusals, lost connections, full disks, servers that \
overwrite files or misreport results), by the same code as in production. The report counts what passed, explains \
each failure, and names the term of the contract that would settle an unknown outcome automatically. With --whole \
it shows for each delivery what the plugin did, what the host concluded, and whether that is true. --json and \
--junit always have all of it.

With --record NAME, one case (--only) is delivered to the real server of a destination in destinations.toml, or \
in the file given with --destinations. Only its address and credentials are used. The final name must be free, \
and the delivered file stays there. Without --yes, nothing is written; the command only shows what it would \
write. All requests and answers are saved in tests/sessions/NAME.jsonl. From then on, each test replays them \
without the server, and fails if a request or the outcome differs. Review the file before you commit it: it \
contains the content of small files that were read, such as acknowledgments.

Exit code 0: passed; 1: it could not be tested, for example because a case file is wrong; 3: no such bundle; 4: \
it failed, a host would refuse it, or nothing was recorded.";

const REPEATED: &str =
    "a call ran out of time or stack, so the test is repeated with the plugin optimized as on a host";

/// Deliveries between two lines in a build server's log.
const TOLD_EVERY: u64 = 20;

#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command")]
pub(in crate::cli) struct Test {
    /// The bundle: a directory with partner.toml, the components, and test cases in tests/.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Test only this case.
    #[arg(long, value_name = "NAME")]
    only: Option<String>,
    /// Test only these faults, separated by commas, for example plain,cut-after-link. `sessions` means all recorded sessions.
    #[arg(long, value_name = "NAMES")]
    fault: Option<String>,
    /// Update the golden files instead of comparing.
    #[arg(long)]
    bless: bool,
    /// Show every delivery, and the time and memory that plugin calls used.
    #[arg(long)]
    whole: bool,
    /// Build and test again after each change of a file, until interrupted. Without --fault, only `plain` is tested.
    #[arg(long, conflicts_with_all = ["bless", "junit", "record"])]
    watch: bool,
    /// Also write the report as `JUnit` XML. A bundle that cannot be tested counts as a failed test.
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    #[command(flatten)]
    compiled: Compiled,
    /// Deliver one case to a real server, and save the session in `tests/sessions/NAME.jsonl`.
    #[arg(long, value_name = "NAME", requires = "against", conflicts_with_all = ["fault", "bless"])]
    record: Option<String>,
    /// The destination whose server to use: its name or id.
    #[arg(long, value_name = "DESTINATION", requires = "record")]
    against: Option<String>,
    /// The file with that destination, if it is not the bundle's destinations.toml.
    #[arg(long, value_name = "FILE", requires = "record")]
    destinations: Option<PathBuf>,
    /// Really write to the server. Without it, only show what would be written.
    #[arg(long, requires = "record")]
    yes: bool,
}

impl Test {
    pub async fn run(self, output: Output) -> anyhow::Result<Ended> {
        if self.watch && self.directory.is_dir() {
            let mut arguments: Vec<OsString> = vec!["--fault".into(), self.fault.as_deref().unwrap_or("plain").into()];
            arguments.extend(self.only.into_iter().flat_map(|only| [OsString::from("--only"), only.into()]));
            arguments.extend(
                self.compiled.directory().into_iter().flat_map(|cache| [OsString::from("--cache"), cache.into()]),
            );
            arguments.extend(self.whole.then(|| OsString::from("--whole")));
            return watch::run(&std::path::absolute(&self.directory)?, &arguments, output).await;
        }
        let bar = Arc::new(bar(output));
        let (shown, told) = (Arc::clone(&bar), output);
        let reports_times = self.whole || self.junit.is_some() || output.is_json();
        let (bundle, junit) = (self.directory, Junit::open(self.junit)?);
        let (whole, blessed) = (self.whole, self.bless);
        let options = Options {
            only: self.only,
            fault: self.fault,
            bless: self.bless,
            compiled: self.compiled.directory(),
            progress: Some(Arc::new(move |progress| show(&shown, progress, told))),
        };
        let rehearsed = match self.record.zip(self.against) {
            None if reports_times => rehearse(&bundle, &options).await.map(Recording::Done),
            None => {
                let on_repeat = || bar.suspend(|| output.notice(REPEATED));
                rehearse_quickly(&bundle, &options, on_repeat).await.map(Recording::Done)
            }
            Some((session, destination)) => {
                let (destinations, confirmed) = (self.destinations, self.yes);
                let against = Against { session, destination, destinations, confirmed };
                Box::pin(record_session(&bundle, &options, &against)).await
            }
        };
        bar.finish_and_clear();
        for warning in outdated(&bundle) {
            output.notice(&warning);
        }
        let (document, ended, why) = match rehearsed {
            Ok(Recording::Done(report)) => {
                output.answer(&report, || {
                    let deliveries = if whole { whole::report(&report) } else { summary::report(&report, blessed) };
                    deliveries + &failures::report(&report)
                })?;
                junit.tested(&report)?;
                return Ok(if report.passed { Ended::Done } else { Ended::Refused });
            }
            Ok(Recording::Unconfirmed(plan)) => {
                let why = "nothing was written; repeat the command with --yes to write";
                let document = json!({ "bundle": bundle, "outcome": "NotConfirmed", "why": why, "plan": plan });
                output.answer(&document, || format!("NotConfirmed: {why}.\n{plan}"))?;
                junit.untested(&bundle, why)?;
                return Ok(Ended::Refused);
            }
            Err(error @ RehearsalError::NameNotFree { .. }) => {
                let why = error.to_string();
                (json!({ "bundle": bundle, "outcome": "Refused", "why": why }), Ended::Refused, why)
            }
            Err(RehearsalError::NoBundle { directory }) => {
                let why =
                    format!("{} is not a directory; specify the one that contains partner.toml", directory.display());
                (json!({ "bundle": directory, "outcome": "NotFound" }), Ended::NotFound, why)
            }
            Err(RehearsalError::Bundle(refused)) => {
                let why = refused.to_string();
                (json!({ "bundle": refused.bundle, "outcome": "Refused", "why": why }), Ended::Refused, why)
            }
            Err(error) => {
                let error = anyhow::Error::from(error);
                if let Err(unwritten) = junit.untested(&bundle, &format!("{error:#}")) {
                    output.notice(&format!("{unwritten:#}"));
                }
                return Err(error);
            }
        };
        let outcome = if ended == Ended::NotFound { "NotFound" } else { "Refused" };
        output.answer(&document, || format!("{outcome}: {why}"))?;
        junit.untested(&bundle, &why)?;
        Ok(ended)
    }
}

fn bar(output: Output) -> ProgressBar {
    if output.is_json() || !std::io::stderr().is_terminal() {
        return ProgressBar::with_draw_target(None, ProgressDrawTarget::hidden());
    }
    let bar = ProgressBar::new_spinner();
    bar.enable_steady_tick(Duration::from_millis(120));
    bar
}

fn show(bar: &ProgressBar, progress: Progress<'_>, output: Output) {
    // A build server's log shows no progress bar, so each slow step gets a line.
    let line = |text: String| {
        if bar.is_hidden() && !output.is_json() {
            output.notice(&text);
        }
    };
    match progress {
        Progress::Loading => {
            bar.set_message("reading and compiling the bundle");
            line("reading and compiling the bundle; the first time, this can take two minutes per JavaScript or Python component".to_owned());
        }
        Progress::Recording { plan } => bar.suspend(|| output.notice(&plan.to_string())),
        Progress::Case { name, deliveries } => {
            if let Ok(style) = ProgressStyle::with_template("{msg} {bar:40} {pos}/{len} deliveries") {
                bar.set_style(style);
            }
            bar.set_length(deliveries as u64);
            bar.set_position(0);
            bar.set_message(name.to_owned());
            line(format!("testing {name} in {}", counted(deliveries as u64, "simulated run")));
        }
        Progress::Delivered => {
            bar.inc(1);
            let (made, all) = (bar.position(), bar.length().unwrap_or_default());
            if made % TOLD_EVERY == 0 && made < all {
                line(format!("{}: {made} of {all} deliveries", bar.message()));
            }
        }
    }
}
