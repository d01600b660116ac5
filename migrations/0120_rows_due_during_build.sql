-- A person can make rows due while a build is reading its query.

ALTER TABLE row_batches ADD COLUMN may_lack_due_rows boolean;
COMMENT ON COLUMN row_batches.may_lack_due_rows IS
    'True if rows became due during the build, so that it may have passed over some of them. Otherwise null.';
