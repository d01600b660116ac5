//! The destination world as a trait, and the adapter from the generated trait to it.

use std::marker::PhantomData;

use crate::Declaration;
use crate::panics::report_panics;
use crate::signing::{Headers, Request, Settings};
use crate::{
    ApiReply, ApiRequest, BodyPiece, Failure, FileFacts, Job, Listing, Observation, Reader, Receipt, Setting, Writer,
    bindings,
};

/// Names the file and delivers it, over a connection that the host holds. Only `final_name` and `deliver` are required.
pub trait Destination {
    /// The settings that it reads. With them, the host refuses a misspelt one when it loads the bundle.
    fn settings() -> Option<Vec<Declaration>> {
        None
    }

    /// Judges the settings of a made-up job when the bundle is loaded.
    fn check(_job: &Job) -> Result<(), Failure> {
        Ok(())
    }

    /// The final name of the job's file: always the same for the same delivery key, creation time and settings.
    fn final_name(job: &Job) -> Result<String, Failure>;

    /// Lists the final name, before and after the delivery was authorized. Looks, unless it is overridden.
    fn baseline(_job: &Job, final_name: &str, look: &Reader) -> Result<Listing, Failure> {
        look.list(final_name)
    }

    /// Sends and publishes the file, and writes its auxiliary files, whose names are in the manifest's order. An attempt calls
    /// it once. `before` is the recorded baseline. The host checks the result itself, so [`Receipt::default`] is enough.
    fn deliver(
        job: &Job,
        expected: &FileFacts,
        before: &Listing,
        auxiliary: &[String],
        look: &Reader,
        send: &Writer,
    ) -> Result<Receipt, Failure>;

    /// Looks again, for recovery, reconciliation and late acknowledgments. Lists the final name, unless it is overridden.
    fn observe(
        _job: &Job,
        expected: &FileFacts,
        _before: Option<&Listing>,
        _auxiliary: &[String],
        look: &Reader,
    ) -> Result<Observation, Failure> {
        Ok(Observation::of(look.list(&expected.name)?))
    }

    /// Says how a request to an API is signed, if the manifest has `[api.signing]`. [`crate::signing`] has an example.
    fn sign(_settings: &Settings, _request: &Request) -> Result<Headers, Failure> {
        Ok(Vec::new())
    }
}

/// Signs the requests of the built-in `https` plugin. `[destination]` in the manifest names both, with `builtin` and `file`.
pub trait Signer {
    /// The settings that it reads, besides those of the built-in plugin.
    fn settings() -> Option<Vec<Declaration>> {
        None
    }

    /// Judges the settings of a made-up job when the bundle is loaded.
    fn check(_job: &Job) -> Result<(), Failure> {
        Ok(())
    }

    /// Says how a request is signed. [`crate::signing`] has an example.
    fn sign(settings: &Settings, request: &Request) -> Result<Headers, Failure>;
}

/// A [`Signer`] as a destination plugin, which the host asks for nothing but signatures.
pub struct OnlySigns<S>(PhantomData<S>);
pub type SignerExport<S> = DestinationExport<OnlySigns<S>>;

fn only_signs() -> Failure {
    Failure::Invalid("this plugin only signs requests; add builtin = \"https\" under [destination]".to_owned())
}

impl<S: Signer> Destination for OnlySigns<S> {
    fn settings() -> Option<Vec<Declaration>> {
        S::settings()
    }

    fn check(job: &Job) -> Result<(), Failure> {
        S::check(job)
    }

    fn final_name(_: &Job) -> Result<String, Failure> {
        Err(only_signs())
    }

    fn deliver(_: &Job, _: &FileFacts, _: &Listing, _: &[String], _: &Reader, _: &Writer) -> Result<Receipt, Failure> {
        Err(only_signs())
    }

    fn sign(settings: &Settings, request: &Request) -> Result<Headers, Failure> {
        S::sign(settings, request)
    }
}

