//! Commands and options that Redis and Valkey have got since 7.2, through the methods of each client
//! library. docs/reference/clients.md has the number of those that work.

use std::collections::{BTreeMap, BTreeSet};

use compat_tests::clients::programs::{CLIENTS, Client, Deployment};
use compat_tests::process::Process;

use super::page::compare;
use super::{Servers, run_job};

const BEGIN: &str =
    "<!-- made by the test of newer commands: RINGFORT_BLESS=1 cargo xtask test newer_commands -->";

/// The columns of the table, each with its commands, as the programs print them. No library has a
/// method for CLUSTERSCAN, COMMANDLOG, DELIFEQ and JSON.NUMPOWBY.
const FAMILIES: [(&str, &str); 7] = [
    (
        "hashes",
        "HEXPIRE, HPEXPIRE, HEXPIREAT, HPEXPIREAT, HTTL, HPTTL, HEXPIRETIME, HPEXPIRETIME, HPERSIST, \
         HGETEX, HSETEX, HGETDEL, HSCAN NOVALUES",
    ),
    (
        "strings",
        "MSETEX, DELEX, DIGEST, INCREX, SET IFEQ, SET IFNE, SET IFDEQ, SET IFDNE, \
         BITOP DIFF, BITOP DIFF1, BITOP ANDOR, BITOP ONE",
    ),
    (
        "streams",
        "XACKDEL, XDELEX, XNACK, XCFGSET, XADD KEEPREF, XADD DELREF, XADD ACKED, XADD IDMP, XADD IDMPAUTO, \
         XTRIM KEEPREF, XTRIM DELREF, XTRIM ACKED, XREADGROUP CLAIM, XREAD MAXCOUNT, XREAD MAXSIZE",
    ),
    ("lists and sets", "LMOVEM, BLMOVEM, SUNIONCARD, SDIFFCARD, ZSCAN NOSCORES, ZUNION COUNT"),
    ("server", "CLIENT KILL MAXAGE, CLIENT LIST MAXAGE, CLUSTER SLOT-STATS"),
    (
        "JSON",
        "JSON.SET, JSON.GET, JSON.MGET, JSON.MSET, JSON.MERGE, JSON.DEL, JSON.FORGET, JSON.CLEAR, \
         JSON.TYPE, JSON.RESP, JSON.TOGGLE, JSON.NUMINCRBY, JSON.NUMMULTBY, JSON.STRAPPEND, JSON.STRLEN, \
         JSON.ARRAPPEND, JSON.ARRINDEX, JSON.ARRINSERT, JSON.ARRLEN, JSON.ARRPOP, JSON.ARRTRIM, \
         JSON.OBJKEYS, JSON.OBJLEN",
    ),
    (
        "Bloom and others",
        "BF.ADD, BF.MADD, BF.EXISTS, BF.MEXISTS, BF.INSERT, BF.RESERVE, BF.INFO, BF.CARD, BF.SCANDUMP, \
         BF.LOADCHUNK, CF.ADD, CF.ADDNX, CF.COUNT, CF.DEL, CF.EXISTS, CF.INFO, CF.INSERT, CF.INSERTNX, \
         CF.LOADCHUNK, CF.MEXISTS, CF.RESERVE, CF.SCANDUMP, CMS.INCRBY, CMS.INFO, CMS.INITBYDIM, \
         CMS.INITBYPROB, CMS.MERGE, CMS.QUERY, TOPK.ADD, TOPK.COUNT, TOPK.INCRBY, TOPK.INFO, TOPK.LIST, \
         TOPK.QUERY, TOPK.RESERVE, TDIGEST.ADD, TDIGEST.BYRANK, TDIGEST.BYREVRANK, TDIGEST.CDF, \
         TDIGEST.CREATE, TDIGEST.INFO, TDIGEST.MAX, TDIGEST.MERGE, TDIGEST.MIN, TDIGEST.QUANTILE, \
         TDIGEST.RANK, TDIGEST.RESET, TDIGEST.REVRANK, TDIGEST.TRIMMED_MEAN",
    ),
];

