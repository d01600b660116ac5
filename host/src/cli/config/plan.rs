//! `waybill config plan`: says what a directory of bundles would change, without changing anything.

use std::path::{Path, PathBuf};

use waybill_operations::plan::{self, Level, PlanRequest};
use waybill_plugin::{PluginSettings, Plugins};
use waybill_rules::job::status::Role;

use crate::cli::arguments::{UsageError, pair};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};
use crate::cli::plugin::Compiled;

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Plan {
    /// The proposed partners directory, with a folder for each bundle.
    #[arg(value_name = "DIR")]
    proposed: PathBuf,
    /// A copy of the active bundles, used to compare queries and next files [default: the configured partners
    /// directory].
    #[arg(long, value_name = "DIR")]
    in_force: Option<PathBuf>,
    /// Show the lines in which each next file would differ. They are real data.
    #[arg(long)]
    content: bool,
    /// A parameter of the queries, for the next files. It overrides the schedules'. Repeat for several.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    scope: Vec<(String, String)>,
    /// Do not connect to the queries' databases. No query is checked, no row counted and no file built.
    #[arg(long, conflicts_with_all = ["content", "scope"])]
    no_sources: bool,
    /// The lowest level of finding that causes exit code 4.
    #[arg(long, value_enum, default_value = "fault")]
    fail_on: FailOn,
    #[command(flatten)]
    compiled: Compiled,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum FailOn {
    Fault,
    Warning,
    Change,
}

impl Plan {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        for directory in self.in_force.iter().chain([&self.proposed]) {
            require_partners_directory(directory)?;
        }
        let (config, pool) = (&backend.config, backend.own_pool(Role::Worker).await?);
        let (compiled, _scratch) = super::cache(self.compiled)?;
        let plugins =
            Plugins::open(&PluginSettings { most: Some(config.plugins.limits), ..PluginSettings::new(compiled) })?
                .requiring(config.signature_policy());
        let configured = Some(config.directories.partners.as_path()).filter(|path| path.read_dir().is_ok());
        let request = PlanRequest {
            proposed: &self.proposed,
            in_force: self.in_force.as_deref().or(configured),
            reads_sources: !self.no_sources,
            shows_content: self.content,
            scope: self.scope.into_iter().collect(),
        };
        let plan = Box::pin(plan::plan(&pool, &plugins, &request)).await?;
        let left_out =
            if self.no_sources && plan.has_changes() { " Queries, rows and files were not checked." } else { "" };
        output.answer(&plan, || plan.in_words() + left_out)?;
        let has = |level| plan.count(level) > 0;
        let fails = match self.fail_on {
            FailOn::Fault => has(Level::Fault),
            FailOn::Warning => has(Level::Fault) || has(Level::Warning),
            FailOn::Change => plan.has_changes(),
        };
        Ok(match (fails, has(Level::Unchecked)) {
            (true, _) => Ended::Refused,
            (false, true) => Ended::TryAgain,
            (false, false) => Ended::Done,
        })
    }
}

fn require_partners_directory(directory: &Path) -> Result<(), UsageError> {
    let why = match directory.read_dir() {
        Err(error) => format!("cannot be read ({error})"),
        Ok(_) if directory.join("partner.toml").exists() => "is one bundle".to_owned(),
        Ok(_) => return Ok(()),
    };
    Err(UsageError(format!("{} {why}; name the directory that has a folder for each bundle", directory.display())))
}
