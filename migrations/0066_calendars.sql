-- Teaches the comparison of schedules about calendars, and about runs that move to a working day.

CREATE OR REPLACE FUNCTION has_same_times(before jsonb, after jsonb) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    RETURN coalesce(
        before -> 'cron' = after -> 'cron' AND before -> 'time_zone' = after -> 'time_zone'
        AND coalesce(before ->> 'on_day_off', 'skip') = coalesce(after ->> 'on_day_off', 'skip')
        AND (after ->> 'on_day_off' IN ('before', 'after')
             OR (after -> 'days_off' @> (before -> 'days_off')
                 AND (after ->> 'on_day_off' = 'run'
                      OR coalesce(after #> '{calendar,days_off}', '[]') @> coalesce(before #> '{calendar,days_off}', '[]')))),
        false);
COMMENT ON FUNCTION has_same_times IS
    'True if the second definition of a schedule has no run that the first one lacks. A run that other days off move elsewhere is still the same run, so it is made up for if its new time has passed.';
