//! A simulation for the tests of `plan`: StatefulSets that create pods, nodes that keep their
//! assignment on their volumes, and a cluster that refuses what the real one refuses.
//!
//! After every step it checks what must never happen: a node id on two volumes of a shard, a shard
//! whose data are on the disks of less than a majority of its voters, and a quorum lost by a step
//! of the operator.

use std::collections::{BTreeMap, BTreeSet};

use cluster::plan::Migration;
use fastrand::Rng;
use operator::plan::{
    AnnouncedAddress, DesiredState, InitialMembers, ObservedNode, ObservedPod, ObservedReplica,
    ObservedShard, ObservedState, ObservedStatefulSet, ObservedTopology, PodId, Step,
};

/// A node's volume.
#[derive(Clone, Debug)]
struct Volume {
    name: String,
    id: Option<u64>,
    /// The node forms a new shard with this number.
    forms: Option<u32>,
}

#[derive(Clone, Copy, Debug)]
struct Pod {
    template: usize,
    up: bool,
    terminating: bool,
}

#[derive(Clone, Debug, Default)]
struct Shard {
    replicas: Vec<(u64, PodId)>,
    voters: BTreeSet<u64>,
}

#[derive(Clone, Debug)]
struct Cluster {
    epoch: u64,
    next_node_id: u64,
    shards: Vec<Shard>,
    /// The target number of shards, whether it is cancelled, and the rounds that are left.
    migration: Option<(u32, bool, u32)>,
    balanced: bool,
    /// The external addresses of nodes, by node id.
    announced: BTreeMap<u64, u32>,
}

pub(crate) struct Simulation {
    pub(crate) desired: DesiredState,
    /// Whether pods of each template start. The last template is the current one.
    templates: Vec<bool>,
    /// By shard: the number of pods, and the template's index.
    sets: BTreeMap<u32, (u32, usize)>,
    /// The templates that each StatefulSet has had, by shard.
    revisions: BTreeMap<u32, BTreeSet<usize>>,
    /// The template that was taken back from a StatefulSet, by shard.
    refused: BTreeMap<u32, usize>,
    pods: BTreeMap<PodId, Pod>,
    volumes: BTreeMap<PodId, Volume>,
    volumes_made: u32,
    /// The per-replica Services. Each gets a unique external address some time after it is created.
    services: BTreeMap<PodId, Option<u32>>,
    addresses_made: u32,
    initial_members: Option<InitialMembers>,
    cluster: Option<Cluster>,
    /// Every node id that was ever assigned, by id and shard, with its volume.
    assigned_ids: BTreeMap<(u64, u32), String>,
    /// Kubernetes rejects changes of StatefulSets.
    pub(crate) rejects_stateful_sets: bool,
    /// Joining replicas do not catch up.
    pub(crate) joining_is_stuck: bool,
}

impl Simulation {
    pub(crate) fn new(shards: u32, replicas: u32) -> Simulation {
        let desired = DesiredState {
            shards,
            replicas,
            paused: false,
            hibernated: false,
            deleted: false,
            retains_claims: false,
            exposes_replicas: false,
            consent: None,
        };
        Simulation {
            desired,
            templates: vec![true],
            sets: BTreeMap::new(),
            revisions: BTreeMap::new(),
            refused: BTreeMap::new(),
            pods: BTreeMap::new(),
            volumes: BTreeMap::new(),
            volumes_made: 0,
            services: BTreeMap::new(),
            addresses_made: 0,
            initial_members: None,
            cluster: None,
            assigned_ids: BTreeMap::new(),
            rejects_stateful_sets: false,
            joining_is_stuck: false,
        }
    }

    pub(crate) fn new_template(&mut self, works: bool) {
        self.templates.push(works);
    }

    /// Creates the store again after a deletion that retained the volumes.
    pub(crate) fn recreate(&mut self, shards: u32, replicas: u32) {
        assert!(self.sets.is_empty() && self.pods.is_empty());
        self.initial_members = None;
        self.desired = Simulation::new(shards, replicas).desired;
    }

    /// Number of pods that run and are not terminating.
    pub(crate) fn running(&self) -> usize {
        self.pods.values().filter(|pod| pod.up && !pod.terminating).count()
    }

    pub(crate) fn pods_exist(&self) -> bool {
        !self.pods.is_empty()
    }

