//! A delivery's calls into its destination plugin, through gate and writer. One real delivery is recorded and replayed,
//! so that no input or output is timed.

use std::sync::Arc;
use std::time::Instant;

use anyhow::Context as _;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use waybill_plugin::{Bundle, Destination, PluginSettings, Plugins};
use waybill_remote::{
    Fence, FenceRefused, Journal, Names, PublishPermit, Reader, Session, SessionLimits, Writer, WriterParts,
    WriterTimes, recorded,
};
use waybill_rules::job::evidence::{Answer, PublishForm};
use waybill_rules::job::facts::FileFacts;
use waybill_rules::job::model::ClaimedJob;
use waybill_spool::{Spool, SpoolFile};

struct NoDatabase;

impl Fence for NoDatabase {
    fn intend(&self, _: PublishForm) -> BoxFuture<'_, Result<(), FenceRefused>> {
        Box::pin(async { Ok(()) })
    }
}

impl Journal for NoDatabase {
    fn published(&self, _: PublishForm, _: &Answer) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
}

pub async fn measure(spool: Spool, bundle: String, cache: String) -> anyhow::Result<String> {
    let bundle = Plugins::open(&PluginSettings::new(cache.into()))?.load_one(bundle.as_ref()).await?;
    let destination = bundle.destinations.first().context("the bundle has no destination")?;
    let file = spool.create(0)?.finish().await?;
    let real = recorded::Session::recording(
        Session::connect(&destination.account().to_endpoint().0, &SessionLimits::default()).await?,
    );
    deliver(&bundle, destination, &file, Session::from(real.clone())).await?;
    let mut times = [0.0; 500];
    for time in &mut times {
        let session = recorded::Session::replaying(real.described(), real.recorded().map_err(anyhow::Error::msg)?);
        let began = Instant::now();
        deliver(&bundle, destination, &file, Session::from(session)).await?;
        *time = began.elapsed().as_secs_f64() * 1000.0;
    }
    times.sort_by(f64::total_cmp);
    Ok(format!("{} {}", times[249], times[494]))
}

async fn deliver(bundle: &Bundle, destination: &Destination, file: &SpoolFile, session: Session) -> anyhow::Result<()> {
    let job = ClaimedJob {
        id: Uuid::nil(),
        tenant: destination.tenant,
        attempt: Uuid::nil(),
        attempt_count: 1,
        destination: destination.id,
        delivery_key: "key".to_owned(),
        created_at: time::OffsetDateTime::UNIX_EPOCH,
        version: 1,
        scope: serde_json::json!({}),
        replacement: None,
    };
    let (stop, handed, manifest) = (CancellationToken::new(), Arc::default(), &bundle.manifest);
    let name = bundle.final_name(destination, &job, &stop).await?;
    let names = Arc::new(Names::mint(&manifest.contract, Some(&manifest.names.temporary), &name, "key", "attempt")?);
    let reader = Reader::new(session.clone(), Arc::clone(&names), stop.clone());
    bundle.baseline(destination, &job, &name, reader.clone(), &handed, &stop).await?;
    let before = bundle.baseline(destination, &job, &name, reader.clone(), &handed, &stop).await?;
    let writer = Writer::new(WriterParts {
        session,
        names,
        file: file.clone(),
        permit: PublishPermit { form: PublishForm::Link, overwrite_agreed: false, baseline_showed_file: false },
        times: WriterTimes::default(),
        listing_hidden: false,
        lost: stop,
        fence: Arc::new(NoDatabase),
        journal: Arc::new(NoDatabase),
    });
    let expected = FileFacts { name, bytes: file.bytes(), sha256: file.sha256() };
    bundle.deliver(destination, &job, &expected, &before, reader, writer, &handed).await?;
    Ok(())
}
