ALTER TABLE answer_parts ADD COLUMN decided_at timestamptz;
COMMENT ON COLUMN answer_parts.decided_at IS 'When a person matched the part to its job. It is null after a second reading, and for matches from before 0.7.0.';