    /// All node ids that were ever assigned.
    pub(crate) fn ids(&self) -> Vec<u64> {
        self.assigned_ids.keys().map(|(id, _)| *id).collect()
    }

    pub(crate) fn kill(&mut self, random: &mut Rng) {
        if let Some(pod_id) = self.random_pod(random) {
            self.pods.remove(&pod_id);
        }
    }

    /// Loses a pod's volume if a quorum of its shard remains: no operator could recover more.
    pub(crate) fn lose_volume(&mut self, random: &mut Rng) {
        let Some(pod_id) = self.random_pod(random) else { return };
        let Some(cluster) = &self.cluster else { return };
        let shard = cluster.shards.get(pod_id.shard as usize);
        let outlives = shard.is_none_or(|shard| {
            let alive = |id: &&u64| self.pod_id_of(**id).is_some_and(|its| its != pod_id);
            let voters = shard.voters.len();
            voters > 2 && shard.voters.iter().filter(alive).count() > voters / 2
        });
        if outlives {
            self.pods.remove(&pod_id);
            self.volumes.remove(&pod_id);
        }
    }

    fn random_pod(&self, random: &mut Rng) -> Option<PodId> {
        let pod_ids: Vec<PodId> = self.pods.keys().copied().collect();
        (!pod_ids.is_empty()).then(|| pod_ids[random.usize(..pod_ids.len())])
    }

    /// The pod in which the node with this id runs.
    fn pod_id_of(&self, id: u64) -> Option<PodId> {
        let runs =
            |pod_id: &PodId| self.pods.get(pod_id).is_some_and(|pod| pod.up && !pod.terminating);
        let has = |volume: &Volume| volume.id == Some(id);
        let found = self.volumes.iter().find(|(pod_id, volume)| has(volume) && runs(pod_id));
        found.map(|(pod_id, _)| *pod_id)
    }

    fn has_quorum(&self, shard: &Shard) -> bool {
        let alive = shard.voters.iter().filter(|id| self.pod_id_of(**id).is_some()).count();
        alive > shard.voters.len() / 2
    }

    /// The complete observed state.
    pub(crate) fn observe_all(&self) -> ObservedState {
        self.observe(&mut Rng::with_seed(0), usize::MAX)
    }

    /// The observed state while one node in `silent_one_in` does not answer.
    pub(crate) fn observe(&self, random: &mut Rng, silent_one_in: usize) -> ObservedState {
        let newest = self.templates.len() - 1;
        let node = |pod_id: &PodId, pod: &Pod, silent: bool| {
            let volume = &self.volumes[pod_id];
            match volume.id {
                _ if silent || !pod.up => ObservedNode::Unreachable { pod_ready: pod.up },
                None => ObservedNode::Unassigned { volume: volume.name.clone() },
                Some(id) => ObservedNode::Assigned { id, ready: self.serves(id) },
            }
        };
        let mut silent = || silent_one_in < usize::MAX && random.usize(..silent_one_in) == 0;
        let pods = self.pods.iter().map(|(pod_id, pod)| {
            let outdated = pod.template != self.wanted_template(pod_id.shard);
            let fails = !pod.up && !self.templates[pod.template];
            let node = node(pod_id, pod, silent());
            let is_ready = matches!(
                node,
                ObservedNode::Assigned { ready: true, .. }
                    | ObservedNode::Unreachable { pod_ready: true }
            );
            let (terminating, overdue) = (pod.terminating, false);
            (*pod_id, ObservedPod { outdated, fails, terminating, overdue, is_ready, node })
        });
        let sets = self.sets.iter().map(|(shard, (replicas, template))| {
            let rolled_back = self.is_rolled_back(*shard);
            let has_services =
                |ordinal| self.services.contains_key(&PodId { shard: *shard, ordinal });
            let has_services = !self.desired.exposes_replicas || (0..*replicas).all(has_services);
            (
                *shard,
                ObservedStatefulSet {
                    replicas: *replicas,
                    current: (*template == newest || rolled_back) && has_services,
                    rolled_back,
                },
            )
        });
        ObservedState {
            pods: pods.collect(),
            sets: sets.collect(),
            claims: self.volumes.keys().copied().collect(),
            services: self.services.keys().copied().collect(),
            initial_members: self.initial_members.clone(),
            topology: self.observed_topology(),
            ..ObservedState::default()
        }
    }

    fn is_rolled_back(&self, shard: u32) -> bool {
        self.refused.get(&shard) == Some(&(self.templates.len() - 1))
    }

