//! The list of all settings, in the order in which people meet them. Those with a dot in their key come
//! last, as TOML has its tables.

use std::time::Duration;

use meshwork_protocol::limits::{
    DEQUE_CAPACITY_MAX, INDIRECT_PINGS_MAX, STEAL_BATCH_MAX, STEAL_RATE_MAX, TENANT_WEIGHT_MAX,
    VIRTUAL_NODES_MAX,
};
use meshwork_protocol::store::limits::RETENTION_MIN;

use super::setting::{Field, Setting};

impl Setting {
    /// All settings of a node.
    pub fn all() -> &'static [Self] {
        SETTINGS
    }

    const fn new(key: &'static str, field: Field, about: &'static str) -> Self {
        Self { key, alias: None, field, default: None, about }
    }

    const fn or(mut self, alias: &'static str) -> Self {
        self.alias = Some(alias);
        self
    }

    const fn by_default(mut self, default: &'static str) -> Self {
        self.default = Some(default);
        self
    }
}

const MS: Duration = Duration::from_millis(1);
const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(86_400);

static SETTINGS: &[Setting] = &[
    Setting::new(
        "id",
        Field::Name(|c| &mut c.id),
        "The node's name, unique in its mesh. A restarted node takes its old one up again.",
    )
    .by_default("it has to be given"),
    Setting::new(
        "mesh_name",
        Field::Text(|c| &mut c.mesh_name),
        "The mesh's name, the same on every node. It keeps meshes on one network apart.",
    )
    .or("mesh"),
    Setting::new(
        "store",
        Field::Store(|c| &mut c.store),
        "The database that the mesh shares. A PostgreSQL password may stand in PGPASSWORD instead.",
    )
    .or("db"),
    #[cfg(feature = "sqlite")]
    Setting::new(
        "durability",
        Field::Durability(|c| &mut c.of_store.durability),
        "When a commit to a SQLite file counts as done: `full` when it is on the disk, `normal` when the system \
         has it. With `normal` jobs do not wait for the disk, and a power failure may undo the last commits.",
    ),
    Setting::new(
        "busy_wait",
        Field::Time(|c| &mut c.of_store.busy_wait, Duration::from_millis(10)..=HOUR),
        "How long a request waits for the database, be it slow, away or locked by others, before it fails; at \
         most a third of `lease_term`. Longer rides out more, and callers hear later of what does not pass.",
    ),
    #[cfg(feature = "postgres")]
    Setting::new(
        "connections",
        Field::Count(|c| &mut c.of_store.connections, 1..=1 << 10),
        "Handlers that may have a transaction of PostgreSQL at once. Each has a connection, of which the server \
         has to allow as many.",
    ),
    Setting::new(
        "bind",
        Field::Address(|c| &mut c.bind),
        "Where gossip is taken, UDP and TCP. Port 0 is any free one, which others cannot know as a seed.",
    ),
    Setting::new(
        "steal_bind",
        Field::OtherAddress(|c| &mut c.steal_bind),
        "Where thieves are answered, TCP. A fixed port is for firewalls.",
    )
    .by_default("any free port of the address in `bind`"),
    Setting::new(
        "advertise",
        Field::OtherAddress(|c| &mut c.advertise),
        "Where others reach the gossip port, if not where it binds: behind NAT, in a container. Port 0 is \
         the bound one.",
    )
    .by_default("the address in `bind`"),
    Setting::new(
        "key_file",
        Field::Path(|c| &mut c.key_file),
        "The mesh's keys, one a line, in a file of mode 0600. The node sends with the first and accepts all; \
         `meshwork keygen` makes one. Without a key only loopback addresses are bound.",
    ),
    Setting::new(
        "keys",
        Field::Keys(|c| &mut c.keys),
        "The keys themselves, in place of `key_file`. A file of settings that has them needs mode 0600.",
    )
    .or("key"),
    Setting::new(
        "encryption",
        Field::Encryption(|c| &mut c.encryption),
        "How far a node with keys insists on them. A running mesh gets its first key by `accept` (sends in the clear), \
         `send` (still accepts the clear) and `require`; only the last keeps anybody out.",
    ).by_default("`require`, where there is a key"),
    Setting::new(
        "insecure",
        Field::Switch(|c| &mut c.insecure),
        "Allows addresses other than loopback although no key is required: any process that reaches them \
         can join.",
    ),
    Setting::new(
        "seeds",
        Field::Seeds(|c| &mut c.seeds),
        "Nodes to join by. Two or three that are always there are enough; one that is down is tried again.",
    )
    .or("seed"),
    Setting::new(
        "tags",
        Field::Tags(|c| &mut c.tags),
        "What the node says of itself, for all members to see: a zone, a role, a version. It can change while the node \
         runs.",
    )
    .or("tag"),
    Setting::new(
        "slots",
        Field::Count(|c| &mut c.slots, 0..=1 << 16),
        "Jobs that run here at once. More suit handlers that wait, fewer those that compute; with 0 the node \
         only enqueues.",
    )
    .by_default("the number of processors"),
    Setting::new(
        "blocking_threads",
        Field::Count(|c| &mut c.blocking_threads, 1..=1 << 10),
        "Threads for handlers that block. Each costs memory while it has work.",
    )
    .by_default("the number of processors"),
    Setting::new(
        "buffer",
        Field::Count(|c| &mut c.buffer, 1..=DEQUE_CAPACITY_MAX),
        "Jobs that the node holds claimed and unstarted. More bridge a slow store; fewer leave more to nodes \
         that are free sooner.",
    ),
    Setting::new(
        "front_every",
        Field::Number(|c| &mut c.front_every, 0..=u32::MAX),
        "Every start of this number that would pass by the oldest job takes it, whatever its priority. Fewer \
         serve low priorities sooner; with 0 they may wait indefinitely.",
    ),
    Setting::new(
        "front_age_max",
        Field::Time(|c| &mut c.front_age_max, Duration::ZERO..=Duration::MAX),
        "With 0s, jobs of one priority begin first in, first out. With more, the newest is next, whose data is \
         still warm, until the oldest has waited this long.",
    ),
    Setting::new(
        "stealing",
        Field::Switch(|c| &mut c.stealing),
        "Whether the node steals, and is stolen from. Without it load is as even as keys are.",
    ),
    Setting::new(
        "steal_threshold",
        Field::Count(|c| &mut c.steal_threshold, 0..=DEQUE_CAPACITY_MAX),
        "At this number of queued jobs, or fewer, the node looks for more; at most `buffer`. More hide a slow \
         network, and move jobs that would have run where they were.",
    ),
    Setting::new(
        "max_steal_batch",
        Field::Count(|c| &mut c.max_steal_batch, 1..=STEAL_BATCH_MAX),
        "Most jobs in one steal. More suit short jobs and long round trips.",
    ),
    Setting::new(
        "steal_rate_limit",
        Field::Number(|c| &mut c.steal_rate_limit, 0..=STEAL_RATE_MAX),
        "Steal requests a second that one peer may make; 0: any number. Fewer cost a busy node less.",
    ),
    Setting::new(
        "virtual_nodes",
        Field::Number(|c| &mut c.virtual_nodes, 1..=VIRTUAL_NODES_MAX),
        "Points of each member on the hash ring, the same on every node. More spread keys more evenly, and \
         cost memory.",
    ),
    Setting::new(
        "poll_interval",
        Field::Time(|c| &mut c.poll_interval, Duration::from_millis(10)..=Duration::MAX),
        "How often an idle node asks the store for jobs that nobody told it of. Shorter finds them sooner, \
         for more queries.",
    ),
    Setting::new(
        "lease_term",
        Field::Time(|c| &mut c.lease_term, Duration::from_millis(100)..=DAY),
        "How long the jobs of a node that died wait, the same on every node. Shorter is sooner, costs a write \
         each third of it, and forgives shorter outages of the store.",
    ),
    Setting::new(
        "crash_budget",
        Field::Number(|c| &mut c.of_store.crash_rule.crash_budget, 1..=u32::MAX),
        "A job that was alone under this many crashes of its nodes is dead. More forgive failing machines, and let \
         a job that brings nodes down do so more often. The same on every node.",
    ),
    Setting::new(
        "lapse_budget",
        Field::Number(|c| &mut c.of_store.crash_rule.lapse_budget, 1..=u32::MAX),
        "A job under which its node's lease has run out this many times is dead. Fewer end sooner what takes its \
         node down where nobody can tell; laptops that sleep need many. The same on every node.",
    ),
    Setting::new(
        "stall_limit",
        Field::Time(|c| &mut c.stall_limit, Duration::from_millis(100)..=Duration::MAX),
        "How long a handler may block its thread without an await before the node stops. Shorter is sooner; \
         a busy machine may be taken for a blocked one.",
    ),
    Setting::new(
        "cancel_grace",
        Field::Time(|c| &mut c.cancel_grace, Duration::ZERO..=DAY),
        "How long a handler has to return once its job is cancelled, before it is dropped at its next await.",
    ),
    Setting::new(
        "drain_limit",
        Field::Time(|c| &mut c.drain_limit, Duration::ZERO..=DAY),
        "How long running jobs have to end when the program is told to stop. Keep it 15s below \
         the time after which your supervisor kills: a database that is away may take them.",
    )
    .or("drain"),
    Setting::new(
        "protocol_period",
        Field::Time(|c| &mut c.swim.protocol_period, Duration::from_millis(10)..=Duration::from_secs(60)),
        "How often a node probes another. Shorter finds a death sooner, for more datagrams.",
    ),
    Setting::new(
        "swim.indirect_ping_count",
        Field::Count(|c| &mut c.swim.indirect_ping_count, 0..=INDIRECT_PINGS_MAX),
        "Others that are asked to ping a member that did not answer. More forgive more loss.",
    ),
    Setting::new(
        "swim.suspicion_multiplier",
        Field::Number(|c| &mut c.swim.suspicion_multiplier, 1..=64),
        "A suspicion lasts at least this many periods times `ln(N + 1)`. More give a slow member time to \
         refute it; a dead one is noticed later.",
    ),
    Setting::new(
        "swim.retransmit_multiplier",
        Field::Number(|c| &mut c.swim.retransmit_multiplier, 1..=64),
        "An update is sent this many times `log2(N + 1)`. More reach everybody under more loss.",
    ),
    Setting::new(
        "swim.sync_interval",
        Field::Time(|c| &mut c.swim.sync_interval, Duration::from_millis(10)..=HOUR),
        "How often a node exchanges its whole table with another; at least `protocol_period`. Shorter mends \
         sooner what was lost, for more traffic.",
    ),
    Setting::new(
        "swim.redial_interval_max",
        Field::Time(|c| &mut c.swim.redial_interval_max, Duration::from_millis(10)..=HOUR),
        "The longest pause between two attempts to reach a dead member or a seed; at least \
         `protocol_period`. Shorter heals a partition sooner.",
    ),
    Setting::new(
        "swim.tombstone_retention",
        Field::Time(|c| &mut c.swim.tombstone_retention, Duration::from_millis(40)..=DAY.saturating_mul(365)),
        "How long a dead member is remembered, and redialled; at least four `swim.sync_interval`. A partition \
         that lasts longer is healed by seeds alone.",
    ),
    Setting::new(
        "retention.succeeded",
        Field::OptionalTime(|c| &mut c.retention.succeeded, RETENTION_MIN..=Duration::MAX),
        "How long results are kept; `none`: indefinitely. The same on every node.",
    ),
    Setting::new(
        "retention.cancelled",
        Field::OptionalTime(|c| &mut c.retention.cancelled, RETENTION_MIN..=Duration::MAX),
        "How long cancelled jobs are kept; `none`: indefinitely.",
    ),
    Setting::new(
        "retention.dead",
        Field::OptionalTime(|c| &mut c.retention.dead, RETENTION_MIN..=Duration::MAX),
        "How long dead jobs are kept, to be looked at and tried again; `none`: indefinitely.",
    ),
    Setting::new(
        "passes.no_worker_after",
        Field::Time(|c| &mut c.of_passes.no_worker_after, Duration::ZERO..=Duration::MAX),
        "How long a pass waits while no living worker has its closure. Longer gives workers time to start; the \
         caller hears later that there is none.",
    ),
    Setting::new(
        "passes.orphans_after",
        Field::Time(|c| &mut c.of_passes.orphans_after, Duration::ZERO..=Duration::MAX),
        "How long the replies of a dead client wait for one of its name. Longer gives it time to restart; until \
         then its place is taken.",
    ),
    Setting::new(
        "tenants.weight",
        Field::Number(|c| &mut c.other_tenants.weight, 1..=TENANT_WEIGHT_MAX),
        "A tenant's share beside that of others, while all have work.",
    ),
    Setting::new(
        "tenants.concurrency",
        Field::Limit(|c| &mut c.other_tenants.limits.concurrency, 1..=u32::MAX),
        "Most jobs of a tenant that run here at once. A limit leaves slots idle that nobody else needs.",
    ),
    Setting::new(
        "tenants.rate",
        Field::Rate(|c| &mut c.other_tenants.limits.rate),
        "How many jobs of a tenant begin here in a time.",
    ),
    Setting::new(
        "tenants.wait_max",
        Field::OptionalTime(|c| &mut c.other_tenants.wait_max, MS..=Duration::MAX),
        "Further jobs of a tenant are refused while its jobs wait for longer than this.",
    ),
];
