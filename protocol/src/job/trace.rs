//! Trace context propagation for jobs.
//!
//! The `traceparent` and `tracestate` headers of [W3C Trace
//! Context](https://www.w3.org/TR/trace-context-2/) are validated by the rules of that standard and
//! passed on.

use std::fmt;
use std::sync::Arc;

/// The maximum length of a job's `tracestate`, in bytes. This is the amount that W3C Trace Context
/// asks implementations to propagate.
const TRACE_STATE_BYTES_MAX: usize = 512;

/// The length of a version 00 `traceparent`, in bytes. Only this prefix is read from later
/// versions.
const PARENT_BYTES: usize = 55;

/// The maximum number of `tracestate` entries that the standard allows.
const MEMBERS_MAX: usize = 32;

/// A W3C trace context, which identifies a distributed trace and the parent span within it.
///
/// # Examples
///
/// ```
/// # use meshwork_protocol::job::trace::TraceContext;
/// let traceparent = "00-5b8aa5a2d2c872e8321cf37308d69df2-051581bf3cb55c13-01";
/// let context = TraceContext::new(traceparent, "").unwrap();
/// assert_eq!(context.trace_id(), "5b8aa5a2d2c872e8321cf37308d69df2");
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct TraceContext {
    /// The `traceparent`, followed by a space and the `tracestate` if there is one.
    text: Arc<str>,
}

impl TraceContext {
    /// Creates a context from the `traceparent` and `tracestate` headers. Pass an empty string if
    /// there is no `tracestate`.
    ///
    /// Returns `None` if `traceparent` is invalid, in which case the standard says to start a new
    /// trace. An invalid `tracestate` is dropped, and one longer than 512 bytes is shortened.
    pub fn new(traceparent: &str, tracestate: &str) -> Option<Self> {
        let parent = parent(traceparent)?;
        let text = match state(tracestate) {
            Some(state) => format!("{parent} {state}"),
            None => parent,
        };
        Some(Self { text: text.into() })
    }

    /// Parses the format that [`as_str`](Self::as_str) returns. Returns `None` if the `traceparent`
    /// is invalid.
    pub fn parse(text: &str) -> Option<Self> {
        let (traceparent, tracestate) = text.split_once(' ').unwrap_or((text, ""));
        Self::new(traceparent, tracestate)
    }

    /// Returns the `traceparent`, followed by a space and the `tracestate` if there is one.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns [`as_str`](Self::as_str), shortened to at most `bytes` by dropping trailing
    /// `tracestate` entries. The 55-byte `traceparent` is always kept.
    pub fn cut(&self, bytes: usize) -> &str {
        if self.text.len() <= bytes {
            return &self.text;
        }
        &self.text[..self.text[..=bytes].rfind(',').unwrap_or(PARENT_BYTES)]
    }

    /// Returns the `traceparent` header, in version `00` format.
    pub fn traceparent(&self) -> &str {
        &self.text[..PARENT_BYTES]
    }

    /// Returns the `tracestate` header, or an empty string if there is none.
    pub fn tracestate(&self) -> &str {
        self.text.get(PARENT_BYTES + 1..).unwrap_or_default()
    }

    /// Returns the trace id as 32 hexadecimal digits.
    pub fn trace_id(&self) -> &str {
        &self.text[3..35]
    }
}

impl fmt::Debug for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TraceContext({})", self.text)
    }
}

/// Validates a `traceparent`, and returns it in version 00 format.
fn parent(text: &str) -> Option<String> {
    let (known, rest) = trimmed(text).split_at_checked(PARENT_BYTES)?;
    let fields: Vec<&str> = known.split('-').collect();
    let [version, trace, span, flags] = fields[..] else { return None };
    let is_hex = |text: &str, digits| {
        text.len() == digits && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
    };
    let is_id = |text: &str, digits| is_hex(text, digits) && text.bytes().any(|b| b != b'0');
    if !(is_hex(version, 2) && is_id(trace, 32) && is_id(span, 16) && is_hex(flags, 2)) {
        return None;
    }
    match version {
        "00" => rest.is_empty().then(|| known.to_owned()),
        "ff" => None,
        // For a later version, keep only the "sampled" flag, because the other flags are unknown.
        _ if rest.is_empty() || rest.starts_with('-') => {
            let sampled = u8::from_str_radix(flags, 16).ok()? & 1;
            Some(format!("00-{trace}-{span}-{sampled:02x}"))
        }
        _ => None,
    }
}

