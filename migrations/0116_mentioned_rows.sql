-- An answer can have a part for the rows that it mentions, although its reader has reported nothing about them.

ALTER TABLE answer_parts DROP CONSTRAINT ck_answer_parts_why, ADD CONSTRAINT ck_answer_parts_why CHECK (why_untied IN (
    'fits_none', 'fits_several', 'names_nothing', 'repeated', 'other_rows', 'after_loss', 'other_amount',
    'unproven_return', 'unclear', 'skipped', 'mentioned'
));

-- Its result changes, so it cannot be replaced.
DROP FUNCTION IF EXISTS count_refused_rows;
