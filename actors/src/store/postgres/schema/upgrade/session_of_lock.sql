CASE WHEN l.pid IS NULL THEN 'a prepared transaction' ELSE 'process ' || l.pid || coalesce((
                SELECT ' (' || nullif(concat_ws(', ',
                    'role ' || a.usename, nullif(a.application_name, ''), nullif(a.backend_type, 'client backend'), a.state,
                    'for ' || round(date_part('epoch', clock_timestamp() - a.xact_start)) || ' s'
                ), '') || ')' FROM pg_stat_activity a WHERE a.pid = l.pid
            ), '') END
