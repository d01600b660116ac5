-- An earlier attempt is closed as well by a removal that the reconciler recorded.

-- This migration only defined functions, views or triggers, which are now in sql/.
