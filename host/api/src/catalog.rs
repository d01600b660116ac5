//! All operations.

use waybill_operations::OperationError;

use crate::operation::{Endpoint, Result};
use crate::requests::{
    access, audit, bulk, database, decisions, destinations, holds, installation, job_changes, job_reads, kept_files,
    notifications, outbox, overview, owed, partners, periods, replacements, resends, schedules, serial,
};

/// All operations, in the order in which the API's documentation lists them.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint::of::<job_changes::CreateJob>(),
    Endpoint::of::<job_changes::SendFile>(),
    Endpoint::of::<job_changes::EditJob>(),
    Endpoint::of::<holds::ApproveJob>(),
    Endpoint::of::<holds::ReleaseTurn>(),
    Endpoint::of::<job_changes::CancelJob>(),
    Endpoint::of::<bulk::CancelJobs>(),
    Endpoint::of::<owed::DismissJobs>(),
    Endpoint::of::<job_changes::RequestLook>(),
    Endpoint::of::<job_reads::ListJobs>(),
    Endpoint::of::<job_reads::ShowJob>(),
    Endpoint::of::<job_reads::ExplainJob>(),
    Endpoint::of::<job_reads::ShowReceipt>(),
    Endpoint::of::<job_reads::JobEvents>(),
    Endpoint::of::<job_reads::DownloadHistory>(),
    Endpoint::of::<job_reads::FollowEvents>(),
    Endpoint::of::<kept_files::ListKeptFiles>(),
    Endpoint::of::<kept_files::PreviewKeptFile>(),
    Endpoint::of::<kept_files::DownloadKeptFile>(),
    Endpoint::of::<kept_files::RemoveKeptFile>(),
    Endpoint::of::<replacements::ReplaceJob>(),
    Endpoint::of::<resends::ResendJob>(),
    Endpoint::of::<replacements::AdoptFile>(),
    Endpoint::of::<replacements::ReplaceUnsent>(),
    Endpoint::of::<replacements::ShowStandingOrder>(),
    Endpoint::of::<replacements::GiveStandingOrder>(),
    Endpoint::of::<decisions::ReconcileJob>(),
    Endpoint::of::<decisions::CorrectJob>(),
    Endpoint::of::<destinations::ListDestinations>(),
    Endpoint::of::<destinations::ShowDestination>(),
    Endpoint::of::<destinations::PauseDestination>(),
    Endpoint::of::<destinations::EnableDestination>(),
    Endpoint::of::<destinations::ResumeDestination>(),
    Endpoint::of::<serial::ShowSerial>(),
    Endpoint::of::<serial::StateSerial>(),
    Endpoint::of::<schedules::ListSchedules>(),
    Endpoint::of::<schedules::ResumeSchedule>(),
    Endpoint::of::<periods::RunNow>(),
    Endpoint::of::<periods::SendPeriod>(),
    Endpoint::of::<periods::SkipPeriod>(),
    Endpoint::of::<periods::ApproveQuery>(),
    Endpoint::of::<partners::ListPartners>(),
    Endpoint::of::<partners::ShowPartner>(),
    Endpoint::of::<partners::CheckServer>(),
    Endpoint::of::<partners::TryQuery>(),
    Endpoint::of::<partners::PreviewFile>(),
    Endpoint::of::<partners::ShowSetup>(),
    Endpoint::of::<partners::SearchDestination>(),
    Endpoint::of::<outbox::ListDeadLetters>(),
    Endpoint::of::<outbox::ShowDeadLetter>(),
    Endpoint::of::<outbox::ReplayDeadLetters>(),
    Endpoint::of::<notifications::ListChannels>(),
    Endpoint::of::<notifications::TestChannel>(),
    Endpoint::of::<owed::ShowDay>(),
    Endpoint::of::<owed::ShowLastDays>(),
    Endpoint::of::<owed::ShowAttention>(),
    Endpoint::of::<overview::ListConcerns>(),
    Endpoint::of::<overview::ShowStatistics>(),
    Endpoint::of::<installation::ListTenants>(),
    Endpoint::of::<installation::ListHosts>(),
    Endpoint::of::<installation::Diagnose>(),
    Endpoint::of::<installation::AcknowledgeFindings>(),
    Endpoint::of::<database::ShowDatabase>(),
    Endpoint::of::<database::DeclareRestore>(),
    Endpoint::of::<database::AcceptLoss>(),
    Endpoint::of::<access::WhoAmI>(),
    Endpoint::of::<access::CreateToken>(),
    Endpoint::of::<access::ListTokens>(),
    Endpoint::of::<access::RevokeToken>(),
    Endpoint::of::<access::CreateSignInLink>(),
    Endpoint::of::<audit::ReadAudit>(),
    Endpoint::of::<audit::ExportAudit>(),
];

pub(crate) fn find(name: &str) -> Result<&'static Endpoint> {
    ENDPOINTS
        .iter()
        .find(|endpoint| endpoint.route.name == name)
        .ok_or_else(|| OperationError::invalid(format!("there is no operation {name}")))
}
