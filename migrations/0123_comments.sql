-- Rewrites the comments of tables and columns that used old terms, were false, or lacked a fact from a header in sql/.

COMMENT ON TABLE accepted_losses IS
    'Each row accepts the loss of commits in a restore or failover, so that jobs can continue. An acceptance for all '
    'jobs ends recovery mode. `waybill database accept` and `waybill database recover` add rows, which never change.';
COMMENT ON COLUMN accepted_losses.job_id IS 'The acceptance covers only this job. If this is null, it covers all jobs.';
COMMENT ON COLUMN accepted_losses.standing IS
    'If true, later failovers of the same system are accepted in advance. Together with fences_intact, this declares '
    'that failovers lose nothing, as with a synchronous standby.';
COMMENT ON COLUMN accepted_losses.fences_intact IS
    'If true, no publish fence was lost, so a missing fence again proves that nothing was published. An acceptance for '
    'all jobs does not prove that for a job whose fence an earlier restore or failover may have lost.';

COMMENT ON TABLE acknowledged_findings IS
    'Each row is a finding of `waybill doctor` that a person has snoozed. For a time, it raises no alert and sends no '
    'notification.';
COMMENT ON COLUMN acknowledged_findings.acknowledged_at IS 'The person snoozed the finding at this time.';

COMMENT ON TABLE allowed_event_kinds IS
    'Each row lets a database role record one kind of attempt event. A trigger refuses all other events.';
COMMENT ON COLUMN allowed_event_kinds.role IS 'This database role may record the event.';

COMMENT ON TABLE allowed_transitions IS
    'Each row lets a database role change a job from one status to another, or update it within one status. A trigger '
    'refuses all other writes.';
COMMENT ON COLUMN allowed_transitions.role IS 'This database role may make the change.';

COMMENT ON COLUMN answer_differences.job_id IS
    'The difference concerns this job. It is null for a part of the answer that is matched to no job.';
COMMENT ON COLUMN answer_differences.words IS
    'The partner names the row by these identifiers. They are removed with the answer''s content.';

COMMENT ON TABLE answer_folders IS
    'Each row has the state of polling one destination for answers. One poll is called a round.';

COMMENT ON TABLE answer_notices IS
    'Each row is a notice: a remark in an answer that refuses nothing, but needs attention.';
COMMENT ON COLUMN answer_notices.code IS 'This is the partner''s own code for the notice.';

COMMENT ON TABLE answer_parts IS
    'Each row is a part of an answer: the findings that are about the same delivery. A part is matched to at most one '
    'job.';
COMMENT ON COLUMN answer_parts.grouped_by IS
    'A new finding joins the part with its grouping key, which is ''word '' with an identifier, ''rows '' with the '
    'jobs that have its rows, or ''nothing'' if it has neither. Special parts include ''request'' (an API''s result '
    'for a known job), ''unclear'' (records that the reader did not understand), ''person'' (a statement that a person '
    'recorded) and ''written off '' with an id (refusals kept from an earlier reading). A part that takes no more '
    'findings has ''ended '' with its number.';
COMMENT ON COLUMN answer_parts.quote IS
    'The partner names the delivery by this identifier, which is looked up in quotes. It is null if the part has none, '
    'as when it names only rows.';
COMMENT ON COLUMN answer_parts.job_id IS 'The part is matched to this job. It is null while the part is unmatched.';
COMMENT ON COLUMN answer_parts.tied_by IS
    'The part was matched by an identifier of this kind: key, name, stem, serial or reference. The other values are '
    'rows or labels (the job''s file had the rows that the part names), request (an API gave the answer about this '
    'job) and person. It is null while the part is unmatched.';
COMMENT ON COLUMN answer_parts.why_untied IS
    'A part is unmatched if it fits no job or several (fits_none, fits_several), has no identifier (names_nothing), '
    'repeats what was said of another job (repeated), names only rows that the file lacked (other_rows), or may be '
    'about a job lost in a restore (after_loss). A bank''s entry that names one of our payments may have another '
    'amount (other_amount), or not be proven to be its return (unproven_return). The remaining values mark records '
    'that the reader did not understand (unclear) or is set to skip although they may name our rows (skipped), and '
    'rows that the text contains although the reader reported nothing about them (mentioned).';
COMMENT ON COLUMN answer_parts.fitting_jobs IS
    'The part may be about these jobs. While it is unmatched, it is shown on each of them, but counts for none.';
COMMENT ON COLUMN answer_parts.decided_by IS 'This person matched the part to its job.';
COMMENT ON COLUMN answer_parts.file_code IS 'This is the partner''s own code for file_result.';
COMMENT ON COLUMN answer_parts.returned_at IS
    'Since this time, the part''s refusals count for its job as payments that a bank has returned. It is null for any '
    'other part.';

COMMENT ON TABLE answer_readers IS
    'Each row has what must be remembered about a reader of answers when its settings change. A reader without a row '
    'has the defaults.';
COMMENT ON COLUMN answer_readers.key IS
    'The reader is identified by its plugin and its file name pattern, as reader_key joins them.';
