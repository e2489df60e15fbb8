//! Switches for the individual mechanisms that prevent false failure detection, so that the
//! simulator can measure the effect of each.

/// What a node has of these. All of them, but where the simulator compares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parts {
    /// It judges itself: it asks less often, waits longer and voids rounds when it was slow. Lifeguard's local health
    /// aware probe.
    pub local_health: bool,
    /// Suspicions are long, and shortened by confirmations. Lifeguard's local health aware suspicion.
    pub confirmations: bool,
    /// A member that is suspected is told so in every datagram to it. Lifeguard's buddy system.
    pub buddy: bool,
    /// Whom others call dead is only suspected, the dead accuse nobody, and who hears nobody takes itself to be cut off.
    /// SWIM believes what it is told.
    pub own_verdicts: bool,
}

impl Parts {
    /// SWIM as its paper has it.
    pub const SWIM: Self =
        Self { local_health: false, confirmations: false, buddy: false, own_verdicts: false };

    /// With what Lifeguard adds to that.
    pub const LIFEGUARD: Self =
        Self { local_health: true, confirmations: true, buddy: true, own_verdicts: false };
}

impl Default for Parts {
    fn default() -> Self {
        Self { own_verdicts: true, ..Self::LIFEGUARD }
    }
}
