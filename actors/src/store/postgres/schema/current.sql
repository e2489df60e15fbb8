-- The current tables and indexes of the PostgreSQL store. `docs/internals/data-model.md` has diagrams, and
-- ARCHITECTURE.md defines the terms.
--
-- This file is for reading: only the migrations create a store. `tests/system/postgres/current_schema.rs` checks that
-- both give the same schema, except for the order of columns, which are grouped by purpose here. Functions, types,
-- triggers and views are in `functions`, and `constants.rs` defines the names in braces.
--
-- There are no foreign keys. A column named `job` holds a `jobs.id`. Times are counted from the Unix epoch, because the
-- server's wall clock also serves as the monotonic clock. A null flag means false.
--
-- Several indexes have an expression, such as `handler + 0`, in place of a column. Only statements with the same
-- expression match such an index, so stale statistics cannot make the planner choose the wrong one.

-- =====================================================================================================================
-- The store
-- =====================================================================================================================

-- One row that describes the store itself. Every request of a node reads it.
CREATE TABLE meshwork.store (
    -- A random number that identifies the store. It is a key because logical replication cannot update a table without
    -- one.
    id bigint NOT NULL,
    -- The name of the mesh that uses the store. Null until a mesh has been assigned.
    mesh text,
    -- The number of applied migrations, and the oldest schema version whose processes may use the store. A migration
    -- sets both to the same number. Every release checks `oldest`, and stops if its own version is lower.
    version integer NOT NULL,
    oldest integer NOT NULL DEFAULT 2,
    -- Increases with each migration, and whenever commits may have been lost. Every write names the epoch that its node
    -- knows.
    epoch bigint NOT NULL DEFAULT 0,
    -- The value of `server()` when the current epoch began. A different value reveals a restart, failover or restore.
    server bigint NOT NULL DEFAULT 0,
    -- The latest epoch that began because commits are known to have been lost. Leases of earlier epochs are void.
    rewound bigint NOT NULL DEFAULT 0,
    -- The lowest fencing token of this epoch. It is above every token that a lost commit may have issued.
    token_floor bigint NOT NULL DEFAULT 1,
    -- When a recently written job was last deleted, to within a second. `resume` reads it to distinguish a deletion
    -- from a lost commit.
    deleted_ms bigint NOT NULL DEFAULT 0,
    -- Has the bit `1 << scope` if a rule or pause restricts that scope, `16 << scope` if a rule does so with a rate, and
    -- 256 if `limit_pauses` has a row.
    limit_scopes integer NOT NULL DEFAULT 0,
    -- Counts the changes to `limits`, and the pauses that were ended early. It is 0 if there was never a rule or pause.
    limits_version bigint NOT NULL DEFAULT 0,
    -- Counts the changes to `tenant_weights`.
    weights_version bigint NOT NULL DEFAULT 0,
    PRIMARY KEY (id)
);

-- One row that holds its own `xmin`. Only a logical copy, such as a restored dump, changes that. The table has no key, so
-- that `pg_repack` skips it.
CREATE TABLE meshwork.provenance (written_by bigint NOT NULL);
ALTER TABLE meshwork.provenance REPLICA IDENTITY FULL;

-- =====================================================================================================================
-- Jobs
-- =====================================================================================================================

-- Each job's specification, a `JobSpec`. A row changes only if its flow continues with new arguments, if the job
-- inherits its handler's defaults, if an operator updates the job, or if a receipt is expanded.
CREATE TABLE meshwork.jobs (
    -- The order of insertion.
    seq bigint GENERATED ALWAYS AS IDENTITY UNIQUE,

    id uuid PRIMARY KEY,
    handler text COLLATE "C" NOT NULL,
    tenant text COLLATE "C" NOT NULL,
    -- Null for the default queue.
    queue text COLLATE "C",
    -- JSON.
    arguments text NOT NULL,
    -- The arguments with which a flow was enqueued, once it has continued with others.
    first_arguments text,
    -- The routing key.
    key text,
    -- Higher values run first.
    priority smallint NOT NULL,
    -- Whether the job is excluded from work stealing.
    pinned boolean NOT NULL,
    -- The name of the process that accepted the job, or a placeholder for a schedule, a timer or a fired timer.
    origin text NOT NULL,

    enqueued_ms bigint NOT NULL,
    -- The requested start, as a time or as a delay. The delay of a debounced job is its quiet period.
    run_at_ms bigint,
    delay_ms bigint,
    -- The requested expiry, as a time or as a delay.
    expires_at_ms bigint,
    expires_after_ms bigint,

    max_attempts bigint NOT NULL,
    at_most_once boolean NOT NULL DEFAULT false,
    -- Overrides of the handler's options. Null means no override.
    backoff_ms bigint,
    backoff_max_ms bigint,
    timeout_ms bigint,
    -- The debounce key, and the longest time for which newer jobs can postpone the run.
    debounce_key text COLLATE "C",
    debounce_max_ms bigint,
    -- A W3C `traceparent`, followed by a space and the `tracestate` if there is one.
    trace text,
    -- A JSON object of strings.
    metadata text,

    -- Set only in a receipt, which is an actor call that was answered at once and has no row of `job_states`: when the
    -- call was committed, the `nodes.seq` of its host, how long its handler ran, and its result as JSON.
    answered_ms bigint,
    answered_by integer,
    answered_in_ms integer,
    answer text
);
-- Each tenant's jobs in the order of insertion, for searches. A mesh without tenants does not pay for it.
CREATE INDEX tenant_jobs ON meshwork.jobs (tenant, (seq + 0)) WHERE tenant <> 'default';
-- Receipts by age, for retention.
CREATE INDEX receipts_by_age ON meshwork.jobs (answered_ms) WHERE answered_ms IS NOT NULL;

