-- The current tables, indexes, triggers and views of the SQLite store. `docs/internals/data-model.md` has diagrams, and
-- ARCHITECTURE.md defines the terms.
--
-- This file is for reading: only the migrations create a store. `actors/tests/actors/store_schema.rs` checks that both
-- give the same schema, except for the order of columns, which are grouped by purpose here. In a file that is shared
-- with an application, every object's name has the prefix `meshwork_` (see `../layout.rs`).
--
-- There are no foreign keys. An integer column named `job` holds a `jobs.seq`, and a job's id is a blob of 16 bytes. A
-- flag is 1 for true, and 0 or null for false.
--
-- SQLite uses a partial index only if it can see that a statement implies the index's condition. Statements therefore
-- repeat the condition with the same literals.

-- =====================================================================================================================
-- The store
-- =====================================================================================================================

-- One row that describes the store itself.
CREATE TABLE store (
    -- A random number that identifies the store.
    id INTEGER NOT NULL,
    -- The name of the mesh that uses the store. Null until a mesh has been assigned.
    mesh TEXT,
    -- The latest clock reading: the machine's boot id and uptime, the wall clock, and the monotonic clock. The
    -- monotonic clock continues from this reading after a reboot.
    run TEXT,
    uptime_ms INTEGER,
    unix_ms INTEGER,
    steady_ms INTEGER,
    -- Counts the stored readings. A decrease reveals that the file was overwritten with an older copy.
    readings INTEGER NOT NULL DEFAULT 0,
    -- Counts the changes to paused queues, handler sets and limits, which processes cache.
    queues INTEGER NOT NULL DEFAULT 0,
    -- Counts the changes to `meshwork_tenant_weights`.
    weights_version INTEGER NOT NULL DEFAULT 0
) STRICT;

-- =====================================================================================================================
-- Jobs
-- =====================================================================================================================

-- Each job's specification, a `JobSpec`. A row changes only if its flow continues with new arguments, if the job
-- inherits its handler's defaults, or if an operator updates the job.
CREATE TABLE jobs (
    -- The order of insertion. Other tables refer to the job by this number, which a new job can reuse after a deletion.
    seq INTEGER PRIMARY KEY,

    id BLOB NOT NULL UNIQUE,
    handler TEXT NOT NULL,
    tenant TEXT NOT NULL,
    -- Null for the default queue.
    queue TEXT,
    -- JSON.
    arguments TEXT NOT NULL,
    -- The arguments with which a flow was enqueued, once it has continued with others.
    first_arguments TEXT,
    -- The routing key.
    key TEXT,
    -- Higher values run first.
    priority INTEGER NOT NULL,
    -- Whether the job is excluded from work stealing.
    pinned INTEGER NOT NULL,
    -- The name of the process that accepted the job, or a placeholder for a schedule, a timer or a fired timer.
    origin TEXT NOT NULL,

    enqueued_ms INTEGER NOT NULL,
    -- The requested start, as a time (0 if there is none) or as a delay. The delay of a debounced job is its quiet
    -- period.
    run_at_ms INTEGER NOT NULL,
    delay_ms INTEGER,
    -- The requested expiry, as a time or as a delay.
    expires_at_ms INTEGER,
    expires_after_ms INTEGER,

    max_attempts INTEGER NOT NULL,
    at_most_once INTEGER NOT NULL DEFAULT 0,
    -- Overrides of the handler's options. Null means no override.
    backoff_ms INTEGER,
    backoff_max_ms INTEGER,
    timeout_ms INTEGER,
    -- A W3C `traceparent`, followed by a space and the `tracestate` if there is one.
    trace TEXT,
    -- A JSON object of strings.
    metadata TEXT
) STRICT;

