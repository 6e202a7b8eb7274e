/** What the node answers; described in docs/reference/http-api.md. */

export interface Status {
  now_ms: number;
  node: number;
  cluster: {
    id: string;
    is_standalone: boolean;
    epoch: number;
    feature_level: number;
    migration: Migration | null;
    /** null unless `ringfort start` runs the cluster. */
    wanted_replicas: number | null;
  };
  shards: Shard[];
  machines: Machine[];
  health: { processes: ProcessHealth[]; links: LinkHealth[] };
  slots: { per_cell: number; commands_per_second: number[] };
  types: { type: string; keys: number; bytes: number }[];
  hot_keys: { shares: number[] };
  big_keys: { bytes: number[] };
  backups: { shard: number; keys_sent: number; keys: number }[];
  transactions: Transactions;
  in_doubt: InDoubt[];
}

/** Transactions across shards. */
export interface Transactions {
  per_second: number;
  share: number;
  p50_us: number;
  p99_us: number;
  lock_waits_per_second: number;
  lock_wait_p99_us: number;
}

/** What a shard keeps locked while transactions wait for their home shard. */
export interface InDoubt {
  shard: number;
  home: number;
  batches: number;
  age_ms: number;
  key_count: number;
  locks_all: boolean;
}

export interface Migration {
  to_shards: number;
  slots: number;
  slots_done: number;
  slots_per_second: number;
  seconds_left: number | null;
}

export interface ProcessHealth {
  name: string;
  state: "healthy" | "degraded" | "unreachable";
  reason: string | null;
  hold_s: number;
}

export interface LinkHealth {
  from: string;
  to: string;
  state: "healthy" | "degraded" | "unreachable";
  reason: string | null;
  round_trip_us: number;
  relay: string | null;
}

export interface Machine {
  address: string;
  name: string;
  zone: string;
  state: "up" | "down" | "draining" | "replaced";
  shards: number[];
  leads: number[];
}

export interface Shard {
  id: number;
  weight: number;
  slots: number;
  ranges: [number, number][];
  leader: number | null;
  keys: number;
  memory_bytes: number;
  /** The setting maxmemory; null without a limit. */
  memory_max_bytes: number | null;
  commands_per_second: number;
  replicas: Replica[];
}

/** An unreachable replica has only the first four fields. */
export interface Replica {
  node: number;
  address: string;
  role: "leader" | "follower" | "unreachable";
  health: string;
  version?: string;
  certificate_warning?: string | null;
  lag_entries?: number;
  clients?: number;
  uptime_s?: number;
  commands_per_second?: number;
  p50_us?: number;
  p99_us?: number;
}

export interface History {
  step_ms: number;
  from_ms: number;
  commands_per_second: (number | null)[];
  p99_us: (number | null)[];
  memory_bytes: (number | null)[];
  clients: (number | null)[];
}

export interface Keys {
  hot: HotKey[];
  big: BigKey[];
  indexes: Index[];
  slow: SlowCommand[];
  spread: SpreadPrefix[];
  locked: (InDoubt & { keys: string[] })[];
}

export interface Index {
  name: string;
  db: number;
  documents: number;
  failures: number;
  bytes: number;
  unlinked_vectors: number;
  is_building: boolean;
}

export interface HotKey {
  key: string;
  db: number;
  slot: number;
  shard: number;
  share: number;
  commands_per_second: number;
}

export interface SpreadPrefix {
  prefix: string;
  share: number;
  per_second: number;
}

export interface BigKey {
  key: string;
  db: number;
  slot: number;
  shard: number;
  type: string;
  bytes: number;
}

export interface SlowCommand {
  at_ms: number;
  us: number;
  node: number;
  command: string[];
}
