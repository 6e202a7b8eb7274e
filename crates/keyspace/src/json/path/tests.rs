//! Paths and what they select, with the answers of RedisJSON 2.8.

use super::Path;
use crate::budget::Budget;
use crate::json::document_budget::DocumentBudget;
use crate::json::{parse, print};

/// The selected values as text, or the error.
fn selected(document: &str, path: &str) -> String {
    let root = parse::value(document.as_bytes()).unwrap();
    let path = match Path::parse(path.as_bytes(), &Budget::new()) {
        Ok(path) => path,
        Err(resp::Reply::Error(error)) => return error.into_owned(),
        Err(other) => panic!("{other:?}"),
    };
    let Ok(found) = path.select(&root, &DocumentBudget::new(&Budget::new(), 0)) else {
        return "too much".to_owned();
    };
    let texts = found.into_iter().map(|node| print::text(node).unwrap());
    let texts: Vec<String> = texts.map(|text| String::from_utf8(text).unwrap()).collect();
    texts.join(" ")
}

#[test]
fn paths_select_what_they_select_in_redis() {
    const DOCUMENT: &str = r#"{"a":1,"b":[10,11,12,13,14,15],"c":{"d":{"e":[1,{"a":5}]},"a":9},
        "x y":3,"a-b":4,"it's":6,"$":12}"#;
    for (path, expected) in [
        ("$.a", "1"),
        ("$. a ", "1"),
        ("a", "1"),
        (".c.a", "9"),
        ("$ ", "12"),
        ("$.a-b", "4"),
        ("$['x y']", "3"),
        ("$.['x y']", "3"),
        (r"$['it\'s']", "6"),
        ("$['a','nope' , \"a\"]", "1 1"),
        ("$.b[-1]", "15"),
        ("$.b[-7]", "10"),
        ("$.b[6]", ""),
        ("$.b[2,1,1]", "12 11 11"),
        ("$.b[1 : 3]", "11 12"),
        ("$.b[-4:-2]", "12 13"),
        ("$.b[-100:2]", "10 11"),
        ("$.b[3:1]", ""),
        ("$.b[1::2]", "11 13 15"),
        ("$.b[0:6:99]", "10"),
        ("$.b[99999999999999999999]", ""),
        ("$..a", "1 9 5"),
        ("$..['a','e']", r#"1 9 [1,{"a":5}] 5"#),
        ("$..[0]", "10 1"),
        ("$..e..a", "5"),
        ("$.c..*..a", "5 5 5"),
        ("$.a.*", ""),
        ("$.a[0]", ""),
    ] {
        assert_eq!(selected(DOCUMENT, path), expected, "{path}");
    }
}

#[test]
fn filters_hold_when_they_hold_in_redis() {
    const DOCUMENT: &str = r#"{"o":[{"p":5,"n":"ab","z":null,"l":[1,2]},{"p":12.5,"n":"b","l":[3]},
        {"p":5.0,"n":"AB"},{"p":"5"},7,"s",null,true],"lim":6,"re":"a.*"}"#;
    let all = selected(DOCUMENT, "$.o[*]");
    let [first, second, third, fourth] = [0, 1, 2, 3].map(|index| {
        let path = format!("$.o[{index}]");
        selected(DOCUMENT, &path)
    });
    for (filter, expected) in [
        ("(@.z)", first.clone()),
        ("@.z==null", first.clone()),
        ("(@.p==5)", format!("{first} {third}")),
        ("(@.p<$.lim)", format!("{first} {third}")),
        ("(5<@.p)", second.clone()),
        ("(@.p>'4')", fourth),
        ("(@.n!='b' && @.n)", format!("{first} {third}")),
        ("(@.n=='ab' || @.n=='b' && @.p==5)", first.clone()),
        ("((@.n=='ab' || @.n=='b') && @.p>5)", second.clone()),
        ("(@.l[*]>1)", second),
        ("(@.l[?(@==2)])", first.clone()),
        ("(@.nope==@.nope)", String::new()),
        ("(@.nope!=@.nope)", all.clone()),
        ("(false)", all),
        ("(@.n=~'^a')", first.clone()),
        ("(@.n=~'(?i)^A')", format!("{first} {third}")),
        ("(@.n=~$.re)", first),
        ("(@.n=~'(')", String::new()),
        ("(@>='s')", r#""s""#.to_owned()),
        ("(@==7)", "7".to_owned()),
    ] {
        assert_eq!(selected(DOCUMENT, &format!("$.o[?{filter}]")), expected, "{filter}");
    }
    // A scalar is tested itself.
    assert_eq!(selected(DOCUMENT, "$.lim[?(@==6)]"), "6");
}

#[test]
fn errors_name_the_position_and_what_was_expected() {
    for (path, position, expected) in [
        ("$.", 2, "<string>, '*'"),
        ("$...a", 3, "<string>, '*'"),
        ("$.x y", 4, "EOI, '..'"),
        ("$['é'] x", 8, "EOI, '..'"),
        ("$.b[", 4, "'<string>[,<string>,...]', '<number>', ['start:end:steps'], '*'"),
        ("$.b[*,1]", 4, "'<string>[,<string>,...]', '<number>', ['start:end:steps']"),
        ("$['a',0]", 2, "'<number>', ['start:end:steps']"),
        ("$.b[01]", 4, "['start:end:steps']"),
        ("$.b[1,x]", 6, "'<number>'"),
        ("$.b[:2", 4, "'<number>'"),
        ("$.b[1:2", 3, "EOI, '..'"),
        ("$.b[::0]", 6, "pos_number"),
        ("$.b[?()]", 6, "single_filter"),
        ("$.b[?(@.a x)]", 10, "ge, gt, le, lt, eq, ne, re, and, or, '..'"),
        ("$.b[?(@.a==1", 12, "and, or"),
        ("$.b[?(@.a==@.b x)]", 15, "and, or, '..'"),
    ] {
        let (before, after) = path.split_at(position);
        let shown = match after {
            "" => format!("{before} <<<<----"),
            after => format!("{before} ---->>>> {after}"),
        };
        let error = format!(
            "Error occurred on position {position}, \"{shown}\", expected one of the following: {expected}."
        );
        assert_eq!(selected("{}", path), error, "{path}");
    }
}

#[test]
fn a_short_path_cannot_cause_unlimited_work() {
    let deep = ["[".repeat(100), "[1,1,1,1,1,1,1,1,1,1]".to_owned(), "]".repeat(100)].concat();
    assert_eq!(selected(&deep, "$..*..*..*..*..*..*"), "too much");
    assert_eq!(selected(&deep, "$..*..*..*..*..*..*..nope"), "too much");
}

#[test]
fn paths_are_limited_in_length_and_nesting() {
    let error = "ERR the path is too long or nested too deeply";
    let paths = [
        format!("${}", ".a".repeat(10_000)),
        format!("$[?{}", "(".repeat(10_000)),
        format!("${}", "[?(@".repeat(10_000)),
    ];
    for path in paths {
        assert_eq!(selected("{}", &path), error);
    }
    // The deepest evaluation that is allowed must fit into the stack of a thread.
    let deep = ["[".repeat(127), "]".repeat(127)].concat();
    let filter = "$..[?($..[?($..[?($..[?($..a==1)]==1)]==1)]==1)]";
    let found = selected(&deep, filter);
    assert!(found.is_empty() || found == "too much", "{found}");
}