-- Each job's mutable state, under the same `seq` as in `jobs`. The split keeps a change of state from rewriting the
-- arguments.
CREATE TABLE job_states (
    seq INTEGER PRIMARY KEY,
    -- A `JobState`: 0 scheduled, 1 queued, 2 claimed, 3 running, 4 succeeded, 5 failed, 6 dead, 7 cancelled.
    state INTEGER NOT NULL,

    -- The job's lane, a `handlers.seq`.
    handler INTEGER NOT NULL DEFAULT 0,
    -- Copied from `jobs`, so that a search for due jobs needs no join.
    tenant TEXT NOT NULL DEFAULT '',
    priority INTEGER NOT NULL,
    -- Whether the job has the form of a message to an actor (`JobSpec::is_message`).
    is_message INTEGER NOT NULL DEFAULT 0,
    -- Set until a node first registers the job's handler: 1 if the job inherits its queue, plus 2 if it inherits its
    -- attempts.
    inherits INTEGER,
    -- The `nodes.seq` of the node that should run the job.
    affinity INTEGER NOT NULL,

    -- When the job became due, or will.
    due_ms INTEGER NOT NULL,
    -- The clock of `due_ms`, 0 for the wall clock or 1 for the monotonic clock, plus 2 if the job waits for its serial
    -- key and 4 if it waits for prerequisites. The value 3 also marks a debounced job that is not next, and -7 marks a
    -- parked job. A search for due jobs matches only the two plain clocks.
    due_by INTEGER NOT NULL DEFAULT 1,
    -- When the job expires, and on which clock. The expiry is cleared when a job that has run waits again.
    expires_ms INTEGER,
    expires_by INTEGER,

    -- The `nodes.seq` of the node that has claimed the job. It remains set if that node finishes the job.
    owner INTEGER,
    -- The fencing token, which grows with each change of owner.
    token INTEGER NOT NULL,
    -- Orders a node's running jobs by their starts.
    started INTEGER NOT NULL DEFAULT 0,
    -- When the latest attempt began, and how long it ran if it succeeded.
    started_ms INTEGER,
    ran_ms INTEGER,
    -- The attempts, node crashes and lease expiries that count against the job (`CrashRule`).
    attempts INTEGER NOT NULL DEFAULT 0,
    crashes INTEGER NOT NULL DEFAULT 0,
    lapses INTEGER NOT NULL DEFAULT 0,
    -- The monotonic time of the first failed attempt since the last snooze or manual retry.
    failing_ms INTEGER,
    -- Why meshwork has postponed the job after its last attempt: a `Postponement`. A flow resumes from the values up to 4.
    postponement INTEGER,
    -- The lease expiries whose process has not registered again. A value above `lapses` is read as `lapses`.
    strikes INTEGER NOT NULL DEFAULT 0,
    -- Whether the job is a crash suspect, which gets an exclusive run.
    suspect INTEGER NOT NULL DEFAULT 0,
    -- Whether cancellation was requested. A running job with this flag is cancelled instead of being requeued.
    cancelled INTEGER NOT NULL DEFAULT 0,
    -- The handler's latest progress report, such as `3/10 resizing`.
    progress TEXT,

    -- Null while the job is unfinished.
    finished_ms INTEGER,
    -- JSON.
    result TEXT,
    -- The latest error. For a scheduled job, it is the reason for the snooze or suspension instead.
    error TEXT,
    -- Why the job is dead or cancelled, a `FinalCause`: 1 interrupted, 2 expired, 3 prerequisite failed, or else 0.
    cause INTEGER NOT NULL DEFAULT 0,

    -- The unique key, and the `handlers.seq` of the handler's default lane, so that the key applies across queues.
    unique_key TEXT,
    unique_of INTEGER,

    -- Whether the job has a routing key.
    has_key INTEGER,
    serial_key TEXT,
    -- The serial key of a compensation that is not next yet. It moves to `serial_key` when the compensation is next, or
    -- has finished.
    deferred_key TEXT,
    -- The job's only limit key. For a job with `limit_costs`, the key at which it was last parked.
    limit_key TEXT,
    -- A JSON object that maps limit keys to costs.
    limit_costs TEXT,
    -- 'TENANT HANDLER KEY', and the longest time for which newer jobs can postpone the run.
    debounce_key TEXT,
    debounce_max_ms INTEGER,
    -- A random number that a debounced job shares with the jobs that it has replaced, until they have its outcome.
    burst INTEGER,
    -- The monotonic time beyond which newer jobs cannot postpone a debounced job.
    deadline_ms INTEGER,
    -- The id of the newer debounced job that runs in place of this one.
    replaced_by BLOB,
    -- The id of the job that enqueued this one as a named child, and that job's `fresh_run`.
    named_by BLOB,
    named_run INTEGER,

    -- Whether the job may have steps, mail or output, and whether it has output. An attempt reads the journal only if
    -- `has_steps` is set.
    has_steps INTEGER NOT NULL DEFAULT 0,
    has_output INTEGER,
    -- The flow's run, the latest run that began with an empty journal, and the handler's version in that run
    -- (`StoredFlow`). Null means 1, 1 and 0.
    run INTEGER,
    fresh_run INTEGER,
    version INTEGER,
    -- Unused. Dropping a column fails if the application has an invalid view.
    is_declared INTEGER,
    -- Whether an ancestor has been compensated, or has discarded the job in a rewind. The job can then never be
    -- retried.
    undone INTEGER
) STRICT;
-- Queued jobs in the order of claims: those with a routing key by affinity, and all of them. The lane comes first, so
-- that a claim reads only jobs that its node can run.
CREATE INDEX due_of ON job_states (handler, affinity, priority DESC, tenant, due_ms) WHERE state = 1 AND has_key = 1;
CREATE INDEX due ON job_states (handler, priority DESC, tenant, due_ms) WHERE state = 1;
-- Scheduled and failed jobs by due time. Claims queue those that have become due.
CREATE INDEX later ON job_states (handler, due_by, due_ms) WHERE state IN (0, 5);
-- Each node's claimed and running jobs, which are requeued when its lease ends.
CREATE INDEX held ON job_states (owner) WHERE state IN (2, 3);
-- The running jobs to cancel, which a lease renewal returns to their node.
CREATE INDEX cancelling ON job_states (owner) WHERE state = 3 AND cancelled = 1;
-- The unfinished jobs that can expire.
CREATE INDEX expiring ON job_states (expires_by, expires_ms)
    WHERE expires_ms IS NOT NULL AND started = 0 AND state IN (0, 1, 2);
