-- Whether a job's file may have reached the partner. Every guard against sending twice relies on these functions, so a
-- file counts as not sent only if there is proof.
--
-- The main proof is the publish fence (`publish_intended_at`), which an attempt must commit before it publishes. A job
-- without it has not published, unless a restore has lost that commit.

CREATE FUNCTION arrival_of(job export_jobs, OUT arrival text, OUT reason text) LANGUAGE plpgsql STABLE AS $$
BEGIN
    reason := CASE WHEN job.publish_intended_at IS NOT NULL THEN 'fence'
                   -- Without its events, nothing shows that a job's file did not arrive.
                   WHEN job.purged_at IS NOT NULL THEN 'purged' END;
    IF reason IS NULL THEN
        reason := CASE
            WHEN EXISTS (
                SELECT FROM public.export_attempt_events AS event
                WHERE event.job_id = job.id
                  AND event.attempt_id = job.attempt_id
                  AND (
                      event.detail @> '{"conclusion": "temporary_taken"}'
                      OR event.detail @> '{"proof": {"code": "temporary_taken"}}'
                  )
            ) THEN 'temporary_taken'
            -- The argument true (as_proof) asks whether a missing publish fence still proves that nothing was
            -- published.
            WHEN NOT public.history_is_known(job.id, job.known_system, job.known_timeline, true) THEN 'history_lost'
            WHEN job.status = 'Completed' THEN 'stated'
            WHEN job.status IN ('Delivering', 'OutcomeUnknown') THEN 'unsettled'
            WHEN job.failure_reason = 'OriginalDelivered' THEN 'found'
            WHEN EXISTS (
                SELECT FROM public.export_attempt_events WHERE job_id = job.id AND detail @? '$.acknowledgments[*].says'
            ) THEN 'answered'
        END;
    END IF;
    arrival := CASE
        WHEN job.status = 'Completed' THEN 'certainly'
        WHEN reason IS NOT NULL THEN 'possibly'
        ELSE 'never'
    END;
END $$;
COMMENT ON FUNCTION arrival_of IS
    'Returns whether this job shows that its delivery has arrived (never, possibly or certainly), and the first reason '
    'that applies: fence (it passed the publish fence), purged (its events are gone), temporary_taken (the temporary '
    'file is gone, so the partner may have taken it), history_lost (a restore may have lost its fence), stated (it is '
    'recorded as Completed without a fence), unsettled (its outcome is still open), found (it found that an earlier '
    'job had delivered) or answered (the partner sent an acknowledgment).';
GRANT EXECUTE ON FUNCTION arrival_of TO PUBLIC;

CREATE FUNCTION arrival_of_delivery(tenant uuid, key text) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT CASE
            WHEN bool_or(arrival = 'certainly') THEN 'certainly'
            WHEN bool_or(arrival = 'possibly') THEN 'possibly'
            ELSE 'never'
        END
        FROM public.export_jobs AS job, public.arrival_of(job)
        WHERE job.tenant_id = tenant AND job.delivery_key = key
    );
END $$;
COMMENT ON FUNCTION arrival_of_delivery IS
    'Returns the strongest result of arrival_of among the jobs of a delivery: certainly, possibly or never.';
GRANT EXECUTE ON FUNCTION arrival_of_delivery TO PUBLIC;

CREATE FUNCTION may_have_arrived(job export_jobs) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN coalesce((public.arrival_of(job)).reason IN ('fence', 'purged', 'temporary_taken', 'history_lost'), false);
END $$;
COMMENT ON FUNCTION may_have_arrived IS
    'True if this job itself may have published a file, as opposed to having learned about another job''s file. Only '
    'such jobs are considered when a file or an answer at the partner is attributed to a job.';
GRANT EXECUTE ON FUNCTION may_have_arrived TO PUBLIC;

