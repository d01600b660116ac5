-- store::orders_in_hold
SELECT destination.tenant_id AS tenant, destination.id AS destination, destination.name AS destination_name, active.times,
       ARRAY(SELECT failed.delivery_key
             FROM export_jobs AS failed, automatic_retry_outlook(failed) AS outlook
             WHERE failed.destination_id = destination.id AND failed.status = 'Failed'
               AND outlook.verdict IN ('due', 'held', 'not_renewed', 'waits_for_newer')
             ORDER BY failed.created_at) AS "delivery_keys!",
       automatic_retry_in_recovery_mode(destination.id) AS "waits!"
FROM (SELECT DISTINCT ON (destination_id) * FROM automatic_retries ORDER BY destination_id, id DESC) AS active
JOIN destinations AS destination ON destination.id = active.destination_id
WHERE active.times > 0
ORDER BY destination.name
