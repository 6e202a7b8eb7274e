//! Who gets memory, who waits, and who is refused.

use std::pin::pin;

use futures::{FutureExt, poll};
use tokio::time::timeout;

use super::waiting::{READERS_WAIT_MAX, RECHECK_INTERVAL, SHRINKING_MAX, SILENCE_MAX};
use super::*;
use crate::system::System;
use crate::{Demand, Tenant};

const MB: usize = 1 << 20;

/// Its clients have 480 MB.
fn memory() -> Arc<Memory> {
    let memory = Arc::<Memory>::default();
    memory.set_limit(1024 * MB);
    memory
}

/// Leaves such a process 60 MB to spare, for as long as it lives.
fn fill(memory: &Memory) -> Arc<dyn Tenant> {
    struct Data;
    impl Tenant for Data {
        fn demand(&self) -> Demand {
            Demand { bytes: 900 * MB, ..Demand::default() }
        }
        fn follow(&self, _: &Plan, _: &mut dyn Iterator<Item = &Demand>) {}
    }
    let data: Arc<dyn Tenant> = Arc::new(Data);
    memory.add_tenant(Arc::downgrade(&data));
    data
}

fn at_once(memory: &Arc<Memory>, mb: usize) -> Held {
    memory.reserve(Account::Replies, mb * MB).now_or_never().unwrap().unwrap()
}

#[tokio::test]
async fn one_request_at_a_time_exceeds_the_pool_and_small_ones_pass() {
    let memory = memory();
    let (within, beyond) = (at_once(&memory, 450), at_once(&memory, 100));
    let mut third = pin!(memory.reserve(Account::Replies, 100 * MB));
    assert!(poll!(&mut third).is_pending());
    drop((at_once(&memory, 1), beyond));
    let third = third.await.unwrap();
    assert_eq!(memory.held_bytes(Account::Replies), 550 * MB);
    drop((within, third));
    assert_eq!((memory.all_held_bytes(), memory.reserved_bytes(), memory.waiters()), (0, 0, 0));
}

#[tokio::test]
async fn a_request_keeps_its_place_from_one_step_to_the_next() {
    let memory = memory();
    let reserve = |mb| memory.reserve(Account::Requests, mb * MB).now_or_never().unwrap().unwrap();
    let (mut within, mut earlier, mut later) = (reserve(440), reserve(20), reserve(20));
    let overdraft = reserve(100);
    let mut later_step = Box::pin(later.grow(200 * MB));
    {
        let mut step = pin!(earlier.grow(30 * MB));
        assert!(poll!(&mut step).is_pending() && poll!(&mut later_step).is_pending());
        within.resize(330 * MB);
        step.await.unwrap();
    }
    assert!(poll!(&mut later_step).is_pending(), "it is the first now, and the pool is full");
    {
        let mut step = pin!(earlier.grow(200 * MB));
        assert!(poll!(&mut step).is_pending());
        drop(overdraft);
        assert!(poll!(&mut later_step).is_pending(), "the overdraft is for the earlier one");
        step.await.unwrap();
    }
    earlier.resize(0);
    earlier.resize(30 * MB);
    let mut next_request = pin!(earlier.grow(200 * MB));
    assert!(poll!(&mut next_request).is_pending(), "that has a new place");
    later_step.await.unwrap();
}

#[tokio::test]
async fn long_requests_that_arrive_step_by_step_end_in_their_order() {
    const REQUESTS: usize = 12;
    let (memory, ended) = (memory(), parking_lot::Mutex::new(Vec::new()));
    let reserve = |mb| memory.reserve(Account::Requests, mb * MB).now_or_never().unwrap().unwrap();
    // Those that have begun wait in another queue than the new ones.
    let begun: Vec<Held> = (0..REQUESTS).map(|index| reserve(index % 2 * 5)).collect();
    let (_within, overdraft) = (reserve(440), reserve(100));
    let arrive = async |(index, mut held): (usize, Held)| {
        held.expect(100 * MB);
        for mb in (20..=100).step_by(10) {
            held.grow(mb * MB).await.unwrap();
            tokio::task::yield_now().await;
        }
        ended.lock().push(index);
    };
    let mut all = pin!(futures::future::join_all(begun.into_iter().enumerate().map(arrive)));
    assert!(poll!(&mut all).is_pending());
    drop(overdraft);
    all.await;
    assert_eq!(*ended.lock(), Vec::from_iter(0..REQUESTS));
}

