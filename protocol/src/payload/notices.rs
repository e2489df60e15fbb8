//! Names the actor of a stored message in a PostgreSQL notification.
//!
//! Every role can listen, so the name is encrypted. The key is derived from the store's random id,
//! which the database reveals only to the roles that can read the tables.

use sha2::{Digest, Sha256};

use super::keys::PayloadKeys;
use crate::dispatch::notice::Notice;
use crate::envelope::{Envelope, PayloadKind};
use crate::id::{HandlerName, Tenant};
use crate::job::{Due, JobSpec};
use crate::store::actors::state::StateKey;
use crate::transport::keyring::Key;

/// The text is padded to a multiple of this length, so that its length identifies no actor.
const PADDED_BYTES: usize = 128;

/// Writes and reads the text of a [`Notice::Message`].
#[derive(Clone, Debug)]
pub struct MessageNotices(PayloadKeys);

impl MessageNotices {
    /// Derives the key of the store with this id.
    pub fn new(store_id: i64) -> Self {
        let key = Key::from_bytes(&Sha256::digest(format!("notices {store_id}")).into());
        Self(PayloadKeys::new([key]).expect("one key is a valid keyring"))
    }

    /// Returns the text for `job`, unless it is not a message or has to wait.
    pub fn write(&self, job: &JobSpec) -> Option<String> {
        let is_due = matches!(job.due, Due::AtOnce | Due::After { ms: 0 })
            && job.terms.prerequisites().is_empty();
        let StateKey { tenant, key } = StateKey::of(job).filter(|_| is_due && job.is_message())?;
        let text = format!("{} {tenant} {key}", job.handler);
        let text = " ".repeat(text.len().next_multiple_of(PADDED_BYTES) - text.len()) + &text;
        Some(self.0.encrypt(PayloadKind::Parcel, None, job.id.as_bytes(), text.as_bytes()))
    }

    /// Returns the notice in `text`, unless it was forged or is from another store.
    pub fn read(&self, text: &str) -> Option<Notice> {
        let plain = self.0.decrypt(&Envelope::parse(text, PayloadKind::Parcel)?)?;
        let (handler, rest) = str::from_utf8(&plain).ok()?.trim_start().split_once(' ')?;
        let (tenant, key) = rest.split_once(' ')?;
        let actor = StateKey { tenant: Tenant::new(tenant).ok()?, key: key.into() };
        Some(Notice::Message { handler: HandlerName::new(handler).ok()?, actor })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dispatch::deque::fixtures::spec;

    fn message(n: u64, key: &str) -> JobSpec {
        let mut job = JobSpec { key: Some(key.into()), pinned: true, ..JobSpec::clone(&spec(n)) };
        job.terms.serial = Some(key.into());
        job
    }

    #[test]
    fn only_the_same_store_can_read_or_write_a_notice() {
        let (ours, job) = (MessageNotices::new(1), message(1, "cart/Ada Lovelace"));
        let text = ours.write(&job).unwrap();
        let (handler, actor) = (job.handler.clone(), StateKey::of(&job).unwrap());
        assert_eq!(ours.read(&text), Some(Notice::Message { handler, actor }));
        assert_eq!(MessageNotices::new(2).read(&text), None);
        assert_eq!(ours.read("digest default cart/Ada"), None);
        // A listener cannot tell that two messages are for the same actor.
        assert_eq!(ours.write(&message(2, "cart/b")).unwrap().len(), text.len());
        assert_ne!(ours.write(&message(2, "cart/Ada Lovelace")), Some(text));
    }

    #[test]
    fn ordinary_jobs_and_delayed_messages_have_no_notice() {
        let later = JobSpec { due: Due::After { ms: 1 }, ..message(1, "k") };
        assert_eq!(MessageNotices::new(1).write(&later), None);
        assert_eq!(MessageNotices::new(1).write(&spec(1)), None);
    }
}
