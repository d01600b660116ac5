-- A purge looks for the incidents that name a piece's file, to remove the piece's value from them.
CREATE INDEX ix_events_incident_files ON events USING gin ((detail #> '{incident,files}') jsonb_path_ops)
WHERE type IN ('incident.opened', 'incident.closed');
