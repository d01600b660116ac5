-- A query can name columns besides its key by which people find a row, such as an order number.

CREATE TABLE row_search_terms (
    term uuid NOT NULL,
    key uuid NOT NULL,
    PRIMARY KEY (term, key)
);
CREATE INDEX ix_row_search_terms_key ON row_search_terms (key);
COMMENT ON TABLE row_search_terms IS 'The values that rows have had in the columns that their query lists under find_by.';
COMMENT ON COLUMN row_search_terms.term IS 'The digest of the column''s name and value, with the secret of the ledger.';
COMMENT ON COLUMN row_search_terms.key IS 'The digest of the row''s key.';

ALTER TABLE row_records ADD COLUMN searchable_since jsonb;
COMMENT ON COLUMN row_records.searchable_since IS 'For each column of find_by, the time since which its values are recorded.';