-- The mutable state of each job that has not succeeded, under the same `id` as in `jobs`. The split keeps a change of
-- state from rewriting the arguments. The free space in each page lets about eight jobs start without a change to any
-- index.
CREATE TABLE meshwork.job_states (
    id uuid PRIMARY KEY,
    -- Orders the jobs of a serial key, and jobs with the same due time. It is independent of `jobs.seq`.
    seq bigint GENERATED ALWAYS AS IDENTITY,
    -- The number of a `JobState`. A running job is `CLAIMED` with `started` set, so that a start changes no indexed
    -- column.
    state smallint NOT NULL,

    -- The job's lane, a `handlers.seq`.
    handler integer NOT NULL,
    -- Copied from `jobs`, so that a search for due jobs needs no join. `has_key` refers to the routing key.
    tenant text COLLATE "C" NOT NULL,
    priority smallint NOT NULL,
    queue text COLLATE "C",
    has_key boolean NOT NULL DEFAULT false,
    -- Whether the job has the form of a message to an actor (`JobSpec::is_message`).
    is_message boolean,
    -- Set until a node first registers the job's handler: 1 if the job inherits its queue, plus 2 if it inherits its
    -- attempts.
    inherits smallint,
    -- The `nodes.seq` of the node that should run the job.
    affinity integer NOT NULL,

    -- When the job became due, or will.
    due_ms bigint NOT NULL,
    -- The clock of `due_ms`, `WALL_CLOCK` or `MONOTONIC_CLOCK`, plus `BEHIND` if the job waits for its serial key and
    -- `BLOCKED` if it waits for prerequisites. The value `HIDDEN` also marks a debounced job that is not next, and
    -- `PARKED` marks a parked job. A search for due jobs matches only the two plain clocks.
    due_by smallint NOT NULL,
    -- When the job expires, and on which clock. The expiry is cleared when a job that has run waits again.
    expires_ms bigint,
    expires_by smallint,

    -- The `nodes.seq` of the node that has claimed the job. It remains set if that node finishes the job.
    owner integer,
    -- The fencing token, which grows with each change of owner.
    token bigint NOT NULL,
    -- The stamp of the last insert, claim or transfer. Null for an unclaimed job that was enqueued by SQL.
    stamp bigint,
    -- For a claimed job, the id of the transaction that claimed it. See `functions/limits/held.sql`.
    claimed_in bigint DEFAULT pg_current_xact_id()::text::bigint,
    -- Orders a node's running jobs by their starts. Null if a claimed job has not started.
    started bigint,
    -- When the latest attempt began, and how long it ran if it succeeded.
    started_ms bigint,
    ran_ms integer,
    -- The attempts, node crashes and lease expiries that count against the job (`CrashRule`).
    attempts integer NOT NULL DEFAULT 0,
    crashes integer NOT NULL DEFAULT 0,
    lapses integer NOT NULL DEFAULT 0,
    -- The monotonic time of the first failed attempt since the last snooze or manual retry.
    failing_ms bigint,
    -- Why meshwork has postponed the job after its last attempt: a `Postponement`. A flow resumes from the values up to 4.
    postponement smallint,
    -- The lease expiries whose process has not registered again. A value above `lapses` is read as `lapses`.
    strikes integer NOT NULL DEFAULT 0,
    -- Whether the job is a crash suspect, which gets an exclusive run.
    suspect boolean NOT NULL DEFAULT false,
    -- Whether cancellation was requested. A running job with this flag is cancelled instead of being requeued.
    cancelled boolean NOT NULL DEFAULT false,
    -- The handler's latest progress report, such as `3/10 resizing`.
    progress text,

    -- Null while the job is unfinished.
    finished_ms bigint,
    -- JSON.
    result text,
    -- The latest error. For a scheduled job, it is the reason for the snooze or suspension instead.
    error text,
    -- Why the job is dead or cancelled, a `FinalCause`: `INTERRUPTED`, `EXPIRED`, `PREREQUISITE_FAILED`, or else 0.
    cause smallint NOT NULL DEFAULT 0,

    -- The unique key, and the name of the handler that it applies to.
    unique_key text COLLATE "C",
    unique_of text COLLATE "C",

    serial_key text COLLATE "C",
    -- The serial key of a compensation that is not next yet. It moves to `serial_key` when the compensation is next, or
    -- has finished.
    deferred_key text COLLATE "C",
    -- The job's only limit key. For a job with `limit_costs`, the key at which it was last parked, or else ''.
    limit_key text COLLATE "C",
    -- Maps limit keys to costs.
    limit_costs jsonb,
    -- The number of unfinished prerequisites. A compensation also counts its wait in `undo_waits`.
    waits_for integer,
    -- Whether the job must be settled when it finishes, for example because it has dependants, a family or a debounce
    -- key.
    awaited boolean NOT NULL DEFAULT false,
    -- The id of the newer debounced job that runs in place of this one.
    replaced_by uuid,
    -- The id of the job that enqueued this one as a named child, and that job's `fresh_run`.
    named_by uuid,
    named_run integer,

    -- Whether the job may have steps or output, and whether it has output. An attempt reads the journal only if
    -- `has_steps` is set.
    has_steps boolean,
    has_output boolean,
    -- The flow's run, the latest run that began with an empty journal, and the handler's version in that run
    -- (`StoredFlow`). Null means 1, 1 and 0.
    run integer,
    fresh_run integer,
    version bigint,
    -- Whether the job may have a step with `is_quiet`.
    has_quiet_waits boolean,
    -- Whether the mailbox was at least half full when `check_signal` last counted it.
    is_crowded boolean,
    -- Whether an ancestor has been compensated, or has discarded the job in a rewind. The job can then never be
    -- retried.
    undone boolean,
    -- Whether the job may have a row in `undoers` or `undo_waits`.
    undoes boolean,
    -- The token with which the job had finished when its family was last unwound.
    unwound_token bigint
) WITH (
    -- Vacuums are frequent, always clean the indexes, and never lock the table to shorten it.
    fillfactor = 80, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_scale_factor = 0.01, autovacuum_vacuum_cost_delay = 1,
    vacuum_index_cleanup = true, vacuum_truncate = false,
    -- An analysis also samples `successes`, so it is rare.
    autovacuum_analyze_threshold = 500000
);
-- Queued jobs in the order of claims, for one affinity and for all. The lane comes first, so that a claim reads only
-- jobs that its node can run.
CREATE INDEX due_of ON meshwork.job_states
    (handler, affinity, priority DESC, tenant, due_ms, seq) WHERE state = {QUEUED} AND has_key;
