-- Tables and columns get the names that the manual uses.
--
-- The functions of earlier releases still use the old names until `sql/` is applied. So a later migration must drop a
-- table's triggers before it changes that table's rows.

ALTER TABLE row_records RENAME TO ledgers;
ALTER TABLE row_debts RENAME TO owed_rows;
ALTER TABLE standing_orders RENAME TO automatic_retries;
ALTER TABLE turns RENAME TO order_positions;
ALTER TABLE acknowledged_findings RENAME TO snoozes;
ALTER TABLE destination_checks RENAME TO server_checks;

ALTER TABLE row_batches RENAME record_id TO ledger_id;
ALTER TABLE row_batches RENAME has_debts TO has_owed_rows;
ALTER TABLE row_batches RENAME counts_debts TO tracks_owed_rows;
ALTER TABLE changed_rows RENAME record_id TO ledger_id;
ALTER TABLE snoozes RENAME acknowledged_by TO snoozed_by;
ALTER TABLE snoozes RENAME acknowledged_at TO snoozed_at;
ALTER TABLE problems RENAME dismissed_by TO given_up_by;
ALTER TABLE problems RENAME dismissed_because TO given_up_because;
ALTER TABLE destination_versions RENAME in_force_since TO active_since;
ALTER TABLE destinations RENAME paused_at TO unreachable_since;
ALTER TABLE destinations RENAME paused_until TO unreachable_until;
ALTER TABLE accepted_losses RENAME standing TO in_advance;
ALTER TABLE query_checks RENAME fault TO error;

-- The names of constraints, indexes and sequences follow, and so do the comments that mention an old name.
DO $$
DECLARE
    old_name text;
    new_name text;
    found_object record;
BEGIN
    FOR old_name, new_name IN
        VALUES ('row_records', 'ledgers'), ('row_debts', 'owed_rows'), ('standing_orders', 'automatic_retries'),
               ('turns', 'order_positions'), ('acknowledged_findings', 'snoozes'),
               ('destination_checks', 'server_checks'), ('record_id', 'ledger_id'), ('has_debts', 'has_owed_rows'),
               ('counts_debts', 'tracks_owed_rows'), ('in_force_since', 'active_since'),
               ('paused_at', 'unreachable_since'), ('paused_until', 'unreachable_until'),
               ('row_batches_debts', 'row_batches_owed_rows'), ('changed_rows_record', 'changed_rows_ledger'),
               ('accepted_losses_standing', 'accepted_losses_in_advance'), ('versions_in_force', 'versions_active')
    LOOP
        FOR found_object IN
            SELECT format('ALTER TABLE %s RENAME CONSTRAINT %I', conrelid::regclass, conname) AS command,
                   conname AS name
            FROM pg_constraint JOIN pg_class ON pg_class.oid = conrelid
            WHERE connamespace = 'public'::regnamespace AND pg_get_userbyid(relowner) = current_user
              AND conname ~ ('(^|_)' || old_name || '(_|$)')
            UNION ALL
            SELECT format('ALTER TABLE %I RENAME', relname), relname
            FROM pg_class
            WHERE relnamespace = 'public'::regnamespace AND pg_get_userbyid(relowner) = current_user
              AND relkind IN ('i', 'S') AND relname ~ ('(^|_)' || old_name || '(_|$)')
              -- The index of a constraint is renamed with it.
              AND NOT EXISTS (SELECT FROM pg_constraint WHERE conindid = pg_class.oid AND contype IN ('p', 'u', 'x'))
        LOOP
            EXECUTE format('%s TO %I', found_object.command, replace(found_object.name, old_name, new_name));
        END LOOP;
        FOR found_object IN
            SELECT CASE objsubid
                       WHEN 0 THEN format('TABLE %I', relname)
                       ELSE format('COLUMN %I.%I', relname, attname)
                   END AS name,
                   replace(description, old_name, new_name) AS description
            FROM pg_description
            JOIN pg_class ON pg_class.oid = objoid AND classoid = 'pg_class'::regclass
            LEFT JOIN pg_attribute ON attrelid = objoid AND attnum = objsubid
            WHERE relnamespace = 'public'::regnamespace AND pg_get_userbyid(relowner) = current_user AND relkind = 'r'
              -- "turns" is also a verb.
              AND strpos(description, CASE old_name WHEN 'turns' THEN 'in turns' ELSE old_name END) > 0
        LOOP
            EXECUTE format('COMMENT ON %s IS %L', found_object.name, found_object.description);
        END LOOP;
    END LOOP;
END $$;
