//! The payloads that the hosts of durable actors send to each other.

use std::sync::Arc;

use super::keys::PayloadKeys;
use crate::durable::HostFrame;
use crate::envelope::PayloadKind;

impl HostFrame {
    /// Encrypts the message of a call. A receiver without the key would otherwise store it as it is.
    pub fn encrypt(&mut self, keys: &PayloadKeys) {
        if let Self::Call { message, .. } = self {
            keys.encrypt_job(Arc::make_mut(&mut message.spec));
        }
    }

    /// Decrypts the message of a call, or a record that its sender could not decrypt.
    pub fn decrypt(&mut self, keys: &PayloadKeys) {
        match self {
            Self::Call { message, .. } => keys.decrypt_job(&mut message.spec),
            // Any tenant is accepted, because the answer reveals only whether the record decodes.
            Self::Inspect { record, .. } => {
                if let Some(plain) = keys.decrypt_in(record, PayloadKind::State, &mut |_| true) {
                    *record = plain.into();
                }
            }
            Self::Reply(..) | Self::Stored(..) | Self::Inspected(..) => {}
        }
    }
}
