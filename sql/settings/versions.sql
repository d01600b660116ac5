-- Decides which version of a destination is active. Each host has its own copy of a bundle, and the copies can differ.
-- The active version determines the schedules and rules for all hosts, so a host with outdated files must not bring an
-- older version back. docs/reference/destinations.md has the rules, under "Hosts with different bundles".
--
-- "Protection" means encryption, signing and approval.
--
-- The parameter `version` is the version that a host presents, as JSON with the columns of `destination_versions` and
-- its `schedules`. `this_host` is the calling host, and `host_directory` its partners directory.

CREATE FUNCTION add_version(version jsonb) RETURNS destination_versions LANGUAGE sql
BEGIN ATOMIC
    INSERT INTO destination_versions (
        destination_id, digest, revision, query_digest, parameters, description, required_parameters, typed_parameters
    )
    SELECT destination_id, digest, revision, query_digest, parameters, description, required_parameters,
           typed_parameters
    FROM jsonb_populate_record(NULL::destination_versions, version)
    ON CONFLICT DO NOTHING;
    UPDATE destination_versions SET receiver = version ->> 'receiver'
    WHERE destination_id = (version ->> 'destination_id')::uuid AND digest = version ->> 'digest' AND receiver IS NULL;
    SELECT * FROM destination_versions
    WHERE destination_id = (version ->> 'destination_id')::uuid AND digest = version ->> 'digest';
END;
COMMENT ON FUNCTION add_version IS 'Records a version unless it is known, and returns its row.';

CREATE FUNCTION describe_changes(before jsonb, after jsonb) RETURNS text LANGUAGE sql IMMUTABLE
    RETURN (SELECT string_agg(CASE WHEN earlier.value IS NULL THEN format('%s added: %s', key, later.value)
                                   WHEN later.value IS NULL THEN format('%s removed (it was %s)', key, earlier.value)
                                   ELSE format('%s changed from %s to %s', key, earlier.value, later.value) END,
                              '; ' ORDER BY key)
            FROM jsonb_each_text(before) AS earlier FULL JOIN jsonb_each_text(after) AS later USING (key)
            WHERE earlier.value IS DISTINCT FROM later.value);
COMMENT ON FUNCTION describe_changes IS
    'Returns a text that lists the settings that differ between the descriptions of two versions, or null if none '
    'does.';
GRANT EXECUTE ON FUNCTION describe_changes TO PUBLIC;

CREATE FUNCTION audit_version(this_host text, destination uuid, audit_action text, reason text) RETURNS void
LANGUAGE sql
BEGIN ATOMIC
    INSERT INTO audit (tenant_id, actor, action, target, detail, origin, outcome)
    SELECT tenant_id, 'host ' || this_host, audit_action, id::text, jsonb_build_object('reason', reason),
           format('%s, login %s', coalesce(host(inet_client_addr()), 'local socket'), session_user), 'Done'
    FROM destinations WHERE id = destination;
END;
COMMENT ON FUNCTION audit_version IS
    'Writes an audit entry about a change in a host''s partners directory.';

CREATE FUNCTION describe_signers(version jsonb) RETURNS text LANGUAGE sql IMMUTABLE
    RETURN (SELECT 'signed by ' || string_agg(name, ', ')
            FROM jsonb_array_elements_text(nullif(version -> 'signed_by', 'null')) AS name);
COMMENT ON FUNCTION describe_signers IS
    'Returns "signed by" and the signers of a version that a host presents, or null if it has none.';
GRANT EXECUTE ON FUNCTION describe_signers TO PUBLIC;

CREATE FUNCTION revision_of(revision integer, digest text) RETURNS text LANGUAGE sql IMMUTABLE
    RETURN CASE WHEN revision = 0 THEN split_part(digest, '-', 1) ELSE revision::text END;
COMMENT ON FUNCTION revision_of IS
    'Identifies the partner.toml of a version, by its number or else by the digest of its contents, which is the part '
    'of the version''s digest before the hyphen.';
GRANT EXECUTE ON FUNCTION revision_of TO PUBLIC;

CREATE FUNCTION may_take_effect(
    this_host text, host_directory text, occasion text, destination uuid, host_revision integer, host_digest text,
    host_signed_at timestamptz
) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
DECLARE
    active public.destination_versions;
    -- This host's version, if it is stored.
    host_version public.destination_versions;
    -- Identifies this host's partner.toml.
    host_manifest CONSTANT text := public.revision_of(host_revision, host_digest);
    -- The revisions that this host's directory was last seen with.
    seen_manifests text[];
