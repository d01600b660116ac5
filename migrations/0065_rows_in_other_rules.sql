-- Teaches the existing rules about the record of rows.

CREATE OR REPLACE FUNCTION file_for_replacement(tenant uuid, key text) RETURNS SETOF public.kept_files
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN QUERY
    SELECT kept.*
    FROM (SELECT one FROM public.export_jobs AS one WHERE tenant_id = tenant AND delivery_key = key ORDER BY created_at DESC LIMIT 1) AS latest
    JOIN public.kept_files AS kept ON kept.job_id = (one).id
    WHERE (SELECT removed_at FROM public.uploads WHERE id = kept.upload_id) IS NULL
      -- A replacement has the scope of the original, and the job before it may have been edited.
      AND (one).scope = (SELECT scope FROM public.export_jobs WHERE id = coalesce((one).replaces_job_id, (one).id))
      -- Its rows may be in another file by now.
      AND NOT EXISTS (SELECT FROM public.row_files WHERE upload_id = kept.upload_id AND public.obstacle_of_rows(batch_id, positions, (one).resends IS NOT NULL) IS NOT NULL)
      -- The file or its name may be what failed. A set and a resend have no other file to send.
      AND ((one).failure_reason IS DISTINCT FROM 'BuildFailed' OR (one).resends IS NOT NULL OR public.set_of(one) IS NOT NULL);
END $$;
