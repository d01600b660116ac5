-- Recovery and the reconciler both record Completed from evidence. They share this condition.

-- This migration only defined functions, views or triggers, which are now in sql/.
