//! How `belay init` sets up a fence device: with the real agents, against `sushy-emulator` and `ipmi_sim`.

use crate::setup::Host;
use std::fs;

/// Shell functions for the scripts below. `init` prints what the command has said, and the device that it has stored.
const FUNCTIONS: &str = r#"
cd "$HOST"; unset https_proxy HTTPS_PROXY REQUESTS_CA_BUNDLE CURL_CA_BUNDLE SSL_CERT_FILE
SUSHY=/usr/local/lib/belay-tests/sushy/bin
printf '%s\n' 'se"c\ret' >password; echo other >wrong; servers=
trap 'kill $servers' EXIT
init() {
  rm -f /etc/cluster/cluster.conf; printf '\n== %s\n' "$1"; shift
  belay init --yes --address 192.0.2.11 "$@" 2>&1 || true
  ! test -e /etc/cluster/cluster.conf || grep '<fencedevice ' /etc/cluster/cluster.conf
}
bmc() { name=$1; shift; init "$name" --bmc 192.0.2.12 --bmc-user fence --bmc-password-file "$@"; }
redfish() {
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=bmc -keyout key -out certificate \
    -addext subjectAltName=IP:192.0.2.12 2>log
  fingerprint=$(openssl x509 -in certificate -noout -fingerprint -sha256 | cut -d= -f2)
  $SUSHY/python -c 'import bcrypt; print("fence:" + bcrypt.hashpw(open("password", "rb").read().strip(), bcrypt.gensalt(4)).decode())' >users
  echo "SUSHY_EMULATOR_AUTH_FILE = 'users'
SUSHY_EMULATOR_FAKE_SYSTEMS = [dict(uuid=it, name='blade-' + it, power_state=it[:-1]) for it in '$1'.split()]" >settings
  $SUSHY/sushy-emulator --config settings --fake -i 192.0.2.12 -p 443 --ssl-certificate certificate --ssl-key key >log 2>&1 &
  servers="$servers $!"
  curl --silent --insecure --retry 100 --retry-delay 1 --retry-connrefused https://192.0.2.12/redfish/v1/ >root
  openssl req -x509 -key key -subj /CN=other -out /etc/ssl/certs/ca-certificates.crt
}
ipmi() {
  printf '#!/bin/sh\necho power:1\n' >chassis; chmod 755 chassis; mkdir simulator
  printf '%s\n' 'name "bmc"' 'set_working_mc 0x20' 'startlan 1' 'addr 192.0.2.12 623' 'priv_limit admin' \
    'guid be1a0000000000000000000000000623' endlan "chassis_control \"$HOST/chassis\"" \
    'user 2 true "fence" "other" admin 10 none md2 md5 straight' >lan.conf
  printf '%s\n' 'mc_setbmc 0x20' 'mc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02' 'mc_enable 0x20' >commands
  ipmi_sim -c lan.conf -f commands -s simulator -n >ipmi.log 2>&1 &
  servers="$servers $!"
}
"#;

/// Runs a script, and checks that the output of each named `init` has all the texts of its row. A text that begins with
/// `!` must be missing.
fn check(script: &str, expected: &[(&str, &[&str])]) {
    let host = Host::new("node1");
    fs::create_dir(host.path("etc/ssl/certs")).unwrap();
    let ended = host.run(&format!("{FUNCTIONS}{script}"));
    for (name, texts) in expected {
        let said = ended.out.split("\n== ").find(|part| part.lines().next() == Some(name));
        let said = said.unwrap_or_else(|| panic!("{name} has not run: {ended}"));
        for text in *texts {
            let holds = text.strip_prefix('!').map_or(said.contains(text), |text| !said.contains(text));
            assert!(holds, "{text}: {said}");
        }
    }
}

const NO_DEVICE: &str = "!<fencedevice";