CREATE INDEX due ON meshwork.job_states
    ((handler + 0), priority DESC, tenant, due_ms, seq) WHERE state = {QUEUED};
-- Scheduled and failed jobs by due time. Claims queue those that have become due.
CREATE INDEX later ON meshwork.job_states (handler, due_by, due_ms, seq) WHERE state IN ({SCHEDULED}, {FAILED});
-- The claimed and running jobs, which limits count, and which are requeued when their node's lease ends.
CREATE INDEX held ON meshwork.job_states (claimed_in, owner) WHERE state = {CLAIMED};
-- The running jobs to cancel, which a lease renewal returns to their node.
CREATE INDEX cancelling ON meshwork.job_states (owner) WHERE state = {CLAIMED} AND cancelled;
-- The unfinished jobs that can expire.
CREATE INDEX expiring ON meshwork.job_states (expires_by, expires_ms)
    WHERE expires_ms IS NOT NULL AND state IN ({SCHEDULED}, {QUEUED}, {CLAIMED});
-- Enforces that at most one unfinished job has a given handler, tenant and unique key.
CREATE UNIQUE INDEX unique_keys ON meshwork.job_states (unique_of, tenant, unique_key)
    WHERE unique_key IS NOT NULL AND state IN ({UNFINISHED});
-- The dead and cancelled jobs of a unique key, whose compensations the next flow with that key waits for.
CREATE INDEX failed_keys ON meshwork.job_states (unique_of, tenant, unique_key)
    WHERE unique_key IS NOT NULL AND state IN ({DEAD}, {CANCELLED});
-- The unfinished jobs of each serial key: the front job, and then the others in order.
CREATE INDEX serial_keys ON meshwork.job_states (tenant, serial_key, (due_by & {BEHIND}), seq)
    WHERE serial_key IS NOT NULL AND state IN ({UNFINISHED});
-- The jobs that wait for their handler's defaults.
CREATE INDEX inheriting ON meshwork.job_states (handler) WHERE inherits IS NOT NULL;
-- Failed, dead and cancelled jobs in the order of insertion, for operators' listings.
CREATE INDEX set_aside ON meshwork.job_states (seq) WHERE state >= {FAILED};
-- Each tenant's part of `set_aside`.
CREATE INDEX tenant_set_aside ON meshwork.job_states (tenant, (seq + 0)) WHERE state + 0 >= {FAILED} AND tenant <> 'default';
-- Dead and cancelled jobs by age, for retention and searches.
CREATE INDEX ended ON meshwork.job_states (state, finished_ms) WHERE finished_ms IS NOT NULL;

-- The states of succeeded jobs. A row moves here in the transaction in which its job succeeds, and never moves back.
-- `job_states` therefore stays small however long the history is, and a vacuum of it takes little time.
--
-- A statement on `job_states` reads both tables, and has to use one of the two indexes below. All other statements say
-- `ONLY job_states`. An id is unique across both tables and the receipts because of the primary key of `jobs`.
CREATE TABLE meshwork.successes (PRIMARY KEY (id)) INHERITS (meshwork.job_states)
WITH (autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_cost_delay = 1);
ALTER TABLE meshwork.successes ALTER COLUMN claimed_in DROP DEFAULT;
CREATE INDEX successes_by_age ON meshwork.successes (state, finished_ms) WHERE finished_ms IS NOT NULL;