#[tokio::test]
async fn the_overdraft_is_for_the_first_waiter_even_if_the_pool_has_room_for_its_next_step() {
    let memory = memory();
    let reserve = |mb| memory.reserve(Account::Requests, mb * MB).now_or_never().unwrap().unwrap();
    let (mut earlier, mut later) = (reserve(20), reserve(20));
    let (_within, overdraft) = (reserve(420), reserve(100));
    let mut later_step = pin!(later.grow(40 * MB));
    let mut step = pin!(earlier.grow(40 * MB));
    assert!(poll!(&mut step).is_pending() && poll!(&mut later_step).is_pending());
    drop(overdraft);
    step.await.unwrap();
    assert!(poll!(&mut later_step).is_pending());
}

#[tokio::test]
async fn a_new_request_does_not_take_the_overdraft_from_one_that_has_begun() {
    let memory = memory();
    let reserve = |mb| memory.reserve(Account::Requests, mb * MB).now_or_never().unwrap().unwrap();
    let (mut begun, _within, overdraft) = (reserve(20), reserve(460), reserve(100));
    let mut step = pin!(begun.grow(40 * MB));
    let mut new = pin!(memory.reserve(Account::Requests, 20 * MB));
    assert!(poll!(&mut step).is_pending() && poll!(&mut new).is_pending());
    drop(overdraft);
    assert!(poll!(&mut new).is_pending());
    assert_eq!(poll!(&mut step), std::task::Poll::Ready(Ok(())));
}

#[tokio::test]
async fn a_waiter_is_not_refused_for_a_long_overdraft_while_the_process_has_the_memory() {
    let memory = memory();
    let overdraft = at_once(&memory, 500);
    let mut second = memory.reserve(Account::Requests, 100 * MB).await.unwrap();
    assert_eq!(second.grow(200 * MB).now_or_never(), Some(Ok(())));
    drop((overdraft, second));
    assert!(!memory.clients.is_overdrawn());
}

#[tokio::test]
async fn a_request_that_overdraws_the_pool_gets_the_room_for_its_replies() {
    let memory = memory();
    let _request = memory.reserve(Account::Requests, 650 * MB).await.unwrap();
    let reserve = |bytes| Box::pin(memory.reserve(Account::Requests, bytes));
    let _small: Vec<_> = std::iter::from_fn(|| reserve(MB).now_or_never()).collect();
    let mut others = [MB, 100 * MB].map(reserve);
    others.iter_mut().for_each(|other| assert!(other.now_or_never().is_none()));
    for bytes in [MB, 100 * MB] {
        let room = timeout(SILENCE_MAX * 3 / 4, memory.reserve(Account::Replies, bytes));
        assert!(room.await.unwrap().is_ok());
    }
}

#[tokio::test]
async fn a_short_reply_waits_only_until_the_crowd_has_left() {
    let memory = memory();
    let _stalled = at_once(&memory, 700);
    let crowd: Vec<Held> =
        (0..5_000).map(|_| memory.nothing(Account::Replies).into_buffer()).collect();
    let _loan = at_once(&memory, 1);
    let mut short = pin!(memory.reserve(Account::Replies, 30_000));
    assert!(poll!(&mut short).is_pending());
    drop(crowd);
    assert!(timeout(SILENCE_MAX / 2, short).await.unwrap().is_ok());
}

