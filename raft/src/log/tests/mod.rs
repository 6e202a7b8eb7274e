//! The log's tests: openraft's suite, crashes at every operation, damage, failures, reading back.

mod crash;
mod damage;
mod failure;
mod formats;
mod journal;
mod old;
mod reading;
mod script;
mod suite;
mod waiting;
