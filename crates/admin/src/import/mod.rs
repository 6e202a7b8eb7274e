//! `ringfort admin import`: copies a running Redis or Valkey into the cluster, and follows its writes until the
//! application switches (decision 0026).
//!
//! `redis_source` reads the source, and `master` drives the import of each master: `plan` maps a command to slots,
//! `lanes` sends each slot's commands in order, and `target` retries them until they have run. The cluster stores each
//! slot's progress (`keyspace::ImportedCommands`), and the `state` from which a later run resumes.

mod compare;
mod dirty;
mod dumps;
mod feed;
mod lanes;
mod master;
mod plan;
mod report;
mod rewrite;
mod state;
mod target;

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use cluster::survey::Survey;
use redis_source::compare::Extent;
use redis_source::{Endpoint, Options, SourceUrl, discover};
use tokio::task::{JoinSet, LocalSet};

use self::feed::SharedState;
use self::lanes::Outcome;
use self::master::{Import, Status, Until};
use self::state::ImportState;
use self::target::Target;
use crate::args::{AdminArgs, Compared, Existing, ImportArgs};
use crate::error::{Error, Result};

/// Interval at which the cluster stores how far the import is.
const STATE_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which the nodes are asked whether they have evicted keys.
const EVICTIONS_INTERVAL: Duration = Duration::from_secs(3);
/// The variable with the source's password, as for redis-cli: other users can see a command's arguments.
const PASSWORD: &str = "REDISCLI_AUTH";
/// Keys that the comparison reads if it does not read all.
const SAMPLE: u64 = 10_000;

/// Runs the command.
pub(super) async fn run(args: &AdminArgs, import: &ImportArgs) -> Result<()> {
    let survey = super::survey(args).await?;
    let target = Rc::new(Target::new(addresses(&survey)?, survey.wire.clone()));
    if import.cancel {
        return cancel(&target).await;
    }
    if import.existing == Some(Existing::Keep) && !import.once {
        return Err(Error::Usage(
            "--existing keep needs --once: later writes would change the keys that were kept"
                .into(),
        ));
    }
    let source = import
        .source
        .as_ref()
        .ok_or_else(|| Error::Usage("name the source: redis://host:6379".into()))?;
    let source: SourceUrl = source.parse()?;
    let source = source.or_password(std::env::var(PASSWORD).ok());
    let source = match &import.source_tls_dir {
        Some(dir) => source.with_certificates(dir.clone()),
        None => source,
    };
    let endpoints = discover(&source).await?;
    let mut state = match ImportState::load(&target).await? {
        Some(state) if state.source != source.to_string() => {
            return Err(Error::Refused(format!(
                "the cluster follows {}: continue that import, or end it with --cancel",
                state.source
            )));
        }
        Some(state) if state.matches(&endpoints) => state,
        // The source's slots have moved: everything is copied again.
        Some(state) => ImportState::new(state.source.clone(), &endpoints, true).after(&state),
        None => {
            refuse_existing(&survey, import.existing)?;
            ImportState::new(source.to_string(), &endpoints, import.existing.is_none())
        }
    };
    state.take_over(&target).await?;
    LocalSet::new()
        .run_until(import_all(import, args.json, (target, &survey), endpoints, state))
        .await
}

/// The peer addresses of all nodes that are ready, which any request may be sent to.
fn addresses(survey: &Survey) -> Result<Vec<cluster::Address>> {
    let ready = survey.nodes.iter().filter(|node| node.is_ready());
    let addresses: Vec<_> = ready.map(|node| node.peer.clone()).collect();
    if addresses.is_empty() {
        Err(Error::Unavailable("no node is ready".into()))
    } else {
        Ok(addresses)
    }
}

/// Fails if the cluster has keys, unless the user has said what to do with them.
fn refuse_existing(survey: &Survey, existing: Option<Existing>) -> Result<()> {
    let leaders = survey.nodes.iter().filter(|node| node.leads());
    let keys: u64 = leaders.filter_map(|node| Some(node.answer.as_ref().ok()?.keys)).sum();
    if keys == 0 || existing.is_some() {
        return Ok(());
    }
    Err(Error::Refused(format!(
        "the cluster has {keys} keys: empty it, or add --existing replace, or --existing keep --once"
    )))
}

async fn cancel(target: &Target) -> Result<()> {
    let Some(state) = ImportState::load(target).await? else {
        return Err(Error::Refused("the cluster does not follow another server".into()));
    };
    target.end().await?;
    println!("the cluster no longer follows {}; it has kept what was copied", state.source);
    report::print_missing(&state.missing());
    match state.masters.iter().map(|master| master.dirty.keys(false).count()).sum() {
        0 => {}
        count @ 1usize.. => {
            println!("{count} keys were still to be copied again, and may differ from the source's")
        }
    }
    Ok(())
}

/// What the masters share.
fn shared(
    args: &ImportArgs,
    target: &Rc<Target>,
    outcome: &Rc<Outcome>,
    state: &SharedState,
    masters: usize,
) -> Import {
    Import {
        target: target.clone(),
        outcome: outcome.clone(),
        state: state.clone(),
        options: Options { by_scan: args.scan, ..Options::default() },
        replaces: args.existing != Some(Existing::Keep),
        may_shrink: args.recopy,
        until: match () {
            () if args.once => Until::Snapshot,
            () if args.switch => Until::Switch,
            () => Until::Stopped,
        },
        pause: Duration::from_secs(args.pause.into()),
        compared: match args.compare {
            Compared::All => Some(Extent::All),
            Compared::Sample => Some(Extent::Sample(SAMPLE)),
            Compared::None => None,
        },
        ready: Cell::default(),
        masters,
    }
}

