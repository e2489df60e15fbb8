-- A call that an actor answers at once is stored as a *receipt*: a row of `jobs` that also holds the outcome, without a
-- row of `job_states`. `docs/internals/actors.md` says which statements have to know that.

-- Shows each receipt as a row of `job_states`. The columns that are not listed here have their defaults.
--
-- `seq` is 0, because a receipt waits for no job and so may precede all of them. The condition is not that of the
-- index `receipts_by_age`, which the planner might otherwise scan to find an id.
DO $$ BEGIN
    EXECUTE (
        SELECT format(
            'CREATE OR REPLACE VIEW meshwork.receipts AS SELECT %s FROM meshwork.jobs j WHERE j.answered_by IS NOT NULL',
            string_agg(format(
                '(%s)::%s %s AS %I', coalesce(c.value, pg_get_expr(d.adbin, d.adrelid), 'NULL'), a.atttypid::regtype,
                'COLLATE ' || nullif(a.attcollation, 0)::regcollation, a.attname
            ), ', ' ORDER BY a.attnum)
        )
        FROM pg_attribute a LEFT JOIN pg_attrdef d ON (d.adrelid, d.adnum) = (a.attrelid, a.attnum) LEFT JOIN (VALUES
            ('id', 'j.id'), ('seq', '0'), ('state', '{SUCCEEDED}'), ('handler', '0'), ('tenant', 'j.tenant'), ('priority', 'j.priority'),
            ('queue', 'j.queue'), ('has_key', 'true'), ('is_message', 'true'), ('serial_key', 'j.key'), ('affinity', 'j.answered_by'),
            ('due_ms', 'j.answered_ms'), ('due_by', '{WALL_CLOCK}'), ('owner', 'j.answered_by'), ('token', '1'), ('stamp', '0'),
            ('attempts', '1'), ('started_ms', 'j.answered_ms - j.answered_in_ms'), ('ran_ms', 'j.answered_in_ms'),
            ('finished_ms', 'j.answered_ms'), ('result', 'j.answer'), ('claimed_in', 'NULL')
        ) c(name, value) ON c.name = a.attname
        WHERE a.attrelid = 'meshwork.job_states'::regclass AND a.attnum > 0 AND NOT a.attisdropped
    );
    -- Otherwise the view's readers would bypass row-level security on `jobs`.
    IF current_setting('server_version_num')::integer >= 150000 THEN
        ALTER VIEW meshwork.receipts SET (security_invoker = true);
    END IF;
END $$;

-- Returns the state of any job. The planner inlines this function.
CREATE OR REPLACE FUNCTION meshwork.state_of(job uuid) RETURNS SETOF meshwork.job_states LANGUAGE sql STABLE AS $$
    SELECT * FROM (SELECT * FROM meshwork.job_states UNION ALL SELECT * FROM meshwork.receipts) s WHERE s.id = job LIMIT 1
$$;

-- Gives those of `jobs` that are receipts a row of `successes`, which can be locked and changed. It skips locked rows.
CREATE OR REPLACE FUNCTION meshwork.expand_receipts(jobs uuid[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM meshwork.receipts r WHERE r.id = ANY (jobs)) THEN
        RETURN;
    END IF;
    WITH expanded AS (
        INSERT INTO meshwork.successes SELECT * FROM meshwork.receipts r WHERE r.id = ANY (jobs) FOR NO KEY UPDATE SKIP LOCKED RETURNING id
    )
    UPDATE meshwork.jobs j SET answered_ms = NULL, answered_by = NULL, answered_in_ms = NULL, answer = NULL
    WHERE j.id = ANY (ARRAY(SELECT id FROM expanded));
END $$;
