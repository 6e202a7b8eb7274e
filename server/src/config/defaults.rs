//! Where a node listens if neither its arguments nor its file say so. Images set it by a variable: a container has to
//! be reachable from outside, whatever its arguments are.

use std::net::SocketAddr;

use super::ConfigError;

/// The address for clients unless another one is named. With it, `protected-mode` applies only if it is set, too.
const LISTEN_VARIABLE: &str = "RINGFORT_LISTEN";

/// Whether the variable is set.
pub(super) fn is_preset() -> bool {
    std::env::var_os(LISTEN_VARIABLE).is_some_and(|value| !value.is_empty())
}

/// The variable's address.
pub(super) fn listen() -> Result<Option<SocketAddr>, ConfigError> {
    listen_of(&std::env::var(LISTEN_VARIABLE).unwrap_or_default())
}

fn listen_of(value: &str) -> Result<Option<SocketAddr>, ConfigError> {
    let wrong = |_| {
        ConfigError::Combination(format!(
            "{LISTEN_VARIABLE} is an address like 0.0.0.0:6379, not '{value}'"
        ))
    };
    if value.is_empty() { Ok(None) } else { value.parse().map(Some).map_err(wrong) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_variable_is_an_address_or_refused() {
        assert_eq!(listen_of("").unwrap(), None);
        assert_eq!(listen_of("[::]:7000").unwrap().unwrap().port(), 7000);
        let error = listen_of("6379").unwrap_err().to_string();
        assert_eq!(error, "RINGFORT_LISTEN is an address like 0.0.0.0:6379, not '6379'");
    }
}