CREATE FUNCTION partner_has_refused(job export_jobs) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    answers job_answers := (SELECT one FROM job_answers AS one WHERE job_id = job.id);
BEGIN
    -- An answer that decides anything takes priority over acknowledgments.
    IF answers.result IN ('accepted', 'partly_accepted', 'refused') THEN
        RETURN answers.result = 'refused' AND NOT answers.is_disputed;
    END IF;
    RETURN coalesce(
        (
            SELECT bool_and(acknowledgment ->> 'says' = 'refused')
            FROM export_attempt_events, jsonb_path_query(detail, '$.acknowledgments[*]') AS acknowledgment
            WHERE job_id = job.id AND acknowledgment ->> 'says' <> 'received'
        ),
        false
    );
END $$;
COMMENT ON FUNCTION partner_has_refused IS
    'True if the partner has refused the whole file of a job, in an answer or an acknowledgment, and nothing else from '
    'the partner contradicts that.';
GRANT EXECUTE ON FUNCTION partner_has_refused TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;

CREATE FUNCTION open_attempts(tenant uuid, key text)
    RETURNS TABLE (job_id uuid, attempt_id uuid, status text, publish_intended_at timestamptz) LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT job.id, job.attempt_id, job.status, job.publish_intended_at
    FROM export_jobs AS job
    WHERE job.tenant_id = tenant
      AND job.delivery_key = key
      AND (
          job.status IN ('Queued', 'Running', 'Delivering')
          OR (
              job.attempt_id IS NOT NULL
              AND (
                  job.publish_intended_at IS NOT NULL
                  -- With as_proof true, this finds a job whose publish fence a restore may have lost.
                  OR NOT history_is_known(job.id, job.known_system, job.known_timeline, true)
              )
              -- An attempt publishes at most once, so it is over if the server has refused that request.
              AND NOT EXISTS (
                  SELECT FROM export_attempt_events AS event
                  WHERE event.job_id = job.id
                    AND event.attempt_id = job.attempt_id
                    AND job.status = 'Failed'
                    AND event.kind = 'Finished'
                    AND event.detail @> '{"proof": {"code": "refused_and_unchanged"}}'
              )
              -- It is also over if it sent the publish and the partner then refused the file. The same goes for an API
              -- that completed the request (200, 201 or 204), if a person has since settled that reply as a refusal.
              -- The HTTP status is read from the text that describes the reply, such as "... got 200 OK".
              AND NOT EXISTS (
                  SELECT FROM export_attempt_events AS event
                  WHERE event.job_id = job.id
                    AND event.attempt_id = job.attempt_id
                    AND event.detail @> '{"evidence": "publish"}'
                    AND (
                        partner_has_refused(job)
                        OR (job.status = 'Failed' AND event.detail ->> 'why' ~ ' got 20[014] ')
                    )
              )
              -- And it is over if its temporary file was removed, because nothing is left to publish. Here "answer" is
              -- the server's reply to the request to remove the file, and "acknowledged" means that it succeeded.
              AND NOT EXISTS (
                  SELECT FROM export_attempt_events AS event
                  WHERE event.job_id = job.id
                    AND event.attempt_id = job.attempt_id
                    AND event.kind = 'DeliveryEvidence'
                    AND (
                        event.detail @> '{"temporary_removed": true}'
                        OR event.detail @> '{"evidence": "removal_answered", "answer": "acknowledged"}'
                    )
              )
          )
      );
END;
COMMENT ON FUNCTION open_attempts IS
    'Attempts of a delivery key that may still bring its file to the partner: they have not ended, or they passed the '
    'publish fence (or may have, in a database that lost commits) and neither a refusal nor the removal of their '
    'temporary file is confirmed.';
GRANT EXECUTE ON FUNCTION open_attempts TO PUBLIC;

CREATE FUNCTION spent_attempts(job uuid, attempt_count integer) RETURNS integer LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT attempt_count - count(*)::integer
    FROM export_attempt_events AS event
    WHERE event.job_id = job AND event.kind = 'ReleasedByWorker' AND event.detail @> '{"uncounted": true}';
END;
COMMENT ON FUNCTION spent_attempts IS
    'Returns how many of a job''s attempts count against max_attempts. Attempts that a host gave up for a reason of '
    'its own are marked as uncounted, and are left out.';
GRANT EXECUTE ON FUNCTION spent_attempts TO PUBLIC;