COMMENT ON COLUMN answer_readers.former_keys IS
    'The reader had these keys before its plugin or its pattern was changed.';
COMMENT ON COLUMN answer_readers.silent_for IS
    'Silence counts as acceptance for a file that was sent at one of these times. After the period for its answer had '
    'ended, every answer was fetched and understood, so a refusal would have been seen.';

COMMENT ON COLUMN answer_rows.row_digest IS
    'This is the digest of the row''s key or label, or of the partner''s identifier for a group. If the partner quotes '
    'row keys, it equals row_entries.key.';
COMMENT ON COLUMN answer_rows.result IS
    'The result is accepted, refused, or received, which means that the partner has the row but has not decided on it.';
COMMENT ON COLUMN answer_rows.code IS 'This is the partner''s own code for the result.';
COMMENT ON COLUMN answer_rows.words IS
    'The partner names the row or group by these identifiers. They are not stored for an accepted row, and are removed '
    'with the answer''s content.';

COMMENT ON TABLE answers IS
    'Each row is an answer: a partner''s report on delivered files, which a host fetched or a person added. A file '
    'whose size or time has changed is another answer.';
COMMENT ON COLUMN answers.listed_at IS
    'Waybill first saw the answer at this time, so it cannot be about a job that passed the publish fence later. '
    'Answers are ordered by it. An answer that replaces an unreadable one takes the time of that one.';
COMMENT ON COLUMN answers.reading IS
    'This token is new for each reading, which is one pass of a reader over the answer. Only the latest reading can '
    'add findings.';
COMMENT ON COLUMN answers.rules IS
    'The answer was last read with these settings of its reader, which include the plugin (reader), the file name '
    'pattern (name), the period in which an answer is expected (period_seconds), and a hash of everything that decides '
    'how answers are read (digest). The partner quotes the row keys of one query (query) or else labels '
    '(quotes_labels), and its refusals may be returned payments (reads_returns). With accepts_unnamed_rows it lists '
    'only the rows that it does not accept, and with accepts_by_silence whatever it has not refused within the period '
    'is accepted.';
COMMENT ON COLUMN answers.outcome IS
    'The outcome is read, unreadable, or other_kind for a file that is not an answer. It is null until a reading has '
    'ended.';
COMMENT ON COLUMN answers.needs_person IS
    'If true, the answer needs attention, because it is unreadable or has an unmatched part or a notice. Dismissing '
    'the answer clears it.';
COMMENT ON COLUMN answers.about_job IS
    'An API gave the answer as the result of this job. The answer is never matched to another job automatically.';
COMMENT ON COLUMN answers.added_by IS
    'This person added the answer, as a file or as a statement of what the partner said, and listed_modified is then '
    'that moment in microseconds. It is null if a host fetched the answer.';
COMMENT ON COLUMN answers.stands_for IS 'A person added this answer to replace that unreadable one.';

COMMENT ON TABLE api_tokens IS
    'Each row is an API token, a session or a single-use sign-in link. Only the SHA-256 digest of its secret is '
    'stored.';

COMMENT ON TABLE audit IS
    'The audit log has the actions of people and clients that no other history records. Entries are never deleted, and '
    'only a request''s outcome is filled in later.';

COMMENT ON TABLE content_digests IS
    'Each row has a digest of what a job''s builder was given. The setting same_content uses it to detect a repeated '
    'file.';

COMMENT ON TABLE database_origin IS
    'The single row has the database''s original history, which is its system identifier and timeline. In any other '
    'history, the installation is in recovery mode until the loss is accepted.';

COMMENT ON TABLE deliveries IS
    'Each row is a delivery, with its delivery key and its original job. Rows are never deleted, but some columns are '
    'set or cleared later.';
COMMENT ON COLUMN deliveries.upload_id IS
    'The original job and its replacements send this finished file, which was uploaded. It is null if the file is '
    'built.';
COMMENT ON COLUMN deliveries.deadline_missed IS
    'It is true if the delivery was still owed at its deadline, or was published later. It is null until the deadline '
    'has passed and been checked.';
COMMENT ON COLUMN deliveries.partner_key IS
    'File names and acknowledgments show this key in place of delivery_key. A member of a set has the key of its set, '
    'and a resend has that of the first delivery. It is null for other deliveries.';
COMMENT ON COLUMN deliveries.position_in_set IS
    'A member of a set has this place in the order in which the set''s files are sent, from 1.';
COMMENT ON COLUMN deliveries.last_piece IS
    'A run has given its pieces numbers up to this one, and uses no number twice. It is null unless the delivery was '
    'divided into pieces.';

COMMENT ON TABLE destination_checks IS
    'Each row is a server check, which tests a partner''s server with scratch files. Inserting the row requests the '
    'check, and a worker carries it out. A publish uses only a method that a check has proven for the same server.';
COMMENT ON COLUMN destination_checks.problem IS 'If the check proved nothing, this sentence says why, and what to fix.';
COMMENT ON COLUMN destination_checks.checked IS
    'This digest identifies the settings that were checked, and is compared with the one in destinations.digests. A '
    'check from before this column existed has null, and is ignored.';

