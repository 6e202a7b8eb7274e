//! Random choices that a seed reproduces.

pub use test_support::Random;

/// The seed in `COMPAT_SEED`, else one from the clock. The caller has to print it.
pub fn seed() -> u64 {
    match number_from("COMPAT_SEED") {
        Some(seed) => seed,
        None => {
            let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
            since.map_or(1, |elapsed| elapsed.as_nanos() as u64)
        }
    }
}

/// A number in an environment variable.
pub fn number_from(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable}={text} is not a number")))
}
