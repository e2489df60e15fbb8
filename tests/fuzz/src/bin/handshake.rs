//! Fuzzes the stream handshake.
#![no_main]

use libfuzzer_sys::fuzz_target;
use meshwork_fuzz::check;

fuzz_target!(|bytes: &[u8]| check::handshake(bytes));
