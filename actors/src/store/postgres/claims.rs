//! Claims due jobs for a node, in the order decided by [`ClaimTurns`].
//!
//! The rules see due jobs through a [`Window`], which is filled on demand. Rows are locked as they
//! are read, so that no other node can claim them, and rows locked by others are skipped. Rows that
//! were locked but not claimed are released when the transaction ends.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound::{Excluded, Unbounded};
use std::rc::Rc;

use actix_rt::time::Instant;
use meshwork_protocol::id::{HandlerName, Owner, Tenant};
use meshwork_protocol::job::ClaimedJob;
use meshwork_protocol::store::claims::{Affinity, Area, ClaimTurns, DueJob, Unread, Window};
use meshwork_protocol::store::limits::{CLAIM_MAX, PROMOTE_MAX};
use meshwork_protocol::store::{ClaimDue, StoreError, StoreResult};
use tokio_postgres::Row;
use uuid::Uuid;

use super::lane::{Pending, Waits};
use super::rows::{claimed_job, number, unsigned, whole_job};
use super::session::{Session, Step, Trouble, Tx, step};
use super::settle::{followed, is_untidy, leave, tidy};
use super::starts::Starts;

impl Waits for Pending<ClaimDue> {
    fn fail(self, error: StoreError) {
        self.answer(Err(error));
    }
}

/// How many entries this connection has met in the indexes of due jobs, also of jobs that are gone.
macro_rules! met {
    () => {
        "pg_stat_get_xact_tuples_returned('meshwork.due'::regclass)
            + pg_stat_get_xact_tuples_returned('meshwork.due_of'::regclass)"
    };
}

pub(super) const OWNER: &str = concat!(
    "SELECT n.seq, ",
    is_untidy!(),
    ", ",
    met!(),
    " FROM meshwork.nodes n WHERE n.id = $1 AND n.generation = $2 AND NOT n.reaped FOR KEY SHARE OF n"
);
/// Queues scheduled and failed jobs of a node's handlers whose time has come, about `$3` in all: each handler that has
/// any in a queue which is not paused gets its share, whatever others have.
pub(super) const PROMOTE: &str = "
    WITH c AS MATERIALIZED (SELECT * FROM meshwork.clock()),
    late AS MATERIALIZED (
        SELECT h.handler, k.due_by, k.now_ms, $3::bigint / count(*) OVER () + 1 AS share FROM c
        CROSS JOIN LATERAL (VALUES (0, c.unix_ms), (1, c.steady_ms)) k(due_by, now_ms)
        CROSS JOIN meshwork.nodes n JOIN meshwork.handlers_of_sets h ON h.digest = n.handlers
        CROSS JOIN LATERAL (
            SELECT FROM meshwork.job_states s
            WHERE s.state IN (0, 5) AND s.handler = h.handler AND s.due_by = k.due_by
                AND s.due_ms <= k.now_ms LIMIT 1
        ) any_job
        WHERE n.id = $1 AND n.generation = $2
            AND h.handler <> ALL (ARRAY(SELECT handler FROM meshwork.paused_handlers))
    ),
    come AS MATERIALIZED (
        SELECT l.id, late.now_ms FROM late CROSS JOIN LATERAL (
            SELECT s.id FROM meshwork.job_states s
            WHERE s.state IN (0, 5) AND s.handler = late.handler AND s.due_by = late.due_by
                AND s.due_ms <= late.now_ms
            ORDER BY s.due_ms LIMIT late.share FOR UPDATE SKIP LOCKED
        ) l
    )
    UPDATE meshwork.job_states s
    SET state = 1, due_by = 1, due_ms = greatest(s.due_ms + c.steady_ms - come.now_ms, 0)
    FROM c, come WHERE s.id = come.id";