COMMENT ON TABLE destination_versions IS
    'Each row is a version of a destination''s settings that a host has served. At most one version of a destination '
    'is active.';
COMMENT ON COLUMN destination_versions.description IS
    'This object maps the dotted path of each setting in partner.toml and destinations.toml to its value as text. A '
    'value that might hold a secret is replaced by a digest.';
COMMENT ON COLUMN destination_versions.chosen_at IS
    'At this time, the version first became active, or a person last edited the files into it. It is null if the '
    'version was never active.';
COMMENT ON COLUMN destination_versions.in_force_since IS
    'The version has been the destination''s active version since this time. It is null for all other versions.';
COMMENT ON COLUMN destination_versions.signed_by IS
    'These signers signed the newest bundle that had this version. It is null unless a host that requires signatures '
    'has activated the version.';

COMMENT ON COLUMN destinations.revision IS
    'The active version''s partner.toml has this revision, or none if this is 0. A lower revision does not replace a '
    'higher one.';
COMMENT ON COLUMN destinations.rules IS
    'These are the settings that the database and the job policy apply, such as rates, windows, scopes and the rules '
    'for rows. The first reader of answers has its settings under answers, and the others have theirs under '
    'answers.others.';
COMMENT ON COLUMN destinations.attention_since IS
    'Since this time, the destination needs attention, because a person must fix something such as a refused '
    'credential. Its jobs wait while this is set, and resuming the destination clears it.';
COMMENT ON COLUMN destinations.attention_why IS 'This sentence says what a person must fix. It contains no secrets.';
COMMENT ON COLUMN destinations.paused_until IS
    'While the destination is unreachable, no job tries its server before this time. The pause ends only when a job '
    'reaches the server.';
COMMENT ON COLUMN destinations.pause_failures IS
    'This counts the consecutive failed connections, and the pause grows with it. It is at least 1 during a pause, and '
    'otherwise 0.';

COMMENT ON TABLE expected_files IS
    'Each row describes the next file that a destination must send, according to its [destination.expected] settings.';
COMMENT ON COLUMN expected_files.definition IS 'These are the [destination.expected] settings of the active version.';

COMMENT ON TABLE export_attempt_events IS
    'Each row is an event in the history of an attempt, with its evidence. Events never change, and only a purge '
    'deletes them.';
COMMENT ON COLUMN export_attempt_events.detail IS
    'This has the evidence, such as digests, the publish method, listings and reasons, and never personal data. Under '
    'acknowledgments it lists those that were found, each of which says received, accepted or refused.';

COMMENT ON TABLE export_jobs IS
    'Each row is a job: one request to build and send a delivery. The row has all of the job''s state, and a broker''s '
    'message only wakes a worker.';
COMMENT ON COLUMN export_jobs.status IS
    'This is the job''s state, such as Queued or Completed. allowed_transitions lists the changes that each database '
    'role may make.';
COMMENT ON COLUMN export_jobs.version IS
    'This is the version of the job''s terms, the fields that a person can edit: destination, scope and not_before. It '
    'starts at 1, and rises with each edit and with a purge. A claim succeeds only for the version that the policy '
    'evaluated.';
COMMENT ON COLUMN export_jobs.publish_intended_at IS
    'The job passed the publish fence at this time, before the first request that could create the final name. An '
    'attempt that has lost the job without setting it has not published, and never will.';
COMMENT ON COLUMN export_jobs.overwrite_agreement_ref IS
    'The creator of a replacement states here where the partner''s agreement to an overwrite is recorded. Without it, '
    'the replacement overwrites nothing.';
COMMENT ON COLUMN export_jobs.sweep_count IS
    'This counts how often the job had to be woken again because no worker picked it up. A count that keeps rising '
    'needs attention.';
COMMENT ON COLUMN export_jobs.known_timeline IS
    'The database had this timeline when the job was created or last claimed. After a restore or failover, the system '
    'or the timeline differs, and the job waits until the loss is accepted.';
COMMENT ON COLUMN export_jobs.cannot_upload_statement IS
    'The creator of a replacement states here that no earlier attempt of the delivery can still upload. The statement '
    'is required only if such an attempt was still open, and cannot be changed.';
COMMENT ON COLUMN export_jobs.delivery_forgotten IS
    'If true, the job was recorded as delivered after a restore, although the database lacks its publish. A person can '
    'record that. A recovery from journals also does so for the files of a set that come before a restored file.';
COMMENT ON COLUMN export_jobs.standing_order_id IS
    'An automatic retry created this replacement, under this setting in standing_orders. It is null for a person''s '
    'retry. No database role can write it directly.';
COMMENT ON COLUMN export_jobs.occurrence IS
    'The schedule''s run that created the job was due at this time, at which its period ends. No database role can '
    'write it directly.';
COMMENT ON COLUMN export_jobs.member_of IS
    'The job is a member of a set and sends one of its files. This is the set''s original job, whose delivery sends '
    'the last file. No database role can write it directly.';
COMMENT ON COLUMN export_jobs.resends IS
    'The job is a resend, and this is the original job of the delivery whose file it sends again. No database role can '
    'write it directly.';

