-- All that the console's first page shows as needing a person.

CREATE VIEW concerns AS SELECT;
