-- The figures behind the metrics and `waybill doctor`.

-- This migration only defined functions, views or triggers, which are now in sql/.