/// The handlers of a node that have due jobs in queues which are not paused, each with its highest priority. Of the
/// handlers `$3` there were some at the priorities `$4`, so only higher ones are looked for. (`OFFSET` has that done
/// once.)
pub(super) const LEVELS: &str = "
    SELECT h.handler, h.name, top.priority
    FROM meshwork.nodes n JOIN meshwork.handlers_of_sets h ON h.digest = n.handlers
    LEFT JOIN unnest($3::int[], $4::smallint[]) known(handler, priority) ON known.handler = h.handler
    CROSS JOIN LATERAL (
        SELECT coalesce((
            SELECT s.priority FROM meshwork.job_states s
            WHERE s.state = 1 AND s.handler + 0 = h.handler AND s.priority > coalesce(known.priority, -32769)
            ORDER BY s.priority DESC LIMIT 1
        ), known.priority) AS priority OFFSET 0
    ) top
    WHERE n.id = $1 AND n.generation = $2 AND top.priority IS NOT NULL
        AND h.handler <> ALL (ARRAY(SELECT handler FROM meshwork.paused_handlers))";
/// The next priority below `$2`, where there were some at `$3`.
pub(super) const LEVEL: &str = "
    SELECT coalesce((
        SELECT priority FROM meshwork.job_states
        WHERE state = 1 AND handler + 0 = $1 AND priority < $2 AND priority > coalesce($3::smallint, -32769)
        ORDER BY priority DESC LIMIT 1
    ), $3)";
pub(super) const LOWEST: &str = "
    SELECT priority FROM meshwork.job_states
    WHERE state = 1 AND handler + 0 = $1 AND priority > $2::int ORDER BY priority LIMIT 1";

/// The jobs `s` of an area: `$1` is the handler, `$2` the priority, `$3` the node whose own they are.
macro_rules! own {
    () => {
        " s.state = 1 AND s.handler = $1 AND s.priority = $2 AND s.affinity = $3"
    };
}
/// The same, whosever they are.
macro_rules! any {
    () => {
        " s.state = 1 AND s.handler + 0 = $1 AND s.priority = $2 AND $3::int IS NOT NULL"
    };
}
/// Up to `$5` tenants after `$4`, and of all but `$6` their oldest jobs, about `$7` in all. The tenants are a
/// chain of look-ups: those of one are not walked through to find the next. Where no more come, a null does. The
/// tenants `$8` have had jobs, the oldest due since `$9` and of the number `$10`: they are not looked for.
macro_rules! tenants {
    ($of:ident) => {
        concat!(
            "WITH RECURSIVE run(tenant, nth) AS (
                SELECT $4::text COLLATE \"C\", 0
                UNION ALL
                SELECT CASE WHEN known.tenant IS NULL THEN (
                    SELECT s.tenant FROM meshwork.job_states s WHERE",
            $of!(),
            "        AND s.tenant > run.tenant ORDER BY s.tenant LIMIT 1
                ) ELSE coalesce((
                    SELECT s.tenant FROM meshwork.job_states s WHERE",
            $of!(),
            "        AND s.tenant > run.tenant AND s.tenant < known.tenant ORDER BY s.tenant LIMIT 1
                ), known.tenant) END, run.nth + 1
                FROM run CROSS JOIN LATERAL (
                    SELECT min(name COLLATE \"C\") AS tenant FROM unnest($8::text[]) name
                    WHERE name COLLATE \"C\" > run.tenant
                ) known
                WHERE run.tenant IS NOT NULL AND run.nth < $5
             )
             SELECT run.tenant, l.id, l.seq, l.due_ms FROM run
             LEFT JOIN unnest($8::text[], $9::bigint[], $10::bigint[]) known(tenant, due_ms, seq)
                ON known.tenant = run.tenant
             LEFT JOIN LATERAL (
                SELECT s.id, s.seq, s.due_ms FROM meshwork.job_states s WHERE",
            $of!(),
            "    AND s.tenant = run.tenant AND run.tenant <> ALL ($6::text[])
                    AND (s.due_ms, s.seq) >= (coalesce(known.due_ms, 0), coalesce(known.seq, 0))
                ORDER BY s.due_ms, s.seq LIMIT (
                    SELECT ($7::bigint + count(*) - 1) / greatest(count(*), 1) FROM run
                    WHERE nth > 0 AND tenant IS NOT NULL AND tenant <> ALL ($6)
                ) FOR UPDATE SKIP LOCKED
             ) l ON true WHERE run.nth > 0 ORDER BY run.nth, l.due_ms, l.seq"
        )
    };
}
/// The oldest `$5` jobs of each of the tenants `$4`, from that on which is due since `$6` and has the number `$7`.
macro_rules! jobs {
    ($of:ident) => {
        concat!(
            "SELECT t.tenant, l.id, l.seq, l.due_ms
             FROM unnest($4::text[], $6::bigint[], $7::bigint[]) WITH ORDINALITY t(tenant, due_ms, seq, nth)
             CROSS JOIN LATERAL (
                SELECT s.id, s.seq, s.due_ms FROM meshwork.job_states s WHERE",
            $of!(),
            "    AND s.tenant = t.tenant AND (s.due_ms, s.seq) >= (t.due_ms, t.seq)
                ORDER BY s.due_ms, s.seq LIMIT $5 FOR UPDATE SKIP LOCKED
             ) l ORDER BY t.nth, l.due_ms, l.seq"
        )
    };
}
/// Of a node's own jobs, and of all.
pub(super) const TENANTS: [&str; 2] = [tenants!(own), tenants!(any)];
pub(super) const JOBS: [&str; 2] = [jobs!(own), jobs!(any)];
/// Whether a job is one of the first `$3`, and [may be started](ClaimedJob::may_start_at_once) by its claim.
macro_rules! may_start {
    () => {
        "u.nth <= $3 AND NOT s.suspect AND NOT j.at_most_once AND s.unique_key IS NULL AND s.serial_key IS NULL
            AND j.expires_at_ms IS NULL AND j.expires_after_ms IS NULL"
    };
}
/// Starts are numbered from `$4` on.
pub(super) const CLAIM: &str = concat!(
    "UPDATE meshwork.job_states s SET state = 2, owner = $2, token = s.token + 1,
        started = CASE WHEN ",
    may_start!(),
    " THEN $4 + u.nth - 1 END, attempts = s.attempts + (",
    may_start!(),
    ")::int
     FROM unnest($1::uuid[]) WITH ORDINALITY u(id, nth) JOIN meshwork.jobs j ON j.id = u.id
     CROSS JOIN meshwork.clock() c
     WHERE s.id = u.id AND s.state + 0 = 1 RETURNING ",
    whole_job!(),
    ", u.nth, s.started IS NOT NULL AS is_started, ",
    met!(),
    " AS met"
);
/// A job that cannot be read is dead, and stands in nobody's way.
pub(super) const SET_ASIDE: &str = "
    UPDATE meshwork.job_states s SET state = 6, error = u.error, finished_ms = c.unix_ms
    FROM unnest($1::uuid[], $2::text[]) u(id, error) CROSS JOIN meshwork.clock() c WHERE s.id = u.id
    RETURNING s.id, s.serial_key IS NOT NULL OR s.awaited";

