mod calls;
mod candidates;
mod world;
