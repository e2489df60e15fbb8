-- Maintains `nodes.departed_ms`, whichever statement begins or ends a lease.

CREATE OR REPLACE FUNCTION meshwork.note_departure() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    NEW.departed_ms := CASE WHEN NEW.reaped THEN NEW.renewed_ms END;
    RETURN NEW;
END $$;

DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'meshwork.nodes'::regclass AND tgname = 'note_departure') THEN
        CREATE TRIGGER note_departure BEFORE UPDATE OF reaped ON meshwork.nodes
            FOR EACH ROW EXECUTE FUNCTION meshwork.note_departure();
    END IF;
END $$;