type Lacks = Unread<i32>;

/// Entries that a claim may meet before the next ones go on from its [`Floors`]: some milliseconds' worth, and more
/// than there are jobs in any claim.
const MET_MAX: i64 = 20_000;

/// The oldest job that was found, of each area and tenant: since when it is due, and its number.
///
/// While anybody's transaction is open that may see jobs as they were, PostgreSQL keeps the index entries of all that
/// have gone since. They stand in front of those that are due, and a look-up passes them one by one. So claims that
/// would have to pass many begin here. What comes back among those that are gone, such as a job that another node has
/// released, is found when a claim looks at all again; such claims have a tenth of the time.
#[derive(Clone, Default)]
struct Floors(BTreeMap<Area<i32>, BTreeMap<Tenant, (i64, i64)>>);

impl Floors {
    /// The highest priority of each handler, in columns.
    fn levels(&self) -> (Vec<i32>, Vec<i16>) {
        let mut highest = BTreeMap::new();
        for area in self.0.keys() {
            let level = highest.entry(area.handler).or_insert(area.level);
            *level = area.level.max(*level);
        }
        highest.into_iter().unzip()
    }

    /// The highest priority of a handler below this one.
    fn level(&self, of: i32, below: i16) -> Option<i16> {
        let areas = self.0.keys().filter(|area| area.handler == of && area.level < below);
        areas.map(|area| area.level).max()
    }

    /// Up to `max` tenants after one, and their floors.
    fn tenants(
        &self,
        area: &Area<i32>,
        after: Option<&Tenant>,
        max: usize,
    ) -> (Vec<&str>, Vec<(i64, i64)>) {
        let Some(of) = self.0.get(area) else { return (Vec::new(), Vec::new()) };
        let from = after.map_or(Unbounded, Excluded);
        let of = of.range::<Tenant, _>((from, Unbounded)).take(max);
        of.map(|(tenant, floor)| (tenant.as_str(), *floor)).unzip()
    }

