//! Decodes and encodes an actor's state, and catches panics in the user's code.

use std::any::Any;
use std::marker::PhantomData;

use meshwork_actors::runtime::guard::{drop_guarded, guarded};
use meshwork_protocol::durable::Codec;
use meshwork_protocol::envelope::to_raw_json;
use meshwork_protocol::flow::json::check_options;
use meshwork_protocol::job::fields::Whole;
use serde_json::value::RawValue;

use super::actor::DurableActor;

/// Wraps a state so that a panic in its destructor is caught when a cache drops it.
struct GuardedState<A>(Option<A>);

impl<A> Drop for GuardedState<A> {
    fn drop(&mut self) {
        drop_guarded(self.0.take());
    }
}

pub(super) fn erase<A: DurableActor>(state: A) -> Box<dyn Any> {
    Box::new(GuardedState(Some(state)))
}

pub(crate) fn recover<A: DurableActor>(state: Option<Box<dyn Any>>) -> Option<A> {
    state?.downcast_mut::<GuardedState<A>>()?.0.take()
}

pub(crate) struct CodecOf<A>(pub(crate) PhantomData<fn() -> A>);

impl<A: DurableActor> Codec for CodecOf<A> {
    fn format(&self) -> u32 {
        A::FORMAT
    }

    fn initial(&self) -> Result<Box<dyn Any>, String> {
        guarded(A::default).map(erase)
    }

    fn decode(&self, format: u32, json: &str) -> Result<Whole<Box<dyn Any>>, String> {
        let decode = || match format == A::FORMAT {
            true => Whole::<A>::decode(json).map_err(|error| error.to_string()),
            // The upgrade function decides which fields to keep.
            false => A::upgrade(format, json)
                .map(|value| Whole { value, has_removed: false })
                .map_err(|error| error.to_string()),
        };
        let Whole { value, has_removed } = guarded(decode)??;
        Ok(Whole { value: erase(value), has_removed })
    }

    fn encode(&self, state: &dyn Any) -> Result<Box<RawValue>, String> {
        let state = state
            .downcast_ref::<GuardedState<A>>()
            .and_then(|it| it.0.as_ref())
            .ok_or("it has another type")?;
        let encode =
            || to_raw_json(state).and_then(|json| check_options(state, json.get()).map(|()| json));
        guarded(encode)?.map_err(|error| error.to_string())
    }
}