-- The latest failed attempts of each job.
CREATE TABLE meshwork.attempt_errors (
    job uuid NOT NULL,
    -- Identifies the attempt. Its number cannot, because an attempt that does not count shares it with the next.
    token bigint NOT NULL,

    attempt integer NOT NULL,
    -- A `nodes.seq`.
    node integer NOT NULL,
    -- When the attempt failed, when it began, and how long it ran.
    at_ms bigint NOT NULL,
    started_ms bigint,
    ran_ms integer,

    error text NOT NULL,
    -- The attempt's last log events, as a JSON array.
    log text,
    PRIMARY KEY (job, token)
);

-- One link from a dependant `job` to each of its prerequisites. `nth` is the order in which the job lists them.
CREATE TABLE meshwork.prerequisites (
    job uuid NOT NULL,
    nth integer NOT NULL,
    -- The prerequisite's id, or null if it is missing.
    other uuid,
    -- Whether any outcome other than success cancels the dependant.
    must_succeed boolean NOT NULL,
    -- Whether the prerequisite is marked as `awaited`, so that the transaction which finishes it settles this link.
    is_noted boolean NOT NULL DEFAULT false,
    -- Whether the prerequisite's outcome has been applied to the dependant.
    has_ended boolean NOT NULL DEFAULT false,
    PRIMARY KEY (job, nth)
);
-- The dependants of a job.
CREATE INDEX awaited_by ON meshwork.prerequisites (other);
-- The links that remain to be settled when a job finishes.
CREATE INDEX untold ON meshwork.prerequisites (other) WHERE is_noted AND NOT has_ended;

-- New or finished jobs whose effects on other jobs have yet to be applied. A transaction leaves work here if it must
-- not wait for a lock or has reached a bound, and later claims and lease renewals do it. Rows are short-lived, so
-- vacuums begin after a fixed number.
CREATE TABLE meshwork.unsettled (
    seq bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    -- The nil UUID requests that handlers' defaults be applied.
    job uuid NOT NULL,
    -- If set, the only work is to notify the job that this mailbox source may be ready. The value `#failure` instead
    -- requests that the job's expiry be reported to its failure handler.
    source text COLLATE "C",
    -- The `mail.seq` of a signal of that source which has yet to be checked for repeats.
    unchecked bigint
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000);

-- The debounced jobs that are unfinished or unsettled, and the dead leaders. A leader is the job that runs for its
-- burst.
CREATE TABLE meshwork.debounced (
    job uuid PRIMARY KEY,
    -- The order of arrival for an `ARRIVED` job, and otherwise the number of its burst.
    turn bigint GENERATED BY DEFAULT AS IDENTITY,
    -- The time beyond which newer jobs cannot postpone the run.
    deadline_ms bigint,
    -- `ARRIVED` until the rules have been applied, and then `LEADER`, `REPLACED` or `DEAD_LEADER`.
    role smallint NOT NULL DEFAULT 0,
    -- How the job arrived, such as 'sql' for `enqueue` or 'replay' for a manual retry.
    source text NOT NULL,
    -- 'TENANT HANDLER KEY'.
    key text COLLATE "C" NOT NULL
) WITH (autovacuum_vacuum_scale_factor = 0.05);
-- The jobs of each debounce key.
CREATE INDEX bursts ON meshwork.debounced (key, (role + 0), turn);

-- The output of jobs. Each row is an `OutputChunk` of consecutive entries.
CREATE TABLE meshwork.output (
    job uuid NOT NULL,
    -- The offset after the last entry, and the size of the job's output up to that offset.
    next_offset bigint NOT NULL,
    bytes bigint NOT NULL,
    -- Whether a later attempt needs to read the chunk.
    is_outline boolean NOT NULL,
    -- JSON.
    body text NOT NULL,
    PRIMARY KEY (job, next_offset)
);

-- Limits the rate of announcements of new jobs. See `next_announcement`.
CREATE SEQUENCE meshwork.announced_ms;

-- =====================================================================================================================
-- Jobs: handlers, queues and schedules
-- =====================================================================================================================

-- The lanes. A handler has one for the default queue, and one for each other queue that has had one of its jobs. A
-- claim can therefore skip a paused queue without reading its jobs.
CREATE TABLE meshwork.handlers (
    seq integer GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    name text COLLATE "C" NOT NULL,
    -- '' is the lane that further queues share once a handler has too many. ' ' is the lane of jobs that wait for the
    -- handler's defaults.
    queue text COLLATE "C" NOT NULL DEFAULT 'default',
    UNIQUE (name, queue)
);

-- The paused queues.
CREATE TABLE meshwork.paused (
    queue text COLLATE "C" PRIMARY KEY,
    since_ms bigint NOT NULL
);

