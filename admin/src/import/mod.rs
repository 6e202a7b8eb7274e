//! `ringfort admin import`: copies a running Redis or Valkey into the cluster, and follows its writes until the
//! application switches (decision 0026).
//!
//! `follow` reads the source. `master` passes what it reads on: `plan` decides which slots a command is about,
//! `lanes` sends the commands of each slot in order, and `target` repeats them until they have run. The cluster
//! keeps how far each slot is (`keyspace::ImportedCommands`), and the `notes` from which a later run continues.

mod across;
mod compare;
mod feed;
mod lanes;
mod master;
mod notes;
mod plan;
mod report;
mod rewrite;
mod target;
mod unsettled;

use std::cell::{Cell, RefCell};
use std::io::IsTerminal as _;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use follow::compare::Extent;
use follow::{Endpoint, Options, SourceUrl, discover};
use tokio::task::{JoinSet, LocalSet};

use self::feed::SharedNotes;
use self::lanes::Outcome;
use self::master::{Import, Status, Until};
use self::notes::Notes;
use self::target::Target;
use crate::args::{AdminArgs, Compared, Existing, ImportArgs};
use cluster::survey::Survey;

/// Interval at which the cluster stores how far the import is.
const NOTES_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which the nodes are asked whether they have evicted keys.
const EVICTIONS_INTERVAL: Duration = Duration::from_secs(3);
/// The variable with the source's password, as for redis-cli: other users can see a command's arguments.
const PASSWORD: &str = "REDISCLI_AUTH";
/// Keys that the comparison reads if it does not read all.
const SAMPLE: u64 = 10_000;

/// Runs the command.
pub(super) async fn run(args: &AdminArgs, import: &ImportArgs) -> Result<(), String> {
    let survey = super::survey(args).await?;
    let target = Rc::new(Target::new(addresses(&survey)?, survey.wire.clone()));
    if import.cancel {
        return cancel(&target).await;
    }
    if import.existing == Some(Existing::Keep) && !import.once {
        return Err(
            "--existing keep needs --once: later writes would change the keys that were kept"
                .into(),
        );
    }
    let source = import.source.as_ref().ok_or("name the source: redis://host:6379")?;
    let source: SourceUrl = source.parse().map_err(|error| format!("{error}"))?;
    let source = source.or_password(std::env::var(PASSWORD).ok());
    let source = match &import.source_tls_dir {
        Some(dir) => source.with_certificates(dir.clone()),
        None => source,
    };
    let endpoints = discover(&source).await.map_err(|error| error.to_string())?;
    let mut notes = match Notes::load(&target).await? {
        Some(notes) if notes.source != source.to_string() => {
            return Err(format!(
                "the cluster follows {}: continue that import, or end it with --cancel",
                notes.source
            ));
        }
        Some(notes) if notes.is_about(&endpoints) => notes,
        // The source's slots have moved: everything is copied again.
        Some(notes) => Notes::new(notes.source.clone(), &endpoints, true).after(&notes),
        None => {
            refuse_existing(&survey, import.existing)?;
            Notes::new(source.to_string(), &endpoints, import.existing.is_none())
        }
    };
    notes.take_over(&target).await?;
    LocalSet::new()
        .run_until(import_all(import, args.json, (target, &survey), endpoints, notes))
        .await
}

/// The peer addresses of all nodes that are ready, which any request may be sent to.
fn addresses(survey: &Survey) -> Result<Vec<cluster::Address>, String> {
    let ready = survey.nodes.iter().filter(|node| node.is_ready());
    let addresses: Vec<_> = ready.map(|node| node.peer.clone()).collect();
    if addresses.is_empty() { Err("no node is ready".into()) } else { Ok(addresses) }
}

/// Fails if the cluster has keys, unless the user has said what to do with them.
fn refuse_existing(survey: &Survey, existing: Option<Existing>) -> Result<(), String> {
    let leaders = survey.nodes.iter().filter(|node| node.leads());
    let keys: u64 = leaders.filter_map(|node| Some(node.answer.as_ref().ok()?.keys)).sum();
    if keys == 0 || existing.is_some() {
        return Ok(());
    }
    Err(format!(
        "the cluster has {keys} keys: empty it, or add --existing replace, or --existing keep --once"
    ))
}

