//! A replacement finds a file that is not its original's, and that it may not overwrite.

use waybill_rules::job::status::{FailureReason, Status};
use waybill_tests::sftp_server::{Action, Fault, When};

use super::replacements::replace;
use super::{ONE_STEP, Scenario, UNKNOWN, agreed, renames};

const OCCUPIED: (Status, Option<FailureReason>) = (Status::Failed, Some(FailureReason::FinalNameOccupied));

impl Scenario {
    /// The number of requests to the server that create a name.
    fn creations(&self) -> usize {
        self.server.operations().iter().filter(|done| done.operation.creates().is_some()).count()
    }
}

#[tokio::test]
async fn rpl_06_a_file_that_is_proven_not_to_be_the_originals_also_counts_as_an_occupied_name() -> anyhow::Result<()> {
    for more in ["", "and longer"] {
        let mut plan = agreed(ONE_STEP);
        plan.manifest = plan.manifest.replace("read_back_mib = 0", "read_back_mib = 1");
        let scenario = Scenario::ended(renames(), plan, |name, event| {
            let publish = event.action == Action::Rename && event.path.ends_with(name);
            (publish && event.when == When::Before).then_some(Fault::Cut)
        })
        .await?;
        let mut other = scenario.server.read(&scenario.temporary().await?).unwrap_or_default();
        other[0] = b'#';
        other.extend_from_slice(more.as_bytes());
        scenario.server.put(&scenario.name(), other.clone())?;
        let before = scenario.creations();
        let replacement = scenario.host.until_ended(replace(&scenario, None).await?).await?;
        assert_eq!((replacement.status, replacement.failure_reason), OCCUPIED, "{more:?}");
        assert_eq!((scenario.creations(), scenario.server.read(&scenario.name())), (before, Some(other)), "{more:?}");
        assert_eq!(scenario.outcome().await?, UNKNOWN, "the original is left as it was");
    }
    Ok(())
}
