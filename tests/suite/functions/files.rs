//! Approvals of kept files.

use anyhow::Result;
use serde_json::{Value, json};
use uuid::Uuid;
use waybill_store::NewJob;

use super::fixture::{FAILED, KeyedDestination};

async fn approve(
    acme: &KeyedDestination,
    job: Uuid,
    person: &str,
    is_identified: bool,
    checksum: &str,
) -> Result<Value> {
    acme.ask(&format!(
        "approve_with_token('{job}', '{person}', {is_identified}, decode(repeat({checksum}, 32), 'hex'), NULL)"
    ))
    .await
}

#[tokio::test]
async fn apr_01_only_an_authenticated_second_person_can_approve_and_only_for_one_send_of_exactly_these_bytes()
-> Result<()> {
    let acme = KeyedDestination::new("once").await?;
    acme.register(json!({ "keeping": { "approval": true } })).await?;
    let urgent = acme.create(&NewJob { priority: 9, ..acme.new_job() }).await?;
    acme.create(&NewJob { created_by: "vera".to_owned(), ..acme.new_job() }).await?;
    let (file, other) = (acme.build_for(acme.attempt(urgent).await?, &[1]).await?, acme.build(&[2]).await?);
    assert!(!acme.may_be_sent(&file).await, "it is not even kept");
    acme.keep(&file, 7).await?;
    acme.keep(&other, 8).await?;
    for (person, is_identified, checksum, outcome) in [
        ("vera", false, "'07'", "NotIdentified"),
        ("Olga", true, "'07'", "SamePerson"),
        ("vera", true, "NULL", "ChecksumMissing"),
        ("vera", true, "'08'", "OtherChecksum"),
        ("vera", true, "'07'", "Approved"),
    ] {
        assert!(!acme.may_be_sent(&file).await);
        assert_eq!(approve(&acme, urgent, person, is_identified, checksum).await?, outcome);
    }
    assert_eq!(approve(&acme, urgent, "vera", true, "'07'").await?, "NotWaiting");
    assert_eq!(approve(&acme, other.of.job, "vera", true, "'08'").await?, "Approved");
    assert!(!acme.may_be_sent(&other).await, "it offers other bytes than were approved");

    // The file has passed the publish fence, so its replacement needs an approval of its own.
    acme.publish(file, FAILED).await?;
    let replacement = acme.replacement_of(urgent).await?;
    assert_eq!(approve(&acme, replacement, "rosa", true, "'07'").await?, "SamePerson");
    assert_eq!(approve(&acme, replacement, "vera", true, "'07'").await?, "Approved");
    let priorities =
        format!("array_agg(priority) FROM outbox JOIN outbox_claims USING (message_id) WHERE job_id = '{replacement}'");
    assert_eq!(acme.ask(&priorities).await?, json!([9, 9, 9]));
    Ok(())
}

#[tokio::test]
async fn an_approval_rule_applies_only_to_its_own_destination_and_also_to_files_built_before_it_was_set() -> Result<()>
{
    let acme = KeyedDestination::new("once").await?;
    let (other, rule) = (acme.destination(acme.tenant, json!({})).await?, json!({ "keeping": { "approval": true } }));
    acme.run(
        waybill_rules::job::status::Role::Worker,
        &format!("UPDATE destinations SET rules = '{rule}' WHERE id = '{other}'"),
    )
    .await?;
    acme.create(&waybill_store::NewJob { destination: other, ..acme.new_job() }).await?;
    let [plain, kept, later] = [acme.build(&[1]).await?, acme.build(&[2]).await?, acme.build(&[3]).await?];
    acme.keep(&kept, 7).await?;
    let needs = "needs_second_person(kept) FROM kept_files AS kept";
    assert!(acme.may_be_sent(&plain).await && acme.ask(needs).await? == false);
    acme.register(rule).await?;
    assert!(!acme.may_be_sent(&later).await && !acme.may_be_sent(&kept).await && acme.ask(needs).await? == true);
    Ok(())
}