COMMENT ON TABLE file_references IS
    'Each row has the reference that a builder reported for a file, by which a partner can name it in answers. Every '
    'job that sends those bytes has that reference.';
COMMENT ON COLUMN file_references.sha256 IS 'This is the digest of the file as it is sent.';
COMMENT ON COLUMN file_references.reference IS 'The partner can quote this identifier, such as a message id.';

COMMENT ON TABLE final_name_uses IS
    'Each row records the final name under which a job was authorized to send, whereas final_names has only the '
    'present reservation. For a piece, a purge replaces the name with its digest.';

COMMENT ON TABLE final_names IS
    'Each row reserves a final name on a partner''s server for one delivery, across destinations and tenants. Cutoff 2 '
    'writes it. The name stays reserved unless the contract reuses names, or it is freed because its file will not be '
    'sent, as when a serial number is freed.';
COMMENT ON COLUMN final_names.folded_name IS
    'This is the last part of the file''s path, with letter case folded. A purge can leave only a digest of the name.';

COMMENT ON TABLE findings IS
    'Each row is a finding of a serious check of `waybill doctor`, as of the last time that a host ran the checks. '
    'Problems and snoozed findings are left out.';

COMMENT ON TABLE forgotten_fences IS
    'Each row is a publish fence that a host saw committed, and that the database has lost in a restore or failover. '
    'present_witness adds the rows, from the witness files and journals of the hosts.';
COMMENT ON COLUMN forgotten_fences.job_id IS 'The attempt belonged to this job, which may be lost too.';

COMMENT ON COLUMN hosts.report IS
    'This has what only the host can know, such as its clock, disk, broker, outbox settings and certificates. For each '
    'destination, it also lists the kinds of protection (encryption, signing, approval) in bundle files that the host '
    'refused to load.';

COMMENT ON TABLE incidents IS
    'Each row is an incident that has not ended: problems or findings with a common cause, grouped for notifications. '
    'One event announces it, and another announces its end.';
COMMENT ON COLUMN incidents.cause IS
    'Problems and findings are grouped by this key, which is a message without its names and numbers, or the name of a '
    'check.';
COMMENT ON COLUMN incidents.why IS
    'This text is for people. It is the cause of the incident''s first problem, or the advice of its check.';
COMMENT ON COLUMN incidents.announced IS
    'This is the summary of the incident that was announced. It is null while the incident is still collecting '
    'problems or findings.';

COMMENT ON COLUMN job_answers.result IS
    'The result for the whole file is accepted, partly_accepted, refused, or received, which means that the partner '
    'has the file but has not decided on it.';
COMMENT ON COLUMN job_answers.needs_look IS
    'If true, the result has changed, and no check of the partner''s server has been requested since.';

COMMENT ON TABLE journal_lines IS
    'Each row is a line that was imported from a host''s journal because a restore lost what it records. No database '
    'role can read the table directly, because it contains the secrets of ledgers.';
COMMENT ON COLUMN journal_lines.part IS
    'The line is a copy of a job at its publish fence (publish), the result of that attempt (outcome), or an entry of '
    'the audit log (request). A chunk of the file''s ledger entries has ''rows '' with its batch and chunk number.';
COMMENT ON COLUMN journal_lines.job_id IS 'The line is about this job, which may be lost too.';
COMMENT ON COLUMN journal_lines.fenced_at IS
    'The attempt passed the publish fence at this time. It is null unless this is a publish line.';
COMMENT ON COLUMN journal_lines.is_returned IS
    'If true, a recovery has restored the line: the delivery is in the database again, or the request is in the audit '
    'log.';
COMMENT ON COLUMN journal_lines.lacks_rows IS 'If true, the publish was restored, but its ledger is still incomplete.';

COMMENT ON COLUMN journals.handed_in_under IS
    'The journal was last imported to its end in this history, which is the result of database_history as text.';
COMMENT ON COLUMN journals.handed_in_up_to IS 'The journal ended at this point when it was last imported.';

COMMENT ON COLUMN kept_files.upload_id IS
    'This upload has the bytes as they are sent. Replacements and resends share it.';
COMMENT ON COLUMN kept_files.is_encrypted IS 'If true, the bytes that are sent are encrypted.';

COMMENT ON TABLE logins IS
    'Each row has a destination''s login lock for SFTP, and its latest refused login. Only the functions in '
    'sql/destinations/ use the table.';
COMMENT ON COLUMN logins.destination_id IS
    'The row belongs to this destination. Destinations with the same endpoint log in one at a time.';
COMMENT ON COLUMN logins.holder IS
    'This id identifies the login that is in progress and holds the lock. It is null while there is none.';
COMMENT ON COLUMN logins.expires_at IS
    'The lock expires at this time unless its holder renews it, so a host that died does not keep it.';
COMMENT ON COLUMN logins.credentials IS
    'This identifies the credential that the server refused. It is a digest of the user name and of where the secret '
    'is stored, and reveals nothing about the secret.';
