//! Encrypts the payloads of one request, and decrypts those of its response.

use std::sync::Arc;

use indexmap::IndexMap;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::keys::{PayloadKeys, Salt};
use super::tenants::JobTenants;
use crate::envelope::{self, Envelope, PayloadKind};
use crate::id::{JobId, Tenant};
use crate::job::JobSpec;
use crate::job::encoding::MailKind;
use crate::schedule::ScheduleRecord;
use crate::store::{Inserted, NewJob};

/// Where the tenant of a payload comes from.
#[derive(Clone, Copy, Debug)]
pub(super) enum Binding<'a> {
    /// The request or the response names the tenant.
    Tenant(&'a Tenant),
    /// The payload belongs to this job, whose tenant may be remembered.
    Job(JobId),
    /// The payload is sent to this job. Its tenant is always read, because another process may have
    /// reused the id, and the job could never read a payload of the wrong tenant.
    Receiver(JobId),
    /// The payload has no tenant, or may have any.
    Any,
}

/// The encryption of one request and its response.
///
/// A payload is skipped if the tenant of its job is unknown. The caller then reads the tenants of
/// the [`unknown`](Self::take_unknown) jobs, [reports](Self::learn) them, and repeats the call.
pub struct RoundTrip {
    keys: PayloadKeys,
    random: fn() -> Salt,
    remembered: Arc<JobTenants>,
    /// The tenants that were read for this request. The store does not have a job without one.
    read: IndexMap<JobId, Option<Tenant>>,
    unknown: Vec<JobId>,
    /// The job that the request is about, if its response does not name it.
    pub(super) job: Option<JobId>,
    /// The tenants of the states that the request reads, in order.
    pub(super) tenants: Vec<Tenant>,
    /// The jobs that the request inserts, in order.
    inserts: Vec<(JobId, Tenant)>,
}

impl RoundTrip {
    /// Begins a round trip. `random` must be cryptographically secure.
    pub fn new(keys: PayloadKeys, random: fn() -> Salt, remembered: Arc<JobTenants>) -> Self {
        Self {
            keys,
            random,
            remembered,
            read: IndexMap::new(),
            unknown: Vec::new(),
            job: None,
            tenants: Vec::new(),
            inserts: Vec::new(),
        }
    }

    /// Returns the jobs whose payloads were skipped.
    pub fn take_unknown(&mut self) -> Vec<JobId> {
        std::mem::take(&mut self.unknown)
    }

    /// Records the tenant of a job, or that the store does not have the job.
    pub fn learn(&mut self, job: JobId, tenant: Option<Tenant>) {
        tenant.iter().for_each(|tenant| self.remembered.insert(job, tenant.clone()));
        self.read.insert(job, tenant);
    }

    fn ask(&mut self, job: JobId) {
        if self.unknown.last() != Some(&job) {
            self.unknown.push(job);
        }
    }

    /// Encrypts a payload, unless it is an envelope already.
    pub(super) fn encrypt(&mut self, kind: PayloadKind, to: Binding<'_>, text: &mut Arc<str>) {
        if envelope::is_envelope(text) {
            return;
        }
        let tenant = match to {
            Binding::Tenant(tenant) => Some(tenant.clone()),
            Binding::Any => None,
            Binding::Job(job) | Binding::Receiver(job)
                if let Some(tenant) = self.read.get(&job) =>
            {
                tenant.clone()
            }
            Binding::Job(job) if let Some(tenant) = self.remembered.get(job) => Some(tenant),
            Binding::Job(job) | Binding::Receiver(job) => return self.ask(job),
        };
        *text = self.keys.encrypt(kind, tenant.as_ref(), &(self.random)(), text.as_bytes()).into();
    }

    /// Decrypts the envelopes in `text`. Returns `None` if nothing has changed.
    pub(super) fn decrypted(
        &mut self,
        kind: PayloadKind,
        of: Binding<'_>,
        text: &str,
    ) -> Option<String> {
        let mut unknown = None;
        let plain = self.keys.decrypt_in(text, kind, &mut |named| match of {
            Binding::Tenant(tenant) => named == tenant,
            Binding::Any => true,
            Binding::Job(job) | Binding::Receiver(job) => match self.read.get(&job) {
                Some(tenant) => tenant.as_ref() == Some(named),
                None if self.remembered.get(job).as_ref() == Some(named) => true,
                None => {
                    unknown = Some(job);
                    false
                }
            },
        });
        unknown.into_iter().for_each(|job| self.ask(job));
        plain
    }

    pub(super) fn decrypt(&mut self, kind: PayloadKind, of: Binding<'_>, text: &mut Arc<str>) {
        if let Some(plain) = self.decrypted(kind, of, text) {
            *text = plain.into();
        }
    }

