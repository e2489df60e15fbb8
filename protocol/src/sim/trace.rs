//! Prints every event of a simulation when `MESHWORK_TRACE=1` is set, for debugging a failure.

use crate::membership::detector;
use crate::sim::host::Host;
use crate::sim::machines::Output;
use crate::time::Instant;
use crate::wire::codec;
use crate::wire::datagram::{DATAGRAM_DECODE_BYTES_MAX, Datagram};

/// Returns `true` if tracing is enabled.
pub(super) fn is_enabled() -> bool {
    std::env::var_os("MESHWORK_TRACE").is_some()
}

/// Prints one input to a host, and the resulting outputs.
#[allow(clippy::print_stderr, reason = "it is what was asked for")]
pub(super) fn print(now: Instant, host: &Host, input: &str, outputs: &[Output]) {
    eprintln!("{:>12.3} ms  {}  {input}", now.as_micros() as f64 / 1_000.0, host.id);
    for output in outputs {
        match output {
            Output::Detector(detector::Effect::Transmit { to, message, .. }) => {
                let datagram = codec::decode::<Datagram, DATAGRAM_DECODE_BYTES_MAX>(message);
                eprintln!("{:>18}  sends {to} {datagram:?}", "");
            }
            output => eprintln!("{:>18}  {output:?}", ""),
        }
    }
}