-- The queue and attempts that each lease has registered for a handler. They apply to jobs that specify none.
CREATE TABLE meshwork.handler_defaults (
    handler text COLLATE "C" NOT NULL,
    -- Orders the registrations. The newest live lease takes precedence.
    nth bigint NOT NULL,
    -- The lease: a `nodes.seq` and its generation.
    node integer NOT NULL,
    generation bigint NOT NULL,

    queue text COLLATE "C" NOT NULL,
    max_attempts bigint NOT NULL,
    -- Whether each death of the handler's jobs enqueues a job for the handler `NAME#failure`.
    has_failure_handler boolean NOT NULL DEFAULT false,
    PRIMARY KEY (handler, nth, node)
);

-- The schedules of periodic jobs.
CREATE TABLE meshwork.schedules (
    -- The tenant, name and handler, separated by spaces.
    key text COLLATE "C" PRIMARY KEY,
    -- Identifies the write that produced the row, for compare-and-set.
    version bigint NOT NULL,
    -- The JSON of a `ScheduleRecord`, which the store does not interpret.
    record text NOT NULL,
    -- The other columns are a `ScheduleIndex`, which each write derives from the record.
    name text COLLATE "C" NOT NULL DEFAULT '',
    is_declared boolean NOT NULL DEFAULT false,
    due_ms bigint,
    cursor_ms bigint,
    alert_ms bigint
);
CREATE INDEX schedule_names ON meshwork.schedules (name, key);
CREATE INDEX declared_schedules ON meshwork.schedules (key) WHERE is_declared;
CREATE INDEX due_schedules ON meshwork.schedules (due_ms, key) WHERE due_ms IS NOT NULL;
CREATE INDEX schedule_cursors ON meshwork.schedules (cursor_ms, key) WHERE cursor_ms IS NOT NULL;
CREATE INDEX schedule_alerts ON meshwork.schedules (alert_ms, key) WHERE alert_ms IS NOT NULL;

-- One row, which nodes poll. They reread the declared schedules if `edition` has changed.
CREATE TABLE meshwork.schedule_edition (
    one boolean PRIMARY KEY DEFAULT true CHECK (one),
    edition bigint NOT NULL
);

-- =====================================================================================================================
-- Flows
-- =====================================================================================================================

-- The journals of flows. A step has a `result`, unless it is a sleep or an open wait. A job has at most one committed
-- row for each name.
CREATE TABLE meshwork.steps (
    job uuid NOT NULL,
    name text COLLATE "C" NOT NULL,
    -- The order in which steps were stored.
    seq bigint GENERATED ALWAYS AS IDENTITY,
    -- The fencing token under which the step was last changed or polled. It is part of the key, so that no attempt
    -- waits for an uncommitted row of a stalled predecessor.
    token bigint NOT NULL,
    -- The attempt that stored the step, and when it did so.
    attempt integer NOT NULL,
    at_ms bigint NOT NULL,
    -- JSON.
    result text,
    -- The end of a sleep or the deadline of a wait, on the monotonic clock.
    wake_ms bigint,
    -- The mailbox sources of an open wait, one per line.
    awaits text,
    -- Whether attempts need not poll the open wait until a source is ready. See `protocol/src/store/flows/resume.rs`.
    is_quiet boolean,
    -- For operators: how long the step ran, when the wait was answered, and whether the step registered a compensation.
    ran_ms bigint,
    answered_ms bigint,
    has_undo boolean,
    PRIMARY KEY (job, name, token)
);
-- A job's open waits by source and token. Waits with several sources are listed under the empty source.
CREATE INDEX open_waits ON meshwork.steps
    ((job::text || CASE WHEN strpos(awaits, chr(10)) = 0 THEN awaits ELSE '' END) COLLATE "C", (token + 0))
    WHERE awaits IS NOT NULL;

-- The mailboxes of jobs, with one entry for each signal, child and compensation.
CREATE TABLE meshwork.mail (
    job uuid NOT NULL,
    seq bigint GENERATED ALWAYS AS IDENTITY,
    -- A `MailSource`: the kind of entry, and the name of its signal or step.
    source text COLLATE "C" NOT NULL,
    -- The id of the signal, child or compensation. No unique index covers it, so that no sender waits for another's
    -- transaction.
    id text COLLATE "C" NOT NULL,
    -- When the entry was added.
    at_ms bigint NOT NULL,
    -- When the signal arrived, the child finished or the compensation was enqueued. Null until then, and while a signal
    -- has yet to be checked for repeats.
    ready_ms bigint,
    -- The signal's value, the child's outcome or the compensation's job. A received signal's value moves to the result
    -- of its wait.
    payload text,
    -- The child's id, and whether the child is cancelled when the flow unwinds.
    child uuid,
    is_attached boolean NOT NULL DEFAULT false,
    -- Whether a wait has received the signal.
    is_read boolean NOT NULL DEFAULT false,
    -- The `steps.seq` of that wait. Null for a signal that was received before schema version 4.
    read_by bigint,
    -- The job that gets the signal if this job succeeds without having read it.
    successor text,
    -- Identifies a signal that was sent to a unique key, among all jobs.
    address text COLLATE "C",
    -- Whether an application sent the signal by SQL, so that its commit must be announced.
    is_from_sql boolean NOT NULL DEFAULT false,
    PRIMARY KEY (job, source, seq)
);
-- The parent of a job.
CREATE INDEX children ON meshwork.mail (child) WHERE child IS NOT NULL;
-- These two indexes detect a repeated signal to a job and to a unique key.
CREATE INDEX signal_ids ON meshwork.mail ((job::text || source || ' ' || id)) WHERE child IS NULL;
CREATE INDEX keyed_signals ON meshwork.mail (address) WHERE address IS NOT NULL;
-- The unread signals, unfinished children and pending compensations of each source.
CREATE INDEX pending_mail ON meshwork.mail ((job::text || source), seq)
    WHERE CASE WHEN source LIKE 'signal %' THEN NOT is_read ELSE ready_ms IS NULL END;