BEGIN
    SELECT * INTO active
    FROM public.destination_versions
    WHERE destination_id = destination AND active_since IS NOT NULL;
    IF NOT FOUND OR active.digest = host_digest THEN
        RETURN true;
    END IF;
    -- Between signed copies, the date alone decides. A host presents no copy that is older than the one in
    -- `signed_bundles`, so it need not wait for an active version that nobody serves.
    IF host_signed_at IS NOT NULL THEN
        IF NOT EXISTS (
            SELECT FROM public.served_versions AS other
            WHERE destination_id = destination AND digest = active.digest AND host_id <> this_host
              AND public.is_still_served(other)
        ) THEN
            RETURN true;
        ELSIF active.signed_by IS NOT NULL THEN
            RETURN host_signed_at > active.signed_at;
        END IF;
    END IF;
    -- If both have a revision number, a higher one wins.
    IF host_revision > nullif(active.revision, 0) THEN
        RETURN true;
    END IF;
    SELECT * INTO host_version FROM public.destination_versions
    WHERE destination_id = destination AND digest = host_digest;
    -- A lower revision never turns off encryption or signing. To do that, one raises the number.
    IF host_revision BETWEEN 1 AND active.revision - 1
       AND NOT public.protection_of(host_version.description)
           @> array_remove(public.protection_of(active.description), 'approval')
    THEN
        RETURN false;
    END IF;
    -- If an edit added protection, only another edit can bring back an earlier version without it. This does not apply
    -- if the change came with replaced hosts, because there, starting hosts with the earlier files is how one rolls
    -- back.
    IF occasion <> 'edit' AND active.was_edited AND host_version.chosen_at < active.chosen_at
       AND NOT public.protection_of(host_version.description) @> public.protection_of(active.description)
       AND NOT EXISTS (
           SELECT FROM public.served_versions
           WHERE destination_id = destination AND directory = host_directory AND digest = active.digest
       )
    THEN
        RETURN false;
    END IF;
    -- Unless both versions have a revision number, only the order in which they were seen tells which partner.toml is
    -- newer.
    IF 0 IN (host_revision, active.revision)
       AND host_manifest <> public.revision_of(active.revision, active.digest)
    THEN
        seen_manifests := ARRAY(
            SELECT public.revision_of(revision, digest)
            FROM public.served_versions JOIN public.destination_versions USING (destination_id, digest)
            WHERE destination_id = destination AND directory = host_directory
              AND (occasion <> 'edit' OR host_id = this_host)
        );
        -- An edit takes effect at once if it changed partner.toml. Editing destinations.toml alone does not make the
        -- partner.toml beside it newer.
        IF occasion = 'edit' AND host_manifest <> ALL (seen_manifests) THEN
            RETURN true;
        END IF;
        -- A superseded revision becomes active again only from a directory that had the active revision, which shows
        -- that somebody reverted it there.
        IF public.revision_of(active.revision, active.digest) <> ALL (seen_manifests) AND EXISTS (
            SELECT FROM public.destination_versions
            WHERE destination_id = destination AND chosen_at IS NOT NULL
              AND public.revision_of(revision, digest) = host_manifest
        ) THEN
            RETURN false;
        END IF;
    -- The two versions have the same revision, but differ in other ways, such as in destinations.toml. The one that a
    -- person has edited last wins.
    ELSIF host_revision = active.revision
       AND (
           occasion = 'edit'
           OR active.chosen_at < (
               SELECT chosen_at
               FROM public.destination_versions
               WHERE destination_id = destination AND digest = host_digest AND was_edited
           )
       )
    THEN
        RETURN true;
    END IF;
    -- From here on, this version may be outdated, so it normally becomes active only if no other host serves the active
    -- one. Even then, a version without a `row_key` does not replace one that has it, except by an edit, because it
    -- would send every row again.
    IF occasion <> 'edit'
       AND EXISTS (SELECT FROM jsonb_object_keys(active.description) AS key WHERE key LIKE 'queries.%.row_key')
       AND EXISTS (
           SELECT FROM public.destination_versions
           WHERE destination_id = destination
             AND digest = host_digest
             AND NOT EXISTS (SELECT FROM jsonb_object_keys(description) AS key WHERE key LIKE 'queries.%.row_key')
       )
    THEN
        RETURN false;
    END IF;
    -- A version that was never active and adds protection does not wait for the other hosts, unless it has a lower
    -- revision number. It may be a change that was lost in a restore.
    IF host_version.chosen_at IS NULL AND host_revision NOT BETWEEN 1 AND active.revision - 1
       AND public.protection_of(host_version.description) @> public.protection_of(active.description)
       AND public.protection_of(host_version.description) <> public.protection_of(active.description)
    THEN
        RETURN true;
    END IF;
    RETURN NOT EXISTS (
        SELECT FROM public.served_versions AS other
        LEFT JOIN public.hosts AS process ON process.id = other.host_id
        WHERE other.destination_id = destination
          AND other.digest = active.digest
          AND other.host_id <> this_host
          AND CASE occasion
              -- A process that read the same directory was killed, or is about to see the same edit.
              WHEN 'start' THEN public.is_still_served(other) AND other.directory <> host_directory
              WHEN 'edit' THEN public.is_still_served(other)
              -- A host that has just stopped may be restarting, so it still counts. After a database outage, so does a
              -- host that has not stopped, because it has had no time to report.
              ELSE public.is_still_served(other)
                  OR process.stopped_at > statement_timestamp() - interval '30 seconds'
                  OR (occasion = 'reconnected' AND process.stopped_at IS NULL)
          END
    );