    /// Returns the binding of the payloads of the [job](Self::job) that the request is about.
    pub(super) fn of_job(&self) -> Binding<'static> {
        Binding::Job(self.job.expect("the request has named its job"))
    }

    pub(super) fn encrypt_job(&self, job: &mut Arc<JobSpec>) {
        self.keys.encrypt_job(Arc::make_mut(job));
    }

    /// Encrypts the jobs that a request inserts. [`inserted`](Self::inserted) takes their outcomes.
    pub(super) fn encrypt_inserts(&mut self, jobs: &mut [NewJob]) {
        self.inserts = jobs.iter().map(|job| (job.spec.id, job.spec.tenant.clone())).collect();
        jobs.iter_mut().for_each(|job| self.encrypt_job(&mut job.spec));
    }

    /// Encrypts the compensation of the step `name` of `flow`.
    ///
    /// After a rewind, a store compares it with the step's earlier compensation, which has another
    /// id. The salt therefore depends only on the step.
    pub(super) fn encrypt_compensation(&self, flow: JobId, name: &str, job: &mut Arc<JobSpec>) {
        Arc::make_mut(job).arguments =
            self.keys.encrypt_arguments(flow.child(name), &job.tenant, &job.arguments);
    }

    /// Remembers the tenants of the jobs that the store has inserted.
    pub(super) fn inserted(&mut self, outcomes: &[Inserted]) {
        for ((job, tenant), outcome) in self.inserts.drain(..).zip(outcomes) {
            if *outcome == Inserted::Unclaimed || outcome.claim().is_some() {
                self.remembered.insert(job, tenant);
            }
        }
    }

    pub(super) fn decrypt_job(&self, job: &mut Arc<JobSpec>) {
        self.remembered.insert(job.id, job.tenant.clone());
        self.keys.decrypt_job(job);
    }

    /// Decrypts the result of a step. The store composes that of a wait from other payloads.
    pub(super) fn decrypt_step(&mut self, result: &mut Arc<str>) {
        let (kind, of) = if MailKind::Child.answered(result) {
            // A child can have another tenant than its parent, and may have been deleted.
            (PayloadKind::Result, Binding::Any)
        } else if MailKind::Signal.answered(result) {
            (PayloadKind::Signal, self.of_job())
        } else {
            (PayloadKind::Step, self.of_job())
        };
        self.decrypt(kind, of, result);
    }

    /// Encrypts the user's value in an actor's record. The timers stay readable, so that a node
    /// without the key can fire them.
    pub(super) fn encrypt_state(&mut self, tenant: &Tenant, record: &mut Arc<str>) {
        #[derive(Deserialize)]
        struct Record<'a> {
            #[serde(borrow)]
            state: &'a RawValue,
        }

        let state =
            serde_json::from_str::<Record<'_>>(record).map_or(&**record, |it| it.state.get());
        *record = self.encrypt_part(PayloadKind::State, tenant, record, state).into();
    }

    /// Encrypts the arguments in a schedule's record. The rest stays readable, so that a node
    /// without the key can enqueue the ticks.
    pub(super) fn encrypt_schedule(&mut self, record: &mut String) {
        change_scheduled_job(record, &mut |job, tenant, arguments| {
            Some(self.encrypt_part(PayloadKind::Arguments, tenant, job, arguments))
        });
    }

    pub(super) fn decrypt_schedule(&mut self, record: &mut String) {
        change_scheduled_job(record, &mut |job, tenant, _| {
            self.decrypted(PayloadKind::Arguments, Binding::Tenant(tenant), job)
        });
    }

    /// Returns `text` with an envelope in place of `part`, which is a slice of it.
    fn encrypt_part(&mut self, kind: PayloadKind, of: &Tenant, text: &str, part: &str) -> String {
        let (start, mut stored) = (part.as_ptr().addr() - text.as_ptr().addr(), part.into());
        self.encrypt(kind, Binding::Tenant(of), &mut stored);
        [&text[..start], &stored, &text[start + part.len()..]].concat()
    }

    pub(super) fn encrypt_parcel(&self, parcel: &mut Vec<u8>) {
        *parcel = self.keys.encrypt(PayloadKind::Parcel, None, &(self.random)(), parcel).into();
    }

    /// Decrypts a parcel. Its receiver drops one that stays encrypted, as it does any malformed one.
    pub(super) fn decrypt_parcel(&self, parcel: &mut Vec<u8>) {
        let text = str::from_utf8(parcel).unwrap_or_default();
        let envelope = Envelope::parse(text, PayloadKind::Parcel);
        if let Some(plain) = envelope.and_then(|it| self.keys.decrypt(&it)) {
            *parcel = plain;
        }
    }
}

/// Replaces the job in a schedule's record by the result of `change`, which receives the job's JSON,
/// its tenant, and the slice with its arguments.
fn change_scheduled_job(
    text: &mut String,
    change: &mut dyn FnMut(&str, &Tenant, &str) -> Option<String>,
) -> Option<()> {
    #[derive(Deserialize)]
    struct Job<'a> {
        tenant: Option<Tenant>,
        #[serde(borrow)]
        arguments: &'a RawValue,
    }

    let mut record: ScheduleRecord = serde_json::from_str(text).ok()?;
    let json = record.definition.job.take()?;
    let Job { tenant, arguments } = serde_json::from_str(&json).ok()?;
    let tenant = tenant.unwrap_or_else(Tenant::default_tenant);
    record.definition.job = Some(change(&json, &tenant, arguments.get())?);
    *text = serde_json::to_string(&record).expect("a record has only JSON types");
    Some(())
}
