//! Tests flows.

mod children;
mod compensations;
mod costs;
mod deadlines;
mod decisions;
mod drops;
mod fixtures;
mod generated;
mod late;
mod limits;
mod middleware;
mod mistakes;
mod order;
mod output;
mod recipe_tests;
mod recipes;
mod retries;
mod rewinds;
mod round_trips;
mod runs;
mod selects;
mod signals;
mod sleeps;
mod steps;
mod undecodable;
mod versions;