#[test]
#[ignore = "needs root"]
fn a_redfish_bmc_gets_the_password_only_once_its_certificate_is_accepted() {
    let script = r#"
redfish On1
bmc unknown password
bmc mismatch password --bmc-fingerprint "$(printf %064d 0)"
printf '\n== requests\n'; cat log
bmc login wrong --bmc-fingerprint "$fingerprint"
bmc accepted password --bmc-fingerprint "$(echo "$fingerprint" | tr -d : | tr A-F a-f)"
# Another machine answers when the command fetches the certificate.
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=bmc -keyout other.key -out other 2>other.log
shown=$(openssl x509 -in other -noout -fingerprint -sha256 | cut -d= -f2)
printf '%s\n' '#!/bin/sh' "test \$1 != s_client || exec cat $HOST/other" 'exec /usr/bin/openssl "$@"' >bin/openssl; chmod 755 bin/openssl
bmc swapped password --bmc-fingerprint "$shown"; rm bin/openssl
cp certificate /etc/ssl/certs/ca-certificates.crt
bmc trusted password"#;
    let stored = r#"agent="fence_redfish" ipaddr="192.0.2.12" login="fence" passwd="se&quot;c\ret" systems_uri="/redfish/v1/Systems/On1""#;
    check(
        script,
        &[
            ("unknown", &["does not trust its Redfish certificate", "add: --bmc-fingerprint ", NO_DEVICE]),
            ("mismatch", &["not the one that you gave", NO_DEVICE]),
            ("requests", &["GET /redfish/v1/ ", "!Systems"]),
            ("login", &["Check the password", NO_DEVICE]),
            ("accepted", &[stored, r#"ssl_insecure="1" ssl_fingerprint="#, "compare the fingerprint"]),
            ("swapped", &["does not match pinned public key", NO_DEVICE]),
            ("trusted", &[stored, r#"ssl_secure="1""#, "!insecure"]),
        ],
    );
}

#[test]
#[ignore = "needs root"]
fn one_of_several_redfish_systems_is_never_guessed() {
    let script = r#"
redfish 'On1 On2 Off3'
bmc several password --bmc-fingerprint "$fingerprint"
for system in On2 Off3 On9; do bmc $system password --bmc-fingerprint "$fingerprint" --bmc-system /redfish/v1/Systems/$system; done
bmc path password --bmc-fingerprint "$fingerprint" --bmc-system On2
printf '\n== typed\n'
printf '%s\n' y 7 2 | script -qec 'belay init --cluster c --address 192.0.2.11 --second-address 192.0.2.12 --bmc 192.0.2.12 \
  --bmc-user fence --bmc-password-file password' screen || true
grep '<fencedevice ' /etc/cluster/cluster.conf"#;
    let second = r#"systems_uri="/redfish/v1/Systems/On2""#;
    check(
        script,
        &[
            ("several", &["2: /redfish/v1/Systems/On", ", Name blade-On2", "--bmc-system URI", NO_DEVICE]),
            ("On2", &[second]),
            ("Off3", &["switches another machine than node1", NO_DEVICE]),
            ("On9", &["HTTP status 404", NO_DEVICE]),
            ("path", &["is not a path", NO_DEVICE]),
            (
                "typed",
                &[
                    "checks compare the fingerprint first",
                    "The number of node1: The number of node1: ",
                    r#"systems_uri="/redfish/v1/Systems/On"#,
                ],
            ),
        ],
    );
}

/// `ipmi_sim` does not enforce an account's privilege limit, so a wrapper around the agent refuses the higher level.
#[test]
#[ignore = "needs root"]
fn a_bmc_with_both_protocols_is_used_over_ipmi_also_with_an_operators_account() {
    let script = r#"
ipmi; redfish On1
bmc administrator wrong
bmc chosen password --bmc-protocol redfish --bmc-fingerprint "$fingerprint"
printf '%s\n' '#!/bin/sh' 'input=$(cat); echo "$input" | grep -qx privlvl=operator || exit' \
  'echo "$input" | /usr/sbin/fence_ipmilan' >bin/fence_ipmilan; chmod 755 bin/fence_ipmilan
bmc operator wrong
bmc fallback password --bmc-fingerprint "$fingerprint""#;
    let stored = r#"name="bmc-node1" agent="fence_ipmilan" ipaddr="192.0.2.12" login="fence" passwd="other" lanplus="1" cipher="3""#;
    check(
        script,
        &[
            ("administrator", &[&format!("{stored}/>"), "!edfish"]),
            ("chosen", &["fence_redfish"]),
            ("operator", &[&format!(r#"{stored} privlvl="operator"/>"#)]),
            ("fallback", &[r#"agent="fence_redfish""#]),
        ],
    );
}

#[test]
#[ignore = "needs root"]
fn ipmi_stops_at_a_wrong_password_and_refuses_a_machine_that_is_off() {
    let script = r#"
ipmi
printf '%s\n' '#!/bin/sh' 'tee -a $HOST/input | /usr/sbin/fence_ipmilan' >bin/fence_ipmilan; chmod 755 bin/fence_ipmilan
bmc mistyped password --bmc-protocol ipmi; echo "logins: $(grep -c cipher=3 input)"
sed -i s/power:1/power:0/ chassis
bmc off wrong"#;
    check(
        script,
        &[
            ("mistyped", &["Check the password", "logins: 1", NO_DEVICE]),
            ("off", &["switches another machine than node1", NO_DEVICE]),
        ],
    );
}

#[test]
#[ignore = "needs root"]
fn any_other_agent_is_tested_and_gets_no_secret_from_the_command_line() {
    let script = r#"
ipmi
agent() { name=$1; shift; init "$name" --fence-agent fence_ilo4 --fence-setting ip=192.0.2.12 --fence-setting cipher=3 \
  --fence-setting username=fence --fence-setting "$@"; }
agent visible password=other
agent misspelt plgu=1
agent refused password_from_file=password
agent works password_from_file=wrong
init missing --fence-agent fence_none
init guessing --fence-agent fence_redfish --fence-setting ip=192.0.2.12"#;
    check(
        script,
        &[
            ("visible", &["password_from_file=FILE", NO_DEVICE]),
            ("misspelt", &["fence_ilo4 has no setting plgu", NO_DEVICE]),
            ("refused", &["the device of fence_ilo4 cannot be used", NO_DEVICE]),
            (
                "works",
                &[
                    r#"name="fence-node1" agent="fence_ilo4" ip="192.0.2.12" cipher="3" username="fence" password="other""#,
                ],
            ),
            ("missing", &["fence_none is not installed", NO_DEVICE]),
            ("guessing", &["without systems_uri", NO_DEVICE]),
        ],
    );
}