#[tokio::test]
async fn small_requests_that_have_filled_the_pool_can_grow() {
    let memory = memory();
    let begin = || memory.reserve(Account::Requests, MB).now_or_never().map(Result::unwrap);
    let begun: Vec<Held> = std::iter::from_fn(begin).collect();
    let mut newcomer = pin!(memory.reserve(Account::Requests, MB));
    assert!(poll!(&mut newcomer).is_pending());
    let finish = |mut held: Held| async move { held.grow(3 * MB).await };
    let finished =
        timeout(SILENCE_MAX / 2, futures::future::join_all(begun.into_iter().map(finish)));
    assert!(finished.await.unwrap().iter().all(Result::is_ok));
    assert_eq!(memory.clients.overdrafts[Class::Small as usize].load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn requests_that_grow_do_not_wait_for_each_other_for_ever() {
    let memory = memory();
    let grow = |_| async {
        let mut held = memory.nothing(Account::Requests);
        for mb in (20..=400).step_by(20) {
            held.grow(mb * MB).await?;
            tokio::task::yield_now().await;
        }
        Ok::<(), NoRoom>(())
    };
    assert_eq!(futures::future::join_all((0..10).map(grow)).await, [Ok(()); 10]);
}

#[tokio::test]
async fn of_two_requests_that_need_each_others_memory_one_is_refused_soon() {
    let memory = memory();
    let grow = |mut held: Held| async move { held.grow(800 * MB).await };
    let mut both = [5, 5].map(|mb| at_once(&memory, mb));
    both.iter_mut().for_each(|held| held.grow(450 * MB).now_or_never().unwrap().unwrap());
    let both = futures::future::join_all(both.map(grow));
    assert_eq!(timeout(SILENCE_MAX / 2, both).await.unwrap(), [Ok(()), Err(NoRoom)]);
}

#[tokio::test]
async fn work_does_not_wait_long_for_the_room_of_replies_that_are_queued_behind_it() {
    let memory = memory();
    let _queued = at_once(&memory, 300);
    let work = timeout(SILENCE_MAX * 3 / 4, memory.reserve(Account::Work, 700 * MB));
    assert!(work.await.unwrap().is_err());
}

#[tokio::test]
async fn the_room_for_replies_leaves_memory_for_the_work_that_fills_it() {
    let memory = memory();
    let _data = fill(&memory);
    let reserve = |account| memory.reserve(account, 10 * MB).now_or_never();
    let rooms = Vec::from_iter(std::iter::from_fn(|| reserve(Account::Replies)));
    let work = Vec::from_iter(std::iter::from_fn(|| reserve(Account::Work)));
    assert_eq!((rooms.len(), work.len()), (3 + 1, 3), "one room is a loan");
}

#[tokio::test]
async fn the_small_reservations_of_a_process_without_spare_memory_fit_its_margin() {
    let memory = memory();
    let _data = fill(&memory);
    memory.set_limit(960 * MB);
    let all = [Account::Requests, Account::Replies, Account::Work].map(|account| {
        Vec::from_iter(std::iter::from_fn(|| memory.reserve(account, MB).now_or_never()))
    });
    assert_eq!(all.map(|held| held.len()), [8, 8, 16], "shares of 60 MB, and a loan each");
}

#[tokio::test]
async fn a_pool_that_unread_replies_have_made_large_gets_no_more_of_the_margin() {
    let memory = memory();
    let _unread = memory.charge(Account::Replies, 960 * MB);
    let reserve = || memory.reserve(Account::Requests, MB).now_or_never();
    assert_eq!(
        Vec::from_iter(std::iter::from_fn(reserve)).len(),
        8 + 1,
        "a share of 64 MB, and a loan"
    );
}

#[tokio::test]
async fn one_reservation_of_each_account_at_a_time_borrows_from_the_margin() {
    let memory = memory();
    let _rooms = at_once(&memory, 60);
    let _data = fill(&memory);
    assert_eq!(memory.reserve(Account::Work, 20 * MB).await.err(), Some(NoRoom));
    for account in [Account::Requests, Account::Replies, Account::Work] {
        let first = memory.reserve(account, 10 * MB).now_or_never().unwrap().unwrap();
        let mut second = pin!(memory.reserve(account, 10 * MB));
        assert!(timeout(2 * PATIENCE, &mut second).await.is_err());
        drop(first);
        assert!(second.await.is_ok());
    }
    assert!(memory.reserve_now(Account::Requests, 10 * MB).is_ok());
}

#[tokio::test]
async fn a_loan_that_is_used_holds_up_only_its_own_account() {
    let memory = memory();
    let _data = fill(&memory);
    memory.set_limit(945 * MB);
    let borrow = |account| memory.reserve(account, 10 * MB).now_or_never().and_then(Result::ok);
    let others_may = || [Account::Requests, Account::Replies].map(|it| borrow(it).is_some());
    let mut first = borrow(Account::Requests).expect("15 MB can be lent");
    assert_eq!(others_may(), [false, false]);
    first.note_loan_used();
    assert_eq!(others_may(), [false, true]);
    first.end_loan();
    assert_eq!(others_may(), [true, true]);
}

#[tokio::test]
async fn loans_leave_half_of_the_margin_and_do_not_add_to_unread_replies() {
    let memory = memory();
    let _data = fill(&memory);
    let borrows = |account| memory.reserve(account, 10 * MB).now_or_never().is_some();
    memory.set_limit(935 * MB);
    assert!(!borrows(Account::Requests), "35 MB are free, and the margin has 58");
    assert!(memory.reserve_now(Account::Requests, 10 * MB).is_err());
    memory.set_limit(980 * MB);
    let _unread = memory.charge(Account::Replies, 20 * MB);
    assert!(borrows(Account::Requests) && !borrows(Account::Replies));
    assert!(memory.reserve(Account::Replies, 300_000).now_or_never().is_some());
}

#[tokio::test]
async fn work_gets_a_whole_loan_beside_the_room_for_its_reply() {
    let memory = memory();
    let _data = fill(&memory);
    memory.set_limit(960 * MB);
    let _room = at_once(&memory, 10);
    let next = memory.next_work_bytes(4 * MB, 9 * MB, 10 * MB);
    assert_eq!(next.now_or_never(), Some(Ok(9 * MB)));
    assert!(memory.reserve(Account::Work, 9 * MB).now_or_never().is_some_and(|it| it.is_ok()));
}

#[tokio::test]
async fn work_is_not_refused_for_a_moment_without_memory() {
    let memory = memory();
    let _data = fill(&memory);
    memory.set_limit(930 * MB);
    assert_eq!(memory.next_work_bytes(4 * MB, 9 * MB, 0).await, Err(NoRoom));
    let mut next = pin!(memory.next_work_bytes(4 * MB, 9 * MB, 0));
    assert!(poll!(&mut next).is_pending());
    memory.set_limit(960 * MB);
    assert_eq!(next.await, Ok(9 * MB));
}

#[tokio::test]
async fn an_upload_that_is_too_long_for_a_loan_does_not_wait_for_one() {
    let memory = memory();
    let _data = fill(&memory);
    memory.set_limit(960 * MB);
    let mut held = memory.nothing(Account::Requests);
    held.expect(45 * MB);
    assert_eq!(timeout(SILENCE_MAX / 2, held.grow(MB)).await, Ok(Err(NoRoom)));
}

#[tokio::test]
async fn half_read_requests_end_in_a_process_without_spare_memory() {
    let memory = memory();
    let _data = fill(&memory);
    let begin = |_| {
        let mut held = memory.nothing(Account::Requests).into_buffer();
        held.expect(6 * MB);
        held.grow(2 * MB).now_or_never().unwrap().unwrap();
        held
    };
    let begun = Vec::from_iter((0..12).map(begin));
    memory.set_limit(960 * MB);
    let finish = |mut held: Held| async move {
        for mb in 3..=6 {
            held.grow(mb * MB).await?;
            tokio::task::yield_now().await;
        }
        Ok::<(), NoRoom>(())
    };
    let finished = futures::future::join_all(begun.into_iter().map(finish));
    assert_eq!(timeout(SILENCE_MAX / 2, finished).await.unwrap(), [Ok(()); 12]);
}

#[tokio::test]
async fn a_reply_does_not_wait_behind_much_longer_ones() {
    let memory = memory();
    let mut unread = memory.charge(Account::Replies, 960 * MB);
    let mut long = pin!(memory.reserve(Account::Replies, 4 * MB));
    assert!(timeout(2 * PATIENCE, &mut long).await.is_err());
    assert!(memory.reserve(Account::Replies, 45_000).now_or_never().is_some());
    let _loan = memory.reserve(Account::Replies, 300_000).now_or_never().unwrap();
    unread.resize(599 * MB);
    memory.measure();
    assert!(poll!(&mut long).is_pending());
    assert!(memory.reserve(Account::Replies, 300_000).now_or_never().is_some());
}

#[tokio::test]
async fn a_moderate_reply_does_not_wait_behind_one_that_is_too_long_for_a_loan() {
    let memory = memory();
    let _rooms = at_once(&memory, 60);
    let _data = fill(&memory);
    let mut long = pin!(memory.reserve(Account::Replies, 22 * MB));
    assert!(poll!(&mut long).is_pending());
    at_once(&memory, 5);
}

#[tokio::test]
async fn work_does_not_wait_long_for_what_another_waiter_has() {
    let memory = memory();
    let mut request = memory.reserve(Account::Requests, 200 * MB).await.unwrap();
    let _queued = at_once(&memory, 400);
    let mut growing = pin!(request.grow(300 * MB));
    assert!(poll!(&mut growing).is_pending());
    let work = timeout(SILENCE_MAX * 3 / 4, memory.reserve(Account::Work, 400 * MB));
    assert!(work.await.unwrap().is_err());
}

#[tokio::test]
async fn work_does_not_wait_long_for_the_memory_of_its_own_request() {
    let memory = memory();
    let mut request = memory.reserve(Account::Requests, 90 * MB).await.unwrap();
    request.set_resident(60 * MB);
    let work = || timeout(SILENCE_MAX * 3 / 4, memory.reserve(Account::Work, 940 * MB));
    assert!(work().await.is_err(), "another request may end");
    let _waits = memory.note_waiting_request(30 * MB);
    assert!(work().await.unwrap().is_err());
}

#[tokio::test]
async fn replies_do_not_wait_long_for_requests_that_wait_for_theirs() {
    let memory = memory();
    let _requests = memory.reserve(Account::Requests, 510 * MB).await.unwrap();
    let room = |mb| timeout(SILENCE_MAX * 3 / 4, memory.reserve(Account::Replies, mb * MB));
    assert!(room(300).await.is_err(), "the requests may end, or grow");
    let _wait = memory.note_waiting_request(170 * MB);
    assert!(room(300).await.unwrap().is_ok());
    assert!(room(600).await.unwrap().is_err());
}

#[tokio::test]
async fn a_search_gives_way_to_requests_but_waits_for_other_work() {
    let memory = memory();
    let search = || timeout(SILENCE_MAX / 2, memory.reserve_or_give_way(300 * MB));
    let requests = memory.reserve(Account::Requests, 800 * MB).await.unwrap();
    assert_eq!(search().await.map(|it| it.err()), Ok(Some(NoRoom)));
    drop(requests);
    let _work = memory.reserve(Account::Work, 300 * MB).await.unwrap();
    assert!(search().await.is_err());
}

#[tokio::test]
async fn a_process_that_is_larger_than_its_data_gets_time_to_shrink() {
    let root = tempfile::tempdir().unwrap();
    let folder = root.path().join("proc/self");
    let set_size = |mb: usize| {
        std::fs::write(folder.join("status"), format!("VmRSS: {} kB", mb << 10)).unwrap()
    };
    std::fs::create_dir_all(&folder).unwrap();
    set_size(800);
    let memory = Arc::new(Memory::of_system(System::below(root.path().into()), drop));
    memory.set_limit(1024 * MB);
    let began = Instant::now();
    assert!(memory.reserve(Account::Replies, 300 * MB).await.is_err());
    assert!(began.elapsed() >= SHRINKING_MAX);
    let mut waiter = pin!(memory.reserve(Account::Replies, 300 * MB));
    assert!(poll!(&mut waiter).is_pending());
    set_size(400);
    memory.measure();
    assert!(waiter.await.is_ok());
}

#[tokio::test]
async fn the_next_overdraft_leaves_room_for_what_was_refused() {
    let memory = memory();
    let overdraft = at_once(&memory, 700);
    assert!(memory.reserve_now(Account::Requests, 400 * MB).is_err());
    drop(overdraft);
    assert!(memory.reserve(Account::Replies, 700 * MB).now_or_never().is_none());
    drop(memory.reserve_now(Account::Requests, 400 * MB).unwrap());
    at_once(&memory, 700);
}

#[test]
fn what_cannot_wait_gets_the_memory_that_others_count_twice() {
    let memory = memory();
    let (mut queued, _input) = (at_once(&memory, 720), memory.charge(Account::Replies, 240 * MB));
    memory.measure();
    assert!(memory.reserve_now(Account::Requests, 60 * MB).is_err());
    queued.set_resident(240 * MB);
    assert!(memory.reserve_now(Account::Requests, 240 * MB).is_ok());
    assert!(memory.reserve_now(Account::Requests, 241 * MB).is_err());
    drop(queued);
    assert_eq!(memory.resident_bytes.load(Ordering::Relaxed), 0);
}

#[test]
fn a_guess_shrinks_to_what_is_free_but_exceeds_the_last_one() {
    let memory = memory();
    let affordable = |had: usize| memory.affordable_bytes(had * MB, 4 * had * MB) / MB;
    assert_eq!(affordable(64), 256);
    let _queued = at_once(&memory, 760);
    assert_eq!([16, 64, 150, 180].map(affordable), [64, 150, 187, 270]);
}

#[tokio::test]
async fn small_requests_do_not_keep_a_waiter_waiting_for_ever() {
    let memory = memory();
    let _unread = memory.charge(Account::Replies, 600 * MB);
    let mut waiting = pin!(memory.reserve(Account::Replies, 100 * MB));
    for _ in 0..16 {
        match timeout(SILENCE_MAX / 8, &mut waiting).await {
            Ok(result) => return assert!(result.is_err()),
            Err(_) => drop(memory.charge(Account::Requests, MB)),
        }
    }
    panic!("it still waits");
}

#[tokio::test]
async fn a_request_cannot_pass_the_limit_in_small_steps() {
    let memory = memory();
    let mut held = memory.nothing(Account::Requests);
    while held.bytes() < 2048 * MB && held.grow(held.bytes() + MB).await.is_ok() {}
    assert_eq!(held.bytes(), 960 * MB);
}

#[tokio::test]
async fn what_can_never_fit_is_refused() {
    let memory = memory();
    let mut other = memory.charge(Account::Work, 1000);
    let releases = async {
        for bytes in (0..1000).rev() {
            other.resize(bytes);
            tokio::time::sleep(RECHECK_INTERVAL).await;
        }
    };
    tokio::select! {
        refused = memory.reserve(Account::Work, 1000 * MB) => assert!(refused.is_err()),
        () = releases => panic!("it has waited for as long as others release memory"),
    }
}

#[tokio::test]
async fn a_waiter_is_refused_only_if_nobody_reads() {
    let memory = memory();
    let mut unread = memory.charge(Account::Replies, 600 * MB);
    let mut waiting = pin!(memory.reserve(Account::Replies, 100 * MB));
    for mb in (590..600).rev() {
        assert!(timeout(SILENCE_MAX / 8, &mut waiting).await.is_err());
        unread.resize(mb * MB);
    }
    assert!(memory.is_starved());
    assert!(waiting.await.is_err());
}

#[tokio::test]
async fn large_uploads_leave_room_for_smaller_requests() {
    let memory = memory();
    let upload = |expected_mb: usize| {
        let mut held = memory.nothing(Account::Requests);
        held.expect(expected_mb * MB);
        held
    };
    let mut large: Vec<Held> = (0..500).map(|_| upload(100)).collect();
    let waiting = large.iter_mut().map(|held| Box::pin(held.grow(3 * MB)));
    let waiting: Vec<_> =
        waiting.filter_map(|mut it| (&mut it).now_or_never().is_none().then_some(it)).collect();
    assert!(waiting.len() > 300);
    for mb in [3, 30] {
        assert_eq!(upload(mb).grow(mb * MB).now_or_never(), Some(Ok(())));
    }
}

#[tokio::test]
async fn slow_readers_of_large_replies_hold_up_neither_requests_nor_smaller_replies() {
    let memory = memory();
    let reserve = |account, mb| memory.reserve(account, mb * MB).now_or_never();
    let unread =
        || reserve(Account::Replies, 100).map(|_| memory.charge(Account::Replies, 90 * MB));
    let _unread: Vec<Held> = std::iter::from_fn(unread).collect();
    let mut next = pin!(memory.reserve(Account::Replies, 100 * MB));
    assert!(poll!(&mut next).is_pending());
    assert!(reserve(Account::Replies, 50).is_some());
    let _more = memory.charge(Account::Replies, 50 * MB);
    assert!(reserve(Account::Replies, 50).is_none());
    assert!(reserve(Account::Requests, 100).is_some());
}

#[tokio::test]
async fn readers_are_blamed_only_if_their_replies_are_in_the_way() {
    for (unread_mb, requests_mb, is_blamed) in [(20, 500, false), (500, 20, true)] {
        let account = if is_blamed { Account::Replies } else { Account::Requests };
        let memory = memory();
        let _requests = memory.reserve(Account::Requests, requests_mb * MB).await.unwrap();
        let _unread = memory.charge(Account::Replies, unread_mb * MB);
        let mut waiting = pin!(memory.reserve(account, 100 * MB));
        assert!(timeout(READERS_WAIT_MAX * 3 / 2, &mut waiting).await.is_err());
        assert_eq!((memory.is_starved(), memory.waits_for_readers()), (true, is_blamed));
    }
}

#[tokio::test]
async fn further_copies_wait_for_what_others_are_about_to_allocate_and_for_nothing_else() {
    let memory = memory();
    let may_copy = || memory.reserve_for_copies(100 * MB, 600 * MB).is_ok();
    let mut search = at_once(&memory, 500);
    assert!(!may_copy());
    search.set_resident(200 * MB);
    assert!(may_copy());
    search.set_resident(0);
    let mut upload = memory.nothing(Account::Requests).into_buffer();
    upload.resize(400 * MB);
    {
        let mut growing = pin!(search.grow(700 * MB));
        assert!(poll!(&mut growing).is_pending());
        assert!(may_copy(), "both may be waiting for the request that needs the copies");
    }
    assert!(!may_copy());
    drop((search, upload));
    assert_eq!(memory.imminent_bytes.load(Ordering::Relaxed), 0);
}
