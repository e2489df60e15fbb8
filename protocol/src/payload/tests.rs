use proptest::prelude::*;

use super::*;
use crate::envelope::{Locked, MARKER, PayloadKind, is_envelope};
use crate::id::Tenant;
use crate::transport::keyring::Key;

fn keys() -> PayloadKeys {
    PayloadKeys::new([Key::from_bytes(&[1; 32])]).unwrap()
}

fn envelope(salt: u8, payload: &str) -> String {
    let tenant = Tenant::new("acme").unwrap();
    keys().encrypt(PayloadKind::Result, Some(&tenant), &[salt; 16], payload.as_bytes())
}

fn decrypt(text: &str) -> Option<String> {
    keys().decrypt_in(text, PayloadKind::Result, &mut |_| true)
}

/// Stores contain this format, so it must never change. The value was computed with libsodium.
#[test]
fn envelope_has_the_frozen_format() {
    let frozen = r#"{"\u0024encrypted":"1.9bed24fb.result.YWNtZQ==.z00Uq5JhFYIhcCgqsiqEROXKTDAQRrl5o4lzep03wiW4CS+ylpFwc7yISw=="}"#;
    assert_eq!(envelope(2, "[7]"), frozen);
    assert_eq!(decrypt(frozen).as_deref(), Some("[7]"));
}

#[test]
fn envelope_with_any_byte_changed_is_not_decrypted() {
    let stored = envelope(2, "[7]");
    for (at, byte) in stored.bytes().enumerate() {
        for other in (b' '..=b'~').filter(|it| *it != byte) {
            let mut changed = stored.clone();
            changed.replace_range(at..=at, char::from(other).encode_utf8(&mut [0; 4]));
            assert_eq!(decrypt(&changed), None, "{changed}");
        }
    }
}

#[test]
fn nonce_depends_on_the_salt_and_the_payload() {
    let nonce =
        |salt, payload| envelope(salt, payload).rsplit('.').next().unwrap()[..32].to_owned();
    assert_ne!(nonce(1, "1"), nonce(2, "1"));
    assert_ne!(nonce(1, "1"), nonce(1, "2"));
}

#[test]
fn envelopes_inside_other_json_are_decrypted_one_by_one() {
    let locked = envelope(1, "2").replace(".result.", ".step.");
    let stored = format!("[{},{locked},{},4]", envelope(1, "1"), envelope(1, "3"));
    assert_eq!(decrypt(&stored), Some(format!("[1,{locked},3,4]")));
}

proptest! {
    #[test]
    fn any_payload_round_trips(payload: String) {
        let stored = envelope(0, &payload);
        prop_assert!(is_envelope(&stored) && serde_json::from_str::<serde_json::Value>(&stored).is_ok());
        prop_assert_eq!(decrypt(&stored), Some(payload));
    }

    #[test]
    fn malformed_envelope_is_locked(rest in r#"[1a-f."}é]{0,30}"#) {
        let text = format!("{MARKER}{rest}");
        prop_assert!(decrypt(&text).is_none() && Locked::find(&text).is_some());
    }
}
