use keyspace::Args;
use proptest::prelude::*;

use super::*;
use crate::commands::{self, catalog};

/// A user with these rules.
fn user(rules: &str) -> User {
    let mut user = User::new(catalog(), b"u", 1, false);
    let rules: Vec<&[u8]> = rules.split(' ').map(str::as_bytes).collect();
    user.apply_all(&rules, false).unwrap();
    user
}

fn refused(rules: &str) -> String {
    let mut user = User::new(catalog(), b"u", 1, false);
    let rules: Vec<&[u8]> = rules.split(' ').map(str::as_bytes).collect();
    user.apply_all(&rules, false).unwrap_err().to_string()
}

fn described(rules: &str) -> String {
    String::from_utf8(user(rules).describe()).unwrap()
}

fn allowed(user: &User, line: &str) -> Result<(), Denied> {
    let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    let args: Args<'_> = &args;
    user.check(commands::lookup(args).unwrap().spec(), args)
}

#[test]
fn descriptions_contain_the_rules() {
    let cases = [
        ("", "resetchannels -@all"),
        ("on nopass +@all ~* &*", "~* &* +@all"),
        ("+@all -client|kill", "resetchannels +@all -client|kill"),
        ("+client|id +SELECT|a", "resetchannels -@all +client|id +select|a"),
        ("+get +set -get +@read", "resetchannels -@all +set -get +@read"),
        ("+client|id -config +client", "resetchannels -@all -config +client"),
        ("%R~a %W~a %R~b %W~c ~d", "~a %R~b %W~c ~d resetchannels -@all"),
        ("&a &b* &a", "resetchannels &a &b* -@all"),
        (
            "+get (+set ~x) ( +@read %R~* )",
            "resetchannels -@all +get (~x resetchannels -@all +set) (%R~* resetchannels -@all +@read)",
        ),
        ("(+get) clearselectors", "resetchannels -@all"),
    ];
    for (rules, expected) in cases {
        let described_rules = described(rules);
        let (flags, found) = described_rules.split_once("sanitize-payload ").unwrap();
        assert_eq!(found, expected, "{rules}");
        assert_eq!(described(&described_rules), described_rules, "{rules}: parsed again");
        assert_eq!(flags, if rules.contains("nopass") { "on nopass " } else { "off " }, "{rules}");
    }
    assert_eq!(
        described("skip-sanitize-payload on"),
        "on skip-sanitize-payload resetchannels -@all"
    );
}

#[test]
fn invalid_rules_fail_with_redis_errors() {
    let cases = [
        ("+nope", "'+nope': Unknown command or category name in ACL"),
        ("-@nope", "'-@nope': Unknown command or category name in ACL"),
        ("+config|nope", "'+config|nope': Unknown command or category name in ACL"),
        ("+config|get|x", "'+config|get|x': Allowing first-arg of a subcommand is not supported"),
        ("+debug|", "'+debug|': Syntax error"),
        ("nope", "'nope': Syntax error"),
        ("%X~a", "'%X~a': Syntax error"),
        ("%~a", "'%~a': Syntax error"),
        (
            "#abc",
            "'#abc': The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters",
        ),
        ("<abc", "'<abc': The password you are trying to remove from the user does not exist"),
        (
            "(+get &* &a)",
            "'(+get &* &a)': Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does \
             not have any effect. Try 'resetchannels' to start with an empty list of channels",
        ),
    ];
    for (rules, expected) in cases {
        assert_eq!(refused(rules), format!("Error in ACL SETUSER modifier {expected}"));
    }
    assert!(refused("~* ~a").contains("Try 'resetkeys'"));
    assert_eq!(refused("(+get +set"), "Unmatched parenthesis in acl selector starting at '(+get'.");
    assert!(refused(")").contains("Syntax error"));
}

#[test]
fn passwords_are_kept_as_digests() {
    let mut user = user("on >one >two");
    assert!(
        user.accepts_password(b"one")
            && user.accepts_password(b"two")
            && !user.accepts_password(b"three")
    );
    assert!(!String::from_utf8(user.describe()).unwrap().contains("one"));
    user.apply(b"<one", false).unwrap();
    assert!(!user.accepts_password(b"one"));
    user.apply(format!("!{}", sha256_hex(b"two")).as_bytes(), false).unwrap();
    assert!(!user.accepts_password(b"two") && !user.accepts_password(b""));
    user.apply(b"nopass", false).unwrap();
    assert!(user.accepts_password(b"anything"));
    user.apply(b"off", false).unwrap();
    assert!(!user.accepts_password(b"anything"));
}

#[test]
fn commands_keys_and_channels_are_checked() {
    let bob = user("+@all -@dangerous +select|0 -select ~own:* %R~r* %W~w* &c* &news.*");
    let cases = [
        ("get own:1", Ok(())),
        ("get r1", Ok(())),
        ("set r1 x", Err(Denied::Key(1))),
        ("get w1", Err(Denied::Key(1))),
        ("copy r1 w1", Ok(())),
        ("copy w1 r1", Err(Denied::Key(1))),
        ("mset own:1 a other b", Err(Denied::Key(3))),
        ("exists w1", Ok(())),
        ("keys *", Err(Denied::Command)),
        ("config get x", Err(Denied::Command)),
        ("auth x", Ok(())),
        ("publish c1 x", Ok(())),
        ("spublish d x", Err(Denied::Channel(1))),
        ("subscribe c1 d", Err(Denied::Channel(2))),
        ("unsubscribe d", Ok(())),
        ("psubscribe news.*", Ok(())),
        ("psubscribe news.a*", Err(Denied::Channel(1))),
    ];
    for (line, expected) in cases {
        assert_eq!(allowed(&bob, line), expected, "{line}");
    }
    let zero = user("+select|0");
    assert_eq!(
        (allowed(&zero, "select 0"), allowed(&zero, "select 1")),
        (Ok(()), Err(Denied::Command))
    );
}

