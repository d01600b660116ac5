-- Decisions about a waiting file no longer depend on the wording of its warning.

ALTER TABLE kept_files ADD COLUMN approval_causes text[];
COMMENT ON COLUMN kept_files.approval_causes IS
    'The warnings in waits_because on which a decision depends: same_content, earlier_settings and untrusted_bundle. '
    'Null means none.';
COMMENT ON COLUMN kept_files.waits_because IS
    'Why a person must approve it, in sentences. For example, it is small, or has the content of another delivery.';

UPDATE kept_files
SET approval_causes = ARRAY(
    SELECT cause
    FROM (
        VALUES ('same_content', 'the same content as the delivery'),
               ('earlier_settings', 'built under earlier settings'),
               ('untrusted_bundle', 'built under a bundle that is no longer trusted')
    ) AS known (cause, phrase)
    WHERE strpos(waits_because, phrase) > 0
)
WHERE waits_because IS NOT NULL;

COMMENT ON COLUMN incidents.cause IS
    'Problems and findings are grouped by this key. It is the state and the kind of a cause, or the name of a check.';
