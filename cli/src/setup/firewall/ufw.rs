//! Belay's rules in ufw, which have the comment `belay`. They are appended, so an administrator's rules come first.

use super::ports::Opening;
use super::rules::{Difference, Rule, run};
use std::collections::BTreeSet;

const PROGRAM: &str = "ufw";
const COMMENT: &str = "belay";

pub(super) fn is_active() -> bool {
    run(PROGRAM, &["status"]).is_ok_and(|said| said.starts_with("Status: active"))
}

pub(super) fn difference(openings: &BTreeSet<Opening>) -> Result<Difference, String> {
    Ok(compare(&run(PROGRAM, &["show", "added"])?, openings))
}

fn compare(listing: &str, openings: &BTreeSet<Opening>) -> Difference {
    let rule = |text: String| Rule { place: Vec::new(), text };
    let (mark, mut present, mut of_others) = (format!(" comment '{COMMENT}'"), BTreeSet::new(), BTreeSet::new());
    for line in listing.lines().filter_map(|line| line.strip_prefix("ufw ")) {
        let (text, _comment) = line.split_once(" comment '").unwrap_or((line, ""));
        if line.ends_with(&mark) {
            present.insert(rule(text.to_owned()));
        } else if let Some((_, packets)) = text.split_once(" from ") {
            // A rule that is limited to an interface or to forwarding matches other packets.
            let is_general = !text.starts_with("route ") && !text.contains(" in on ") && !text.contains(" out ");
            of_others.extend(is_general.then_some(packets));
        }
    }
    let packets =
        |(source, ports): &Opening| format!("{source} to any port {} proto {}", ports.text(':'), ports.protocol);
    // ufw replaces a rule that matches the same packets, even one that denies them. So leave those to their owner.
    let wanted = openings.iter().map(packets).filter(|packets| !of_others.contains(packets.as_str()));
    Difference::between(&present, &wanted.map(|packets| rule(format!("allow from {packets}"))).collect())
}

pub(super) fn change(difference: &Difference) -> Result<(), String> {
    for (verb, rules) in [(None, &difference.missing), (Some("delete"), &difference.surplus)] {
        for rule in rules {
            run(PROGRAM, &Vec::from_iter(verb.into_iter().chain(rule.text.split(' ')).chain(["comment", COMMENT])))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::setup::firewall::ports::Ports;

    #[test]
    fn an_administrators_rules_are_neither_replaced_nor_removed() {
        let listing = "Added user rules (see 'ufw status' for running firewall):\nufw allow 22/tcp\n\
                       ufw deny from 192.0.2.2 to any port 1 proto tcp comment 'keep it out for now'\n\
                       ufw allow in on eno2 from 192.0.2.2 to any port 2 proto tcp\n\
                       ufw allow from 192.0.2.2 to any port 3 proto tcp comment 'belay'\n\
                       ufw allow from 192.0.2.3 to any port 3 proto tcp comment 'belay'\n";
        let found = compare(listing, &[1, 2, 3].map(|port| ("192.0.2.2".parse().unwrap(), Ports::tcp(port))).into());
        let texts = |rules: Vec<Rule>| Vec::from_iter(rules.into_iter().map(|rule| rule.text));
        assert_eq!(texts(found.missing), ["allow from 192.0.2.2 to any port 2 proto tcp"]);
        assert_eq!(texts(found.surplus), ["allow from 192.0.2.3 to any port 3 proto tcp"]);
    }
}