-- Enforces that at most one unfinished job has a given handler, tenant and unique key.
CREATE UNIQUE INDEX unique_keys ON job_states (unique_of, tenant, unique_key)
    WHERE unique_key IS NOT NULL AND state IN (0, 1, 2, 3, 5);
-- The dead and cancelled jobs of a unique key, whose compensations the next flow with that key waits for.
CREATE INDEX meshwork_failed_keys ON job_states (unique_of, tenant, unique_key)
    WHERE unique_key IS NOT NULL AND state IN (6, 7);
-- The unfinished jobs of each serial key: the front job, and then the others in order. The condition names no states,
-- so that a change of state does not rewrite the entry.
CREATE INDEX serial_keys ON job_states (tenant, serial_key, due_by & 2)
    WHERE serial_key IS NOT NULL AND finished_ms IS NULL;
-- Shows in one lookup whether any scheduled job waits for another job.
CREATE INDEX behind ON job_states (due_by) WHERE state = 0 AND due_by >= 2;
-- The unfinished jobs of each debounce key, with replaced jobs apart from the leaders that run in their place.
CREATE INDEX meshwork_bursts ON job_states (debounce_key, replaced_by IS NULL, burst)
    WHERE burst IS NOT NULL AND state IN (0, 1, 2, 3, 5);
-- The dead and cancelled debounced jobs that no newer job has replaced.
CREATE INDEX meshwork_failed_leaders ON job_states (debounce_key)
    WHERE burst IS NOT NULL AND state IN (6, 7) AND replaced_by IS NULL;
-- The jobs that wait for their handler's defaults.
CREATE INDEX inheriting ON job_states (handler) WHERE inherits IS NOT NULL;
-- Failed, dead and cancelled jobs in the order of insertion, for operators' listings.
CREATE INDEX set_aside ON job_states (seq, state) WHERE state >= 5;
-- Finished jobs by age, for retention and searches. Messages to actors may be kept longer, so they have their own
-- range.
CREATE INDEX ended ON job_states (state, is_message, finished_ms) WHERE finished_ms IS NOT NULL;

-- The latest failed attempts of each job.
CREATE TABLE attempt_errors (
    -- A `jobs.seq`.
    seq INTEGER NOT NULL,
    -- Identifies the attempt. Its number cannot, because an attempt that does not count shares it with the next.
    token INTEGER NOT NULL,

    attempt INTEGER NOT NULL,
    -- A `nodes.seq`.
    node INTEGER NOT NULL,
    -- When the attempt failed, when it began, and how long it ran.
    at_ms INTEGER NOT NULL,
    started_ms INTEGER,
    ran_ms INTEGER,

    error TEXT NOT NULL,
    -- The attempt's last log events, as a JSON array.
    log TEXT,
    PRIMARY KEY (seq, token)
) STRICT, WITHOUT ROWID;