COMMENT ON COLUMN logins.cause IS
    'This identifies the credential, for the partner or for a source, that stopped the destination. Destinations with '
    'the same cause can be resumed together. It contains no secret.';

COMMENT ON TABLE looks IS
    'Each row schedules the later checks of a partner''s server for one attempt, either to settle an unknown outcome '
    'or to find an acknowledgment. Only one reconciler at a time works on an attempt.';
COMMENT ON COLUMN looks.next_at IS 'The next check is due at this time. The intervals grow.';
COMMENT ON COLUMN looks.until IS 'The checks for an acknowledgment end at this time.';
COMMENT ON COLUMN looks.looks IS 'This counts the checks so far.';
COMMENT ON COLUMN looks.owner IS 'This names the process that is checking, for people to read.';
COMMENT ON COLUMN looks.last_found IS
    'The latest check found this. Evidence is added to the attempt''s history only when it changes.';
COMMENT ON COLUMN looks.ended_at IS
    'The checks ended at this time, and continue while it is null. A replacement''s worker may still lease an ended '
    'row, to fence the attempt.';

COMMENT ON TABLE manual_matches IS
    'Each row is a match that a person made in an earlier reading of an answer. It survives a reading that misses the '
    'matched part, and is removed with the answer''s content.';

COMMENT ON COLUMN name_waits.due_at IS
    'The job''s delivery was first due at this time. The earliest delivery gets the name first.';

COMMENT ON COLUMN open_periods.query_digest IS
    'This identifies the queries that were active at that time, with which the period''s file must be built. It works '
    'like scheduled_jobs.query_digest.';

COMMENT ON TABLE outbox IS
    'Each row is a message to send: a job''s wake-up for the broker, or an event for a webhook, mail or chat. Only '
    'published_at changes, and a purge deletes old rows.';
COMMENT ON COLUMN outbox.kind IS 'ExportReady wakes a job. Webhook carries an event, also to mail and chat.';

COMMENT ON TABLE outbox_claims IS
    'Each row has the sending status of one outbox message: when it is due, its priority, and which dispatcher is '
    'sending it. It is written with the message, and only a purge deletes it.';

COMMENT ON TABLE outbox_requeues IS
    'Each row records who replayed a message that the dispatcher had given up, and why. Rows never change, and only a '
    'purge deletes them.';

COMMENT ON TABLE problems IS
    'Each row tracks a delivery that needs attention, or an expected file that got no job, whose state is missing. The '
    'delivery''s present state is not stored here, but computed by delivery_state.';
COMMENT ON COLUMN problems.id IS
    'This identifies the problem. A person uses it to give up an expected file that has no job.';
COMMENT ON COLUMN problems.state IS
    'The delivery had this state when the problem was last announced, or when a person gave the delivery up. It is '
    'cleared to have the problem announced again.';
COMMENT ON COLUMN problems.why IS
    'This cause was announced, and it never contains a value of a row. It is null until the problem has been '
    'announced.';
COMMENT ON COLUMN problems.closed_as IS
    'The problem ended as delivered, nothing_to_send, canceled, rows_settled or dismissed. Dismissed means that a '
    'person gave the delivery up, or wrote off its refused rows.';
COMMENT ON COLUMN problems.dismissed_by IS 'This person gave the delivery up, or wrote off its refused rows.';
COMMENT ON COLUMN problems.is_about_rows IS
    'If true, only owed rows have raised the problem. It then says nothing new about the file, and does not undo a '
    'decision to give the file up.';

COMMENT ON COLUMN query_checks.digest IS
    'This version of the destination was checked. The row counts only while that version is active.';
COMMENT ON COLUMN query_checks.fault IS
    'This error says why a query cannot run. It is null once all queries could run.';
COMMENT ON COLUMN query_checks.is_certain IS
    'It is false if the error is only that a source database could not be reached.';

COMMENT ON TABLE quotes IS
    'Each row is an identifier by which a partner can name a job in an answer. The rows are written at cutoff 2, and '
    'only for destinations with answers or acknowledgments.';
COMMENT ON COLUMN quotes.kind IS
    'The identifier is the delivery key (key), the file''s name (name), that name without its extension (stem), the '
    'serial number (serial) or the builder''s reference (reference). Each job here has exactly one of the kind key.';
COMMENT ON COLUMN quotes.quote IS 'This is the identifier as text. A serial number has no leading zeros.';

COMMENT ON TABLE recovered_losses IS
    'Each row marks an accepted loss whose publishes were all restored from the journals.';
COMMENT ON COLUMN recovered_losses.awaits_answers IS
    'The ledgers of these destinations resume once the partners'' answers have been read, unless an answer is about a '
    'lost file. Only the newest recovery has any.';
COMMENT ON COLUMN recovered_losses.is_in_doubt IS
    'If true, some ledger needed a person''s confirmation despite the recovery.';

COMMENT ON TABLE removed_schedules IS
    'Each row keeps the position of a schedule that is no longer active, so that a later schedule can continue its '
    'chain of periods.';

COMMENT ON TABLE reread_rows IS
    'Under keep_rows, each row marks an already sent row that a query has returned again. A purge keeps its key in the '
    'ledger.';