/// Methods that do not work because of the library: the client, the command, and why.
const KNOWN_FAILURES: [(&str, &str, &str); 0] = [];
/// It sends any command, so it has no methods.
const WITHOUT_METHODS: &str = "hiredis";

/// The commands that a client has methods for, and whether they work in all runs.
type Results = BTreeMap<String, bool>;

#[test]
#[ignore = "cargo xtask long: clients"]
fn newer_commands_work_through_the_methods_of_client_libraries() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let servers = Servers::start(1);
    let mut unexpected = Vec::new();
    let mut table = header();
    let mut untried: BTreeSet<&str> =
        FAMILIES.iter().flat_map(|(_, all)| all.split(", ")).collect();
    let mut is_complete = true;
    for client in CLIENTS.iter().filter(|client| client.name != WITHOUT_METHODS) {
        let runs = run_job("newer", client, &servers, dir.path());
        if runs.is_empty() {
            is_complete = false;
            continue;
        }
        let results = results(client, &runs, &mut unexpected);
        untried.retain(|&name| !results.contains_key(name));
        table.push_str(&row(client, &results));
    }
    println!("{table}");
    assert!(unexpected.is_empty(), "unexpected results:\n{}", unexpected.join("\n"));
    assert!(!is_complete || untried.is_empty(), "no client tries {untried:?}");
    compare(BEGIN, &table, is_complete);
}

/// Summarizes a client's runs, and collects unexpected outcomes.
fn results(
    client: &Client,
    runs: &[(Deployment, u8, Process)],
    unexpected: &mut Vec<String>,
) -> Results {
    let logs: Vec<String> = runs.iter().map(|(_, _, process)| process.log()).collect();
    let printed: Vec<BTreeMap<&str, &str>> = logs.iter().map(|log| outcomes(log)).collect();
    let names = printed.iter().flat_map(BTreeMap::keys);
    let mut results: Results = names.map(|&name| (name.to_owned(), true)).collect();
    assert!(!results.is_empty(), "{} printed nothing", client.name);
    for ((deployment, protocol, process), printed) in runs.iter().zip(&printed) {
        let before = unexpected.len();
        for (name, works) in &mut results {
            if name.starts_with("CLUSTER ") && *deployment == Deployment::Standalone {
                continue;
            }
            let outcome = printed.get(name.as_str()).copied().unwrap_or("printed nothing");
            *works &= outcome == "ok";
            let is_known =
                KNOWN_FAILURES.iter().any(|&(who, what, _)| who == client.name && what == name);
            if is_known == (outcome == "ok") {
                let run = format!("{}, {}, RESP {protocol}", client.name, deployment.name());
                unexpected.push(format!("{run}, {name}: {outcome}"));
            }
        }
        if unexpected.len() > before {
            println!("{}", process.tail());
        }
    }
    results
}

/// The outcome of each command in a program's log, which also has the output of its libraries.
fn outcomes(log: &str) -> BTreeMap<&str, &str> {
    let mut outcomes = BTreeMap::new();
    for (name, outcome) in log.lines().filter_map(|line| line.split_once(": ")) {
        if family(name).is_some() {
            outcomes.insert(name, outcome);
        } else {
            assert_ne!(outcome, "ok", "{name} is in no family");
        }
    }
    outcomes
}

/// The family that a command belongs to.
fn family(name: &str) -> Option<&'static str> {
    let has = |(_, all): &&(&str, &str)| all.split(", ").any(|listed| listed == name);
    FAMILIES.iter().find(has).map(|(family, _)| *family)
}

fn header() -> String {
    let names = FAMILIES.map(|(name, _)| name).join(" | ");
    format!("| client | {names} |\n|{}\n", "---|".repeat(FAMILIES.len() + 1))
}

/// A client's row: how many commands of each family work.
fn row(client: &Client, results: &Results) -> String {
    let cells = FAMILIES.map(|(wanted, _)| {
        let working =
            results.iter().filter(|&(name, works)| *works && family(name) == Some(wanted));
        match working.count() {
            0 => String::new(),
            count => format!("{count} "),
        }
    });
    format!("| {} {} | {}|\n", client.name, client.version(), cells.join("| "))
}
