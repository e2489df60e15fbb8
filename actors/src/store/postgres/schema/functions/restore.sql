-- Whether the client's statement loads rows straight into this table, as a restore of only the data does. The triggers
-- that complete a new row must leave such rows as they are.
CREATE OR REPLACE FUNCTION meshwork.is_loading(of_table text) RETURNS boolean LANGUAGE plpgsql STABLE
SET standard_conforming_strings = on AS $$
BEGIN
    RETURN (left(current_query(), 500) ~* ('^(\s|--[^\n]*\n)*(COPY|INSERT\s+INTO)\s+"?meshwork"?\."?' || of_table || '\M')) IS TRUE;
END $$;