END $$;
COMMENT ON FUNCTION may_take_effect IS
    'True if a host''s version of a destination should become the active one. occasion is start (the host begins to '
    'serve the destination), edit (its files changed while it ran), comparison (a periodic check) or reconnected (such '
    'a check soon after connecting to the database, when other hosts may not have reported yet). host_signed_at is '
    'null unless the host requires signatures.';
GRANT EXECUTE ON FUNCTION may_take_effect TO PUBLIC;

CREATE FUNCTION activate_version(this_host text, host_directory text, occasion text, version jsonb,
                                     OUT changes text, OUT removed text[])
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    presented CONSTANT destination_versions := jsonb_populate_record(NULL::destination_versions, version);
    signers CONSTANT text := describe_signers(version);
    stored destination_versions := add_version(version);
    former destination_versions;
    -- True if the files changed while this host ran, or since the last process read its directory, or if they were
    -- signed after the active ones.
    is_edit boolean := occasion = 'edit'
        OR EXISTS (
            SELECT FROM destination_versions
            WHERE destination_id = stored.destination_id AND active_since IS NOT NULL
              AND signed_at < presented.signed_at
        )
        OR (
            occasion = 'start'
            AND EXISTS (
                SELECT FROM served_versions
                WHERE destination_id = stored.destination_id AND directory = host_directory AND digest <> stored.digest
            )
        );
    -- This identifies the schedules that the current transaction has removed or restored. It is not used as a time.
    this_transaction CONSTANT timestamptz := transaction_timestamp();