-- One link from a dependant `job` to each of its prerequisites. `nth` is the order in which the job lists them.
CREATE TABLE prerequisites (
    job INTEGER NOT NULL,
    nth INTEGER NOT NULL,
    -- The prerequisite's `jobs.seq`. It is 0 if the prerequisite is missing or was deleted without having succeeded,
    -- and -1 if it was deleted after succeeding on a retry.
    awaited INTEGER NOT NULL,
    -- Whether any outcome other than success cancels the dependant.
    must_succeed INTEGER NOT NULL,
    -- Whether the prerequisite's outcome has been applied to the dependant.
    has_ended INTEGER NOT NULL,
    PRIMARY KEY (job, nth)
) STRICT, WITHOUT ROWID;
-- The dependants of a job.
CREATE INDEX awaited_by ON prerequisites (awaited, has_ended);
-- The prerequisites that a job still waits for.
CREATE INDEX not_ended ON prerequisites (job) WHERE has_ended = 0;

-- The finished jobs, by `jobs.seq`, that have more waiting jobs than one transaction settles. Later claims continue the
-- work.
CREATE TABLE untold (
    seq INTEGER PRIMARY KEY
) STRICT;

-- The output of jobs. Each row is an `OutputChunk` of consecutive entries.
CREATE TABLE meshwork_output (
    job INTEGER NOT NULL,
    -- The offset after the last entry, and the size of the job's output up to that offset.
    next_offset INTEGER NOT NULL,
    bytes INTEGER NOT NULL,
    -- Whether a later attempt needs to read the chunk.
    is_outline INTEGER NOT NULL,
    -- JSON.
    body TEXT NOT NULL,
    UNIQUE (job, next_offset)
) STRICT;

-- The jobs that applications enqueue in their own transactions, until the store moves them to `jobs`. This table is a
-- public interface.
CREATE TABLE meshwork_inbox (
    seq INTEGER PRIMARY KEY,
    -- The JSON form of the job.
    job TEXT NOT NULL,
    -- Applications use their own version of SQLite, so the default calls only functions that old versions have.
    inserted_ms INTEGER NOT NULL DEFAULT (CAST(round((julianday('now') - 2440587.5) * 86400000) AS INTEGER))
) STRICT;