async fn cancel(target: &Target) -> Result<(), String> {
    let Some(notes) = Notes::load(target).await? else {
        return Err("the cluster does not follow another server".into());
    };
    target.end().await?;
    println!("the cluster no longer follows {}; it has kept what was copied", notes.source);
    report::print_missing(&notes.missing());
    match notes.masters.iter().map(|master| master.unsettled.keys(false).count()).sum() {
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
    notes: &SharedNotes,
    masters: usize,
) -> Import {
    Import {
        target: target.clone(),
        outcome: outcome.clone(),
        notes: notes.clone(),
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
    notes: Notes,
) -> Result<(), String> {
    let outcome = Rc::<Outcome>::default();
    let notes = Rc::new(RefCell::new(notes));
    let import = Rc::new(shared(args, &target, &outcome, &notes, endpoints.len()));
    let (mut masters, mut statuses) = (JoinSet::new(), Vec::new());
    for (index, endpoint) in endpoints.into_iter().enumerate() {
        let status = Rc::<Status>::default();
        statuses.push(status.clone());
        let from = notes.borrow().masters[index].place.clone().filter(|_| !args.once);
        let (import, spool) = (import.clone(), args.spool.join(index.to_string()));
        masters.spawn_local(async move {
            prepare(&spool)?;
            master::run(import, index, endpoint, from, &spool, status).await
        });
    }
    let mut display = report::Display::new(std::io::stdout().is_terminal(), json);
    let mut ticks = tokio::time::interval(NOTES_INTERVAL);
    let (mut ended, mut evictions) =
        (Vec::new(), std::pin::pin!(watch_evictions(before, &target, &notes)));
    // One listener for all rounds: a Ctrl-C between two listeners is lost.
    let mut interrupted = std::pin::pin!(tokio::signal::ctrl_c());
    loop {
        tokio::select! {
            _ = ticks.tick() => {
                let now = notes.borrow_mut().next();
                // While the cluster does not answer, the display says so.
                let stored = tokio::time::timeout(NOTES_INTERVAL, Notes::store(&target, &now)).await;
                if let Ok(Err(why)) = stored {
                    display.end();
                    return Err(why);
                }
                display.show(&statuses, &target, &notes.borrow());
            }
            why = &mut evictions => {
                display.end();
                return Err(why);
            }
            _ = &mut interrupted => {
                display.end();
                println!("stopped: run the same command again to continue, or with --switch to finish");
                expect_no_eviction(before, &target, &notes).await?;
                return expect_nothing_missing(&notes.borrow().missing());
            }
            master = masters.join_next() => match master {
                Some(master) => {
                    let master = master.map_err(|error| format!("a bug: {error}"))?;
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
    let kept = expect_no_eviction(before, &target, &notes).await;
    finish((args, json), &import, &statuses, ended, kept).await
}

/// Ends the import and prints the result, unless the switch has to be called off. `kept`: whether no key was evicted.
async fn finish(
    (args, json): (&ImportArgs, bool),
    import: &Import,
    statuses: &[Rc<Status>],
    ended: Vec<master::Switched>,
    kept: Result<(), String>,
) -> Result<(), String> {
    let Import { target, outcome, notes, .. } = import;
    let missing = notes.borrow().missing();
    if kept.is_err() || (args.switch && !args.accept_missing && !missing.is_empty()) {
        for mut follower in ended.into_iter().filter_map(|master| master.follower) {
            // If this fails, the pause ends by itself.
            let _ = follower.resume_writes().await;
        }
        kept?;
        let last = notes.borrow_mut().next();
        Notes::store(target, &last).await?;
        let why = expect_nothing_missing(&missing).err().unwrap_or_default();
        return Err(format!(
            "{why}, so do not switch: delete them at the source, or add --accept-missing"
        ));
    }
    target.end().await?;
    print!("{}", report::result(args, json, statuses, outcome, ended, &missing));
    if args.accept_missing || missing.is_empty() { Ok(()) } else { Err(not_imported(&missing)) }
}

/// Returns why the import has to stop, once the cluster evicts keys.
async fn watch_evictions(before: &Survey, target: &Target, notes: &SharedNotes) -> String {
    loop {
        tokio::time::sleep(EVICTIONS_INTERVAL).await;
        if let Err(why) = expect_no_eviction(before, target, notes).await {
            return why;
        }
    }
}

/// After an eviction, the next run has to copy everything again.
async fn expect_no_eviction(
    before: &Survey,
    target: &Target,
    notes: &SharedNotes,
) -> Result<(), String> {
    let Err(why) = crate::evictions::expect_none_since(before).await else { return Ok(()) };
    let last = {
        let mut notes = notes.borrow_mut();
        for master in &mut notes.masters {
            (master.place, master.unsettled.has_unnamed) = (None, true);
        }
        notes.next()
    };
    Notes::store(target, &last).await.and(Err(why))
}

/// Names what is missing.
fn expect_nothing_missing(missing: &[String]) -> Result<(), String> {
    report::print_missing(missing);
    if missing.is_empty() { Ok(()) } else { Err(not_imported(missing)) }
}

fn not_imported(missing: &[String]) -> String {
    format!("{} commands or keys of the source could not be imported", missing.len())
}

fn prepare(spool: &Path) -> Result<(), String> {
    std::fs::create_dir_all(spool)
        .map_err(|error| format!("cannot create the folder {}: {error}", spool.display()))
}