    /// The template that the pods of a shard should have.
    fn wanted_template(&self, shard: u32) -> usize {
        let previous = self.sets.get(&shard).filter(|_| self.is_rolled_back(shard));
        previous.map_or(self.templates.len() - 1, |(_, template)| *template)
    }

    fn roll_back(&mut self, shard: u32) {
        let newest = self.templates.len() - 1;
        let pods = self.pods.iter().filter(|(pod_id, _)| pod_id.shard == shard);
        let in_use: BTreeSet<usize> = pods.map(|(_, pod)| pod.template).collect();
        let revisions = self.revisions.get(&shard).into_iter().flatten();
        let others = revisions.copied().filter(|template| *template != newest);
        let previous = others.max_by_key(|template| (in_use.contains(template), *template));
        if let Some((_, template)) = self.sets.get_mut(&shard) {
            *template = previous.unwrap_or(newest);
            self.refused.insert(shard, newest);
        }
    }

    fn serves(&self, id: u64) -> bool {
        let Some(cluster) = &self.cluster else { return false };
        cluster.shards.iter().any(|shard| shard.voters.contains(&id) && self.has_quorum(shard))
    }

    fn observed_topology(&self) -> Option<ObservedTopology> {
        let cluster = self.cluster.as_ref()?;
        // A node that knows the topology has to run.
        let mut replicas = cluster.shards.iter().flat_map(|shard| &shard.replicas);
        replicas.find(|(id, _)| self.pod_id_of(*id).is_some())?;
        let shards = cluster.shards.iter().map(|shard| {
            let led = self.has_quorum(shard);
            let leader =
                shard.voters.iter().copied().find(|id| led && self.pod_id_of(*id).is_some());
            let pod_id = |(id, pod_id): &(u64, PodId)| ObservedReplica {
                id: *id,
                pod_id: Some(*pod_id),
                announced: self.announced(cluster, *id, *pod_id),
            };
            let voters = if led { shard.voters.clone() } else { BTreeSet::new() };
            ObservedShard { replicas: shard.replicas.iter().map(pod_id).collect(), leader, voters }
        });
        let migration = cluster.migration;
        Some(ObservedTopology {
            epoch: cluster.epoch,
            next_node_id: cluster.next_node_id,
            shards: shards.collect(),
            migration: migration.map(|(shards, cancelled, _)| Migration { shards, cancelled }),
            balanced: cluster.balanced,
            better_weights: None,
        })
    }

    /// Compares a node's announced address with the one that it should have.
    fn announced(&self, cluster: &Cluster, id: u64, pod_id: PodId) -> AnnouncedAddress {
        let address = self.services.get(&pod_id).copied().flatten();
        let desired = if self.desired.exposes_replicas { address } else { None };
        match cluster.announced.get(&id).copied() {
            _ if self.desired.exposes_replicas && desired.is_none() => AnnouncedAddress::Pending,
            announced if announced == desired => AnnouncedAddress::Current,
            _ => AnnouncedAddress::Outdated,
        }
    }