-- =====================================================================================================================
-- Flows: compensation
-- =====================================================================================================================

-- The serial keys that flows keep until their compensations have finished. `flow` is a job's id, and the row can
-- outlive that job.
CREATE TABLE meshwork.holds (
    flow uuid PRIMARY KEY,
    tenant text COLLATE "C" NOT NULL,
    serial_key text COLLATE "C" NOT NULL
);
-- The holds that keep a serial key from advancing.
CREATE INDEX holds_by_key ON meshwork.holds (tenant, serial_key);

-- The jobs that an unwinding flow waits for. `flow` and `job` are ids, and the row can outlive both jobs. `nth` is 0
-- for a descendant, and numbers the compensations from 1 in the order in which they run.
CREATE TABLE meshwork.undo_waits (
    flow uuid NOT NULL,
    job uuid NOT NULL,
    nth integer NOT NULL,
    PRIMARY KEY (flow, nth, job)
);
-- The flows that wait for a job.
CREATE INDEX undo_waits_by_job ON meshwork.undo_waits (uuid_send(job));

-- The jobs that may pass a hold: compensations that are next to run, and their descendants.
CREATE TABLE meshwork.undoers (
    job uuid PRIMARY KEY,
    tenant text COLLATE "C" NOT NULL,
    serial_key text COLLATE "C"
);
-- The undoers that can become the front job of a serial key.
CREATE INDEX undoers_by_key ON meshwork.undoers (tenant, serial_key);

-- The compensations that have ever died. A row lives as long as its job, because a retry may die too.
CREATE TABLE meshwork.dead_undos (
    job uuid PRIMARY KEY
);

-- =====================================================================================================================
-- Actors
-- =====================================================================================================================

-- Versioned records that the store does not interpret: the states of durable actors, the holders of singletons, the
-- history and the retention rules. Each write of a large record leaves dead TOAST rows, so vacuums begin early. Most
-- rows are idle, so pages reserve no space.
CREATE TABLE meshwork.states (
    tenant text COLLATE "C" NOT NULL,
    key text COLLATE "C" NOT NULL,
    -- Identifies the write that produced the row, for compare-and-set.
    version bigint NOT NULL,
    -- JSON.
    record text NOT NULL,
    PRIMARY KEY (tenant, key)
) WITH (
    fillfactor = 100, autovacuum_vacuum_threshold = 5, autovacuum_vacuum_scale_factor = 0.05,
    toast.autovacuum_vacuum_threshold = 10, toast.autovacuum_vacuum_scale_factor = 0.05
);

-- Lists each actor's timers. A timer is a delayed job, and its row here lives as long as that job.
CREATE TABLE meshwork.timers (
    -- The actor.
    tenant text COLLATE "C" NOT NULL,
    key text COLLATE "C" NOT NULL,

    job uuid NOT NULL,
    -- The original due time and its clock. A postponed timer therefore keeps its order among the actor's messages.
    due_ms bigint NOT NULL,
    due_by smallint NOT NULL,
    PRIMARY KEY (tenant, key, job)
) WITH (autovacuum_vacuum_scale_factor = 0.05);

-- =====================================================================================================================
-- Limits
-- =====================================================================================================================

-- The rules of mesh-wide limits.
CREATE TABLE meshwork.limits (
    -- 0 for limit keys, 1 for tenants, 2 for queues and 3 for handlers.
    scope smallint NOT NULL,
    -- A name, or a prefix followed by `*`.
    pattern text COLLATE "C" NOT NULL,
    -- Null means no concurrency limit.
    concurrency integer,
    -- Allows `rate` starts per `per_ms`, and `burst` at once. A null `burst` equals the rate.
    rate integer,
    per_ms bigint,
    burst integer,
    -- Whether the rule is a default from a node's builder, which never replaces a rule that was set at run time.
    is_default boolean NOT NULL,
    PRIMARY KEY (scope, pattern)
);
-- The wildcard rules by prefix.
CREATE INDEX limit_prefixes ON meshwork.limits (scope, left(pattern, -1)) WHERE right(pattern, 1) = '*';
-- Recomputes `store.limit_scopes` without reading every rule.
CREATE INDEX limit_kinds ON meshwork.limits (scope, (rate IS NOT NULL))
    WHERE concurrency IS NOT NULL OR rate IS NOT NULL;

-- The weights that override those in the nodes' settings.
CREATE TABLE meshwork.tenant_weights (
    tenant text COLLATE "C" PRIMARY KEY,
    weight integer NOT NULL CHECK (weight BETWEEN 1 AND 1000)
);

