//! The keys of payloads, and the cipher: XChaCha20-Poly1305 (draft-irtf-cfrg-xchacha-03).
//!
//! ```text
//! nonce 24 | encrypted payload | tag 16
//! ```
//!
//! The associated data is the envelope's header. The nonce is an HMAC-SHA256 of a [`Salt`], the
//! header and the payload, under a subkey of its own. Two different messages therefore never share
//! a nonce, even if they share a salt.

use std::fmt;
use std::sync::Arc;

use chacha20poly1305::{AeadInOut, KeyInit, XChaCha20Poly1305, XNonce};
use hkdf::HkdfExtract;
use sha2::Sha256;

use crate::envelope::{self, Envelope, PayloadKind};
use crate::id::{JobId, KeyId, Tenant};
use crate::job::JobSpec;
use crate::transport::keyring::{Key, Keyring, KeyringError};

const NONCE_BYTES: usize = 24;
const TAG_BYTES: usize = 16;

/// The value that makes the envelopes of equal payloads differ. It is random, unless a store has to
/// recognize a repeated payload.
pub type Salt = [u8; 16];

/// The keys that encrypt payloads in the store: arguments, results, steps, signals, output and the
/// states of actors.
///
/// A process encrypts with the first key, and decrypts with all of them. To rotate a key, give
/// every process the keys `[old, new]`, and then `[new, old]`. Keep the old key for as long as the
/// store has payloads that it has encrypted.
///
/// # Examples
///
/// ```
/// # use meshwork_protocol::{payload::PayloadKeys, transport::keyring::Key};
/// # let (old, new) = (Key::from_bytes(&[1; 32]), Key::from_bytes(&[2; 32]));
/// let keys = PayloadKeys::new([new.clone(), old]).unwrap();
/// assert_eq!(keys.ids().next(), Some(new.id()));
/// ```
#[derive(Clone, Debug)]
pub struct PayloadKeys(Arc<Keyring>);

impl PayloadKeys {
    /// Creates a keyring of 1 to 8 keys. The first key encrypts.
    ///
    /// # Errors
    ///
    /// Returns [`KeyringError`] if there are no keys, more than 8 keys, or duplicate keys.
    pub fn new(keys: impl IntoIterator<Item = Key>) -> Result<Self, KeyringError> {
        Keyring::new(keys).map(|keyring| Self(keyring.into()))
    }

    /// Iterates over the ids of the keys, starting with the one that encrypts.
    pub fn ids(&self) -> impl Iterator<Item = KeyId> {
        self.0.ids()
    }

    /// Returns the envelope of `payload`. Without a `tenant`, every tenant accepts the envelope.
    #[doc(hidden)]
    pub fn encrypt(
        &self,
        kind: PayloadKind,
        tenant: Option<&Tenant>,
        salt: &Salt,
        payload: &[u8],
    ) -> String {
        let key = &self.0.keys()[0];
        let header = envelope::header(key.id(), kind, tenant);
        let mut hmac = HkdfExtract::<Sha256>::new(Some(key.of_payload_nonces()));
        for part in [salt, header.as_bytes(), b".", payload] {
            hmac.input_ikm(part);
        }
        let nonce: XNonce = hmac.finalize().0.into_iter().take(NONCE_BYTES).collect();
        let mut data = [&nonce[..], payload, &[0; TAG_BYTES]].concat();
        let (text, tag) = data[NONCE_BYTES..]
            .split_last_chunk_mut::<TAG_BYTES>()
            .expect("room for the tag was made");
        let made = cipher(key).encrypt_inout_detached(&nonce, header.as_bytes(), text.into());
        tag.copy_from_slice(&made.expect("a payload is far below the cipher's limit"));
        envelope::write(&header, &data)
    }

    /// Returns the stored form of a job's arguments.
    ///
    /// The salt is the job's id, because PostgreSQL compares the arguments of two requests with
    /// the same chosen id.
    #[doc(hidden)]
    pub fn encrypt_arguments(&self, job: JobId, tenant: &Tenant, arguments: &Arc<str>) -> Arc<str> {
        if envelope::is_envelope(arguments) {
            return arguments.clone();
        }
        self.encrypt(PayloadKind::Arguments, Some(tenant), job.as_bytes(), arguments.as_bytes())
            .into()
    }

    /// Encrypts the arguments of `job`.
    #[doc(hidden)]
    pub fn encrypt_job(&self, job: &mut JobSpec) {
        job.arguments = self.encrypt_arguments(job.id, &job.tenant, &job.arguments);
    }

    /// Returns the payload in `envelope`, unless its key is missing or it is not authentic.
    pub(super) fn decrypt(&self, envelope: &Envelope<'_>) -> Option<Vec<u8>> {
        let key = self.0.keys().iter().find(|key| key.id().to_string() == envelope.key)?;
        let mut data = envelope.data()?;
        let (nonce, rest) = data.split_first_chunk_mut::<NONCE_BYTES>()?;
        let (text, tag) = rest.split_last_chunk_mut::<TAG_BYTES>()?;
        let (nonce, header) = (XNonce::from(*nonce), envelope.header.as_bytes());
        cipher(key).decrypt_inout_detached(&nonce, header, text.into(), (&*tag).into()).ok()?;
        Some(text.to_vec())
    }

    /// Decrypts the envelopes of `kind` in `text`, if `accepts` allows their tenant. Returns `None`
    /// if nothing has changed.
    pub(crate) fn decrypt_in(
        &self,
        mut text: &str,
        kind: PayloadKind,
        accepts: &mut dyn FnMut(&Tenant) -> bool,
    ) -> Option<String> {
        let (mut plain, mut has_changed) = (String::new(), false);
        while let Some(range) = envelope::find(text) {
            let found = &text[range.clone()];
            let payload = Envelope::parse(found, kind)
                .filter(|it| it.tenant.as_ref().is_none_or(&mut *accepts))
                .and_then(|it| String::from_utf8(self.decrypt(&it)?).ok());
            has_changed |= payload.is_some();
            plain.extend([&text[..range.start], payload.as_deref().unwrap_or(found)]);
            text = &text[range.end..];
        }
        has_changed.then(|| plain + text)
    }

    /// Decrypts the arguments of `job`. Those of a failure handler's job contain the dead job's.
    pub(crate) fn decrypt_job(&self, job: &mut Arc<JobSpec>) {
        let accepts = &mut |tenant: &Tenant| *tenant == job.tenant;
        if let Some(plain) = self.decrypt_in(&job.arguments, PayloadKind::Arguments, accepts) {
            Arc::make_mut(job).arguments = plain.into();
        }
    }
}

/// Lists the ids of the keys, such as `1f2e3d4c, 9a8b7c6d`.
impl fmt::Display for PayloadKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.ids().map(|id| id.to_string()).collect::<Vec<_>>().join(", "))
    }
}

fn cipher(key: &Key) -> XChaCha20Poly1305 {
    XChaCha20Poly1305::new(key.of_payloads().into())
}