    /// Executes a step as the real systems would, or with `half` only its first part.
    #[expect(clippy::too_many_lines, reason = "one arm for each step")]
    pub(crate) fn execute(&mut self, step: &Step, half: bool) {
        let led: Vec<bool> = self.led();
        match step {
            Step::ApplyStatefulSet { .. } if self.rejects_stateful_sets => {}
            Step::ApplyStatefulSet { shard, replicas } => {
                let template = self.wanted_template(*shard);
                self.sets.insert(*shard, (*replicas, template));
                self.revisions.entry(*shard).or_default().insert(template);
                let pod_ids = (0..*replicas).map(|ordinal| PodId { shard: *shard, ordinal });
                let pod_ids = pod_ids.filter(|_| self.desired.exposes_replicas);
                pod_ids.for_each(|pod_id| _ = self.services.entry(pod_id).or_insert(None));
            }
            Step::RollBack(shard) => self.roll_back(*shard),
            Step::DeleteStatefulSet(shard) => {
                self.sets.remove(shard);
                self.revisions.remove(shard);
                self.refused.remove(shard);
            }
            Step::DeleteClaim(pod_id) => {
                assert!(
                    !self.pods.contains_key(pod_id),
                    "the volume of the existing pod {pod_id} was deleted"
                );
                self.volumes.remove(pod_id);
            }
            Step::DeleteService(pod_id) => {
                let gone = self.services.remove(pod_id).flatten();
                let mut announced =
                    self.cluster.iter().flat_map(|cluster| cluster.announced.values());
                assert!(
                    !announced.any(|announced| Some(*announced) == gone),
                    "the Service of {pod_id} was deleted while clients are redirected to it"
                );
            }
            Step::Announce(id) => {
                let pod_id =
                    self.shard_of(*id).zip(self.cluster.as_ref()).and_then(|(shard, now)| {
                        now.shards[shard].replicas.iter().find(|(node, _)| node == id)
                    });
                let pod_id =
                    pod_id.map(|(_, pod_id)| *pod_id).filter(|_| self.desired.exposes_replicas);
                let address =
                    pod_id.and_then(|pod_id| self.services.get(&pod_id).copied().flatten());
                let Some(cluster) = &mut self.cluster else { return };
                match address {
                    Some(address) => _ = cluster.announced.insert(*id, address),
                    None => _ = cluster.announced.remove(id),
                }
                cluster.epoch += 1;
            }
            Step::ExpandClaim(pod_id) => panic!("the volume of {pod_id} is large enough"),
            Step::RecordInitialMembers(initial_members) => {
                self.initial_members.get_or_insert_with(|| initial_members.clone());
            }
            Step::AssignInitialMember(pod_id) => {
                let initial_members =
                    self.initial_members.clone().expect("the initial members are recorded first");
                let (volume, id) =
                    (initial_members.volumes[pod_id].clone(), initial_members.id(*pod_id));
                self.assign(*pod_id, &volume, id, None);
            }
            Step::FormShard { pod_id, volume, id } => {
                self.assign(*pod_id, volume, *id, Some(pod_id.shard));
            }
            Step::ReserveReplica { pod_id, volume } => self.reserve_replica(*pod_id, volume, half),
            Step::AddReplica(id) => self.add_replica(*id),
            Step::RemoveReplica(id) => self.remove_replica(*id),
            Step::ResetPod(pod_id) => {
                self.pods.remove(pod_id);
                self.volumes.remove(pod_id);
            }
            Step::RestartPod(pod_id) | Step::DeletePod(pod_id) => {
                if let Some(pod) = self.pods.get_mut(pod_id) {
                    pod.terminating = true;
                }
            }
            Step::Scale { shards, epoch, .. } => self.scale(*shards, *epoch),
            Step::CancelScale => {
                let migration =
                    self.cluster.as_mut().and_then(|cluster| cluster.migration.as_mut());
                if let Some((_, cancelled, _)) = migration {
                    *cancelled = true;
                }
            }
            Step::RecoverFrom { .. } | Step::FormLostShard { .. } | Step::EndRecovery => {
                panic!("nobody has consented")
            }
            Step::RemoveFinalizer => assert!(self.desired.deleted && self.pods.is_empty()),
        }
        if !self.desired.deleted {
            self.check(step, &led);
        }
    }

    fn led(&self) -> Vec<bool> {
        let shards = self.cluster.iter().flat_map(|cluster| &cluster.shards);
        shards.map(|shard| self.has_quorum(shard)).collect()
    }

    /// Asserts the invariants.
    fn check(&self, step: &Step, led: &[bool]) {
        let Some(cluster) = &self.cluster else { return };
        for (number, shard) in cluster.shards.iter().enumerate() {
            let voters = shard.voters.len();
            let on_disk = |id: &&u64| self.volumes.values().any(|volume| volume.id == Some(**id));
            let intact = shard.voters.iter().filter(on_disk).count();
            assert!(intact > voters / 2, "{step:?} left shard {number} without its data");
            // A shard with fewer than three voters has no quorum without one of them.
            let was_led = led.get(number).copied().unwrap_or(false);
            let fell = voters > 2 && was_led && !self.has_quorum(shard);
            assert!(!fell, "{step:?} took shard {number} down");
        }
    }

