-- This migration defined functions, views and triggers, which are now in sql/.

INSERT INTO migration_compatibility (version, oldest_schema) VALUES (90, 83);