-- The ids from the inbox that were not stored, because the job whose `jobs.seq` is `holder` had their unique key.
CREATE TABLE inbox_duplicates (
    id BLOB PRIMARY KEY,
    holder INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
-- The rows to delete with a holder.
CREATE INDEX inbox_holders ON inbox_duplicates (holder);

-- =====================================================================================================================
-- Jobs: handlers, queues and schedules
-- =====================================================================================================================

-- The lanes. A handler has one for the default queue, and one for each other queue that has had one of its jobs. A
-- claim can therefore skip a paused queue without reading its jobs.
CREATE TABLE handlers (
    seq INTEGER PRIMARY KEY,
    name TEXT NOT NULL,
    queue TEXT NOT NULL DEFAULT 'default',
    UNIQUE (name, queue)
) STRICT;

-- The paused queues.
CREATE TABLE paused (
    queue TEXT PRIMARY KEY,
    since_ms INTEGER NOT NULL
) STRICT, WITHOUT ROWID;

-- The queue and attempts that each lease has registered for a handler. They apply to jobs that specify none.
CREATE TABLE handler_defaults (
    handler TEXT NOT NULL,
    -- Orders the registrations. The newest live lease takes precedence.
    nth INTEGER NOT NULL,
    -- The lease: a `nodes.seq` and its generation.
    node INTEGER NOT NULL,
    generation INTEGER NOT NULL,

    queue TEXT NOT NULL,
    max_attempts INTEGER NOT NULL,
    -- Whether each death of the handler's jobs enqueues a job for the handler `NAME#failure`.
    has_failure_handler INTEGER NOT NULL DEFAULT 0,
    PRIMARY KEY (handler, nth)
) STRICT, WITHOUT ROWID;

-- The schedules of periodic jobs.
CREATE TABLE schedules (
    -- The tenant, name and handler, separated by spaces.
    key TEXT PRIMARY KEY,
    -- Identifies the write that produced the row, for compare-and-set.
    version INTEGER NOT NULL,
    -- The JSON of a `ScheduleRecord`, which the store does not interpret.
    record TEXT NOT NULL,
    -- The other columns are a `ScheduleIndex`, which each write derives from the record.
    name TEXT NOT NULL DEFAULT '',
    is_declared INTEGER NOT NULL DEFAULT 0,
    due_ms INTEGER,
    cursor_ms INTEGER,
    alert_ms INTEGER
) STRICT;
CREATE INDEX meshwork_schedule_names ON schedules (name, key);
CREATE INDEX meshwork_declared_schedules ON schedules (key) WHERE is_declared;
CREATE INDEX meshwork_due_schedules ON schedules (due_ms, key) WHERE due_ms IS NOT NULL;
CREATE INDEX meshwork_schedule_cursors ON schedules (cursor_ms, key) WHERE cursor_ms IS NOT NULL;
CREATE INDEX meshwork_schedule_alerts ON schedules (alert_ms, key) WHERE alert_ms IS NOT NULL;

-- One row, which nodes poll. They reread the declared schedules if `edition` has changed.
CREATE TABLE schedule_edition (
    edition INTEGER NOT NULL
) STRICT;

-- =====================================================================================================================
-- Flows
-- =====================================================================================================================

-- The journals of flows. A step has a `result`, unless it is a sleep or an open wait.
CREATE TABLE meshwork_steps (
    job INTEGER NOT NULL,
    name TEXT NOT NULL,
    -- The order in which steps were stored.
    seq INTEGER PRIMARY KEY,
    -- The fencing token under which the step was last changed or polled. Steps from before schema version 9 may have
    -- none.
    token INTEGER,
    -- The attempt that stored the step, and when it did so.
    attempt INTEGER NOT NULL,
    at_ms INTEGER NOT NULL,
    -- JSON.
    result TEXT,
    -- The end of a sleep or the deadline of a wait, on the monotonic clock.
    wake_ms INTEGER,
    -- The mailbox sources of an open wait, one per line.
    awaits TEXT,
    -- Whether attempts need not poll the open wait until a source is ready. See `protocol/src/store/flows/resume.rs`.
    is_quiet INTEGER,
    -- The `meshwork_mail.seq` of the signal that a wait has received.
    received INTEGER,
    -- For operators: how long the step ran, when the wait was answered, and whether the step registered a compensation.
    ran_ms INTEGER,
    answered_ms INTEGER,
    has_undo INTEGER,
    UNIQUE (job, name)
) STRICT;
-- A job's open waits by token.
CREATE INDEX meshwork_open_waits ON meshwork_steps (job, token) WHERE awaits IS NOT NULL;
-- The quiet waits that a new mailbox entry may concern.
CREATE INDEX meshwork_quiet_waits ON meshwork_steps (job, awaits) WHERE is_quiet;
-- The steps that have changed since a node cached the journal.
CREATE INDEX meshwork_changed_steps ON meshwork_steps (job, coalesce(token, 0));

-- The mailboxes of jobs, with one entry for each signal, child and compensation.
CREATE TABLE meshwork_mail (
    job INTEGER NOT NULL,
    seq INTEGER PRIMARY KEY,
    -- A `MailSource`: the kind of entry, and the name of its signal or step.
    source TEXT NOT NULL,
    -- The id of the signal, child or compensation.
    id TEXT NOT NULL,
    -- When the entry was added.
    at_ms INTEGER NOT NULL,
    -- When the signal arrived, the child finished or the compensation was enqueued. Null until then.
    ready_ms INTEGER,
    -- The signal's value, the child's outcome or the compensation's job. A received signal's value moves to the result
    -- of its wait.
    payload TEXT,
    -- The child's `jobs.seq` until it is deleted, and whether the child is cancelled when the flow unwinds.
    child INTEGER,
    is_attached INTEGER NOT NULL DEFAULT 0,
    -- Whether a wait has received the signal.
    is_read INTEGER NOT NULL DEFAULT 0,
    -- The name of the step that has deleted that wait. The entry then has its payload again.
    kept_by TEXT,
    -- The job that gets the signal if this job succeeds without having read it.
    successor TEXT,
    -- Identifies a signal that was sent to a unique key, among all jobs.
    address TEXT
) STRICT;
-- The entries of each source, with unread and pending ones first.
CREATE INDEX meshwork_mailboxes ON meshwork_mail (job, source, is_read, ready_ms);
-- The parent of a job.
CREATE INDEX meshwork_children ON meshwork_mail (child) WHERE child IS NOT NULL;
-- Shows in one lookup whether any job has an unfinished child or a pending compensation.
CREATE INDEX meshwork_open_mail ON meshwork_mail (child) WHERE ready_ms IS NULL;
-- These two indexes detect a repeated signal to a job and to a unique key.
CREATE INDEX meshwork_signal_ids ON meshwork_mail (job, id, source) WHERE source GLOB 'signal *';
CREATE INDEX meshwork_keyed_signals ON meshwork_mail (address) WHERE address IS NOT NULL;
-- A job's unread signals, whose number is bounded.
CREATE INDEX meshwork_unread_signals ON meshwork_mail (job) WHERE source GLOB 'signal *' AND is_read = 0;
-- The signals that a job would pass to its successor.
CREATE INDEX meshwork_successors ON meshwork_mail (job) WHERE successor IS NOT NULL AND is_read = 0;

-- Deletes a job's journal, mailbox and output with the job.
CREATE TRIGGER meshwork_prune_steps AFTER DELETE ON job_states WHEN old.has_steps BEGIN
    DELETE FROM meshwork_steps WHERE job = old.seq;
    DELETE FROM meshwork_mail WHERE job = old.seq;
    DELETE FROM meshwork_output WHERE old.has_output AND job = old.seq;
END;

-- =====================================================================================================================
-- Flows: compensation
-- =====================================================================================================================

-- The serial keys that flows keep until their compensations have finished. `flow` is a job's id, and the row can
-- outlive that job.
CREATE TABLE meshwork_holds (
    flow BLOB PRIMARY KEY,
    tenant TEXT NOT NULL,
    serial_key TEXT NOT NULL
) STRICT, WITHOUT ROWID;
-- The holds that keep a serial key from advancing.
CREATE INDEX meshwork_held_keys ON meshwork_holds (tenant, serial_key);

-- The jobs that an unwinding flow waits for. `flow` and `job` are ids, and the row can outlive both jobs. `nth` is 0
-- for a descendant, and numbers the compensations from 1 in the order in which they run.
CREATE TABLE meshwork_undo_waits (
    flow BLOB NOT NULL,
    nth INTEGER NOT NULL,
    job BLOB NOT NULL,
    PRIMARY KEY (flow, nth, job)
) STRICT, WITHOUT ROWID;
-- The flows that wait for a job.
CREATE INDEX meshwork_undo_awaited ON meshwork_undo_waits (job);
-- Finds a flow by its id as text, which is the form that mailboxes store.
CREATE INDEX meshwork_undo_flows ON meshwork_undo_waits (hex(flow));

-- The jobs, by `jobs.seq`, that may pass a hold: compensations that are next to run, and their descendants.
CREATE TABLE meshwork_undoers (
    seq INTEGER PRIMARY KEY,
    tenant TEXT NOT NULL,
    serial_key TEXT
) STRICT;
-- The undoers that can become the front job of a serial key.
CREATE INDEX meshwork_undoer_keys ON meshwork_undoers (tenant, serial_key);

-- The compensations, by `jobs.seq`, that have ever died. A row lives as long as its job, because a retry may die too.
CREATE TABLE meshwork_dead_undos (
    seq INTEGER PRIMARY KEY
) STRICT;

-- =====================================================================================================================
-- Actors
-- =====================================================================================================================

-- Versioned records that the store does not interpret: the states of durable actors, the holders of singletons, the
-- history and the retention rules.
CREATE TABLE meshwork_states (
    tenant TEXT NOT NULL,
    key TEXT NOT NULL,
    -- Identifies the write that produced the row, for compare-and-set.
    version INTEGER NOT NULL,
    -- JSON.
    record TEXT NOT NULL,
    PRIMARY KEY (tenant, key)
) STRICT;

-- Lists each actor's timers. A timer is a delayed job, and its row here lives as long as that job.
CREATE TABLE meshwork_timers (
    -- The actor.
    tenant TEXT NOT NULL,
    key TEXT NOT NULL,
    -- A `jobs.seq`.
    seq INTEGER NOT NULL,
    -- The original due time and its clock. A postponed timer therefore keeps its order among the actor's messages.
    due_ms INTEGER NOT NULL,
    due_by INTEGER NOT NULL,
    PRIMARY KEY (tenant, key, seq)
) STRICT, WITHOUT ROWID;

-- =====================================================================================================================
-- Limits
-- =====================================================================================================================

-- The rules of mesh-wide limits.
CREATE TABLE limits (
    -- 0 for limit keys, 1 for tenants, 2 for queues and 3 for handlers.
    scope INTEGER NOT NULL,
    -- A name, or a prefix followed by `*`.
    pattern TEXT NOT NULL,
    -- Null means no concurrency limit.
    concurrency INTEGER,
    -- Allows `rate` starts per `per_ms`, and `burst` at once. A null `burst` equals the rate.
    rate INTEGER,
    per_ms INTEGER,
    burst INTEGER,
    -- Whether the rule is a default from a node's builder, which never replaces a rule that was set at run time.
    is_default INTEGER NOT NULL,
    PRIMARY KEY (scope, pattern)
) STRICT, WITHOUT ROWID;

-- The weights that override those in the nodes' settings.
CREATE TABLE meshwork_tenant_weights (
    tenant TEXT NOT NULL PRIMARY KEY,
    weight INTEGER NOT NULL
) STRICT, WITHOUT ROWID;

-- The paused limit keys and tenants. Claims delete the rows of pauses that have ended.
CREATE TABLE meshwork_limit_pauses (
    scope INTEGER NOT NULL,
    name TEXT NOT NULL,
    -- On the monotonic clock. 2^63 - 2 means that the pause lasts until it is resumed.
    end_ms INTEGER NOT NULL,
    PRIMARY KEY (scope, name)
) STRICT, WITHOUT ROWID;
-- Finds the pauses that have ended.
CREATE INDEX meshwork_pause_ends ON meshwork_limit_pauses (end_ms);

-- The token buckets of rate limits, one per gate. A missing bucket is full.
CREATE TABLE limit_buckets (
    scope INTEGER NOT NULL,
    name TEXT NOT NULL,
    -- The time that one token takes to refill. It is stored because the rule can change.
    interval_us INTEGER NOT NULL,
    -- When the bucket will be full, on the monotonic clock.
    full_at_us INTEGER NOT NULL,
    PRIMARY KEY (scope, name)
) STRICT, WITHOUT ROWID;
-- Finds the full buckets, which can be deleted.
CREATE INDEX filling ON limit_buckets (full_at_us);

-- The limit keys that have parked jobs in a lane, and when claims must check them.
CREATE TABLE limit_wakes (
    limit_key TEXT NOT NULL,
    -- A `handlers.seq`.
    handler INTEGER NOT NULL,
    -- On the monotonic clock.
    at_ms INTEGER NOT NULL,
    -- The tokens that the key saves until a monotonic time, the priority and seq of their job, and when the saving began.
    saved_tokens INTEGER,
    saved_until_ms INTEGER,
    saved_priority INTEGER,
    saved_since_ms INTEGER,
    saved_seq INTEGER,
    -- Whether that job waits at another key.
    is_kept INTEGER,
    PRIMARY KEY (limit_key, handler)
) STRICT, WITHOUT ROWID;
-- The keys that a claim must check.
CREATE INDEX waking ON limit_wakes (handler, at_ms);

-- Each tenant's jobs in the order of insertion, for searches. A mesh without tenants does not pay for it.
CREATE INDEX meshwork_tenant_jobs ON jobs (tenant) WHERE tenant <> 'default';
-- Each tenant's part of `set_aside`.
CREATE INDEX meshwork_tenant_set_aside ON job_states (tenant) WHERE state >= 5 AND tenant <> 'default';

-- The queued and parked flows that resume from a suspension, which need no token of a rate.
CREATE INDEX meshwork_resuming ON job_states (handler, priority DESC, tenant, due_ms)
    WHERE postponement <= 4 AND error IS NULL AND (state = 1 OR state = 0 AND due_by = -7);

-- The parked jobs of each limit key and lane, in the order of claims.
CREATE INDEX parked ON job_states (handler, limit_key, priority DESC, tenant, due_ms)
    WHERE due_by = -7 AND state IN (0, 5);

-- =====================================================================================================================
-- Nodes
-- =====================================================================================================================

-- Each node, with the lease of its newest generation.
CREATE TABLE nodes (
    seq INTEGER PRIMARY KEY,
    -- The node's name.
    id TEXT NOT NULL UNIQUE,
    -- Increases with each registration. It is 0 for a name that never had a lease, such as that of a client.
    generation INTEGER NOT NULL DEFAULT 0,
    -- Counts the renewals. The lease expires if this number stops changing for a lease term. In generation 0, it counts
    -- announcements instead.
    renewals INTEGER NOT NULL DEFAULT 0,
    -- When the lease was registered or last renewed, and its term.
    renewed_ms INTEGER NOT NULL DEFAULT 0,
    term_ms INTEGER,
    -- Whether the node has no lease, for example because it was reaped or has retired.
    reaped INTEGER NOT NULL DEFAULT 1,
    -- How the lease has ended, or how its node has declared that it will (`LeaseEnd`): 1 crash, 2 expiry, 3 shutdown,
    -- or else 0.
    foretold INTEGER NOT NULL DEFAULT 0,
    -- The strikes that the expiry of the lease has given to jobs (`Strikes`), as JSON.
    struck TEXT,
    -- Whether an operator has requested that the node shut down.
    must_drain INTEGER NOT NULL DEFAULT 0,
    -- The gossip address, for peers that discover the node through the store.
    gossip TEXT,
    -- The node's process (`ProcessId`): its random token, and its name on its machine.
    process TEXT,
    -- The node's concurrency. After a crash, it determines which started jobs count as having run.
    slots INTEGER NOT NULL DEFAULT 4294967295,
    -- The node's `handler_sets.digest`.
    handlers INTEGER NOT NULL DEFAULT 0
) STRICT;
-- These two indexes let requests skip the nodes that left long ago.
CREATE INDEX meshwork_live_nodes ON nodes (id) WHERE reaped = 0;
CREATE INDEX meshwork_departed_nodes ON nodes (renewed_ms) WHERE reaped = 1;
-- The rows that count announcements.
CREATE INDEX meshwork_announcers ON nodes (generation) WHERE generation = 0;

-- The sets of handlers that nodes have registered. Gossip carries only a set's digest.
CREATE TABLE handler_sets (
    digest INTEGER NOT NULL,
    -- A `handlers.seq`. A set also lists its handlers' lanes in other queues.
    handler INTEGER NOT NULL,
    PRIMARY KEY (digest, handler)
) STRICT, WITHOUT ROWID;

-- The queues of each handler set that serves only some queues. Each name in `queues` is between two spaces.
CREATE TABLE set_queues (
    digest INTEGER PRIMARY KEY,
    queues TEXT NOT NULL
) STRICT;

-- Each node's latest report. It is apart from `nodes`, so that renewals do not rewrite it.
CREATE TABLE node_reports (
    -- A `nodes.seq`.
    node INTEGER PRIMARY KEY,

    reported_ms INTEGER NOT NULL,
    -- The JSON of a `NodeReport`.
    report TEXT NOT NULL
) STRICT;

-- The parcels between processes that share only the store. A row is deleted on delivery, or when it is too old.
CREATE TABLE meshwork_parcels (
    sender TEXT NOT NULL,
    -- Orders the sender's parcels.
    nth INTEGER NOT NULL,

    receiver TEXT NOT NULL,
    at_ms INTEGER NOT NULL,
    -- In the wire encoding.
    payload BLOB NOT NULL
) STRICT;

-- The nodes and clients that subscribe to topics or actors. A row is deleted when its process withdraws it or stops
-- renewing it.
CREATE TABLE meshwork_subscribers (
    name TEXT PRIMARY KEY,
    at_ms INTEGER NOT NULL
) STRICT, WITHOUT ROWID;

-- =====================================================================================================================
-- Inspection
-- =====================================================================================================================

-- One row with the latest count of jobs, which nodes share for the overview.
CREATE TABLE census (
    -- Identifies the write of `record`.
    version INTEGER NOT NULL,
    -- One node is counting until this time, so the others need not.
    claimed_until_ms INTEGER NOT NULL,
    -- The JSON of a `Census`.
    record TEXT
) STRICT;

-- The jobs as operators and other programs read them.
CREATE VIEW job AS
SELECT
    lower(
        substr(hex(j.id), 1, 8) || '-' || substr(hex(j.id), 9, 4) || '-' ||
        substr(hex(j.id), 13, 4) || '-' || substr(hex(j.id), 17, 4) || '-' ||
        substr(hex(j.id), 21, 12)
    ) AS id,
    CASE s.state
        WHEN 0 THEN 'scheduled' WHEN 1 THEN 'queued' WHEN 2 THEN 'claimed' WHEN 3 THEN 'running'
        WHEN 4 THEN 'succeeded' WHEN 5 THEN 'failed' WHEN 6 THEN 'dead' WHEN 7 THEN 'cancelled'
    END AS state,
    j.handler, j.arguments, s.result, s.error, j.key, j.tenant, j.priority,
    s.attempts, j.max_attempts, s.crashes,
    j.origin, a.id AS affinity, o.id AS owner, s.token, j.pinned,
    j.enqueued_ms, s.due_ms, s.finished_ms,
    -- Unlike `id`, this has an index.
    j.id AS id_bytes
FROM jobs j
JOIN job_states s USING (seq)
JOIN nodes a ON a.seq = s.affinity
LEFT JOIN nodes o ON o.seq = s.owner;
