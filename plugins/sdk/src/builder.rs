//! The builder world as a trait, and the adapter from the generated trait to it.

use std::marker::PhantomData;

use crate::Declaration;
use crate::bindings::builder::waybill::partner::output::File;
use crate::panics::report_panics;
use crate::{Built, Failure, Job, Output, bindings};

/// Builds the partner's file from rows.
pub trait Builder {
    /// The settings that it reads. With them, the host refuses a misspelt one when it loads the bundle.
    fn settings() -> Option<Vec<Declaration>> {
        None
    }

    /// Judges the settings of a made-up job when the bundle is loaded.
    fn check(_job: &Job) -> Result<(), Failure> {
        Ok(())
    }

    /// Writes the whole file to `output`. Called first in an attempt, before anything is authorized, and again in each later one.
    fn build(job: &Job, output: &mut Output<'_>) -> Result<Built, Failure>;
}

/// The generated trait of the builder world, over [`Builder`].
pub struct BuilderExport<B>(PhantomData<B>);

impl<B: Builder> bindings::builder::Guest for BuilderExport<B> {
    fn declare() -> Option<Vec<Declaration>> {
        report_panics();
        B::settings()
    }

    fn check(job: Job) -> Result<(), Failure> {
        report_panics();
        // A real job would have these.
        let names = job.setting_or("parameters", "").split(',');
        let named = names.map(|name| crate::Setting { name: name.trim().to_owned(), value: String::new() });
        let scope = job.scope.iter().cloned().chain(named).collect();
        B::check(&Job { scope, ..job })
    }

    fn build(job: Job, output: &File) -> Result<Built, Failure> {
        report_panics();
        let mut writer = Output::new(output);
        match B::build(&job, &mut writer) {
            Ok(built) => writer.finish().map(|()| built),
            // The host's own failure says more than what a crate in between made of it.
            Err(failure) => Err(writer.into_failure().unwrap_or(failure)),
        }
    }
}
