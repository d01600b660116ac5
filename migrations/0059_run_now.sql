-- A person can run a schedule ahead of its time. That run takes its place in the chain of periods like any other.

-- This migration only defined functions, views or triggers, which are now in sql/.