    /// The floor of a tenant; that of all times, where none was found.
    fn of(&self, area: &Area<i32>, tenant: &Tenant) -> (i64, i64) {
        self.0.get(area).and_then(|of| of.get(tenant)).copied().unwrap_or_default()
    }

    fn note(&mut self, area: Area<i32>, oldest: &DueJob) {
        let floor = (number(oldest.due_ms), number(oldest.seq));
        self.0.entry(area).or_default().insert(oldest.tenant.clone(), floor);
    }
}

/// Does claims, one after another.
pub(super) struct Claimer {
    session: Session,
    starts: Rc<Starts>,
    /// Whose turn it is.
    turns: ClaimTurns,
    floors: Floors,
    /// When a claim looks at all again.
    forgets_at: Instant,
}

impl Claimer {
    pub(super) fn new(session: Session, starts: Rc<Starts>) -> Self {
        let (turns, floors) = (ClaimTurns::default(), Floors::default());
        Self { session, starts, turns, floors, forgets_at: Instant::now() }
    }

    pub(super) async fn run(&mut self, batch: Vec<Pending<ClaimDue>>) {
        for asked in batch {
            let answer = self.claim(&asked.request).await;
            asked.answer(answer);
        }
    }

    async fn claim(&mut self, request: &ClaimDue) -> StoreResult<Vec<ClaimedJob>> {
        let Self { session, starts, turns, floors, forgets_at } = self;
        starts.take_back(session).await;
        let numbers = starts.take(request.start.min(CLAIM_MAX));
        let mut is_tidy = false;
        loop {
            let began = Instant::now();
            if *forgets_at <= began {
                *floors = Floors::default();
            }
            let claimed = session.transact(async |tx| {
                claim(tx, request, numbers.start, turns, floors, is_tidy).await
            });
            let claimed = claimed.await;
            if claimed.is_err() {
                starts.note_failure(session, numbers.clone());
            }
            if let Some(claimed) = claimed? {
                // One that was undone has had no turn.
                *turns = claimed.turns;
                *floors = claimed.floors;
                if claimed.met > MET_MAX {
                    *forgets_at = Instant::now() + 9 * began.elapsed();
                }
                return Ok(claimed.jobs);
            }
            tidy(session).await;
            is_tidy = true;
        }
    }
}

/// What a claim has brought, and what the next one goes by.
struct Claimed {
    jobs: Vec<ClaimedJob>,
    turns: ClaimTurns,
    floors: Floors,
    /// Entries that it has met.
    met: i64,
}

/// Nothing, where jobs have expired or are unsettled; unless that was seen to just now.
async fn claim(
    tx: &mut Tx<'_>,
    request: &ClaimDue,
    first_start: i64,
    turns: &ClaimTurns,
    floors: &Floors,
    is_tidy: bool,
) -> Result<Option<Claimed>, Trouble> {
    let ClaimDue { owner, max, start, except } = request;
    let max = (*max).min(CLAIM_MAX);
    let (id, generation) = (owner.node.as_str(), number(owner.generation.0));
    let (known, highest) = floors.levels();
    let [live, _, levels] = tx
        .run([
            step!(OWNER, id, generation),
            step!(PROMOTE, id, generation, PROMOTE_MAX as i64),
            step!(LEVELS, id, generation, known, highest),
        ])
        .await?;
    let Some(live) = live.first() else { return Err(StoreError::LeaseLost(owner.clone()).into()) };
    let (node, is_untidy): (i32, bool) = (live.try_get(0)?, live.try_get(1)?);
    let met_before: i64 = live.try_get(2)?;
    if is_untidy && !is_tidy {
        return Ok(None);
    }
    let (mut names, mut due) = (BTreeMap::new(), Vec::new());
    for row in &levels {
        let (handler, name): (i32, &str) = (row.try_get(0)?, row.try_get(1)?);
        let Ok(name) = HandlerName::new(name) else { continue };
        if !except.handlers.contains(&name) {
            names.insert(handler, name);
            due.push((handler, row.try_get(2)?));
        }
    }
    let mut reader = Reader { tx, node, max, floors: floors.clone(), ids: HashMap::new() };
    let mut window = Window::new(except, &names);
    let (seqs, turns) = loop {
        let mut turns = turns.clone();
        match turns.take(&mut window, due.clone(), except, max) {
            Ok(seqs) => break (seqs, turns),
            Err(unread) => reader.read(&mut window, unread).await?,
        }
    };
    let ids: Vec<Uuid> = seqs.iter().filter_map(|seq| reader.ids.get(seq).copied()).collect();
    let floors = reader.floors;
    let (mut jobs, mut met) = (Vec::new(), 0);
    if !ids.is_empty() {
        let start = (*start).min(max) as i64;
        (jobs, met) = take(tx, step!(CLAIM, ids, node, start, first_start), owner).await?;
    }
    Ok(Some(Claimed { jobs, turns, floors, met: met - met_before }))
}