    fn assign(&mut self, pod_id: PodId, volume: &str, id: u64, forms: Option<u32>) {
        if !self.pods.get(&pod_id).is_some_and(|pod| pod.up && !pod.terminating) {
            return;
        }
        let Some(there) = self.volumes.get_mut(&pod_id) else { return };
        if there.name != volume || there.id.is_some() {
            return;
        }
        (there.id, there.forms) = (Some(id), forms);
        let before = self.assigned_ids.insert((id, pod_id.shard), volume.to_owned());
        // A node whose new shard never joined the cluster leaves an id that the cluster does not
        // know.
        let unheard = self.cluster.as_ref().is_some_and(|cluster| id >= cluster.next_node_id);
        assert!(
            before.is_none() || unheard,
            "node id {id} was assigned to {before:?} and {volume}"
        );
    }

    fn reserve_replica(&mut self, pod_id: PodId, volume: &str, half: bool) {
        let Some(cluster) = &mut self.cluster else { return };
        let Some(shard) = cluster.shards.get_mut(pod_id.shard as usize) else { return };
        if shard.replicas.iter().any(|(_, there)| *there == pod_id) {
            return;
        }
        let id = cluster.next_node_id;
        shard.replicas.push((id, pod_id));
        cluster.next_node_id += 1;
        cluster.epoch += 1;
        if !half {
            self.assign(pod_id, volume, id, None);
        }
    }

    fn shard_of(&self, id: u64) -> Option<usize> {
        let has = |shard: &Shard| shard.replicas.iter().any(|(replica, _)| *replica == id);
        self.cluster.as_ref()?.shards.iter().position(has)
    }

    fn add_replica(&mut self, id: u64) {
        let Some(number) = self.shard_of(id).filter(|_| !self.joining_is_stuck) else { return };
        let shards = &self.cluster.as_ref().expect("has the node").shards;
        if self.pod_id_of(id).is_some() && self.has_quorum(&shards[number]) {
            self.cluster.as_mut().expect("has the node").shards[number].voters.insert(id);
        }
    }

    fn remove_replica(&mut self, id: u64) {
        let Some(number) = self.shard_of(id) else { return };
        let before = &self.cluster.as_ref().expect("has the node").shards[number];
        let mut after = before.clone();
        after.voters.remove(&id);
        after.replicas.retain(|(replica, _)| *replica != id);
        if !self.has_quorum(before) || !self.has_quorum(&after) {
            return;
        }
        let cluster = self.cluster.as_mut().expect("has the node");
        cluster.shards[number] = after;
        cluster.announced.remove(&id);
        cluster.epoch += 1;
    }

    fn scale(&mut self, shards: u32, epoch: u64) {
        let led = self.led().iter().all(|led| *led);
        let Some(cluster) = &mut self.cluster else { return };
        let known = cluster.shards.len() as u32;
        if !led || epoch != cluster.epoch || cluster.migration.is_some() || shards > known {
            return;
        }
        cluster.epoch += 1;
        cluster.migration = Some((shards, false, 3));
    }

    /// Advances everything that happens without the operator.
    pub(crate) fn tick(&mut self) {
        self.run_pods();
        if let Some(address) = self.services.values_mut().find(|address| address.is_none()) {
            self.addresses_made += 1;
            *address = Some(self.addresses_made);
        }
        self.form_cluster();
        self.join_shards();
        let led = self.led().iter().all(|led| *led);
        let Some(cluster) = &mut self.cluster else { return };
        let Some((shards, cancelled, left)) = cluster.migration.filter(|_| led) else { return };
        cluster.migration = (left > 0).then(|| (shards, cancelled, left - 1));
        if left == 0 {
            cluster.epoch += 1;
            cluster.balanced = !cancelled;
            if !cancelled {
                cluster.shards.truncate(shards as usize);
                let left = cluster.shards.iter().flat_map(|shard| &shard.replicas);
                let left: BTreeSet<u64> = left.map(|(id, _)| *id).collect();
                cluster.announced.retain(|id, _| left.contains(id));
            }
        }
    }

    fn run_pods(&mut self) {
        for pod in self.pods.values_mut() {
            pod.up = self.templates[pod.template];
        }
        for (shard, (replicas, template)) in &self.sets {
            for ordinal in 0..*replicas {
                let pod_id = PodId { shard: *shard, ordinal };
                let new = Pod { template: *template, up: false, terminating: false };
                self.pods.entry(pod_id).or_insert(new);
                self.volumes.entry(pod_id).or_insert_with(|| {
                    self.volumes_made += 1;
                    let name = format!("volume {}", self.volumes_made);
                    Volume { name, id: None, forms: None }
                });
            }
        }
        // Last, so that the operator sees a missing pod before its successor exists.
        let sets = &self.sets;
        let desired =
            |pod_id: &PodId| sets.get(&pod_id.shard).is_some_and(|set| pod_id.ordinal < set.0);
        self.pods.retain(|pod_id, pod| {
            let was_terminating = std::mem::replace(&mut pod.terminating, !desired(pod_id));
            !was_terminating
        });
    }

