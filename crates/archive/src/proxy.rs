//! Which proxy leads to a host, as `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` say, in either case.
//!
//! Leaves out: SOCKS, and proxies that are themselves reached over TLS.

use http::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use object_store::{ClientConfigKey, ClientOptions};

/// Where a machine or pod asks for its own credentials. A proxy would get those of its own machine, or none.
const NEVER_PROXIED: &str = "169.254.0.0/16,fd00:ec2::/32,metadata.google.internal";

/// This variable has to be corrected. Its value is not shown, since it may contain a password.
#[derive(Debug, thiserror::Error)]
#[error(
    "{variable} is not the address of an HTTP proxy: write http://HOST:PORT, or http://USER:PASSWORD@HOST:PORT"
)]
pub(crate) struct InvalidProxy {
    variable: &'static str,
}

/// The proxies of this process.
#[derive(Debug)]
pub(crate) struct Proxies(Matcher);

impl Proxies {
    /// Reads the environment. The options have a provider's own variables, such as `AWS_PROXY_URL`, which come first.
    pub(crate) fn from_env(options: &ClientOptions) -> Result<Proxies, InvalidProxy> {
        Proxies::read(|name| {
            let key = match name {
                "NO_PROXY" => ClientConfigKey::ProxyExcludes,
                _ => ClientConfigKey::ProxyUrl,
            };
            let variables = [name, &name.to_lowercase()].map(|name| std::env::var(name).ok());
            let mut given = options.get_config_value(&key).into_iter();
            given.next().or(variables.into_iter().flatten().find(|value| !value.is_empty()))
        })
    }

    fn read(variable: impl Fn(&str) -> Option<String>) -> Result<Proxies, InvalidProxy> {
        let excluded = variable("NO_PROXY").unwrap_or_default();
        // The matcher takes `*` for all names, but not for addresses.
        if excluded.split(',').any(|host| host.trim() == "*") {
            return Ok(Proxies(Matcher::builder().build()));
        }
        let proxy = |name| match variable(name) {
            Some(address) if !is_usable(&address) => Err(InvalidProxy { variable: name }),
            address => Ok(address.unwrap_or_default()),
        };
        let matcher = Matcher::builder().https(proxy("HTTPS_PROXY")?).http(proxy("HTTP_PROXY")?);
        Ok(Proxies(matcher.no(format!("{NEVER_PROXIED},{excluded}")).build()))
    }

    /// The proxy for an address; `None`: it is reached directly.
    pub(crate) fn proxy_for(&self, address: &Uri) -> Option<Intercept> {
        self.0.intercept(address)
    }
}

/// The matcher ignores what it does not understand, and requests would then bypass the proxy.
fn is_usable(proxy: &str) -> bool {
    let any = Uri::from_static("http://storage");
    let understood = Matcher::builder().http(proxy).build().intercept(&any);
    understood.is_some_and(|proxy| proxy.uri().scheme_str() == Some("http"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxy_to(address: &'static str, variables: &[(&str, &str)]) -> Result<String, InvalidProxy> {
        let value = |name: &str| Some(variables.iter().find(|one| one.0 == name)?.1.to_owned());
        let proxy = Proxies::read(value)?.proxy_for(&Uri::from_static(address));
        Ok(proxy.map_or("none".into(), |proxy| proxy.uri().to_string()))
    }

    #[test]
    fn the_scheme_chooses_the_proxy_unless_the_host_is_excluded() {
        let all = [("HTTPS_PROXY", "a:1"), ("HTTP_PROXY", "http://b:2"), ("NO_PROXY", ".inside")];
        assert_eq!(proxy_to("https://storage", &all).unwrap(), "http://a:1/");
        assert_eq!(proxy_to("http://storage", &all).unwrap(), "http://b:2/");
        assert_eq!(proxy_to("https://storage.inside", &all).unwrap(), "none");
        assert_eq!(proxy_to("https://127.0.0.1", &[all[0], ("NO_PROXY", "*")]).unwrap(), "none");
    }

    #[test]
    fn a_proxy_that_cannot_be_used_is_refused_without_its_password() {
        for proxy in ["socks5://me:secret@a:1", "https://me:secret@a:1", "me:secret at a"] {
            let why =
                proxy_to("https://storage", &[("HTTPS_PROXY", proxy)]).unwrap_err().to_string();
            assert!(why.starts_with("HTTPS_PROXY is not") && !why.contains("secret"), "{why}");
        }
    }
}
