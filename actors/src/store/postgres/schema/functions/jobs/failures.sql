-- Enqueues the jobs of failure handlers. `protocol/src/store/jobs/failures.rs` has the rules.

CREATE OR REPLACE FUNCTION meshwork.has_failure_handler(of_handler text) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (meshwork.defaults_of(of_handler)).has_failure_handler OR EXISTS (
        SELECT FROM meshwork.handler_defaults d WHERE d.handler = of_handler AND d.has_failure_handler
            AND (SELECT n.generation = d.generation AND NOT n.reaped FROM meshwork.nodes n WHERE n.seq = d.node)
    );
END $$;

-- Reports `jobs`, which have just died or expired. Each report is a statement of its own, because it copies the arguments.
CREATE OR REPLACE FUNCTION meshwork.report_deaths(jobs uuid[]) RETURNS void LANGUAGE plpgsql {INDEX_PLANS} {LOOKUP_JOINS} AS $$
DECLARE
    me meshwork.caller;
    dead record;
BEGIN
    FOR dead IN
        SELECT s.id, s.token, s.affinity, CASE WHEN s.state = {DEAD} THEN s.error ELSE '{EXPIRED_ERROR}' END AS error
        FROM ONLY meshwork.job_states s JOIN meshwork.jobs j ON j.id = ANY (ARRAY[s.id])
        WHERE s.id = ANY (jobs) AND meshwork.has_failure_handler(j.handler) ORDER BY s.seq
    LOOP
        me := meshwork.store_caller();
        PERFORM meshwork.add_jobs(me, json_build_array(jsonb_build_object(
            'id', meshwork.derived_id(dead.id, 'failure ' || dead.token, me.unix_ms), 'handler', j.handler || '{FAILURE_SUFFIX}',
            'tenant', j.tenant, 'priority', j.priority, 'queue', j.queue, 'trace', j.trace, 'metadata', j.metadata,
            'max_attempts', {UNCOUNTED}, 'inherits', 2, 'origin', '{FAILURE_ORIGIN}', 'enqueued_ms', me.unix_ms,
            'affinity', (SELECT n.id FROM meshwork.nodes n WHERE n.seq = dead.affinity)
        )), ARRAY[format('{"id":"%s","error":%s,"job":%s}', dead.id, to_json(dead.error), j.arguments)], '[]')
        FROM meshwork.jobs j WHERE j.id = dead.id;
    END LOOP;
END $$;