BEGIN
    removed := '{}';
    UPDATE destination_versions SET signed_by = presented.signed_by, signed_at = presented.signed_at
    WHERE destination_id = stored.destination_id AND digest = stored.digest AND signers IS NOT NULL
      AND (presented.signed_at >= coalesce(signed_at, '-infinity') OR active_since IS NULL);
    IF stored.active_since IS NOT NULL THEN
        -- The version is already active, so only its receiver and signers can be new.
        PERFORM sync_receiver(stored, stored);
        IF presented.signed_by <> coalesce(stored.signed_by, '{}') THEN
            PERFORM audit_version(
                this_host, stored.destination_id, 'destination.change', 'the same settings, ' || signers
            );
        END IF;
        RETURN;
    END IF;
    UPDATE destination_versions SET active_since = NULL
    WHERE destination_id = stored.destination_id AND active_since IS NOT NULL RETURNING * INTO former;
    -- A bundle that is signed, or had no revision number for a while, may reuse an earlier number for different
    -- contents, so the stored details of the version are replaced.
    IF stored.revision > 0 AND (
        signers IS NOT NULL
        OR EXISTS (SELECT FROM destination_versions WHERE destination_id = stored.destination_id AND revision = 0)
    ) THEN
        UPDATE destination_versions
        SET (query_digest, parameters, description, required_parameters, typed_parameters, receiver) = (
            SELECT query_digest, parameters, description, required_parameters, typed_parameters, receiver
            FROM jsonb_populate_record(NULL::destination_versions, version)
        )
        WHERE destination_id = stored.destination_id AND digest = stored.digest RETURNING * INTO stored;
    END IF;
    -- An older version that is active only because other hosts are down keeps its `chosen_at`. It thus still counts as
    -- older, and their version becomes active again when they come back.
    UPDATE destination_versions
    SET active_since = clock_timestamp(), was_edited = was_edited OR is_edit,
        chosen_at = CASE WHEN chosen_at IS NULL OR is_edit THEN clock_timestamp() ELSE chosen_at END
    WHERE destination_id = stored.destination_id AND digest = stored.digest;
    -- An unsigned copy of a version must not show the signers of an earlier, signed copy.
    UPDATE destination_versions SET signed_by = NULL
    WHERE destination_id = stored.destination_id AND digest = stored.digest
      AND signers IS NULL AND signed_by IS NOT NULL;
    PERFORM sync_receiver(stored, former);
    -- The former version may have been signed with a stolen key, and its files do not change with it.
    UPDATE kept_files
    SET waits_because = concat_ws(' ', waits_because, format(
            'The file was built under earlier settings, signed by %s. Refuse it unless those were right.',
            array_to_string(former.signed_by, ', ')
        )),
        approval_causes = array_append(approval_causes, 'earlier_settings')
    WHERE former.signed_by IS NOT NULL AND needs_second_person AND approved_by IS NULL
      AND (approval_causes && '{earlier_settings, untrusted_bundle}') IS NOT TRUE
      AND job_id IN (SELECT id FROM export_jobs WHERE destination_id = stored.destination_id AND status = 'Queued');

    -- `destinations` keeps the rules of the highest revision, so its trigger `follow_rules` does not see the schedules
    -- of a lower one.
    PERFORM sync_schedules(stored.destination_id, version -> 'schedules');
    -- A schedule that a newer version had removed must not run again merely because that version's hosts are down.
    -- Other schedules may have exported its rows since. Setting `known_system` to 0 makes it wait for a person, as
    -- after a restore.
    UPDATE schedules
    SET known_system = 0
    WHERE destination_id = stored.destination_id
      AND returned_at = this_transaction
      AND (
          SELECT chosen_at FROM destination_versions
          WHERE destination_id = stored.destination_id AND digest = stored.digest
      ) < former.chosen_at;
    removed := ARRAY(SELECT name FROM removed_schedules
                     WHERE destination_id = stored.destination_id AND removed_at = this_transaction ORDER BY name);

    -- Jobs and open periods from before the upgrade that added `query_digest` have none. They belong to the revision
    -- that the database had at that upgrade.
    IF stored.revision = (SELECT revision FROM destinations WHERE id = stored.destination_id) THEN
        UPDATE scheduled_jobs
        SET query_digest = stored.query_digest
        WHERE destination_id = stored.destination_id
          AND query_digest IS NULL
          AND coalesce(revision_at_upgrade = stored.revision, true);
        UPDATE open_periods
        SET query_digest = stored.query_digest
        WHERE destination_id = stored.destination_id AND query_digest IS NULL;
    END IF;

    -- The audit entry for a first version lists its settings, but of partner.toml only the revision.
    IF former.digest IS NULL THEN
        PERFORM audit_version(this_host, stored.destination_id, 'destination.register', describe_changes('{}', (
            SELECT jsonb_object_agg(key, value) FROM jsonb_each(stored.description)
            WHERE key NOT LIKE 'partner.toml.%' OR key = 'partner.toml.revision'
        )) || coalesce('; ' || signers, ''));
    ELSE
        changes := coalesce(describe_changes(former.description, stored.description), 'the files were rearranged');
        PERFORM audit_version(
            this_host, stored.destination_id, 'destination.change', concat_ws('; ', changes, signers)
        );
    END IF;
END $$;
COMMENT ON FUNCTION activate_version IS
    'Makes a version the active one, and writes what changed to the audit log. Returns that text, and the names of the '
    'schedules that were removed. changes is null for a destination''s first version, and for one that was already '
    'active.';
GRANT EXECUTE ON FUNCTION activate_version TO waybill_worker;