#[test]
fn one_selector_must_allow_all_of_a_command() {
    let two = user("(+@all %R~r*) (+@all %W~w*)");
    assert_eq!(allowed(&two, "get r"), Ok(()));
    assert_eq!(allowed(&two, "lpush w 1"), Ok(()));
    assert_eq!(allowed(&two, "copy r w"), Err(Denied::Key(2)));
    let mget = user("+mget ~key (+mget ~key ~other)");
    assert_eq!(allowed(&mget, "mget other third"), Err(Denied::Key(2)));
    assert!(!two.is_unlimited() && user("(+@all ~* &*)").is_unlimited());
}

#[test]
fn a_user_with_an_unknown_rule_has_no_permissions() {
    let record = |rules: &[u8]| UserRecord { name: b"u".into(), id: 3, rules: rules.into() };
    let known = User::of_record(catalog(), &record(b"on nopass ~* &* +@all -laterversion"));
    assert!(known.accepts_password(b"") && allowed(&known, "get k").is_ok());
    let unknown = User::of_record(catalog(), &record(b"on nopass ~* &* +@all later-flag"));
    assert!(!unknown.accepts_password(b"") && allowed(&unknown, "get k").is_err());
}

proptest! {
    /// A description always parses back to the same permissions.
    #[test]
    fn descriptions_parse_back_to_the_same_user(
        rules in proptest::collection::vec((any::<bool>(), any::<bool>(), any::<u16>()), 0..12),
    ) {
        let mut user = User::new(catalog(), b"u", 1, false);
        for (adds, category, which) in rules {
            let sign = if adds { '+' } else { '-' };
            let which = usize::from(which);
            let rule = match category {
                true => format!("{sign}@{}", catalog().categories[which % catalog().categories.len()]),
                false => format!("{sign}{}", catalog().entries[which % catalog().entries.len()].name),
            };
            user.apply(rule.as_bytes(), false).unwrap();
        }
        let again = User::of_record(catalog(), &user.to_record());
        prop_assert!(again == user, "{}", String::from_utf8_lossy(&user.describe()));
    }
}

#[test]
fn rules_that_would_parse_back_differently_are_refused() {
    for rules in [&[&b"+get|x +@all"[..]], &[b"(+get +set ~a))"], &[b"(~f(x) +get)"]] {
        let mut user = User::new(catalog(), b"u", 1, false);
        assert!(user.apply_all(rules, false).is_err(), "{:?}", rules[0].escape_ascii().to_string());
    }
}

#[test]
fn commands_without_arguments_can_be_checked() {
    let user = user("on nopass +@all ~k*");
    for name in ["publish", "spublish", "sort", "georadius", "get", "eval", "xread"] {
        assert_eq!(allowed(&user, name), Ok(()), "{name}");
    }
}

#[test]
fn rules_about_absent_commands_are_kept_and_change_nothing() {
    let rules = "+@all -@array -VADD +ft.debug -client|capa (+ts.add)";
    let kept =
        "resetchannels +@all -@array -vadd +ft.debug -client|capa (resetchannels -@all +ts.add)";
    assert!(described(rules).ends_with(kept), "{}", described(rules));
    assert_eq!(
        User::of_record(catalog(), &user(rules).to_record()).describe(),
        user(rules).describe()
    );
    assert_eq!(allowed(&user("+vadd +@search ~*"), "get k"), Err(Denied::Command));
    for misspelt in ["-vad", "-json.sett", "-@arrays", "-ft.a)"] {
        assert!(refused(misspelt).contains("Unknown command"), "{misspelt}");
    }
    let others = catalog().entries.iter().filter(|listed| !listed.name.starts_with("ft."));
    let mut names = others.map(|listed| listed.name.as_bytes());
    assert_eq!(names.find(|name| crate::acl::absent::is_named(name)), None);
}

#[test]
fn categories_of_probabilistic_types_stand_for_their_commands() {
    let without = user("+@all ~* -@bloom");
    assert_eq!(allowed(&without, "bf.add k a"), Err(Denied::Command));
    assert_eq!(allowed(&without, "cf.add k a"), Ok(()));
    assert!(described("+@topk").contains(" +topk.add"));
}

#[test]
fn a_limit_to_some_databases_is_refused() {
    assert_eq!(described("alldbs (ALLDBS +get)"), described("(+get)"));
    for rule in ["db=0", "DB=0,1", "resetdbs", "(db=1)"] {
        assert!(refused(rule).contains(&format!("'{rule}': Ringfort cannot limit")), "{rule}");
    }
}

#[test]
fn guests_may_ask_sentinel_but_see_no_data() {
    let may = |line: &str| {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        User::sentinel_guest(catalog())
            .check(commands::lookup(&args).unwrap().spec(), &args)
            .is_ok()
    };
    for allowed in [
        "sentinel get-master-addr-by-name m",
        "sentinel get-primary-addr-by-name m",
        "sentinel masters",
        "sentinel primaries",
        "subscribe +switch-master +replica-reconf-done",
        "psubscribe [-+]sdown +slave",
        "ping",
    ] {
        assert!(may(allowed), "{allowed}");
    }
    for refused in [
        "get k",
        "publish +switch-master x",
        "subscribe +switch-master news",
        "psubscribe *",
        "psubscribe [-+]*",
        "sentinel set m quorum 1",
        "client list",
        "cluster nodes",
        "info",
    ] {
        assert!(!may(refused), "{refused}");
    }
}
