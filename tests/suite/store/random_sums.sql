-- Changes the answers and amounts of large_file.sql at random, and compares the sums of random sets of its jobs.
DO $$
DECLARE
    senders export_jobs[];
    expected jsonb;
    found jsonb;
BEGIN
    PERFORM setseed(0.35), set_config('enable_seqscan', 'off', true), set_config('jit', 'off', true);
    FOR turn IN 1..60 LOOP
        DELETE FROM answer_rows;
        -- Most findings are near the positions at which the files begin and end. A few name a row that was never sent.
        INSERT INTO answer_rows (part_id, number, is_group, row_digest, result, code)
        SELECT part.id, n, random() < 0.05, id(row_number), (ARRAY['received', 'accepted', 'refused'])[1 + floor(random() * 3)], 'C'
        FROM answer_parts AS part, generate_series(1, 40) AS n,
             LATERAL (SELECT (ARRAY[0, 1019, 2038, 2045, 3095])[1 + n % 5] + floor(random() * 10)::integer AS row_number) AS named
        WHERE turn % 5 = 0 OR (SELECT row_number <@ positions FROM export_jobs AS job, rows_in_file_of(job) WHERE id = part.job_id);
        UPDATE job_answers
        SET result = CASE WHEN random() < 0.15 THEN 'refused' ELSE 'partly_accepted' END, accepts_the_rest = random() < 0.7,
            pending_rows = (random() < 0.5)::integer, is_disputed = random() < 0.1, disputed_rows = (random() < 0.1)::integer,
            accepted_rows = (ARRAY[NULL, 10, total_rows])[1 + floor(random() * 3)];
        DELETE FROM row_amounts WHERE position % 500 = turn OR (turn = 40 AND scale(amount) = 2);
        UPDATE row_amounts SET amount = amount + 1, currency = 'CHF' WHERE position % 500 = turn + 100;
        DELETE FROM job_answers WHERE turn = 50 AND job_id = id(3);
        senders := ARRAY(SELECT job FROM export_jobs AS job WHERE random() < 0.6);
        expected := sums_row_by_row(senders);
        found := (SELECT sums FROM sums_of(senders));
        ASSERT found = expected, format('turn %s: found %s, expected %s', turn, found, expected);
    END LOOP;
    UPDATE row_amounts SET batch_id = 2, position = position - 1000 WHERE position >= 1000;
    ASSERT (SELECT sum(rows) FROM row_sums WHERE batch_id = 2) = (SELECT count(*) FROM row_amounts WHERE batch_id = 2);
    DELETE FROM row_amounts;
    ASSERT NOT EXISTS (TABLE row_sums), 'a purge must leave no sums behind';
END $$;
