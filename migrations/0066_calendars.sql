-- Teaches the comparison of schedules about calendars, and about runs that move to a working day.

-- This migration only defined functions, views or triggers, which are now in sql/.
