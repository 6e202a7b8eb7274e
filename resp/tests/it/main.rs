//! Tests of the codec's public interface: requests and replies as servers and clients use them.

mod client;
mod fuzzed;
mod pieces;
mod replies;
mod request_limits;
mod request_properties;

#[global_allocator]
static COUNTING: test_support::allocations::Counting = test_support::allocations::Counting(drop);
