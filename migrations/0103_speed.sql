-- Answers and jobs take less of the database's time.

-- PostgreSQL reads rows several times faster than JSON.
CREATE TYPE finding AS (
    number integer, quote text, quoted_as text, subject text, digest uuid, words text[], counted bigint, result text, code text, reason text,
    is_notice boolean);
COMMENT ON TYPE finding IS 'One statement of an answer, as a host reports it to store_findings.';

-- No plan depends on the statistics of these documents, and sorting them took most of the time of each ANALYZE.
ALTER TABLE export_attempt_events ALTER detail SET STATISTICS 0;
ALTER TABLE events ALTER detail SET STATISTICS 0;

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (103, 83);
