-- The changes of schema version 3. Nodes of version 2 keep running, so this migration only adds.

-- Waits for the requests in progress, which all read this table first. Any other order could deadlock with them.
LOCK TABLE meshwork.store;

-- Frees the jobs that wait for each other in a cycle, which always has a blocked job at the front of a serial key.
INSERT INTO meshwork.unsettled (job)
SELECT s.id FROM meshwork.job_states s
WHERE s.serial_key IS NOT NULL AND s.state = {SCHEDULED} AND s.due_by & ({BEHIND} | {BLOCKED}) = {BLOCKED};

-- `enqueue` locks this table first. Any other order could deadlock with an application's transaction.
LOCK TABLE meshwork.job_states;

-- A JSON object of strings.
ALTER TABLE meshwork.jobs ADD COLUMN metadata text;

-- When the latest attempt began, and how long it ran if it succeeded. A failed attempt has both with its error, and
-- its last events as a JSON array.
ALTER TABLE meshwork.job_states ADD COLUMN ran_ms integer, ADD COLUMN started_ms bigint;
ALTER TABLE meshwork.attempt_errors ADD COLUMN ran_ms integer, ADD COLUMN started_ms bigint, ADD COLUMN log text;

-- Whether the job is addressed like a message to an actor (`JobSpec::is_message`). Null means false.
ALTER TABLE meshwork.job_states ADD COLUMN is_message boolean;

-- Nearly all rows are finished jobs, which never use the free space. What is left lets about eight jobs per page start
-- at once without a change to any index.
ALTER TABLE meshwork.job_states SET (fillfactor = 80);

-- The sources of an open wait, one per line. Its `token` is the one under which it was last polled.
ALTER TABLE meshwork.steps ADD COLUMN awaits text;

-- The entries of mailboxes. `id` identifies the signal, child or compensation. `ready_ms` is null until a child has
-- finished or a compensation is enqueued. Ids are not unique, so that no sender waits for another's transaction.
CREATE TABLE meshwork.mail (
    job uuid NOT NULL,
    seq bigint GENERATED ALWAYS AS IDENTITY,
    at_ms bigint NOT NULL,
    ready_ms bigint,
    child uuid,
    is_attached boolean NOT NULL DEFAULT false,
    is_read boolean NOT NULL DEFAULT false,
    is_from_sql boolean NOT NULL DEFAULT false,
    source text COLLATE "C" NOT NULL,
    id text COLLATE "C" NOT NULL,
    payload text,
    -- Identifies a signal that was sent to a unique key, among all jobs.
    address text COLLATE "C",
    PRIMARY KEY (job, source, seq)
);
CREATE INDEX children ON meshwork.mail (child) WHERE child IS NOT NULL;
CREATE INDEX keyed_signals ON meshwork.mail (address) WHERE address IS NOT NULL;

-- The states of durable actors and the holders of singletons. `record` is JSON, and `version` identifies its write.
CREATE TABLE meshwork.states (
    version bigint NOT NULL,
    tenant text COLLATE "C" NOT NULL,
    key text COLLATE "C" NOT NULL,
    record text NOT NULL,
    PRIMARY KEY (tenant, key)
) WITH (fillfactor = 70);

-- The new tables get the owner and the grants of `steps`, so that nodes can go on without new grants.
DO $$
DECLARE
    model pg_class := (SELECT c FROM pg_class c WHERE c.oid = 'meshwork.steps'::regclass);
    name text;
    it record;
BEGIN
    FOREACH name IN ARRAY '{meshwork.mail, meshwork.states}'::text[] LOOP
        EXECUTE format('ALTER TABLE %s OWNER TO %s', name, model.relowner::regrole);
        FOR it IN SELECT * FROM aclexplode(model.relacl) LOOP
            EXECUTE format('GRANT %s ON %s TO %s', it.privilege_type, name, coalesce(nullif(it.grantee, 0)::regrole::text, 'PUBLIC'));
        END LOOP;
    END LOOP;
END $$;