-- The paused limit keys and tenants. Claims delete the rows of pauses that have ended.
CREATE TABLE meshwork.limit_pauses (
    scope integer NOT NULL,
    name text COLLATE "C" NOT NULL,
    -- On the monotonic clock. 2^63 - 2 means that the pause lasts until it is resumed.
    end_ms bigint NOT NULL,
    PRIMARY KEY (scope, name)
);
-- Finds the pauses that have ended.
CREATE INDEX pause_ends ON meshwork.limit_pauses (end_ms);

-- The token buckets of rate limits, one per gate. A missing bucket is full.
CREATE TABLE meshwork.limit_buckets (
    scope integer NOT NULL,
    name text COLLATE "C" NOT NULL,
    -- The time that one token takes to refill. It is stored because the rule can change.
    interval_us bigint NOT NULL,
    -- When the bucket will be full, on the monotonic clock.
    full_us bigint NOT NULL,
    -- The same time in seconds, so that most debits do not change the index.
    full_s bigint NOT NULL GENERATED ALWAYS AS (full_us / 1000000) STORED,
    PRIMARY KEY (scope, name)
) WITH (fillfactor = 70);
-- Finds the full buckets, which can be deleted.
CREATE INDEX full_buckets ON meshwork.limit_buckets (full_s);

-- The limit keys that have parked jobs in a lane, and when claims must check them.
CREATE TABLE meshwork.limit_wakes (
    seq bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    key text COLLATE "C" NOT NULL,
    -- A `handlers.seq`.
    lane integer NOT NULL,
    -- Claims check the key from `check_ms` on, or at once if `rules` is not the current `store.limits_version`.
    check_ms bigint NOT NULL DEFAULT 0,
    rules bigint NOT NULL DEFAULT 0,
    -- When nodes should claim because the key's rate has tokens again.
    wake_ms bigint,
    -- The key's concurrency limit, if it was reached.
    full_at integer,
    -- The tokens that the key saves until a monotonic time, and the `place` of `meshwork.saving`.
    saved_tokens bigint,
    saved_until_ms bigint,
    saved_for bigint[],
    -- That job's id, if it waits at another key.
    kept_for uuid,
    -- The id of the inserting transaction. See `functions/limits/held.sql`.
    added_in bigint NOT NULL DEFAULT pg_current_xact_id()::text::bigint
) WITH (autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_threshold = 1000);
-- The lanes in which a key has parked jobs.
CREATE INDEX wakes_of_keys ON meshwork.limit_wakes (key, (CASE WHEN check_ms = 0 THEN added_in ELSE -1 END));
-- The keys that a claim must check.
CREATE INDEX wakes_to_check ON meshwork.limit_wakes (lane, rules, check_ms, added_in);
-- All wakes: those that wait for a time, and then the others by transaction.
CREATE INDEX wakes_by_span ON meshwork.limit_wakes (((CASE WHEN check_ms = 0 THEN added_in ELSE -1 END) + 0));
-- Shows with one probe whether any key saves tokens.
CREATE INDEX wakes_that_save ON meshwork.limit_wakes (saved_until_ms) WHERE saved_until_ms IS NOT NULL;
-- The time of a lane's next wake-up.
CREATE INDEX wakes_by_time ON meshwork.limit_wakes ((lane::bigint), wake_ms) WHERE wake_ms IS NOT NULL;

-- The parked jobs of each limit key and lane, in the order of claims.
CREATE INDEX parked ON meshwork.job_states (limit_key, (handler + 0), priority DESC, tenant, due_ms, seq)
    WHERE limit_key IS NOT NULL AND due_by + 0 = {PARKED} AND state + 0 IN ({SCHEDULED}, {QUEUED}, {FAILED});
-- The queued and parked flows that resume from a suspension, which need no token of a rate.
CREATE INDEX resuming ON meshwork.job_states ((handler::bigint), priority DESC, tenant, due_ms, seq)
    WHERE postponement <= {REPLAY} AND error IS NULL AND (state + 0 = {QUEUED} OR state + 0 = {SCHEDULED} AND due_by + 0 = {PARKED});
-- The claimed and running jobs of each limit key, which hold its permits. Those with costs are all under ''.
CREATE INDEX held_by_key ON meshwork.job_states ((CASE WHEN limit_costs IS NULL THEN limit_key ELSE '' END), claimed_in)
    WHERE limit_key IS NOT NULL AND state + 0 = {CLAIMED};

-- =====================================================================================================================
-- Nodes
-- =====================================================================================================================