/// Validates a `tracestate`, and shortens it to the size limit. Returns `None` if it is invalid or
/// empty.
fn state(text: &str) -> Option<String> {
    let members = text.split(',').map(trimmed).filter(|member| !member.is_empty());
    let mut members: Vec<&str> = members.collect();
    if members.len() > MEMBERS_MAX || !members.iter().all(|member| is_member(member)) {
        return None;
    }
    let is_long = |members: &[&str]| members.join(",").len() > TRACE_STATE_BYTES_MAX;
    if is_long(&members) {
        // As the standard specifies, drop long entries first, and then trailing ones.
        members.retain(|member| member.len() <= 128);
        while is_long(&members) {
            members.pop();
        }
    }
    (!members.is_empty()).then(|| members.join(","))
}

fn is_member(member: &str) -> bool {
    let Some((key, value)) = member.split_once('=') else { return false };
    let begins_key = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    let is_key = key.len() <= 256
        && key.bytes().next().is_some_and(begins_key)
        && key.bytes().all(|b| begins_key(b) || b"_-*/@".contains(&b));
    let is_value = (1..=256).contains(&value.len())
        && value.bytes().all(|b| matches!(b, b' '..=b'~') && b != b'=');
    is_key && is_value
}

/// Trims the optional whitespace around a header value.
fn trimmed(text: &str) -> &str {
    text.trim_matches([' ', '\t'])
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
    const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn valid_trace_headers_are_passed_on_unchanged() {
        let state = "congo=t61rcWkgMzE,rojo@vendor=00f0 67aa";
        let context = TraceContext::new(PARENT, &format!(" {state} ,,\t")).unwrap();
        assert_eq!((context.traceparent(), context.tracestate()), (PARENT, state));
        assert_eq!(context.trace_id(), TRACE);
        assert_eq!(TraceContext::parse(context.as_str()), Some(context));
        let alone = TraceContext::new(PARENT, "").unwrap();
        assert_eq!((alone.as_str(), alone.tracestate()), (PARENT, ""));
        assert_eq!(TraceContext::parse(PARENT), Some(alone));
    }

    #[test]
    fn invalid_traceparent_header_yields_no_trace_context() {
        let zeros = "0".repeat(32);
        for invalid in [
            "",
            "00",
            &PARENT[..54],
            &PARENT.to_uppercase(),
            &PARENT.replace("00-4", "ff-4"),
            &PARENT.replace("-01", "-0x"),
            &PARENT.replace(TRACE, &zeros),
            &PARENT.replace("00f067aa0ba902b7", &zeros[..16]),
            &PARENT.replace('-', "_"),
            &format!("{PARENT}-more"),
            &format!("{}more", PARENT.replace("00-4", "01-4")),
            &"ü".repeat(40),
        ] {
            assert_eq!(TraceContext::new(invalid, "a=b"), None, "{invalid:?}");
        }
    }

    #[test]
    fn later_traceparent_version_is_read_as_version_00() {
        for later in ["01", "cc"] {
            let parent = PARENT.replace("00-4", &format!("{later}-4")).replace("-01", "-ff-what");
            assert_eq!(TraceContext::new(&parent, "").unwrap().traceparent(), PARENT);
        }
    }

    #[test]
    fn invalid_tracestate_is_dropped_and_long_tracestate_is_shortened() {
        let many = vec!["a=b"; MEMBERS_MAX + 1].join(",");
        for invalid in ["a", "=b", "a=", "A=b", "a=b=c", "a=ü", "-a=b", "a=b,c", &many] {
            assert_eq!(TraceContext::new(PARENT, invalid).unwrap().tracestate(), "", "{invalid}");
        }
        let member = |key: char, bytes: usize| format!("{key}={}", "x".repeat(bytes - 2));
        let long = [member('a', 129), member('b', 128), member('c', 128), member('d', 128)];
        let all = [&long[..], &[member('e', 120), member('f', 20)]].concat().join(",");
        let kept = [&long[1..], &[member('e', 120)]].concat().join(",");
        assert_eq!(TraceContext::new(PARENT, &all).unwrap().tracestate(), kept);
    }
}
