//! Matching an answer to its job, and combining several answers about one job.

use anyhow::Result;
use serde_json::json;
use uuid::Uuid;
use waybill_rules::job::status::Role;

use super::fixture::KeyedDestination;

type Says = &'static [(u32, &'static str)];

#[tokio::test]
async fn ans_01_several_answers_combine_into_one_result_with_counts_of_accepted_and_refused_rows() -> Result<()> {
    let acme = KeyedDestination::new("all").await?;
    let cases: [(&[Says], &str); 11] = [
        (&[&[(0, "received")]], "received 0 0"),
        (&[&[(0, "accepted")]], "accepted 2 0"),
        (&[&[(1, "accepted")]], "received 1 0"),
        (&[&[(1, "accepted")], &[(2, "accepted")]], "accepted 2 0"),
        (&[&[(0, "accepted"), (1, "received")]], "received 1 0"),
        (&[&[(1, "received")], &[(0, "accepted")]], "accepted 2 0"),
        (&[&[(0, "accepted"), (1, "refused")]], "partly_accepted 1 1"),
        (&[&[(0, "accepted"), (9, "refused")]], "partly_accepted 0 1"),
        (&[&[(1, "refused"), (2, "refused")]], "refused 0 2"),
        (&[&[(0, "accepted")], &[(0, "refused")]], "refused 0 0"),
        (&[&[(0, "refused")], &[(0, "accepted")]], "partly_accepted 0"),
    ];
    for (answers, expected) in cases {
        let job = acme.deliver(&[1, 2]).await?.of.job;
        for says in answers {
            acme.answer(Some(job), says).await?;
        }
        let standing =
            format!("concat_ws(' ', result, accepted_rows, refused_rows) FROM job_answers WHERE job_id = '{job}'");
        assert_eq!(acme.ask(&standing).await?, expected, "{answers:?}");
    }
    Ok(())
}

#[tokio::test]
async fn ans_02_an_answer_that_may_be_about_another_job_needs_a_person() -> Result<()> {
    let acme = KeyedDestination::new("once").await?;
    let tie = async |job, says: Says| {
        let answer = acme.answer(job, says).await?;
        acme.ask(&format!("coalesce(job_id::text, why_untied) FROM answer_parts WHERE answer_id = '{answer}'")).await
    };
    let first = acme.deliver(&[1, 2, 3]).await?.of.job;
    let unsent = acme.build(&[4]).await?.of.job;
    assert_eq!(tie(Some(unsent), &[(0, "accepted")]).await?, "fits_none");
    assert_eq!(tie(None, &[(4, "accepted")]).await?, "fits_none");
    assert_eq!(tie(Some(first), &[(8, "refused")]).await?, "other_rows");
    assert_eq!(tie(None, &[(2, "refused")]).await?, json!(first));
    acme.release_refused(first).await?;
    acme.release(3).await?;
    let second = acme.deliver(&[2, 3]).await?.of.job;
    assert_eq!(tie(None, &[(2, "refused")]).await?, "repeated");
    assert_eq!(tie(None, &[(2, "refused"), (2, "received")]).await?, "repeated");
    assert_eq!(tie(None, &[(2, "accepted")]).await?, json!(second));
    assert_eq!(tie(None, &[(3, "accepted")]).await?, "fits_several");

    let nameless = acme.answer(None, &[(0, "refused")]).await?;
    let later = acme.deliver(&[5]).await?.of.job;
    for (tenant, job, outcome) in [
        (Uuid::nil(), second, "NoSuchAnswer"),
        (acme.tenant, unsent, "NotSentBefore"),
        (acme.tenant, later, "NotSentBefore"),
        (acme.tenant, second, "Tied"),
        (acme.tenant, first, "NothingToTie"),
    ] {
        assert_eq!(
            acme.ask(&format!("match_answer_by_hand('{tenant}', '{nameless}', NULL, '{job}', 'rosa', 'asked')"))
                .await?,
            outcome
        );
    }
    assert_eq!(acme.ask("count(*) FROM answers WHERE needs_person").await?, 6);
    Ok(())
}

#[tokio::test]
async fn an_answer_whose_reading_finishes_in_recovery_mode_stays_unread() -> Result<()> {
    let acme = KeyedDestination::new("once").await?;
    waybill_store::declare_restore(&acme.pool(Role::Corrector).await?, "backup", "rosa").await?;
    let answer = acme.answer(Some(Uuid::new_v4()), &[(1, "refused")]).await?;
    assert_eq!(acme.ask(&format!("read_at IS NULL FROM answers WHERE id = '{answer}'")).await?, true);
    Ok(())
}