-- Each node, with the lease of its newest generation. The first row, `ANY_NODE`, is named 'sql' and is the affinity of
-- jobs that prefer no node. Half of each page stays free for renewals.
CREATE TABLE meshwork.nodes (
    seq integer GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    -- The node's name.
    id text COLLATE "C" NOT NULL UNIQUE,
    -- Increases with each registration. It is 0 for a name that never had a lease, such as that of a client.
    generation bigint NOT NULL DEFAULT 0,
    -- Counts the renewals. The lease expires if this number stops changing for a lease term.
    renewals bigint NOT NULL DEFAULT 0,
    -- When the lease was registered or last renewed, and its term.
    renewed_ms bigint NOT NULL DEFAULT 0,
    term_ms bigint,
    -- The epoch in which the generation was registered, and the stamp of that request.
    epoch bigint NOT NULL DEFAULT 0,
    stamp bigint,
    -- Whether the node has no lease, for example because it was reaped or has retired.
    reaped boolean NOT NULL DEFAULT true,
    -- The last renewal of a lease that has ended. An index on `renewed_ms` itself would get an entry for every renewal.
    departed_ms bigint,
    -- How the lease has ended, or how its node has declared that it will (`LeaseEnd`): 1 crash, 2 expiry, 3 shutdown,
    -- or else 0.
    foretold smallint NOT NULL DEFAULT 0,
    -- The strikes that the expiry of the lease has given to jobs (`Strikes`), as JSON.
    struck text,
    -- Whether an operator has requested that the node shut down.
    must_drain boolean NOT NULL DEFAULT false,
    -- The gossip address, for peers that discover the node through the store.
    gossip text,
    -- The node's process (`ProcessId`): its random token, and its name on its machine.
    process text,
    -- The node's concurrency. After a crash, it determines which started jobs count as having run.
    slots bigint NOT NULL DEFAULT 0,
    -- The node's `handler_sets.digest`.
    handlers bigint NOT NULL DEFAULT 0,
    -- A copy of its `set_queues.queues`, which saves each request a lookup. Null if the node serves every queue.
    queues text[]
) WITH (fillfactor = 50);
-- These two indexes let requests skip the nodes that left long ago.
CREATE INDEX live_nodes ON meshwork.nodes (id) WHERE NOT reaped;
CREATE INDEX departed_nodes ON meshwork.nodes (departed_ms) WHERE departed_ms IS NOT NULL;

-- The sets of handlers that nodes have registered. Gossip carries only a set's digest.
CREATE TABLE meshwork.handler_sets (
    digest bigint NOT NULL,
    -- A `handlers.seq`. A set lists only default lanes, and the view `handlers_of_sets` adds the others.
    handler integer NOT NULL,
    PRIMARY KEY (digest, handler)
);

-- The queues of each handler set that serves only some queues.
CREATE TABLE meshwork.set_queues (
    digest bigint PRIMARY KEY,
    queues text[] NOT NULL
);

-- Each node's latest report. It is apart from `nodes`, so that writing it locks no lease.
CREATE TABLE meshwork.node_reports (
    -- A `nodes.seq`.
    node integer PRIMARY KEY,

    generation bigint NOT NULL,
    reported_ms bigint NOT NULL,
    -- The JSON of a `NodeReport`.
    report text NOT NULL
) WITH (fillfactor = 50);

-- The parcels between processes that share only the store. A row is deleted on delivery, or when it is too old.
CREATE TABLE meshwork.parcels (
    sender text COLLATE "C" NOT NULL,
    -- Orders the sender's parcels.
    nth bigint NOT NULL,

    receiver text COLLATE "C" NOT NULL,
    at_ms bigint NOT NULL,
    -- In the wire encoding.
    payload bytea NOT NULL,
    -- The id of the inserting transaction.
    written_by bigint NOT NULL DEFAULT 0,
    PRIMARY KEY (sender, nth)
);
CREATE INDEX parcels_by_receiver ON meshwork.parcels (receiver, written_by);
CREATE INDEX parcels_by_age ON meshwork.parcels (at_ms);

-- The nodes and clients that subscribe to topics or actors. A row is deleted when its process withdraws it or stops
-- renewing it.
CREATE TABLE meshwork.subscribers (
    name text COLLATE "C" PRIMARY KEY,
    at_ms bigint NOT NULL
);

-- =====================================================================================================================
-- Inspection
-- =====================================================================================================================

-- One row with the latest count of jobs, which nodes share for the overview.
CREATE TABLE meshwork.census (
    one boolean PRIMARY KEY DEFAULT true CHECK (one),
    -- Identifies the write of `record`.
    version bigint NOT NULL DEFAULT 0,
    -- One node is counting until this time, so the others need not.
    claimed_until_ms bigint NOT NULL DEFAULT 0,
    -- The JSON of a `Census`.
    record text
);

-- =====================================================================================================================
-- Compression
-- =====================================================================================================================

-- Large values use lz4, because the default compression of a large state takes longer than the rest of an actor's turn.
-- A server without lz4 stores states uncompressed.
DO $$ BEGIN
    IF EXISTS (SELECT FROM pg_settings WHERE name = 'default_toast_compression' AND 'lz4' = ANY (enumvals)) THEN
        EXECUTE 'ALTER TABLE meshwork.states ALTER COLUMN record SET COMPRESSION lz4';
        EXECUTE 'ALTER TABLE meshwork.mail ALTER COLUMN payload SET COMPRESSION lz4';
        EXECUTE 'ALTER TABLE meshwork.steps ALTER COLUMN result SET COMPRESSION lz4';
        EXECUTE 'ALTER TABLE meshwork.output ALTER COLUMN body SET COMPRESSION lz4';
    ELSE
        ALTER TABLE meshwork.states ALTER COLUMN record SET STORAGE EXTERNAL;
    END IF;
END $$;
