-- Words about all jobs take no earlier word back: of a job whose publish fence may have been lost, only words about that very job say
-- that it was not.

COMMENT ON COLUMN accepted_losses.fences_intact IS 'No publish fence was lost, so that an absent fence proves again that nothing was published. Said of all jobs, it does not hold for those of which it was left open before.';
