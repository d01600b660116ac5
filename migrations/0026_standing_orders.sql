-- Replacing what cannot have arrived: in bulk, or by a person's standing order.

CREATE INDEX ix_export_jobs_failed ON export_jobs (destination_id) WHERE status = 'Failed';

CREATE TABLE standing_orders (
    id              bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    destination_id  uuid NOT NULL REFERENCES destinations (id),
    times           integer NOT NULL CHECK (times BETWEEN 0 AND 10),
    reason          text NOT NULL CHECK (reason <> ''),
    ordered_by      text NOT NULL CHECK (ordered_by <> ''),
    recorded_at     timestamptz NOT NULL DEFAULT clock_timestamp()
);
COMMENT ON TABLE standing_orders IS 'A person''s decision, made in advance, to replace unsent deliveries. Append-only: the newest of a destination is in force.';
COMMENT ON COLUMN standing_orders.id IS 'The number by which replacements name it.';
COMMENT ON COLUMN standing_orders.destination_id IS 'Whose jobs it is about.';
COMMENT ON COLUMN standing_orders.times IS 'Most replacements of one delivery by standing orders. 0 withdraws the order before.';
COMMENT ON COLUMN standing_orders.reason IS 'Why, in the person''s words.';
COMMENT ON COLUMN standing_orders.ordered_by IS 'The person, in whose name the replacements are created.';
COMMENT ON COLUMN standing_orders.recorded_at IS 'It covers jobs that fail after this.';
GRANT SELECT ON standing_orders TO waybill_api, waybill_corrector, waybill_reader;
GRANT INSERT (destination_id, times, reason, ordered_by) ON standing_orders TO waybill_api;

ALTER TABLE export_jobs ADD COLUMN standing_order_id bigint REFERENCES standing_orders (id);
COMMENT ON COLUMN export_jobs.standing_order_id IS 'The order that this replacement was created by. No login can write it; carry_out_standing_orders does.';