COMMENT ON COLUMN restores.declared_by IS
    'This person declared the restore. If a host''s witness revealed it, this is the host''s database role.';

COMMENT ON COLUMN retirements.schedules IS
    'The active version has these schedules, which are kept here for undoing the retirement.';
COMMENT ON COLUMN retirements.expected IS
    'The active version has these [destination.expected] settings, which are kept here for undoing the retirement.';

COMMENT ON COLUMN row_amounts.position IS 'The row has this position in its batch, as in row_entries.';

COMMENT ON TABLE row_batches IS
    'Each row is a batch of a ledger: the rows of one query in one build, piece or balance, or in one decision by a '
    'person. Each row of a batch has a position in it.';
COMMENT ON COLUMN row_batches.id IS 'A later batch of a ledger has a higher id, and newer versions of rows.';
COMMENT ON COLUMN row_batches.record_id IS 'The batch belongs to this ledger.';
COMMENT ON COLUMN row_batches.kind IS
    'The kind is file for a build, and balance for a balance. A skip has rows that a person marked as already sent or '
    'wrote off, without a file. A release is a person''s decision to send rows again.';
COMMENT ON COLUMN row_batches.decided_by IS
    'This person skipped the rows, wrote them off, or decided to send them again.';
COMMENT ON COLUMN row_batches.send IS 'The batch took its rows under this rule, as in row_records.send.';
COMMENT ON COLUMN row_batches.scope_digest IS
    'This is a keyed digest of the query''s parameters, apart from its period. Each such scope has its own watermark.';
COMMENT ON COLUMN row_batches.since IS
    'The batch''s query got this time as :delivered_until. For a balance, it is the value that a build would get, and '
    'the query got horizon instead. It moves back when the batch''s late rows become due, so that builds find them.';
COMMENT ON COLUMN row_batches.covers_until IS
    'The watermark moves to this time once the batch has arrived. It is null if the batch must not move the watermark, '
    'for example because it did not read its query''s whole result.';
COMMENT ON COLUMN row_batches.rows_taken IS
    'The batch took this many of the rows that it read. For a release, it counts the rows to send again.';
COMMENT ON COLUMN row_batches.held IS
    'The rows at these positions have arrived or still may, and the batch''s other rows are owed again. It starts as '
    '{[0,)}, which means all positions, including those that the batch never takes. It has nothing to do with rows on '
    'hold.';
COMMENT ON COLUMN row_batches.applied IS
    'The entries and owed rows already reflect this value of held. No build or skip begins a batch in the ledger until '
    'the two are equal.';
COMMENT ON COLUMN row_batches.revived_at IS
    'At this time, rows that were owed again last turned out to have arrived after all, or possibly so.';
COMMENT ON COLUMN row_batches.was_passed IS
    'If true, a later batch has taken one of this batch''s rows, or a person has decided to send one again.';
COMMENT ON COLUMN row_batches.returned_at IS
    'At this time, rows of the batch last turned out not to have arrived, and became owed again. Any batch that begins '
    'later can take them.';
COMMENT ON COLUMN row_batches.counts_debts IS
    'If true, the batch tracks owed rows, so its rows are recorded in row_debts if they do not arrive. It is false '
    'under send = "all", and for batches that ended before owed rows were stored.';
COMMENT ON COLUMN row_batches.has_debts IS
    'If true, the batch may have owed rows in row_debts, or it has rows that its builder dropped.';
COMMENT ON COLUMN row_batches.holds_returned IS
    'If true, a person wants the batch''s rows put on hold if they do not arrive, so that they do not go into another '
    'file.';
COMMENT ON COLUMN row_batches.is_whole IS
    'If true, this is a file''s batch that read its query''s whole result, and repeats no earlier file.';
COMMENT ON COLUMN row_batches.horizon IS
    'A balance passed this time to the query as :delivered_until, to search further back for late rows.';
COMMENT ON COLUMN row_batches.rows_left IS
    'The batch left this many rows owed, because they were past max_rows, invalid, or blocked, as by being on hold. '
    'Rows in rows_deferred are not counted.';
COMMENT ON COLUMN row_batches.rows_dropped IS
    'The builder received this many rows that it did not report as written. It is 0 again once a person has dealt with '
    'them, or the whole file is owed again.';
COMMENT ON COLUMN row_batches.has_returns IS
    'If true, a bank has returned a payment from a file with this batch''s rows.';
COMMENT ON COLUMN row_batches.latest_creation IS
    'This is the latest creation time among the batch''s rows, as ISO text with the source''s clock and time zone. It '
    'is null if the query names no such column.';

COMMENT ON TABLE row_debts IS
    'Each row is an owed row: one that was found, and has neither arrived nor been written off. A row that is still in '
    'the file of the batch that found it is not stored here, so an ordinary delivery writes nothing.';
COMMENT ON COLUMN row_debts.batch_id IS
    'This batch found the row first. While the row is owed, builds read as far back as that batch''s query did, unless '
    'the row is late or unsure.';
