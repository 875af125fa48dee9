//! Keeps the password of a BMC from those who can list the processes, or can answer at the BMC's address.

use crate::model::KnownAgent;
use belay_proto::value::bracketed;
use std::path::Path;

/// The program that Belay installs beside its agents, and that IPMI agents run in place of `ipmitool`.
pub const IPMITOOL_WRAPPER: &str = "run-ipmitool";
/// Belay's own attribute of a fence device: the SHA-256 fingerprint of its certificate. No agent gets it.
pub const FINGERPRINT: &str = "ssl_fingerprint";

const PASSWORD: [&str; 2] = ["passwd", "password"];
const PASSWORD_SCRIPT: [&str; 2] = ["passwd_script", "password_script"];

/// What an agent is started with.
#[derive(Clone, PartialEq, Eq)]
pub struct Input {
    /// Its standard input.
    pub text: String,
    /// A variable for its environment, which only root can read.
    pub variable: Option<(&'static str, String)>,
}

/// The input for an agent with these arguments.
///
/// IPMI agents put the password on the command line of `ipmitool`. So they get none, and run the `wrapper`, which finds it
/// in the environment. That is impossible with a program of the administrator's own, and with `sudo`.
#[must_use]
pub fn input(agent: &str, arguments: &[(String, String)], wrapper: Option<&Path>) -> Input {
    let mut passed = Vec::from_iter(arguments.iter().filter(|(key, _)| key != FINGERPRINT).cloned());
    // Only that status tells a refused login from a BMC that is starting.
    passed.extend(KnownAgent::named(agent).logs_http_status.then(|| ("verbose".to_owned(), "1".to_owned())));
    let has_own_program = value(arguments, &["ipmitool_path", "sudo", "use_sudo"]).is_some();
    let can_wrap = KnownAgent::named(agent).runs_ipmitool && !has_own_program;
    let Some(wrapper) = wrapper.and_then(Path::to_str).filter(|path| can_wrap && !path.contains(char::is_whitespace))
    else {
        return Input { text: super::text(&passed), variable: None };
    };
    // The agent prefers the script.
    let variable = [("BELAY_PASSWORD_SCRIPT", PASSWORD_SCRIPT), ("IPMI_PASSWORD", PASSWORD)]
        .into_iter()
        .find_map(|(name, keys)| Some((name, value(arguments, &keys)?.to_owned())));
    if variable.is_some() {
        passed.retain(|(key, _)| !is_one_of(key, &PASSWORD) && !is_one_of(key, &PASSWORD_SCRIPT));
        passed.extend(
            [("passwd", "unused"), ("ipmitool_path", wrapper)].map(|(key, it)| (key.to_owned(), it.to_owned())),
        );
    }
    Input { text: super::text(&passed), variable }
}

/// The address and port of a device whose certificate an administrator has confirmed, and that certificate's fingerprint.
#[must_use]
pub fn confirmed_certificate(arguments: &[(String, String)]) -> Option<(String, &str)> {
    let (address, fingerprint) = (value(arguments, &["ip", "ipaddr"])?, value(arguments, &[FINGERPRINT])?);
    let endpoint = match address.matches(':').count() {
        1 => address.to_owned(),
        _ => format!(
            "{}:{}",
            bracketed(address.trim_matches(['[', ']'])),
            value(arguments, &["ipport"]).unwrap_or("443")
        ),
    };
    Some((endpoint, fingerprint))
}

fn is_one_of(key: &str, names: &[&str]) -> bool {
    names.contains(&key.replace('-', "_").as_str())
}

/// A value as the agents' library reads it: the last one, without spaces at its end or quotes around it.
fn value<'a>(arguments: &'a [(String, String)], names: &[&str]) -> Option<&'a str> {
    let text = arguments.iter().rfind(|(key, _)| is_one_of(key, names))?.1.trim_end();
    Some(text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(text)).filter(|it| !it.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(text: &str) -> Vec<(String, String)> {
        text.split(',').filter_map(|pair| pair.split_once('=')).map(|(key, it)| (key.into(), it.into())).collect()
    }

    #[test]
    fn an_ipmi_agent_gets_its_password_only_if_nothing_else_can_take_it() {
        let wrapped = "ip=b\npasswd=unused\nipmitool_path=/w\n";
        for (agent, arguments, text, variable) in [
            ("fence_ipmilan", "password=old,ip=b,passwd=\"a b\" ", wrapped, Some(("IPMI_PASSWORD", "a b"))),
            ("fence_ilo3", "ip=b,passwd=a,password-script=cat f", wrapped, Some(("BELAY_PASSWORD_SCRIPT", "cat f"))),
            ("fence_ipmilan", "passwd=a,ipmitool_path=/own", "passwd=a\nipmitool_path=/own\n", None),
            ("fence_ipmilan", "ip=b", "ip=b\n", None),
            ("fence_redfish", "passwd=a,ssl_fingerprint=AB", "passwd=a\nverbose=1\n", None),
        ] {
            let found = input(agent, &pairs(arguments), Some(Path::new("/w")));
            assert_eq!((&*found.text, found.variable.as_ref().map(|(name, it)| (*name, &**it))), (text, variable));
        }
    }

    #[test]
    fn a_certificate_is_fetched_where_the_agent_will_connect() {
        for (arguments, endpoint) in
            [("ip=b", "b:443"), ("ip=b:1,ipport=2", "b:1"), ("ipaddr=[::1],ipport=2", "[::1]:2")]
        {
            let arguments = pairs(&format!("{arguments},ssl_fingerprint=AB"));
            assert_eq!(confirmed_certificate(&arguments), Some((endpoint.to_owned(), "AB")));
        }
    }
}
