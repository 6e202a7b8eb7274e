//! The commands of a pipeline take effect in its order, whichever shards have their keys.
//!
//! One client raises some keys to the number of its round, first to last. Another reads them last to first.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use test_support::Random;
use test_transactions::Reply;

use super::clients::{Clients, PAUSE_MS};
use super::transactions::Client;

const KEYS: usize = 5;
/// After those of the other clients.
const NAME: usize = 30;

#[derive(Default)]
struct Seen {
    /// The rounds of which every command was executed.
    whole: BTreeSet<u64>,
    /// The rounds that a key had while an earlier key had an earlier one, with that read.
    torn: BTreeMap<u64, Vec<u64>>,
}

/// Both clients, until the run is over. Each call needs another `name` for its keys.
pub fn run(all: &Rc<Clients>, name: u64, random: &mut Random) -> impl Future<Output = ()> + use<> {
    let [mut writer, mut reader] = [0, 1].map(|it| Client::new(all, NAME + it, random.branch()));
    async move {
        let (all, seen) = (writer.all.clone(), RefCell::new(Seen::default()));
        let writing = async {
            for round in (1..).take_while(|_| !all.over.get()) {
                let raise = |key: usize| match (round as usize + key) % 7 {
                    0 => format!(
                        "EVAL return(redis.call('zadd',KEYS[1],'gt',{round},'m')) 1 order{name}:{key}"
                    ),
                    _ => format!("ZADD order{name}:{key} GT {round} m"),
                };
                let replies = writer.say_all(&(0..KEYS).map(raise).collect::<Vec<_>>()).await;
                let is_whole = replies.is_some_and(|all| all.iter().all(|it| number(it).is_some()));
                seen.borrow_mut().whole.extend(is_whole.then_some(round));
                writer.pause(PAUSE_MS).await;
            }
        };
        let reading = async {
            let lines: Vec<String> =
                (0..KEYS).rev().map(|key| format!("ZSCORE order{name}:{key} m")).collect();
            while !all.over.get() {
                let replies = reader.say_all(&lines).await.unwrap_or_default();
                let rounds: Vec<u64> = replies.iter().filter_map(number).collect();
                let torn = rounds.windows(2).filter(|pair| pair[0] > pair[1]);
                seen.borrow_mut().torn.extend(torn.map(|pair| (pair[0], rounds.clone())));
                reader.pause(PAUSE_MS).await;
            }
        };
        futures::future::join(writing, reading).await;
        let Seen { whole, torn } = seen.into_inner();
        if let Some((round, read)) = torn.iter().find(|(round, _)| whole.contains(round)) {
            let why = format!("pipelines: round {round} was read out of order: {read:?}");
            all.violation.replace(Some(why));
        }
    }
}

/// `None`: the command was refused.
fn number(reply: &Reply) -> Option<u64> {
    match reply {
        Reply::Null => Some(0),
        Reply::Text(text) => text.parse().ok(),
        Reply::Error(_) | Reply::Array(_) => None,
    }
}
