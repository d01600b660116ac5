-- Two running counts that a delivery gets together with its serial number: the number of its file within the day
-- (`day_serial`), and the total of rows in all earlier files (`rows_before`).
--
-- The counts are computed from the previous delivery that has a serial number, so when a serial number is freed, they
-- are freed with it.

CREATE FUNCTION size_of_delivery(original uuid, OUT files bigint, OUT row_total bigint) LANGUAGE plpgsql STABLE AS $$
BEGIN
    -- A file counts with the highest row count among its jobs. A file without a row count, such as a set's list of
    -- files, is not a data file, but every delivery counts as at least one file.
    SELECT greatest(count(file_rows), 1), coalesce(sum(file_rows), 0)
    INTO files, row_total
    FROM (
        SELECT tenant_id, delivery_key
        FROM public.export_jobs
        WHERE id = original
        UNION ALL
        SELECT tenant_id, delivery_key
        FROM public.members_of(original)
    ) AS file,
         LATERAL (
             SELECT max(
                 coalesce(job.row_count, (SELECT kept.row_count FROM public.kept_files AS kept WHERE job_id = job.id))
             ) AS file_rows
             FROM public.export_jobs AS job
             WHERE (job.tenant_id, job.delivery_key) = (file.tenant_id, file.delivery_key)
         ) AS sent;
END $$;
COMMENT ON FUNCTION size_of_delivery IS
    'Returns the number of data files and of rows in the delivery of this original job, which may be a set.';
GRANT EXECUTE ON FUNCTION size_of_delivery TO PUBLIC;

CREATE FUNCTION next_counts(
    destination uuid, moment timestamptz, number bigint, OUT of_date date, OUT first_file bigint,
    OUT earlier_rows bigint
)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    zone text := (SELECT coalesce(rules ->> 'time_zone', 'UTC') FROM destinations WHERE id = destination);
    previous order_positions := (
        SELECT one
        FROM order_positions AS one
        WHERE destination_id = destination AND serial IS NOT NULL
        ORDER BY position DESC LIMIT 1
    );
    size record := size_of_delivery(previous.original_job_id);
    skipped_serials bigint := greatest(number - coalesce(previous.serial, 0) - 1, 0);
BEGIN
    BEGIN
        of_date := (moment AT TIME ZONE zone)::date;
    EXCEPTION WHEN invalid_parameter_value THEN
        -- PostgreSQL may not know a new zone, and a destination that has only serial numbers must go on.
        zone := 'UTC';
        of_date := (moment AT TIME ZONE zone)::date;
    END;
    earlier_rows := coalesce(previous.rows_before, 0) + size.row_total;
    first_file := coalesce(
        (
            SELECT day_serial + (size_of_delivery(original_job_id)).files
            FROM (
                SELECT *
                FROM order_positions
                WHERE destination_id = destination AND counted_on = of_date AND serial IS NOT NULL
                ORDER BY position DESC LIMIT 1
            ) AS latest
        ),
        1
    );
    -- A restore may have lost deliveries that no journal has, and their sizes are unknown. Both counts jump ahead by a
    -- generous estimate, so that they do not repeat a value that the partner has seen. Each skipped serial number is
    -- taken as one lost delivery:
    -- - The row total assumes one lost delivery more than that, and at most 101. Each has ten times the rows of the
    --   previous delivery, and at least 10,000.
    -- - The file number assumes at most 10 lost deliveries, each with as many files as the previous one. It jumps only
    --   if the loss may include deliveries of this date.
    IF was_lost_since(coalesce(
        (SELECT coalesce(delivery_authorized_at, created_at) FROM export_jobs WHERE id = previous.original_job_id),
        '-infinity'
    ))
    THEN
        earlier_rows := earlier_rows + (least(skipped_serials, 100) + 1) * greatest(10 * size.row_total, 10000);
        first_file := first_file + CASE
            WHEN was_lost_since(of_date::timestamp AT TIME ZONE zone) THEN least(skipped_serials, 10) * size.files
            ELSE 0
        END;
    END IF;
END $$;
COMMENT ON FUNCTION next_counts IS
    'Returns the counts for a job that is about to get the serial number "number", and whose file names show the time '
    '"moment": its date (of_date), the number of its first file on that date (first_file), and the total of rows in '
    'earlier deliveries (earlier_rows).';
GRANT EXECUTE ON FUNCTION next_counts TO waybill_api, waybill_corrector, waybill_reader, waybill_reconciler,
    waybill_recovery, waybill_worker;
