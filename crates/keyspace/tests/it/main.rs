//! Tests of the keyspace's public interface: its commands, and its guarantees about time, pins and
//! replicas.

mod argument_memory;
mod budget_of_basic_types;
mod budget_of_other_types;
mod counts;
mod discards;
mod drafts;
mod events;
mod families;
mod fuzzed;
mod generator;
mod growth;
mod hashes;
mod in_flight;
mod index_memory;
mod json;
mod large;
mod levels;
mod long_strings;
mod moves;
mod parts;
mod payloads;
mod pins;
mod query_memory;
mod random_log;
mod repeated_modules;
mod replicas;
mod reply;
mod reply_memory;
mod reply_sizes;
mod scans;
mod sets;
mod sorts;
mod stories;
mod streams;
mod threads;
mod time;
mod world;
mod zsets;

#[global_allocator]
static COUNTING: test_support::allocations::Counting =
    test_support::allocations::Counting(base::count_allocation);
