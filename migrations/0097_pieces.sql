-- One job can divide its rows into pieces, each of which is a delivery of its own.

ALTER TABLE export_jobs ADD COLUMN piece_of uuid, ADD COLUMN completed_by_pieces boolean;
COMMENT ON COLUMN export_jobs.piece_of IS 'For a piece and its replacements: the original job of the run that has built it.';
COMMENT ON COLUMN export_jobs.completed_by_pieces IS 'True if the job is Completed without a file of its own, because its pieces have arrived. Otherwise null.';
CREATE INDEX ix_export_jobs_pieces ON export_jobs (piece_of, status) WHERE piece_of IS NOT NULL;

ALTER TABLE deliveries ADD COLUMN last_piece integer, ADD COLUMN planned_pieces integer, ADD COLUMN pieces_built_at timestamptz,
    ADD COLUMN piece_value text;
COMMENT ON COLUMN deliveries.last_piece IS 'For a run: the highest number that it has given to a piece. No number is used twice.';
COMMENT ON COLUMN deliveries.planned_pieces IS 'For a run: how many pieces it should have. After a crash or a restore it may have fewer, and then builds again.';
COMMENT ON COLUMN deliveries.pieces_built_at IS 'For a run: when the last build began that has planned pieces.';
COMMENT ON COLUMN deliveries.piece_value IS 'For a piece: the value that its rows share, which is also in its file''s name.';
CREATE INDEX ix_deliveries_piece_value ON deliveries (piece_value) WHERE piece_value IS NOT NULL;

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (97, 83);