    /// The cluster forms once the first node of every shard and a majority of its replicas run with
    /// their assignments.
    fn form_cluster(&mut self) {
        let (None, Some(initial_members)) = (&self.cluster, &self.initial_members) else { return };
        let shards = (0..initial_members.shards).map(|shard| {
            let pod_ids = (0..initial_members.replicas).map(|ordinal| PodId { shard, ordinal });
            let replicas: Vec<_> =
                pod_ids.map(|pod_id| (initial_members.id(pod_id), pod_id)).collect();
            Shard { voters: replicas.iter().map(|(id, _)| *id).collect(), replicas }
        });
        let shards: Vec<Shard> = shards.collect();
        let formed =
            |shard: &Shard| self.has_quorum(shard) && self.pod_id_of(shard.replicas[0].0).is_some();
        if shards.iter().all(formed) {
            let next_node_id = u64::from(initial_members.shards * initial_members.replicas) + 1;
            self.cluster = Some(Cluster {
                epoch: 1,
                next_node_id,
                shards,
                migration: None,
                balanced: true,
                announced: BTreeMap::new(),
            });
        }
    }

    fn join_shards(&mut self) {
        let forming = self.volumes.iter().filter_map(|(pod_id, volume)| {
            let id = volume.id?;
            let runs = self.pod_id_of(id) == Some(*pod_id);
            volume.forms.filter(|_| runs).map(|number| (number, id, *pod_id))
        });
        for (number, id, pod_id) in forming.collect::<Vec<_>>() {
            let Some(cluster) = &mut self.cluster else { return };
            let is_next = cluster.shards.len() == number as usize;
            if is_next && id >= cluster.next_node_id && cluster.migration.is_none() {
                let replicas = vec![(id, pod_id)];
                cluster.shards.push(Shard { replicas, voters: BTreeSet::from([id]) });
                cluster.next_node_id = id + 1;
                cluster.epoch += 1;
                cluster.balanced = false;
            }
        }
    }

    /// Asserts that the store matches its spec and that nothing is left over.
    pub(crate) fn assert_matches_spec(&self) {
        let DesiredState { shards, replicas, deleted, retains_claims, exposes_replicas, .. } =
            self.desired;
        if deleted {
            assert!(self.sets.is_empty() && self.pods.is_empty());
            assert!(retains_claims || self.volumes.is_empty());
            return;
        }
        let all =
            (0..shards).flat_map(|shard| (0..replicas).map(move |o| PodId { shard, ordinal: o }));
        let all: BTreeSet<PodId> = all.collect();
        let newest = self.templates.len() - 1;
        assert!(self.pods.values().all(|pod| pod.template == newest && pod.up), "outdated pods");
        assert_eq!(self.pods.keys().copied().collect::<BTreeSet<_>>(), all, "pods");
        assert_eq!(self.volumes.keys().copied().collect::<BTreeSet<_>>(), all, "volumes");
        let cluster = self.cluster.as_ref().expect("the cluster has formed");
        assert!(
            cluster.migration.is_none() && cluster.balanced,
            "all slots are on the shards that should own them"
        );
        assert_eq!(cluster.shards.len(), shards as usize, "shards");
        for shard in &cluster.shards {
            let ids: BTreeSet<u64> = shard.replicas.iter().map(|(id, _)| *id).collect();
            assert_eq!(shard.voters, ids, "every replica is a voter");
            assert!(ids.iter().all(|id| self.pod_id_of(*id).is_some()), "every replica runs");
        }
        let pod_ids =
            cluster.shards.iter().flat_map(|shard| &shard.replicas).map(|(_, pod_id)| *pod_id);
        assert_eq!(pod_ids.collect::<BTreeSet<_>>(), all, "replicas");
        let announced: BTreeSet<u32> = cluster.announced.values().copied().collect();
        let reached: BTreeSet<u32> = self.services.values().copied().flatten().collect();
        assert_eq!(announced, reached, "external addresses");
        assert_eq!(
            announced.len(),
            if exposes_replicas { all.len() } else { 0 },
            "external addresses"
        );
    }
}
