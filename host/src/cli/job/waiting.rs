//! The option `--wait`, which is shared by all commands that create a job.

use std::time::Duration;

use serde::Serialize;
use uuid::Uuid;
use waybill_api::requests::job_reads::ShowJob;

use super::watch::until_delivered;
use crate::cli::arguments::duration;
use crate::cli::backend::Session;
use crate::cli::output::{Ended, Output};

#[derive(Debug, Clone, Copy, clap::Args)]
pub(in crate::cli) struct Waiting {
    /// Wait until the file is delivered or needs attention. The exit code says which.
    #[arg(long)]
    wait: bool,
    /// Stop waiting after this time, such as 10min. The job continues.
    #[arg(long, value_name = "TIME", requires = "wait", value_parser = duration)]
    timeout: Option<Duration>,
}

impl Waiting {
    pub const fn is_asked(self) -> bool {
        self.wait
    }

    /// Prints the response to a request that has created these jobs. Then it waits for each, or says how to follow a single
    /// one.
    pub async fn after(
        self,
        session: &Session,
        output: Output,
        answer: &impl Serialize,
        text: String,
        jobs: &[Uuid],
    ) -> anyhow::Result<Ended> {
        if !self.wait {
            output.answer(answer, || match jobs {
                [job] => format!("{text}\nfollow it with: waybill job watch {job}"),
                _ => text,
            })?;
            return Ok(Ended::Done);
        }
        output.follow(answer, || text)?;
        let (began, mut ended) = (tokio::time::Instant::now(), Ended::Done);
        for job in jobs {
            let left = || self.timeout.map(|timeout| timeout.saturating_sub(began.elapsed()));
            let mut end = until_delivered(session, job.to_string(), left(), output).await?;
            // The rest of a set follows the file that was retried.
            let set = session.call(ShowJob { job: job.to_string() }).await?.job.set;
            if let Some(set) = set.filter(|set| end == Ended::Done && set.delivered < set.files) {
                end = until_delivered(session, set.job.to_string(), left(), output).await?;
            }
            match end {
                Ended::Done => {}
                Ended::TryAgain => return Ok(Ended::TryAgain),
                other @ (Ended::NotFound | Ended::Refused) => ended = other,
            }
        }
        Ok(ended)
    }
}
