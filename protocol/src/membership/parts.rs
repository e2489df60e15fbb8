//! Switches for the individual mechanisms that prevent false failure detection, so that the
//! simulator can measure the effect of each.

/// The mechanisms that a node uses. All are enabled, except in the simulator's comparisons.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parts {
    /// Lifeguard's local health aware probe: a slow node probes less often, waits longer, and
    /// discards its late rounds.
    pub local_health: bool,
    /// Lifeguard's local health aware suspicion: the timeout starts long, and confirmations shorten
    /// it.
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