/// Reads what the rules lack.
struct Reader<'a, 'b> {
    tx: &'a mut Tx<'b>,
    node: i32,
    max: usize,
    floors: Floors,
    /// Of all that was read.
    ids: HashMap<u64, Uuid>,
}

impl Reader<'_, '_> {
    async fn read(&mut self, window: &mut Window<'_, i32>, unread: Lacks) -> Result<(), Trouble> {
        match unread {
            Unread::Level(of, below) => {
                let known = self.floors.level(of, below);
                let [rows] = self.tx.run([step!(LEVEL, of, below, known)]).await?;
                window.put_level(of, below, priority(&rows)?);
            }
            Unread::Lowest(of, above) => {
                // No priority is as low: the first one is above it, but for itself.
                let [rows] =
                    self.tx.run([step!(LOWEST, of, above.map_or(i32::MIN, i32::from))]).await?;
                window.put_lowest(of, above, priority(&rows)?);
            }
            Unread::Tenants(area, after) => self.tenants(window, area, after).await?,
            Unread::Jobs(area, tenants, max) => self.jobs(window, area, tenants, max).await?,
        }
        Ok(())
    }

    async fn tenants(
        &mut self,
        window: &mut Window<'_, i32>,
        area: Area<i32>,
        after: Option<Tenant>,
    ) -> Result<(), Trouble> {
        let left_out = window.left_out(area.handler);
        let names: Vec<&str> = left_out.iter().map(Tenant::as_str).collect();
        // No name is empty.
        let from = after.as_ref().map_or("", Tenant::as_str);
        // One more than can be served, so that the last is known to be the last.
        let most = self.max + left_out.len() + 1;
        let run = i32::try_from(most).unwrap_or(i32::MAX);
        let (known, floors) = self.floors.tenants(&area, after.as_ref(), most);
        let (due_ms, seqs): (Vec<i64>, Vec<i64>) = floors.into_iter().unzip();
        let Area { affinity, handler, level } = area;
        let wanted = self.max.max(1) as i64;
        let query = step!(
            TENANTS[of(affinity)],
            handler,
            level,
            self.node,
            from,
            run,
            names,
            wanted,
            known,
            due_ms,
            seqs,
        );
        let [rows] = self.tx.run([query]).await?;
        let mut tenants: Vec<Tenant> = Vec::new();
        let mut is_end = rows.is_empty();
        for row in &rows {
            match row.try_get::<_, Option<&str>>(0)? {
                None => is_end = true,
                Some(name) if tenants.last().is_some_and(|last| last.as_str() == name) => {}
                Some(name) => tenants.extend(Tenant::new(name).ok()),
            }
        }
        let served = tenants.iter().filter(|tenant| !left_out.contains(tenant));
        let served: Vec<Tenant> = served.cloned().collect();
        let asked = self.max.max(1).div_ceil(served.len().max(1));
        self.put(window, area, served, &rows, asked).await?;
        window.put_tenants(area, after, tenants, is_end);
        Ok(())
    }

    async fn jobs(
        &mut self,
        window: &mut Window<'_, i32>,
        area: Area<i32>,
        tenants: Vec<Tenant>,
        max: usize,
    ) -> Result<(), Trouble> {
        let names: Vec<&str> = tenants.iter().map(Tenant::as_str).collect();
        let floors = tenants.iter().map(|tenant| self.floors.of(&area, tenant));
        let (due_ms, seqs): (Vec<i64>, Vec<i64>) = floors.unzip();
        let Area { affinity, handler, level } = area;
        let max_rows = max as i64;
        let query =
            step!(JOBS[of(affinity)], handler, level, self.node, names, max_rows, due_ms, seqs);
        let [rows] = self.tx.run([query]).await?;
        self.put(window, area, tenants, &rows, max).await
    }