/// Imports all masters, and shows how far they are.
async fn import_all(
    args: &ImportArgs,
    json: bool,
    (target, before): (Rc<Target>, &Survey),
    endpoints: Vec<Endpoint>,
    state: ImportState,
) -> Result<()> {
    let outcome = Rc::<Outcome>::default();
    let state = Rc::new(RefCell::new(state));
    let import = Rc::new(shared(args, &target, &outcome, &state, endpoints.len()));
    let (mut masters, mut statuses) = (JoinSet::new(), Vec::new());
    for (index, endpoint) in endpoints.into_iter().enumerate() {
        let status = Rc::<Status>::default();
        statuses.push(status.clone());
        let from = state.borrow().masters[index].position.clone().filter(|_| !args.once);
        let (import, spool) = (import.clone(), args.spool.join(index.to_string()));
        masters.spawn_local(async move {
            prepare(&spool)?;
            master::run(import, index, endpoint, from, &spool, status).await
        });
    }
    let mut display = report::ProgressDisplay::new(json);
    let mut ticks = tokio::time::interval(STATE_INTERVAL);
    let (mut ended, mut evictions) =
        (Vec::new(), std::pin::pin!(watch_evictions(before, &target, &state)));
    // One listener for all rounds: a Ctrl-C between two listeners is lost.
    let mut interrupted = std::pin::pin!(tokio::signal::ctrl_c());
    loop {
        tokio::select! {
            _ = ticks.tick() => {
                let now = state.borrow_mut().next();
                // While the cluster does not answer, the display says so.
                let stored = tokio::time::timeout(STATE_INTERVAL, ImportState::store(&target, &now)).await;
                if let Ok(Err(why)) = stored {
                    display.end();
                    return Err(why);
                }
                display.show(&statuses, &target, &state.borrow());
            }
            why = &mut evictions => {
                display.end();
                return Err(why);
            }
            _ = &mut interrupted => {
                display.end();
                println!("stopped: run the same command again to continue, or with --switch to finish");
                expect_no_eviction(before, &target, &state).await?;
                return expect_nothing_missing(&state.borrow().missing());
            }
            master = masters.join_next() => match master {
                Some(master) => {
                    let master = master.map_err(|error| Error::Incomplete(format!("a bug: {error}")))?;
                    ended.push(master.inspect_err(|_| display.end())?);
                }
                None => break,
            },
        }
        if let Some(why) = outcome.fatal.borrow().clone() {
            display.end();
            return Err(why);
        }
    }
    display.end();
    let kept = expect_no_eviction(before, &target, &state).await;
    finish((args, json), &import, &statuses, ended, kept).await
}

/// Ends the import and prints the result, unless the switch has to be called off. `kept`: whether no key was evicted.
async fn finish(
    (args, json): (&ImportArgs, bool),
    import: &Import,
    statuses: &[Rc<Status>],
    ended: Vec<master::Switched>,
    kept: Result<()>,
) -> Result<()> {
    let Import { target, outcome, state, .. } = import;
    let missing = state.borrow().missing();
    if kept.is_err() || (args.switch && !args.accept_missing && !missing.is_empty()) {
        for mut reader in ended.into_iter().filter_map(|master| master.reader) {
            // If this fails, the pause ends by itself.
            let _ = reader.resume_writes().await;
        }
        kept?;
        let last = state.borrow_mut().next();
        ImportState::store(target, &last).await?;
        report::print_missing(&missing);
        let why = not_imported(&missing);
        return Err(Error::Incomplete(format!(
            "{why}, so do not switch: delete them at the source, or add --accept-missing"
        )));
    }
    target.end().await?;
    print!("{}", report::result(args, json, statuses, outcome, ended, &missing));
    if args.accept_missing || missing.is_empty() { Ok(()) } else { Err(not_imported(&missing)) }
}

/// Returns why the import has to stop, once the cluster evicts keys.
async fn watch_evictions(before: &Survey, target: &Target, state: &SharedState) -> Error {
    loop {
        tokio::time::sleep(EVICTIONS_INTERVAL).await;
        if let Err(why) = expect_no_eviction(before, target, state).await {
            return why;
        }
    }
}

/// After an eviction, the next run has to copy everything again.
async fn expect_no_eviction(before: &Survey, target: &Target, state: &SharedState) -> Result<()> {
    let Err(why) = crate::evictions::expect_none_since(before).await else { return Ok(()) };
    let last = {
        let mut state = state.borrow_mut();
        for master in &mut state.masters {
            (master.position, master.dirty.has_unnamed) = (None, true);
        }
        state.next()
    };
    ImportState::store(target, &last).await.and(Err(why))
}

/// Names what is missing.
fn expect_nothing_missing(missing: &[String]) -> Result<()> {
    report::print_missing(missing);
    if missing.is_empty() { Ok(()) } else { Err(not_imported(missing)) }
}

fn not_imported(missing: &[String]) -> Error {
    Error::Incomplete(format!(
        "{} commands or keys of the source could not be imported",
        missing.len()
    ))
}

fn prepare(spool: &Path) -> Result<()> {
    std::fs::create_dir_all(spool).map_err(|error| Error::file("create the folder", spool, error))
}