COMMENT ON COLUMN row_debts.owed_by IS
    'These batches owe the row. A range may also span batches of other ledgers, which mean nothing here.';
COMMENT ON COLUMN row_debts.why IS
    'The row is due (it goes into the next file), bad (invalid), held (put on hold by a person), late or unsure. A '
    'late row is older than the lookback, so only a balance finds it. An unsure row is late, and the ledger cannot '
    'tell whether it was already sent.';
COMMENT ON COLUMN row_debts.is_surplus IS
    'If true, the row''s batch left it for a later file, for example because of max_rows. A decision about that '
    'batch''s delivery covers the row only if it needs a person.';
COMMENT ON COLUMN row_debts.is_missing IS 'If true, a later build''s query should have returned the row, and did not.';
COMMENT ON COLUMN row_debts.carried_by IS
    'This batch has taken the row since it became owed, and it is null if none has. The row stays owed until it has '
    'arrived.';
COMMENT ON COLUMN row_debts.position IS 'The row has this position in the batch carried_by.';
COMMENT ON COLUMN row_debts.needs_person IS
    'If true, no batch has the row, and it is missing or not due, so it will not be sent by itself.';
COMMENT ON COLUMN row_debts.words IS
    'These are the values of the row key. They are stored for an invalid row, and for one that a balance has found.';
COMMENT ON COLUMN row_debts.cause IS
    'The builder gave this message for an invalid row. It may quote the row''s values.';

COMMENT ON TABLE row_entries IS
    'Each row is an entry of a ledger, for one row that a batch has taken. It has keyed digests, and no values. '
    'uq_row_entries_current allows one current entry for each key, which keeps a row from being sent twice.';
COMMENT ON COLUMN row_entries.key IS
    'This is the digest of the row key. Each ledger has its own secret, so no two ledgers share a digest.';
COMMENT ON COLUMN row_entries.digest IS
    'This digest of the row''s values tells its versions apart. It is null if the values are unknown, because a person '
    'named a row that the query did not return, or a restore made them uncertain.';
COMMENT ON COLUMN row_entries.position IS
    'This is the row''s place in its batch, from 0. For a build, it is the place in the query''s result, counting the '
    'rows that were not taken. The index on batches groups entries in chunks of 16,384 positions (position >> 14).';
COMMENT ON COLUMN row_entries.is_current IS
    'If true, the row counts as sent because of this entry. It is the latest entry of its key whose row is neither '
    'owed again nor marked to be sent again.';
COMMENT ON COLUMN row_entries.released_by IS
    'A person decided to send the row again, and this batch of the kind release records that decision.';

COMMENT ON TABLE row_labels IS
    'Each row is a label: an identifier, such as a trace number or a line number, that the partner quotes in place of '
    'a row key. It leads to a position in a batch, and is deleted with the row''s entry.';
COMMENT ON COLUMN row_labels.file IS
    'The row has this label only in one file, which the first eight bytes of its SHA-256 identify (see '
    'file_hash_prefix).';
COMMENT ON COLUMN row_labels.label IS 'This is the digest of the label, keyed with the ledger''s secret.';

COMMENT ON TABLE row_records IS
    'Each row is a ledger, the list of a query''s sent and owed rows. A destination has one for each query, and for '
    'each row key that the query has had.';
COMMENT ON COLUMN row_records.id IS 'This identifies the ledger. Other tables call it record_id.';
COMMENT ON COLUMN row_records.send IS
    'The rule is once (each row is sent once), changes (a row is sent again whenever its values change) or all (every '
    'file has all rows).';
COMMENT ON COLUMN row_records.secret IS
    'The ledger''s digests are computed with this key. Only workers and the API can read it.';
COMMENT ON COLUMN row_records.retired_at IS
    'Since this time, the destination''s active version lacks this query or row key. A retired ledger is kept, but no '
    'build uses it. It is null while the ledger is in use.';
COMMENT ON COLUMN row_records.lacks_earlier_files IS
    'If true, the ledger may lack rows that were sent or written off. Jobs wait until a person has confirmed it.';
COMMENT ON COLUMN row_records.known_system IS
    'The ledger is known to be complete in the database with this system identifier and known_timeline. After a '
    'restore or failover, jobs wait until a person or a recovery confirms it. It is 0 for a ledger whose earlier use a '
    'restore may have lost.';
COMMENT ON COLUMN row_records.receiver IS
    'The ledger is valid only for this receiver, the account and folder that get the files. It is null until a host '
    'has reported one.';
COMMENT ON COLUMN row_records.sources IS
    'These source databases are known to have the same rows, so the ledger is valid for each of them.';
COMMENT ON COLUMN row_records.former_query IS
    'If a person''s answer has set the ledger aside, as for another receiver or source, this is the name of its query.';
COMMENT ON COLUMN row_records.purged_until IS 'A purge has deleted entries of rows that were found up to this time.';
COMMENT ON COLUMN row_records.checked_since IS
    'Before this time, the ledger may lack rows that were sent, because of a restore, a new row key or a purge. A '
    'balance that reads further back reports unknown rows as unsure, and not merely as late. The value infinity '
    'applies that to all times.';