    /// Keeps the jobs of these rows, of which `asked` a tenant were asked for.
    async fn put(
        &mut self,
        window: &mut Window<'_, i32>,
        area: Area<i32>,
        tenants: Vec<Tenant>,
        rows: &[Row],
        asked: usize,
    ) -> Result<(), Trouble> {
        let mut of: BTreeMap<&str, Vec<DueJob>> = BTreeMap::new();
        let mut unreadable = Vec::new();
        let known: BTreeMap<&str, &Tenant> =
            tenants.iter().map(|name| (name.as_str(), name)).collect();
        for row in rows {
            let (name, id): (Option<&str>, Option<Uuid>) = (row.try_get(0)?, row.try_get(1)?);
            let (Some(name), Some(id)) = (name, id) else { continue };
            let Some(tenant) = known.get(name) else {
                unreadable
                    .push((id, "its row cannot be read: the tenant name is invalid".to_owned()));
                continue;
            };
            let (seq, due_ms): (i64, i64) = (row.try_get(2)?, row.try_get(3)?);
            let (seq, due_ms) = (unsigned(seq).unwrap_or(0), unsigned(due_ms).unwrap_or(0));
            self.ids.insert(seq, id);
            of.entry(name).or_default().push(DueJob { due_ms, seq, tenant: (*tenant).clone() });
        }
        let of: Vec<Vec<DueJob>> =
            tenants.iter().map(|name| of.remove(name.as_str()).unwrap_or_default()).collect();
        for (tenant, jobs) in tenants.into_iter().zip(of) {
            if let Some(oldest) = jobs.first() {
                self.floors.note(area, oldest);
            }
            window.put_jobs(area, tenant, jobs, asked);
        }
        set_aside(self.tx, unreadable).await
    }
}

fn of(affinity: Affinity) -> usize {
    match affinity {
        Affinity::Own => 0,
        Affinity::Any => 1,
    }
}

fn priority(rows: &[Row]) -> Result<Option<i16>, Trouble> {
    Ok(rows.first().map_or(Ok(None), |row| row.try_get(0))?)
}

/// Claims these jobs, and answers also how many entries were met until then.
async fn take(
    tx: &mut Tx<'_>,
    claim: Step<'_>,
    owner: &Owner,
) -> Result<(Vec<ClaimedJob>, i64), Trouble> {
    let [rows] = tx.run([claim]).await?;
    let met = rows.first().map_or(Ok(0), |row| row.try_get("met"))?;
    let (mut jobs, mut unreadable) = (Vec::with_capacity(rows.len()), Vec::new());
    for row in &rows {
        match claimed_job(row) {
            Ok(mut job) => {
                if row.try_get("is_started")? {
                    job.started_in = Some(owner.generation);
                    // Counted by this.
                    job.attempt -= 1;
                }
                jobs.push((row.try_get::<_, i64>("nth")?, job));
            }
            Err(e) => unreadable.push((row.try_get(0)?, format!("its row cannot be read: {e}"))),
        }
    }
    set_aside(tx, unreadable).await?;
    jobs.sort_unstable_by_key(|(nth, _)| *nth);
    Ok((jobs.into_iter().map(|(_, job)| job).collect(), met))
}

async fn set_aside(tx: &mut Tx<'_>, jobs: Vec<(Uuid, String)>) -> Result<(), Trouble> {
    if !jobs.is_empty() {
        for (id, error) in &jobs {
            tracing::error!(
                %id,
                error,
                runbook = "docs/RUNBOOK.md#unreadable-job",
                "a job's row cannot be read; marking the job as dead",
            );
        }
        let (ids, errors): (Vec<Uuid>, Vec<String>) = jobs.into_iter().unzip();
        let [ended] = tx.run([step!(SET_ASIDE, ids, errors)]).await?;
        tx.run([leave(followed(&ended)?)]).await?;
    }
    Ok(())
}
