-- store::quote_fits
-- For each identifier (kinds in $2, texts in $3), says whether it belongs to the job $1, to another job of the same
-- delivery, or to another delivery. The table `quotes` has the identifiers by which a partner can refer to each job.
--
-- Destinations that use the same directory of one account may share a folder of acknowledgments, so their deliveries
-- count too. Another delivery's job does not count if it cannot have arrived, because its serial number may have been
-- reused.
WITH placed AS NOT MATERIALIZED (
    SELECT job.id, job.tenant_id, job.delivery_key, job.destination_id, may_have_arrived(job) AS arrived,
           -- The destination's directory is that of the final name, without the folders in the name itself.
           array_to_string(trim_array(string_to_array(used.directory, '/'),
                                      least(cardinality(string_to_array(job.expected_file_name, '/')) - 1,
                                            cardinality(string_to_array(used.directory, '/')))), '/') AS root
    FROM export_jobs AS job
    LEFT JOIN final_name_uses AS used ON used.job_id = job.id),
own AS MATERIALIZED (SELECT * FROM placed WHERE id = $1),
account AS MATERIALIZED (
    SELECT member.id
    FROM own
    JOIN destinations AS destination ON destination.id = own.destination_id
    JOIN destinations AS member ON name_spaces_overlap(lower(member.endpoint), lower(destination.endpoint)))
SELECT own.arrived AS "has_arrived!",
       EXISTS (SELECT FROM quotes WHERE (job_id, kind, quote) = (own.id, word.kind, word.quote)) AS "is_own!",
       EXISTS (SELECT FROM export_jobs AS other
               JOIN quotes ON (quotes.job_id, quotes.kind, quotes.quote) = (other.id, word.kind, word.quote)
               WHERE (other.tenant_id, other.delivery_key) = (own.tenant_id, own.delivery_key) AND other.id <> own.id)
           AS "is_of_the_key!",
       EXISTS (SELECT FROM account
               JOIN quotes ON (quotes.destination_id, quotes.kind, quotes.quote) = (account.id, word.kind, word.quote)
               JOIN placed AS other ON other.id = quotes.job_id
               WHERE (other.tenant_id, other.delivery_key) <> (own.tenant_id, own.delivery_key)
                 AND (other.destination_id = own.destination_id OR (other.root = own.root) IS NOT FALSE)
                 AND other.arrived
                 -- A person has given the number of this refused file to a later one.
                 AND NOT serial_was_reused(other.id)) AS "is_anothers!"
FROM own, unnest($2::text[], $3::text[]) WITH ORDINALITY AS word (kind, quote, place)
ORDER BY word.place
