-- Each account of a server has its own final names, under the endpoint user@host:port. Names under host:port alone
-- count for all its accounts: those that an operator declared shared, and all that were stored before.

CREATE FUNCTION name_spaces_overlap(one text, other text) RETURNS boolean LANGUAGE sql IMMUTABLE
    RETURN one = other OR one = split_part(other, '@', -1) OR other = split_part(one, '@', -1);

CREATE INDEX ix_final_names_name ON final_names (folded_name, directory);
CREATE INDEX ix_final_name_uses_by_name ON final_name_uses (folded_name, directory);

CREATE FUNCTION name_is_busy(held final_names) RETURNS boolean LANGUAGE sql STABLE
    RETURN EXISTS (SELECT FROM export_jobs AS holder
                   WHERE holder.tenant_id = held.tenant_id AND holder.delivery_key = held.delivery_key
                     AND holder.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown'));

CREATE FUNCTION name_is_handed_on(held final_names) RETURNS boolean LANGUAGE sql STABLE
    RETURN EXISTS (SELECT FROM export_jobs AS holder
                   JOIN destinations AS destination ON destination.id = holder.destination_id
                   WHERE holder.id = held.job_id AND destination.contract @> '{"names_reused": true}');

CREATE OR REPLACE FUNCTION guard_final_names() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    -- Overlapping name spaces have a row each, so no row's lock puts their writers in order.
    PERFORM pg_advisory_xact_lock(hashtext(NEW.directory), hashtext(NEW.folded_name));
    IF EXISTS (SELECT FROM public.final_names AS held
               WHERE held.folded_name = NEW.folded_name AND held.directory = NEW.directory
                 AND public.name_spaces_overlap(held.endpoint, NEW.endpoint)
                 AND (held.tenant_id, held.delivery_key) <> (NEW.tenant_id, NEW.delivery_key)
                 AND (NOT NEW.reused OR NOT public.name_is_handed_on(held) OR public.name_is_busy(held))) THEN
        RAISE EXCEPTION 'the final name is held by another delivery' USING ERRCODE = 'WB006';
    END IF;
    RETURN NEW;
END $$;
