//! The key of a schedule's row: its tenant, name and handler, separated by spaces.
//!
//! A space sorts before every character of a tenant's name, so a tenant's schedules form one range of
//! keys, ordered by name. The key includes the handler, because different programs of one mesh may use
//! the same name for different jobs.

use crate::id::{HandlerName, Tenant};
use crate::store::ScheduleSelection;

/// Returns the key of a schedule.
pub fn join(tenant: &Tenant, name: &str, handler: &HandlerName) -> String {
    format!("{tenant} {} {handler}", escape(name))
}

/// Splits a key into the tenant, the [escaped](escape) name and the handler.
pub fn split(key: &str) -> (&str, &str, &str) {
    let (tenant, rest) = key.split_once(' ').unwrap_or((key, ""));
    let (name, handler) = rest.rsplit_once(' ').unwrap_or((rest, ""));
    (tenant, name, handler)
}

/// Returns a name as it appears in a key. A name in code can be any text, but PostgreSQL stores no NUL.
pub fn escape(name: &str) -> String {
    name.replace('\\', r"\\").replace('\0', r"\0")
}

/// Returns a bound that directly follows all keys whose first words are `words`.
pub(super) fn end_of(words: &str) -> String {
    format!("{words}!")
}

/// Selects the schedules of one tenant or of all, starting after the key `after`.
pub fn listed(tenant: Option<&Tenant>, after: &str) -> ScheduleSelection {
    let tenant = tenant.map(Tenant::as_str);
    let after = after.max(tenant.unwrap_or_default()).into();
    ScheduleSelection::Range { after, before: tenant.map(end_of) }
}

/// Selects the schedules called `name`, of one tenant or of all. With a tenant, this also selects the
/// names that continue with a space.
pub fn named(tenant: Option<&Tenant>, name: &str) -> ScheduleSelection {
    let Some(tenant) = tenant else { return ScheduleSelection::Named(escape(name)) };
    let words = format!("{tenant} {}", escape(name));
    ScheduleSelection::Range { before: Some(end_of(&words)), after: words }
}