impl Reader {
    /// A look at one name.
    pub fn list(&self, name: &str) -> Result<Listing, Failure> {
        Ok(Listing { name: name.to_owned(), found: self.stat(name)?, sha256: None, extra: vec![] })
    }
}

impl Receipt {
    /// A receipt with a look at the final name, and nothing else yet.
    pub fn of(listing: Listing) -> Self {
        Self { listing: Some(listing), acknowledgment: None, auxiliary: vec![], extra: vec![] }
    }
}

/// A receipt without a look. The host makes its own in any case.
#[allow(clippy::derivable_impls, reason = "the type is generated")]
impl Default for Receipt {
    fn default() -> Self {
        Self { listing: None, acknowledgment: None, auxiliary: vec![], extra: vec![] }
    }
}

/// A request without arguments and without a body.
#[allow(clippy::derivable_impls, reason = "the type is generated")]
impl Default for ApiRequest {
    fn default() -> Self {
        Self { arguments: vec![], content_type: None, body: vec![] }
    }
}

impl ApiRequest {
    /// Adds the value of one of the route's placeholders.
    #[must_use]
    pub fn argument(mut self, name: &str, value: &str) -> Self {
        self.arguments.push(Setting { name: name.to_owned(), value: value.to_owned() });
        self
    }

    /// Sets the body and its content type.
    #[must_use]
    pub fn body(self, content_type: &str, pieces: Vec<BodyPiece>) -> Self {
        Self { content_type: Some(content_type.to_owned()), body: pieces, ..self }
    }
}

impl ApiReply {
    /// The value of the first header with this name.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name)).map(|header| header.value.as_str())
    }

    /// The reply if it is `accepted`. Otherwise a failure with the beginning of its body, which operators get to read.
    pub fn require_accepted(self) -> Result<Self, Failure> {
        if self.accepted {
            return Ok(self);
        }
        let words: String = String::from_utf8_lossy(&self.body).trim().chars().take(300).collect();
        let colon = if words.is_empty() { "" } else { ": " };
        Err(Failure::Other(format!("the API answered {}{colon}{words}", self.status)))
    }
}

impl Observation {
    /// An observation with a look at the final name, and nothing else yet.
    pub fn of(listing: Listing) -> Self {
        Self { listing: Some(listing), acknowledgment: None, again_after_seconds: None, extra: vec![] }
    }
}

/// The generated trait of the destination world, over [`Destination`].
pub struct DestinationExport<D>(PhantomData<D>);

impl<D: Destination> bindings::destination::Guest for DestinationExport<D> {
    fn declare() -> Option<Vec<Declaration>> {
        report_panics();
        D::settings()
    }

    fn check(job: Job) -> Result<(), Failure> {
        report_panics();
        D::check(&job)
    }

    fn final_name(job: Job) -> Result<String, Failure> {
        report_panics();
        D::final_name(&job)
    }

    fn baseline(job: Job, final_name: String, look: &Reader) -> Result<Listing, Failure> {
        report_panics();
        D::baseline(&job, &final_name, look)
    }

    fn deliver(
        job: Job,
        expected: FileFacts,
        before: Listing,
        auxiliary: Vec<String>,
        look: &Reader,
        send: &Writer,
    ) -> Result<Receipt, Failure> {
        report_panics();
        D::deliver(&job, &expected, &before, &auxiliary, look, send)
    }

    fn observe(
        job: Job,
        expected: FileFacts,
        before: Option<Listing>,
        auxiliary: Vec<String>,
        look: &Reader,
    ) -> Result<Observation, Failure> {
        report_panics();
        D::observe(&job, &expected, before.as_ref(), &auxiliary, look)
    }

    fn sign(settings: Vec<Setting>, request: Request) -> Result<Headers, Failure> {
        report_panics();
        D::sign(&Settings(settings), &request)
    }
}