COMMENT ON COLUMN row_records.restored_after IS
    'This was the last batch when a person confirmed the ledger after a restore. It is null if that never happened.';

COMMENT ON TABLE row_search_terms IS
    'Each row lets people find a row by a column that its query lists under find_by. Only digests are stored, and '
    'never the values.';

COMMENT ON TABLE row_sums IS
    'Each row is a subtotal of row_amounts, for one batch, chunk of 1,024 positions, currency and number of decimal '
    'places. Triggers keep the subtotals current.';

COMMENT ON TABLE schedules IS 'Each row records how far an active schedule has come.';
COMMENT ON COLUMN schedules.since IS
    'No run at or before this time is due. It is when the schedule''s times last changed, or the time of a run that '
    'was skipped.';
COMMENT ON COLUMN schedules.last_occurrence IS
    'The schedule''s last run was due at this time, at which the next period begins.';
COMMENT ON COLUMN schedules.known_system IS
    'last_occurrence is known to be correct in the database with this system identifier and known_timeline. After a '
    'restore or failover, the schedule stops until it is resumed.';
COMMENT ON COLUMN schedules.first_start IS
    'The chain''s first period started at this time. It is null before the first run, and -infinity if the start is '
    'not known.';
COMMENT ON COLUMN schedules.left_out IS 'This text says which run was last skipped under the active version, and why.';
COMMENT ON COLUMN schedules.repeated_clash IS
    'It is set if the schedule''s own times give several runs the same file name. That needs attention until another '
    'version is active.';

COMMENT ON TABLE serial_numbers IS 'Each row is a destination''s counter of serial numbers.';
COMMENT ON COLUMN serial_numbers.spent_through IS
    'No number up to this one may be freed for reuse, as when a person has stated it as the last one. It applies only '
    'to the present round.';
COMMENT ON COLUMN serial_numbers.round IS
    'The round increases whenever numbers may repeat for another reason than a new period, such as a wrap-around. A '
    'number is unique within its round, and within its period if the counter is reset.';

COMMENT ON COLUMN session_slots.holder IS
    'This id identifies the user of the session: an attempt, a later check of the partner''s server, or a server '
    'check.';

COMMENT ON TABLE small_exports IS
    'Each row records that a job''s latest export was empty, or below the contract''s min_rows or min_percent. The job '
    'then waits for approval, or ends without a file.';
COMMENT ON COLUMN small_exports.skip IS
    'If true, the contract has small = "skip", so the job ends without a file instead of waiting for approval.';
COMMENT ON COLUMN small_exports.approved_by IS 'This person approved sending the export. The audit log has the reason.';

COMMENT ON TABLE spent_serials IS
    'Each row has the highest serial number of a period that must not be reused, although no delivery in turns has it.';

COMMENT ON TABLE standing_orders IS
    'Each row is a setting for automatic retry: a person''s advance decision to retry a destination''s unsent '
    'deliveries. Rows are only added, and a destination''s newest row is its active setting.';
COMMENT ON COLUMN standing_orders.times IS
    'A delivery is retried automatically at most this many times. 0 turns automatic retry off.';
COMMENT ON COLUMN standing_orders.known_system IS
    'The setting was made in the database with this system identifier and known_timeline. After a restore or failover '
    'it does not apply, because its retries may have been made already, or it may have been turned off.';

COMMENT ON TABLE turns IS
    'Each row has a delivery''s position in its destination''s delivery order, and its serial number. A delivery gets '
    'the row when it is first claimed, and a piece when it is created.';
COMMENT ON COLUMN turns.original_job_id IS 'The delivery is identified by this original job.';
COMMENT ON COLUMN turns.position IS
    'A later delivery has a higher position. Only the delivery with a destination''s highest position can block later '
    'ones, until it is delivered or a person lets them pass.';
COMMENT ON COLUMN turns.released_by IS
    'This person let later deliveries pass this one, which therefore cannot be retried. The audit log has the reason.';

COMMENT ON TABLE uploads IS
    'Each row is a stored file: one that a client uploaded, a kept file, or a partner''s answer. The row outlives the '
    'content.';
COMMENT ON COLUMN uploads.bytes IS
    'This is the file''s size. It is null until all chunks are stored durably, so it also shows that the content is '
    'complete.';
COMMENT ON COLUMN uploads.removed_at IS
    'Since this time, no job may rely on the file. Its content is deleted afterwards.';

COMMENT ON TABLE webhooks IS
    'Each row is a notification channel (a webhook, mail or chat), for which events are queued even while no host '
    'runs. Addresses and secrets stay in the hosts'' configuration.';
COMMENT ON COLUMN webhooks.types IS 'The channel gets the events of these types. If the list is empty, it gets none.';

COMMENT ON TABLE withdrawn_rows IS
    'Each row is a withdrawn row: one that was due, and left its query before it was sent. It is not owed, but is sent '
    'if it comes back.';
COMMENT ON COLUMN withdrawn_rows.needs_decision IS
    'If true, a person must decide about the row if it comes back beyond the lookback, because it was late already or '
    'may have been sent since.';
