//! The typed messages of singletons, and their JSON form.

use actix::dev::Envelope;
use actix::{Actor, Context, Handler, Message};
use futures_util::FutureExt as _;
use meshwork_actors::singletons::instance::DecodedCall;
use meshwork_protocol::durable::singleton::wire::Reply;
use meshwork_protocol::flow::json::check_options;
use meshwork_protocol::job::decode::decode;
use meshwork_protocol::job::fields::decode_whole;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;

/// The maximum size of a message or reply, in bytes of JSON. It equals that of a job's arguments.
const MESSAGE_BYTES_MAX: usize = meshwork_protocol::bounds::ARGUMENT_BYTES_MAX;

/// An actix message that any node can send to a [`Singleton`](crate::Singleton).
///
/// The message and its reply travel as JSON, of at most 1 MiB each. A value that JSON would change, such
/// as `Some(f64::NAN)`, is an error. So is a message with [a field](crate::fields) that the receiver's
/// type would drop.
///
/// # Examples
///
/// ```
/// #[derive(actix::Message, serde::Serialize, serde::Deserialize)]
/// #[rtype(result = "Option<u64>")]
/// struct LatestPrice(String);
///
/// impl meshwork::SingletonMessage for LatestPrice {
///     const NAME: &'static str = "latest_price";
/// }
/// ```
pub trait SingletonMessage:
    Message<Result: Serialize + DeserializeOwned + Send> + Serialize + DeserializeOwned + Send + 'static
{
    /// Identifies the type between nodes. It must be unique among the messages of one singleton.
    const NAME: &'static str;
}

pub(crate) fn encode<T: Serialize + DeserializeOwned>(value: &T) -> Result<String, String> {
    let json = meshwork_protocol::envelope::to_json(value).map_err(|error| error.to_string())?;
    check_options(value, &json).map_err(|error| error.to_string())?;
    match json.len() {
        ..=MESSAGE_BYTES_MAX => Ok(json),
        bytes => Err(format!(
            "its JSON has {bytes} bytes, but at most {MESSAGE_BYTES_MAX} are allowed; send a \
             reference to the data instead"
        )),
    }
}

pub(crate) fn decode_reply<T: DeserializeOwned>(json: &str) -> Result<T, String> {
    decode(json).map_err(|error| mismatch(&error))
}

fn mismatch(error: &serde_json::Error) -> String {
    format!("{error}; both nodes must agree on its type")
}

/// Decodes a message for the actor.
pub(crate) fn forward<A, M>(json: &str) -> Result<DecodedCall<A>, String>
where
    A: Actor<Context = Context<A>> + Handler<M>,
    M: SingletonMessage,
{
    let (sender, receiver) = oneshot::channel::<M::Result>();
    let message = decode_whole::<M>(json).map_err(|error| mismatch(&error))?;
    let envelope = Envelope::<A>::new(message, Some(sender));
    let reply = async move {
        let Ok(reply) = receiver.await else { return Reply::Interrupted };
        encode(&reply).map_or_else(Reply::InvalidReply, Reply::Handled)
    };
    Ok((envelope, reply.boxed_local()))
}

#[cfg(test)]
mod tests {
    use super::encode;

    #[test]
    fn encode_rejects_values_that_do_not_round_trip_through_json() {
        for json in [encode(&Some(f64::NAN)), encode(&Some(())), encode(&[Some(None::<u8>)])] {
            assert!(json.is_err(), "{json:?}");
        }
        assert_eq!(encode(&[Some(1_u8), None]).as_deref(), Ok("[1,null]"));
    }
}