CREATE FUNCTION record_served_version(this_host text, host_directory text, version jsonb) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    stored destination_versions;
BEGIN
    -- A host without a worker cannot register a destination, and may see it first.
    IF NOT EXISTS (SELECT FROM destinations WHERE id = (version ->> 'destination_id')::uuid) THEN
        RETURN false;
    END IF;
    stored := add_version(version);
    INSERT INTO served_versions AS served (destination_id, host_id, digest, directory)
    VALUES (stored.destination_id, this_host, stored.digest, host_directory)
    ON CONFLICT (destination_id, host_id) DO UPDATE
    SET digest = excluded.digest, directory = excluded.directory, recorded_at = excluded.recorded_at
    WHERE served.digest <> excluded.digest;
    -- A worker delivers with its own version even if that is not the active one, so the difference goes into the audit
    -- log.
    IF FOUND AND stored.active_since IS NULL AND session_user = 'waybill_worker' THEN
        PERFORM audit_version(
            this_host, stored.destination_id, 'destination.serve_other_version',
            concat_ws('; ', describe_changes(description, stored.description), describe_signers(version))
        )
        FROM destination_versions WHERE destination_id = stored.destination_id AND active_since IS NOT NULL;
    END IF;
    DELETE FROM served_versions
    WHERE (destination_id, host_id) IN (
        SELECT destination_id, host_id
        FROM served_versions AS ended
        WHERE destination_id = stored.destination_id
          AND host_id <> this_host
          AND NOT is_still_served(ended)
          AND (
              directory = host_directory
              OR coalesce((SELECT seen_at FROM hosts WHERE id = host_id), recorded_at)
                  < clock_timestamp() - interval '1 day'
          )
        FOR UPDATE SKIP LOCKED
    );
    RETURN true;
END $$;
COMMENT ON FUNCTION record_served_version IS
    'Records which version a host serves. It also removes the rows of hosts that have ended, if they read the same '
    'directory or were last seen over a day ago. Returns false if the destination is not registered.';
GRANT EXECUTE ON FUNCTION record_served_version TO waybill_recovery, waybill_worker;

CREATE FUNCTION withdraw_served_versions(this_host text, of_destinations uuid[], reason text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
DECLARE
    destination uuid;
BEGIN
    FOR destination IN
        DELETE FROM served_versions
        WHERE host_id = this_host AND destination_id = ANY (of_destinations)
        RETURNING destination_id
    LOOP
        PERFORM audit_version(this_host, destination, 'destination.withdraw', reason);
    END LOOP;
END $$;
COMMENT ON FUNCTION withdraw_served_versions IS 'Records that a running host no longer serves these destinations.';
GRANT EXECUTE ON FUNCTION withdraw_served_versions TO waybill_recovery, waybill_worker;

CREATE FUNCTION audit_served_again(this_host text, of_destinations uuid[]) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
    SELECT audit_version(this_host, destination, 'destination.register', 'this host serves the destination again')
    FROM unnest(of_destinations) AS destination
$$;
COMMENT ON FUNCTION audit_served_again IS 'Records that a running host serves destinations that it had withdrawn.';
GRANT EXECUTE ON FUNCTION audit_served_again TO waybill_recovery, waybill_worker;

CREATE FUNCTION sync_rules() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, public, pg_temp AS $$
BEGIN
    -- The backup may be older than the `serial` rule, so a counter that appears after a restore may already have been
    -- used. A `known_system` of 0 makes it wait until its last number is known.
    INSERT INTO serial_numbers (destination_id, known_system, known_timeline)
    SELECT NEW.id, CASE WHEN may_have_lost_rules(NEW.id) THEN 0 ELSE system END, timeline FROM database_history()
    WHERE NEW.rules ? 'serial' ON CONFLICT DO NOTHING;
    PERFORM sync_schedules(NEW.id, NEW.rules -> 'schedules');
    IF OLD.rules ? 'in_order' AND NOT NEW.rules ? 'in_order' THEN
        PERFORM wake_next(NEW.id);
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION sync_rules IS
    'Applies a change of a destination''s rules, the settings that are stored in the database: creates its serial '
    'number counter, updates its schedules, and wakes the next job if in_order was turned off.';

CREATE TRIGGER follow_rules AFTER INSERT OR UPDATE OF rules ON destinations
FOR EACH ROW
EXECUTE FUNCTION sync_rules();
