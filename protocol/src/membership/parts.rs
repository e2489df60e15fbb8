//! Switches for the individual mechanisms that prevent false failure detection, so that the
//! simulator can measure the effect of each.

/// The mechanisms that a node uses. All are enabled, except in the simulator's comparisons.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parts {
    /// Lifeguard's "Local Health Aware Probe": a slow node probes less often, waits longer for
    /// replies, and discards the probe rounds in which its timers fired late.
    pub local_health: bool,
    /// Lifeguard's "Local Health Aware Suspicion": a suspicion starts with a long timeout, which
    /// gets shorter as other members confirm the suspicion.
    pub confirmations: bool,
    /// Lifeguard's buddy system: every datagram to a suspect carries the suspicion.
    pub buddy: bool,
    /// Distrust of second-hand reports, which plain SWIM accepts. A reported death causes only a
    /// suspicion, accusations from dead members are ignored, and a node that gets no replies
    /// considers itself isolated.
    pub own_verdicts: bool,
}

impl Parts {
    /// SWIM as described in its paper.
    pub const SWIM: Self =
        Self { local_health: false, confirmations: false, buddy: false, own_verdicts: false };

    /// SWIM with the Lifeguard extensions.
    pub const LIFEGUARD: Self =
        Self { local_health: true, confirmations: true, buddy: true, own_verdicts: false };
}

impl Default for Parts {
    fn default() -> Self {
        Self { own_verdicts: true, ..Self::LIFEGUARD }
    }
}
